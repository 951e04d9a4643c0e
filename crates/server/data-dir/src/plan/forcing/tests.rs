use super::*;

fn survivor(id: u64) -> Survivor {
    Survivor {
        cluster_id: 77,
        id,
        applied: 10,
        is_catching_up: false,
    }
}

/// Returns the status of member `id` of `voters`, which has no leader unless `change` sets one.
fn running(id: u64, voters: u64, change: fn(&mut View)) -> Status {
    let member = |id| Member {
        id,
        ..Member::default()
    };
    let mut view = View {
        cluster_id: 77,
        id,
        members: (1..=voters).map(member).collect(),
        ..View::default()
    };
    change(&mut view);
    Status::Running(view)
}

/// Decides with one status for each listed peer, and no other stored member.
fn judge_listed(own: Survivor, statuses: &[Option<Status>], is_overdue: bool) -> Verdict {
    let roster = Roster::new(vec![Member::default(); statuses.len()], &[]);
    judge(own, &roster, statuses, is_overdue)
}

/// Decides for member 2 of `listed`, after the grace period.
fn verdict(listed: usize, responses: &[Status]) -> Verdict {
    let mut statuses: Vec<_> = responses.iter().cloned().map(Some).collect();
    statuses.resize(listed - 1, None);
    judge_listed(survivor(2), &statuses, true)
}

#[test]
fn a_cluster_that_needs_no_recovery_is_not_forced() {
    let forcing = |id| Status::Forcing(survivor(id));
    for (listed, responses) in [
        (3, vec![running(1, 3, |it| it.leader = 3)]),
        (3, vec![running(1, 3, |it| it.removed = vec![2])]),
        (5, vec![running(1, 5, |_| {}), forcing(3), forcing(4)]),
        (3, vec![forcing(1), forcing(3)]),
        (3, vec![running(1, 0, |_| {}), running(3, 0, |_| {})]),
        (2, vec![running(1, 2, |_| {})]),
    ] {
        assert!(
            matches!(verdict(listed, &responses), Verdict::Ignore(_)),
            "{responses:?}"
        );
    }
}

#[test]
fn peers_that_cannot_elect_a_leader_do_not_prevent_a_recovery() {
    let changes: [fn(&mut View); 4] = [
        |it| it.is_catching_up = true,
        |it| it.members[2].is_learner = true,
        |it| {
            it.cluster_id = 1;
            it.leader = 3;
        },
        |it| {
            it.id = 1;
            it.leader = 2;
        },
    ];
    for change in changes {
        let responses = [1, 3, 4].map(|id| running(id, 5, change));
        assert_eq!(verdict(5, &responses), Verdict::Force, "{responses:?}");
    }
}

#[test]
fn a_dead_leader_that_a_peer_still_names_does_not_spend_the_flag() {
    let learner = running(4, 4, |it| {
        it.leader = 1;
        it.members[3].is_learner = true;
    });
    assert_eq!(verdict(4, &[learner]), Verdict::Force);
    let voter = [None, None, None, Some(running(4, 5, |it| it.leader = 1))];
    assert!(matches!(
        judge_listed(survivor(2), &voter, false),
        Verdict::Wait(_)
    ));
}

#[test]
fn a_lagging_member_completes_the_quorum_of_a_newer_peer_instead_of_forcing() {
    let newer = |voters| running(1, voters, |it| it.applied = 11);
    assert!(matches!(verdict(3, &[newer(3)]), Verdict::Ignore(_)));
    assert_eq!(verdict(4, &[newer(4)]), Verdict::Force);
}

#[test]
fn a_member_with_an_incomplete_log_leaves_the_forcing_to_a_newer_complete_peer() {
    let incomplete = Survivor {
        is_catching_up: true,
        ..survivor(2)
    };
    let forces = |voters, change| {
        let statuses = [Some(running(1, voters, change)), None];
        judge_listed(incomplete, &statuses, true) == Verdict::Force
    };
    assert!(!forces(3, |it| it.applied = 11));
    assert!(!forces(5, |it| it.applied = 11));
    assert!(!forces(3, |it| it.lacks_flag = true));
    assert!(forces(3, |it| it.applied = 10));
    assert!(forces(3, |it| (it.applied, it.is_catching_up) = (11, true)));
    let beside_it = running(1, 3, |it| {
        it.applied = 11;
        it.is_catching_up = true;
    });
    assert_eq!(verdict(3, &[beside_it]), Verdict::Force);
}

#[test]
fn stored_members_are_asked_too_and_each_voter_counts_once() {
    let member = |host, id| Member {
        id,
        peer_urls: vec![format!("http://{host}{id}:2380")],
        is_learner: id == 5,
        ..Member::default()
    };
    let stored = [3, 4, 5].map(|id| member("m", id));
    for (listed, asked) in [
        (vec![], 3),
        (vec![member("m", 3)], 3),
        (vec![member("alias", 3), member("alias", 4)], 5),
    ] {
        let roster = Roster::new(listed, &stored);
        assert_eq!(roster.peers.len(), asked);
        let forces_beside = |ids: [u64; 2]| {
            let statuses = ids.map(|id| Some(Status::Forcing(survivor(id))));
            judge(survivor(2), &roster, &statuses, true) == Verdict::Force
        };
        assert!(!forces_beside([3, 4]));
        assert!(forces_beside([3, 5]));
    }
}

#[test]
fn the_survivor_with_the_most_data_forces() {
    let beside = |id, applied| {
        verdict(
            5,
            &[Status::Forcing(Survivor {
                applied,
                ..survivor(id)
            })],
        )
    };
    assert_eq!(beside(1, 9), Verdict::Force);
    assert!(matches!(beside(3, 11), Verdict::Wait(_)));
}

#[test]
fn only_one_of_several_survivors_forces() {
    let beside = |status| verdict(5, &[status]);
    assert_eq!(beside(Status::Forcing(survivor(3))), Verdict::Force);
    assert!(matches!(
        beside(Status::Forcing(survivor(1))),
        Verdict::Wait(_)
    ));
    let incomplete = Survivor {
        is_catching_up: true,
        ..survivor(1)
    };
    assert_eq!(beside(Status::Forcing(incomplete)), Verdict::Force);
    for cluster_id in [None, Some(77)] {
        assert!(matches!(
            beside(Status::Starting { cluster_id }),
            Verdict::Wait(_)
        ));
    }
}

#[test]
fn only_a_peer_that_may_be_restarting_delays_the_recovery() {
    let early = |status| judge_listed(survivor(2), &[status], false);
    assert!(matches!(early(None), Verdict::Wait(_)));
    assert_eq!(early(Some(Status::Removed)), Verdict::Force);
}
