//! The rules of the plan, checked for every kind of input, and for the cases behind each rule.

use membership::{Settings, Version};

use super::*;
use crate::peer::Survivor;
use crate::{Contents, Fork, JoinRecord, JoinStage, LocalState, Removal};

/// The only learner in these tests.
const LEARNER: u64 = 9;
const CLUSTER: u64 = 77;
/// The index of member 1's last committed entry.
const COMMITTED: u64 = 10;

fn member(id: u64) -> Member {
    Member {
        id,
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        is_learner: id == LEARNER,
        ..Member::default()
    }
}

/// Returns the membership of member 1.
fn own(ids: &[u64], removed: &[u64]) -> Membership {
    let settings = Settings {
        local_id: 1,
        cluster_id: CLUSTER,
        max_learners: 1,
        server_version: Version::V3_5,
    };
    let members: Vec<_> = ids.iter().copied().map(member).collect();
    Membership::of(settings, members, removed.to_vec(), None)
}

/// Returns the view of the last of these members.
fn view(ids: &[u64], leader: u64) -> View {
    View {
        cluster_id: CLUSTER,
        id: ids[ids.len() - 1],
        leader,
        members: ids.iter().copied().map(member).collect(),
        ..View::default()
    }
}

fn fork(index: u64, by: u64, removed: &[u64]) -> Fork {
    Fork {
        index,
        by,
        removed: removed.to_vec(),
        ..Fork::default()
    }
}

/// Returns the view of member 2, which has forced a cluster after entry `index`.
fn forced_at(index: u64) -> View {
    View {
        removed: vec![1, 3],
        forks: vec![fork(index, 2, &[1, 3])],
        ..view(&[2], 2)
    }
}

/// Returns the view of member 2, which has been left alone by a removal of member 1 by a quorum.
fn shrunk() -> View {
    View {
        removed: vec![1, 3],
        removals: vec![Removal {
            id: 1,
            had_run: true,
            remaining: vec![2],
        }],
        ..view(&[2], 2)
    }
}

fn evidence(views: &[View]) -> Evidence {
    let statuses = views.iter().cloned().map(Status::Running).map(Some);
    Evidence {
        statuses: Some(statuses.collect()),
        is_overdue: true,
    }
}

fn record(stage: JoinStage) -> JoinRecord {
    JoinRecord::new("m1", 1, stage)
}

fn chosen_id() -> JoinRecord {
    JoinRecord {
        has_chosen_id: true,
        ..record(JoinStage::Started)
    }
}

/// Returns the flags of member 1 of three with `--auto-join`.
fn auto_join() -> Intent {
    Intent {
        auto_join: Some(Listing {
            name: "m1".to_owned(),
            own_urls: member(1).peer_urls,
            peers: vec![member(2), member(3)],
        }),
        ..Intent::default()
    }
}

/// Returns the survey of member 1, whose contents have been read.
fn survey(members: Membership) -> Survey {
    Survey {
        ids: Some((1, CLUSTER)),
        contents: Some(Contents {
            members: Some(members),
            committed: COMMITTED,
            last_write: COMMITTED,
            last_write_term: 2,
        }),
        ..Survey::default()
    }
}

/// Returns every combination of the markers that a plan depends on.
fn states() -> Vec<LocalState> {
    let spent = JoinRecord {
        is_force_spent: true,
        ..record(JoinStage::Started)
    };
    let renamed = JoinRecord::new("other", 1, JoinStage::Started);
    let stages = [JoinStage::Reserved, JoinStage::Removed].map(record);
    let mut states = Vec::new();
    for join in stages
        .into_iter()
        .chain([spent, renamed])
        .map(Some)
        .chain([None])
    {
        for gap in [None, Some(Gap::ShortLog), Some(Gap::LostVolume)] {
            for bits in 0..8 {
                states.push(LocalState {
                    diverged: (bits & 1 != 0).then(String::new),
                    snapshot_ahead: (bits & 2 != 0).then_some(5),
                    forks: Vec::from_iter((bits & 4 != 0).then(|| fork(4, 1, &[]))),
                    join: join.clone(),
                    gap,
                    ..LocalState::default()
                });
            }
        }
    }
    states
}

/// Returns every kind of survey of a directory whose log has not been opened.
fn unopened(state: &LocalState) -> [Survey; 5] {
    let read = Survey {
        state: state.clone(),
        ..survey(own(&[1, 2, 3], &[]))
    };
    let ids = None;
    let contents = None;
    [
        Survey {
            is_empty: true,
            ..Survey::of(state.clone(), LogSurvey::Unread)
        },
        Survey {
            contents,
            ..read.clone()
        },
        Survey {
            contents: Some(Contents::default()),
            ..read.clone()
        },
        Survey {
            ids,
            ..read.clone()
        },
        read,
    ]
}

/// Returns everything that opening a log can show.
fn opened_logs() -> Vec<LogSurvey> {
    let mut logs = Vec::new();
    for flag in [false, true] {
        logs.push(LogSurvey::New { has_run: flag });
        logs.push(LogSurvey::EndsEarly {
            applied: 5,
            has_other_voter: flag,
        });
        let memberships = [own(&[1], &[]), own(&[1], &[2]), own(&[1, 2], &[])];
        logs.extend(memberships.map(|logged| LogSurvey::Open {
            is_sole_voter: flag,
            logged,
        }));
    }
    logs
}

/// Returns every kind of response, alone, before and after the grace period.
fn all_evidence() -> Vec<Evidence> {
    let foreign = View {
        cluster_id: 1,
        ..forced_at(0)
    };
    let views = [view(&[1, 3, 2], 0), view(&[1, 3, 2], 2), foreign];
    let views = views.into_iter().chain([9, COMMITTED].map(forced_at));
    let rival = Status::Forcing(Survivor {
        cluster_id: CLUSTER,
        id: 2,
        applied: COMMITTED + 1,
        is_catching_up: false,
    });
    let others = [rival, Status::Starting { cluster_id: None }];
    let statuses = views.map(Status::Running).chain(others).map(Some);
    let mut all = vec![Evidence::default()];
    for status in statuses.chain([None]) {
        all.extend([false, true].map(|is_overdue| Evidence {
            statuses: Some(vec![status.clone(), None]),
            is_overdue,
        }));
    }
    all
}

/// Calls `check` with every kind of input before the log is opened.
fn for_all_starts(mut check: impl FnMut(&Survey, &Intent, &Evidence)) {
    let intents: Vec<_> = (0..8)
        .map(|bits| Intent {
            force: bits & 1 != 0,
            report_only: bits & 2 != 0,
            auto_join: auto_join().auto_join.filter(|_| bits & 4 != 0),
        })
        .collect();
    let all_evidence = all_evidence();
    for survey in states().iter().flat_map(unopened) {
        for intent in &intents {
            // Only `--auto-join` asks the peers.
            let count = intent.auto_join.as_ref().map_or(1, |_| all_evidence.len());
            for evidence in &all_evidence[..count] {
                check(&survey, intent, evidence);
            }
        }
    }
}

/// Calls `check` with every start that gets to open its log, and with everything that this can show.
fn for_all_runs(check: impl Fn(&Survey, &Intent, &Evidence)) {
    let logs = opened_logs();
    for_all_starts(|survey, intent, evidence| {
        if matches!(plan(survey, intent, evidence), Ok(Plan::Run(_))) {
            let mut survey = survey.clone();
            for log in &logs {
                survey.log.clone_from(log);
                check(&survey, intent, evidence);
            }
        }
    });
}

/// Returns the plan of a start whose log is open, which can have no other step.
fn run_of(survey: &Survey, intent: &Intent, evidence: &Evidence) -> Result<Run, Refusal> {
    plan(survey, intent, evidence).map(|plan| match plan {
        Plan::Run(run) => run,
        step => panic!("{step:?} with an open log: {survey:?} {intent:?} {evidence:?}"),
    })
}

#[test]
fn opening_the_log_decides_the_vote_and_revises_nothing_else() {
    for_all_runs(|survey, intent, evidence| {
        let input = (survey, intent, evidence);
        let state = &survey.state;
        let (lost, is_beyond_help) = match survey.log {
            LogSurvey::New { has_run } => (has_run.then_some(Gap::LostVolume), false),
            LogSurvey::EndsEarly {
                has_other_voter, ..
            } => (
                state.snapshot_ahead.is_none().then_some(Gap::ShortLog),
                intent.force || !has_other_voter,
            ),
            _ => (None, false),
        };
        let Ok(run) = run_of(survey, intent, evidence) else {
            assert!(is_beyond_help, "{input:?}");
            return;
        };
        assert!(!is_beyond_help && run.forces == intent.force, "{input:?}");
        assert!(run.found >= lost, "a known loss is not recorded: {input:?}");
        let gap = state.gap.max(run.found);
        let is_alone = matches!(survey.log, LogSurvey::Open { is_sole_voter, .. } if is_sole_voter);
        let is_told_to = intent.force || intent.report_only;
        let may_vote = gap.is_none() || is_told_to || (is_alone && gap == Some(Gap::ShortLog));
        assert_eq!(run.vote == Vote::Allowed, may_vote, "{input:?}");
        // A crash after the gap is recorded leads to the same decision.
        if gap != state.gap {
            let mut recorded = survey.clone();
            recorded.state.gap = gap;
            assert_eq!(run_of(&recorded, intent, evidence), Ok(run), "{input:?}");
        }
    });
}

#[test]
fn every_step_has_its_precondition() {
    let mut seen = std::collections::HashSet::new();
    for_all_starts(|survey, intent, evidence| {
        let input = (survey, intent, evidence);
        let state = &survey.state;
        let result = plan(survey, intent, evidence);
        let is_forced = |index| evidence.views().any(|it| *it == forced_at(index));
        let is_marked = state.removed_id().is_some();
        let is_corrupt = state.diverged.is_some() && !intent.report_only;
        let (kind, holds) = match &result {
            Ok(Plan::Run(run)) if intent.auto_join.is_none() => {
                (0, !is_corrupt && run.found.is_none())
            }
            Ok(Plan::Run(run)) if run.forces && survey.ids.is_some() => (
                1,
                evidence.is_overdue && !state.is_force_spent() && !is_corrupt,
            ),
            Ok(Plan::Run(_)) => {
                let is_listed = evidence.views().any(|it| *it == view(&[1, 3, 2], 2));
                let is_member = !is_marked || is_listed && survey.ids.is_some();
                (2, !survey.is_empty && is_member && !is_corrupt)
            }
            Err(Refusal::Diverged(_)) => (3, is_corrupt),
            _ if intent.auto_join.is_none() => (0, false),
            Ok(Plan::ReadContents) => (4, survey.contents.is_none()),
            Ok(Plan::Ask(_)) => (5, !survey.is_empty),
            Ok(Plan::IgnoreForce(_)) => (6, intent.force),
            Ok(Plan::FindPlace) => (7, survey.is_empty && !intent.force),
            Ok(Plan::SetAside(id)) => {
                let has_newer = survey.contents.as_ref().is_some_and(|it| it.last_write > 9);
                let has_leader = evidence.views().any(View::is_leader);
                let is_safe = has_leader && !(has_newer && is_forced(9));
                (8, *id == 1 && (survey.is_empty && is_marked || is_safe))
            }
            Err(Refusal::Forked { fork, .. }) => {
                let is_own = state.forks.iter().any(|it| it.index == *fork);
                // Without its WAL, a member does not know its cluster ID.
                (9, is_own || is_forced(*fork) || survey.ids.is_none())
            }
            Err(Refusal::OtherMember { owner, .. }) => (10, owner == "other"),
            Err(Refusal::ShortLog) => (0, false),
        };
        assert!(holds, "{result:?} for {input:?}");
        seen.insert(kind);
    });
    assert_eq!(seen.len(), 11, "{seen:?}");
}

#[test]
fn a_removed_member_follows_a_forced_cluster_unless_it_has_written_beyond_the_fork() {
    let mut survey = survey(own(&[1, 2, 3], &[]));
    let step = |survey: &Survey, index| plan(survey, &auto_join(), &evidence(&[forced_at(index)]));
    assert_eq!(step(&survey, COMMITTED), Ok(Plan::SetAside(1)));
    let fork = COMMITTED - 1;
    let last_write = COMMITTED;
    assert_eq!(
        step(&survey, fork),
        Err(Refusal::Forked { fork, last_write })
    );
    // The last entry is that of an election.
    survey.contents.as_mut().unwrap().last_write = fork;
    assert_eq!(step(&survey, fork), Ok(Plan::SetAside(1)));
}

#[test]
fn a_stored_removal_does_not_skip_the_question_to_the_peers() {
    let mut survey = survey(own(&[1, 2, 3], &[]));
    survey.state.join = Some(record(JoinStage::Removed));
    let step = |views: &[View]| plan(&survey, &auto_join(), &evidence(views));
    for leader in [0, 1] {
        assert!(matches!(
            step(&[view(&[1, 2, 3], leader)]),
            Ok(Plan::Ask(_))
        ));
    }
    // A peer that runs Stele 0.1.0 may report no forks, and must not outvote one that does.
    let released = View {
        forks: Vec::new(),
        ..forced_at(0)
    };
    let both = [released, forced_at(5)];
    assert!(matches!(step(&both), Err(Refusal::Forked { .. })));
}

fn lacks_proof(survey: &Survey, peer: View) -> bool {
    match plan(survey, &auto_join(), &evidence(&[peer])) {
        Ok(Plan::Ask(question)) if question.reason.contains("no peer can prove") => true,
        Ok(Plan::SetAside(1)) => false,
        step => panic!("{step:?}"),
    }
}

#[test]
fn a_removed_member_needs_proof_that_no_forcing_has_dropped_its_writes() {
    let mut survey = survey(own(&[1, 2, 3], &[]));
    let unrecorded = |ids| View {
        removed: vec![1],
        ..view(ids, 2)
    };
    survey.state.join = Some(chosen_id());
    // Only one of the members that it knows is left, as after a forcing.
    assert!(lacks_proof(&survey, unrecorded(&[4, 5, 2])));
    assert!(!lacks_proof(&survey, unrecorded(&[3, 2])));
    assert!(!lacks_proof(&survey, shrunk()));
    // Its database is unreadable.
    survey.contents.as_mut().unwrap().members = None;
    assert!(!lacks_proof(&survey, shrunk()));
    survey.contents.as_mut().unwrap().last_write = 0;
    assert!(!lacks_proof(&survey, unrecorded(&[2])));
}

#[test]
fn a_cluster_with_the_same_ids_proves_nothing_unless_it_has_seen_the_member_run() {
    let published = Member {
        client_urls: vec!["http://m1:2379".to_owned()],
        ..member(1)
    };
    let unpublished = own(&[1, 2, 3], &[]);
    let members = vec![published, member(2), member(3)];
    let survivor = survey(Membership::of(
        unpublished.settings(),
        members,
        Vec::new(),
        None,
    ));
    let removed = |had_run: Option<bool>| View {
        removed: vec![1],
        removals: Vec::from_iter(had_run.map(|had_run| Removal {
            id: 1,
            had_run,
            remaining: vec![2, 3],
        })),
        ..view(&[3, 2], 2)
    };
    assert!(lacks_proof(&survivor, removed(None)));
    assert!(lacks_proof(&survivor, removed(Some(false))));
    assert!(!lacks_proof(&survivor, removed(Some(true))));
    assert!(!lacks_proof(&survey(unpublished), removed(Some(false))));
}

#[test]
fn a_member_that_was_forced_without_a_record_takes_no_proof_from_the_other_side() {
    let survey = survey(own(&[1], &[2, 3]));
    assert!(lacks_proof(&survey, shrunk()));
    assert!(lacks_proof(&survey, forced_at(COMMITTED)));
}

#[test]
fn a_recovered_log_has_a_write_only_if_it_has_its_term_at_that_index() {
    let survey = survey(own(&[1, 2, 3], &[]));
    let is_kept = |terms: &[(u64, u64)]| {
        let mut peer = forced_at(COMMITTED + 5);
        peer.forks[0].terms = terms.to_vec();
        plan(&survey, &auto_join(), &evidence(&[peer])) == Ok(Plan::SetAside(1))
    };
    assert!(is_kept(&[(4, 2), (COMMITTED + 1, 3)]));
    assert!(is_kept(&[(COMMITTED + 5, 3)]));
    assert!(!is_kept(&[(4, 1)]));
    assert!(!is_kept(&[(4, 2), (COMMITTED, 3)]));
}

#[test]
fn a_stored_removal_yields_to_a_working_cluster_that_lists_the_member() {
    let step = |members, views: &[View]| {
        let mut survey = survey(members);
        survey.state.join = Some(record(JoinStage::Removed));
        plan(&survey, &auto_join(), &evidence(views))
    };
    let all = || own(&[1, 2, 3], &[]);
    let peers = [view(&[1, 2, 3], 3), forced_at(COMMITTED)];
    assert!(matches!(step(all(), &peers[..1]), Ok(Plan::Run(_))));
    // The first peer lags if another peer, or the member's own log, has the removal.
    assert_eq!(step(all(), &peers), Ok(Plan::SetAside(1)));
    let after_own_removal = step(own(&[2, 3], &[1]), &peers[..1]);
    assert!(matches!(after_own_removal, Ok(Plan::Ask(_))));
}

#[test]
fn a_peer_without_the_flag_counts_only_once_the_operator_has_added_the_member_again() {
    let mut survey = survey(own(&[1, 2, 3], &[]));
    survey.state.join = Some(record(JoinStage::Removed));
    let step = |peer: &View| plan(&survey, &auto_join(), &evidence(std::slice::from_ref(peer)));
    let mut peer = View {
        lacks_flag: true,
        ..view(&[3, 2], 0)
    };
    assert!(matches!(step(&peer), Ok(Plan::Ask(_))));
    peer.members.push(Member { id: 4, ..member(1) });
    assert_eq!(step(&peer), Ok(Plan::SetAside(1)));
}

#[test]
fn a_fork_that_both_logs_contain_does_not_hinder_a_replacement() {
    let mut survey = survey(own(&[1, 2], &[3]));
    let shared = vec![fork(4, 2, &[3])];
    for (own, theirs) in [(true, true), (true, false), (false, true)] {
        let known = |is_known: bool| if is_known { shared.clone() } else { Vec::new() };
        survey.state.forks = known(own);
        let peer = View {
            forks: known(theirs),
            ..shrunk()
        };
        let step = plan(&survey, &auto_join(), &evidence(&[peer]));
        assert_eq!(step, Ok(Plan::SetAside(1)));
    }
}

#[test]
fn a_second_recovery_by_a_member_that_was_added_by_hand_does_not_revive_the_first_fork() {
    let mut survey = survey(own(&[1, 2, 3], &[7, 8]));
    survey.state.forks = vec![fork(4, 1, &[7, 8])];
    let step = plan(&survey, &auto_join(), &evidence(&[forced_at(COMMITTED)]));
    assert_eq!(step, Ok(Plan::SetAside(1)));
}

#[test]
fn a_forced_member_keeps_its_own_writes_from_the_other_side() {
    let mut survey = survey(own(&[1], &[2, 3]));
    survey.state.forks = vec![fork(4, 1, &[2, 3])];
    let majority = View {
        removed: vec![1],
        ..view(&[3, 2], 2)
    };
    for peer in [majority, forced_at(COMMITTED + 5)] {
        let step = plan(&survey, &auto_join(), &evidence(&[peer]));
        assert!(matches!(step, Err(Refusal::Forked { fork: 4, .. })));
    }
}

#[test]
fn a_forcing_that_a_crash_has_prevented_is_no_fork() {
    let mut survey = survey(own(&[1, 2, 3], &[]));
    survey.state.forks = vec![fork(4, 1, &[2, 3])];
    survey.state.join = Some(chosen_id());
    let peer = View {
        removed: vec![1],
        ..view(&[3, 2], 2)
    };
    let step = plan(&survey, &auto_join(), &evidence(&[peer]));
    assert_eq!(step, Ok(Plan::SetAside(1)));
}

#[test]
fn a_joiner_that_has_received_nothing_is_not_forced() {
    let mut survey = survey(own(&[], &[]));
    survey.contents.as_mut().unwrap().committed = 0;
    let intent = Intent {
        force: true,
        ..auto_join()
    };
    let step = plan(&survey, &intent, &evidence(&[]));
    assert!(matches!(step, Ok(Plan::IgnoreForce(_))));
}

#[test]
fn a_forcing_flag_that_is_left_on_displaces_no_fork() {
    let mut forks = crate::forks_after_forcing(Vec::new(), &own(&[1, 2], &[]), 4);
    for commit in 10..50 {
        forks = crate::forks_after_forcing(forks, &own(&[1], &[2]), commit);
    }
    assert_eq!(forks.iter().map(|it| it.index).collect::<Vec<_>>(), [4, 49]);
}

fn is_old_copy(state: &LocalState, logged: Membership, peer: View) -> bool {
    let log = LogSurvey::Open {
        is_sole_voter: true,
        logged,
    };
    let survey = Survey::of(state.clone(), log);
    let run = run_of(&survey, &auto_join(), &evidence(&[peer]));
    run.unwrap().vote == Vote::AfterCatchUp
}

#[test]
fn another_voter_reveals_the_old_copy_of_a_sole_voter_with_or_without_a_leader() {
    for leader in [0, 1, 3] {
        for own in [own(&[1], &[]), own(&[1, LEARNER], &[2])] {
            let state = LocalState::default();
            assert!(is_old_copy(&state, own, view(&[1, 3], leader)));
        }
    }
}

#[test]
fn a_sole_voter_is_no_old_copy_beside_learners_and_stale_peers() {
    for (own, peer) in [
        (own(&[1, LEARNER], &[]), view(&[1, LEARNER], 1)),
        // The promotion is in the log, but its commit index was not synced.
        (own(&[1, 2], &[]), view(&[1, 2], 0)),
        (own(&[1], &[2, 3]), view(&[1, 2, 3], 2)),
        // Member 4 was forced while its log was still empty.
        (own(&[1], &[]), view(&[4], 4)),
        // Member 1 was forced before it had learned of member 4.
        (own(&[1], &[2, 3]), view(&[1, 2, 3, 4], 4)),
    ] {
        let state = LocalState::default();
        assert!(!is_old_copy(&state, own, peer.clone()), "{peer:?}");
    }
}

#[test]
fn only_a_leader_overrules_a_member_that_was_forced_without_knowing_its_peers() {
    let by_earlier_release = LocalState {
        join: Some(JoinRecord {
            was_forced_alone: true,
            ..record(JoinStage::Started)
        }),
        ..LocalState::default()
    };
    let with_fork = LocalState {
        forks: vec![fork(4, 1, &[])],
        ..LocalState::default()
    };
    for state in [by_earlier_release, with_fork] {
        let reveals = |leader| is_old_copy(&state, own(&[1], &[]), view(&[1, 2, 3], leader));
        assert!(!reveals(0) && reveals(2));
    }
}
