use membership::{Member, Settings, Version};

use super::*;
use crate::{JoinRecord, JoinStage};

/// The only learner in these tests.
const LEARNER: u64 = 9;

/// Returns the membership of member 1.
fn own(ids: &[u64], removed: &[u64]) -> Membership {
    let settings = Settings {
        local_id: 1,
        cluster_id: 77,
        max_learners: 1,
        server_version: Version::V3_5,
    };
    let member = |&id| Member {
        id,
        is_learner: id == LEARNER,
        ..Member::default()
    };
    let members: Vec<_> = ids.iter().map(member).collect();
    Membership::of(settings, members, removed.to_vec(), None)
}

/// Returns the view of the last of these members.
fn view(ids: &[u64], leader: u64) -> PeerView {
    let (learners, voters) = ids.iter().partition(|id| **id == LEARNER);
    PeerView {
        id: ids[ids.len() - 1],
        leader,
        voters,
        learners,
    }
}

fn forced_alone() -> JoinRecord {
    JoinRecord {
        was_forced_alone: true,
        ..JoinRecord::new("a", 1, JoinStage::Started)
    }
}

/// Returns every combination of the markers that a plan depends on.
fn states() -> Vec<LocalState> {
    let mut states = Vec::new();
    for gap in [None, Some(Gap::ShortLog), Some(Gap::LostVolume)] {
        for snapshot_ahead in [None, Some(5), Some(6)] {
            for bits in 0..4 {
                states.push(LocalState {
                    diverged: (bits & 1 != 0).then(String::new),
                    join: (bits & 2 != 0).then(forced_alone),
                    gap,
                    snapshot_ahead,
                    ..LocalState::default()
                });
            }
        }
    }
    states
}

/// Calls `check` with every kind of input.
fn for_all_inputs(check: impl Fn(&LocalState, LogSurvey<'_>, Intent)) {
    let memberships = [own(&[1], &[]), own(&[1], &[2]), own(&[1, 2], &[])];
    let views = [view(&[1, 2], 0), view(&[1, 2], 2), view(&[1, LEARNER], 1)];
    let mut logs = vec![LogSurvey::Unread];
    for flag in [false, true] {
        logs.push(LogSurvey::New { has_run: flag });
        logs.push(LogSurvey::EndsEarly {
            applied: 5,
            has_other_voter: flag,
        });
        for logged in &memberships {
            let evidence = views.chunks(1).chain([&views[..0], &views[..]]);
            logs.extend(evidence.map(|peers| LogSurvey::Open {
                is_sole_voter: flag,
                logged,
                peers,
            }));
        }
    }
    for state in states() {
        for bits in 0..4 {
            let (force, report_only) = (bits & 1 != 0, bits & 2 != 0);
            for log in &logs {
                check(&state, *log, Intent { force, report_only });
            }
        }
    }
}

#[test]
fn a_member_votes_with_a_gap_only_if_told_to_or_if_no_other_voter_exists() {
    for_all_inputs(|state, log, intent| {
        let Ok(plan) = plan(state, log, intent) else {
            return;
        };
        let gap = state.gap.max(plan.found);
        let is_alone = matches!(log, LogSurvey::Open { is_sole_voter, .. } if is_sole_voter);
        let may_vote = gap.is_none()
            || intent != Intent::default()
            || (is_alone && gap == Some(Gap::ShortLog));
        let input = (state, log, intent);
        assert_eq!(plan.vote == Vote::Allowed, may_vote, "{input:?}");
    });
}

#[test]
fn every_known_loss_is_recorded_whatever_the_flags() {
    for_all_inputs(|state, log, intent| {
        let lost = match log {
            LogSurvey::New { has_run: true } => Gap::LostVolume,
            LogSurvey::EndsEarly { .. } if state.snapshot_ahead != Some(5) => Gap::ShortLog,
            _ => return,
        };
        let found = plan(state, log, intent).map_or(Some(lost), |plan| plan.found);
        assert_eq!(found, Some(lost), "{state:?} {log:?} {intent:?}");
    });
}

#[test]
fn a_crash_after_a_gap_is_recorded_changes_no_decision() {
    for_all_inputs(|state, log, intent| {
        let first = plan(state, log, intent);
        let recorded = LocalState {
            gap: state.gap.max(first.ok().and_then(|plan| plan.found)),
            ..state.clone()
        };
        assert_eq!(plan(&recorded, log, intent), first);
    });
}

#[test]
fn only_corruption_and_a_log_that_nobody_can_complete_refuse_a_start() {
    for_all_inputs(|state, log, intent| {
        let is_beyond_help = matches!(
            log,
            LogSurvey::EndsEarly { has_other_voter, .. } if intent.force || !has_other_voter
        );
        let is_corrupt = state.diverged.is_some() && !intent.report_only;
        let plan = plan(state, log, intent);
        assert_eq!(plan.is_err(), is_beyond_help || is_corrupt);
        assert!(intent.force || !plan.is_ok_and(|plan| plan.forces));
    });
}

fn is_old_copy(state: &LocalState, logged: &Membership, peer: PeerView) -> bool {
    let log = LogSurvey::Open {
        is_sole_voter: true,
        logged,
        peers: &[peer],
    };
    plan(state, log, Intent::default()).unwrap().vote == Vote::AfterCatchUp
}

#[test]
fn another_voter_reveals_the_old_copy_of_a_sole_voter_with_or_without_a_leader() {
    for leader in [0, 1, 3] {
        for own in [own(&[1], &[]), own(&[1, LEARNER], &[2])] {
            let state = LocalState::default();
            assert!(is_old_copy(&state, &own, view(&[1, 3], leader)));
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
        // Member 1 was forced before it had learned of member 4.
        (own(&[1], &[2, 3]), view(&[1, 2, 3, 4], 4)),
    ] {
        let state = LocalState::default();
        assert!(!is_old_copy(&state, &own, peer.clone()), "{peer:?}");
    }
}

#[test]
fn only_a_leader_overrules_a_member_that_was_forced_without_knowing_its_peers() {
    let state = LocalState {
        join: Some(forced_alone()),
        ..LocalState::default()
    };
    let reveals = |leader| is_old_copy(&state, &own(&[1], &[]), view(&[1, 2, 3], leader));
    assert!(!reveals(0) && reveals(2));
}

#[test]
fn a_member_that_catches_up_counts_only_as_one_of_two_settled_voters() {
    let running = [(1, Vote::Allowed), (2, Vote::AfterCatchUp)];
    assert!(can_elect(&[1, 2], None, &running));
    assert!(!can_elect(&[1, 2], Some(&[1, 2]), &running));
    assert!(!can_elect(&[1, 2, 3], None, &running));
    assert!(!can_elect(&[2], None, &running));
}

#[test]
fn a_pending_addition_needs_its_quorum_too() {
    assert!(!can_elect(&[1], Some(&[1, 2]), &[(1, Vote::Allowed)]));
}
