use data_dir::peer::Objection;

use super::*;

const CLUSTER: u64 = 77;

fn record(number: u64, id: u64) -> Member {
    Member {
        id,
        name: format!("m{number}"),
        peer_urls: vec![format!("http://m{number}:2380")],
        ..Member::default()
    }
}

fn published(number: u64) -> Member {
    Member {
        client_urls: vec![format!("http://m{number}:2379")],
        ..record(number, number)
    }
}

fn vacancy(number: u64) -> Vacancy {
    Vacancy {
        name: format!("m{number}"),
        id: Some(100 + number),
        initial_cluster: "list".to_owned(),
        token: "token".to_owned(),
        objection: None,
    }
}

fn empty(number: u64) -> Option<Status> {
    vacancy(number).status()
}

/// What a test lets a peer respond.
trait Reply {
    fn status(self) -> Option<Status>;
}

impl Reply for Option<Status> {
    fn status(self) -> Option<Status> {
        self
    }
}

impl Reply for Status {
    fn status(self) -> Option<Status> {
        Some(self)
    }
}

impl Reply for Vacancy {
    fn status(self) -> Option<Status> {
        Some(Status::Empty(self))
    }
}

impl Reply for View {
    fn status(self) -> Option<Status> {
        Some(Status::Running(self))
    }
}

/// Returns the view of member `id` of three voters, which member 3 leads.
fn view(id: u64) -> View {
    View {
        cluster_id: CLUSTER,
        id,
        leader: 3,
        members: (1..=3).map(published).collect(),
        ..View::default()
    }
}

/// Decides for m1, which has reserved ID 101. `None` is a peer that does not respond.
fn decide(m2: impl Reply, m3: impl Reply) -> Step {
    decide_at(0, [empty(1), m2.status(), m3.status()])
}

fn decide_at(position: usize, statuses: [Option<Status>; 3]) -> Step {
    let response = |(status, number): (Option<Status>, u64)| Response {
        listed: record(number, 0),
        status: status.ok_or_else(|| "timeout".to_owned()),
    };
    let responses: Vec<Response> = statuses.into_iter().zip(1..).map(response).collect();
    let round = Round {
        responses: &responses,
        position,
        id: Some(101 + position as u64),
    };
    round.decide()
}

#[track_caller]
fn waits(step: Step, reason: &str) -> Obstacle {
    match step {
        Step::Wait(obstacle) if obstacle.reason.contains(reason) => obstacle,
        step => panic!("{step:?} does not wait for {reason:?}"),
    }
}

fn request_to(position: usize) -> Step {
    Step::Request {
        position,
        cluster_id: CLUSTER,
    }
}

#[test]
fn only_the_first_member_forms_a_cluster_from_the_reserved_ids() {
    let plan: Vec<Member> = (1..=3).map(|number| record(number, 100 + number)).collect();
    assert_eq!(
        decide(empty(2), empty(3)),
        Step::Start(Placement::Initial(plan.clone()))
    );
    waits(
        decide_at(1, [empty(1), empty(2), empty(3)]),
        "m1 is about to form",
    );
    let first = View {
        initial: plan.clone(),
        ..View::default()
    };
    assert_eq!(
        decide_at(1, [first.status(), empty(2), None]),
        Step::Start(Placement::Initial(plan))
    );
}

#[test]
fn anything_but_a_confirmation_prevents_forming() {
    let missing = waits(decide(empty(2), None), "m3 has not responded").missing;
    assert_eq!(missing, [("m3".to_owned(), "timeout".to_owned())]);
    waits(decide(Status::Removed, empty(3)), "m2 has the data");
    waits(
        decide(Status::Starting { cluster_id: None }, empty(3)),
        "m2 is starting",
    );
    waits(decide(empty(3), empty(3)), "m2 has another --name");
    let changed = |change: fn(&mut Vacancy)| {
        let mut third = vacancy(3);
        change(&mut third);
        decide(empty(2), third)
    };
    waits(
        changed(|it| it.initial_cluster.push('2')),
        "m3 has another --initial-cluster",
    );
    waits(
        changed(|it| it.token.clear()),
        "m3 has another --initial-cluster",
    );
    waits(
        changed(|it| it.objection = Some(Objection::new("no"))),
        "m3 does not form a new cluster: no",
    );
    waits(changed(|it| it.id = None), "m3 has not chosen");
    waits(changed(|it| it.id = Some(0)), "m3 has not chosen");
    waits(changed(|it| it.id = Some(102)), "m3 has not chosen");
    assert_eq!(changed(|it| it.id = Some(101)), Step::Reserve);
}

#[test]
fn all_members_name_the_same_one_to_restore_on() {
    let objecting = |number, restore: Option<&str>| Vacancy {
        objection: Some(Objection {
            restore: restore.map(str::to_owned),
            ..Objection::new("no")
        }),
        ..vacancy(number)
    };
    let all = [
        objecting(1, None),
        objecting(2, Some("two")),
        objecting(3, Some("three")),
    ];
    for position in 0..3 {
        let obstacle = waits(decide_at(position, all.clone().map(Reply::status)), "m2");
        assert_eq!(obstacle.restore, Some(("m2".to_owned(), "two".to_owned())));
    }
}

#[test]
fn a_wiped_member_asks_the_leader_or_else_a_voter_with_the_flag() {
    assert_eq!(decide(view(2), view(3)), request_to(2));
    let unflagged = |id| View {
        lacks_flag: true,
        ..view(id)
    };
    assert_eq!(decide(view(2), unflagged(3)), request_to(1));
    waits(
        decide(unflagged(2), unflagged(3)),
        "no running member has --auto-join",
    );
}

#[test]
fn one_survivor_without_a_leader_keeps_the_others_from_forming() {
    waits(
        decide(
            empty(2),
            View {
                leader: 0,
                ..view(3)
            },
        ),
        "no leader",
    );
    waits(
        decide(
            empty(2),
            Status::Starting {
                cluster_id: Some(CLUSTER),
            },
        ),
        "are starting",
    );
}

#[test]
fn a_member_that_waits_for_a_lost_quorum_names_the_recovery() {
    let survivor = View {
        leader: 0,
        ..view(3)
    };
    let hint = waits(decide(empty(2), survivor), "no leader").hint;
    assert!(hint.unwrap().contains("etcdutl recover"));
}

#[test]
fn different_cluster_ids_mean_wait() {
    waits(
        decide(
            View {
                cluster_id: 1,
                ..view(2)
            },
            view(3),
        ),
        "different clusters: 1, 4d",
    );
}

#[test]
fn a_reserved_id_that_has_run_or_was_removed_is_not_used() {
    let mut admitted = view(3);
    admitted.members[0] = record(1, 101);
    assert!(matches!(
        decide(None, admitted.clone()),
        Step::Start(Placement::Existing { .. })
    ));
    let removed = View {
        removed: vec![101],
        ..view(2)
    };
    assert_eq!(decide(removed, admitted.clone()), Step::Leave);
    admitted.members[0] = Member {
        id: 101,
        ..published(1)
    };
    assert_eq!(decide(None, admitted), Step::Reserve);
}

#[test]
fn one_of_two_voters_waits_instead_of_taking_its_old_id() {
    let mut pair = view(2);
    pair.members[2].is_learner = true;
    let leaderless = View {
        leader: 0,
        ..pair.clone()
    };
    waits(decide(leaderless, None), "no leader");
    assert_eq!(
        decide(
            pair,
            View {
                applied: 1,
                ..view(3)
            }
        ),
        request_to(2)
    );
}

#[test]
fn a_record_that_an_operator_has_added_is_used_until_a_member_has_run_under_it() {
    let mut added = view(3);
    added.members[0] = Member {
        name: String::new(),
        ..record(1, 1)
    };
    let Step::Start(Placement::Existing { members, .. }) = decide(None, added.clone()) else {
        panic!("the member does not start");
    };
    assert_eq!(members[0], record(1, 1));
    assert_eq!(decide(view(2), added), request_to(2));
}

#[test]
fn no_restore_is_advised_while_a_member_may_have_data_or_has_not_read_its_store() {
    let with = |number, objection| Vacancy {
        objection: Some(objection),
        ..vacancy(number)
    };
    let backups = Objection {
        restore: Some("restore".to_owned()),
        ..Objection::new("backups")
    };
    let obstacle = waits(
        decide(with(2, backups.clone()), None),
        "m3 has not responded",
    );
    assert_eq!(obstacle.restore, None);
    let obstacle = waits(
        decide(with(2, Objection::pending("unread")), with(3, backups)),
        "backups",
    );
    assert_eq!(obstacle.restore, None);
}

#[test]
fn an_added_record_counts_as_new_only_if_all_other_voters_say_so() {
    let added = |id| {
        let mut added = view(id);
        added.members[0] = Member {
            name: String::new(),
            ..record(1, 1)
        };
        added
    };
    let may_have_run = |step| match step {
        Step::Start(Placement::Existing { may_have_run, .. }) => may_have_run,
        step => panic!("{step:?}"),
    };
    assert!(!may_have_run(decide(added(2), added(3))));
    assert!(may_have_run(decide(added(2), None)));
}

#[test]
fn a_cluster_without_the_listed_name_and_url_is_not_joined_and_prevents_forming() {
    let changes: [fn(&mut Member); 2] = [|it| it.name.push('x'), |it| it.peer_urls[0].push('0')];
    for change in changes {
        let mut foreign = View {
            cluster_id: 1,
            ..view(3)
        };
        change(&mut foreign.members[2]);
        waits(
            decide(empty(2), foreign.clone()),
            "m3 responds for a cluster",
        );
        assert_eq!(decide(view(2), foreign), request_to(1));
    }
}

#[test]
fn a_replacement_adopts_the_role_of_a_standby_but_not_that_of_an_unfinished_joiner() {
    let joiner = Role::Voter.tag(1);
    let standby = Role::Standby.tag(1);
    for (id, old, is_learner, expected) in [
        (1, published(1), true, Step::Adopt(Role::Standby)),
        (standby, record(1, 0), true, Step::Adopt(Role::Standby)),
        (standby, published(1), false, request_to(2)),
        (joiner, published(1), true, request_to(2)),
        (1, record(1, 0), true, request_to(2)),
    ] {
        let mut leader = view(3);
        leader.members[0] = Member {
            id,
            is_learner,
            ..old
        };
        assert_eq!(decide(None, leader), expected, "{id:x}");
    }
}
