//! Timers and messages while syncs are slow.

use api::raftpb::{Message, MessageType};
use consensus::Role;

use crate::group::{Disk, TIMEOUT};
use crate::{append, core, leader, message, of_kind, persist, proposals, settle};

#[test]
fn follower_responds_and_forwards_during_a_sync() {
    let mut core = core(&[1, 2, 3], &[]);
    core.step(append(10, 11, 10)).unwrap();
    assert!(core.poll().messages.is_empty());
    core.step(message(MessageType::MsgHeartbeat, 2, 2)).unwrap();
    core.propose(proposals(1));
    core.read_index(&[1]);
    let sent: Vec<_> = core.poll().messages.iter().map(Message::r#type).collect();
    let expected = [
        MessageType::MsgHeartbeatResp,
        MessageType::MsgProp,
        MessageType::MsgReadIndex,
    ];
    assert_eq!(sent, expected);
    // A new term must be durable before any message reveals it.
    core.step(message(MessageType::MsgHeartbeat, 3, 3)).unwrap();
    assert!(core.poll().messages.is_empty());
    // A proposal has no term.
    core.propose(proposals(1));
    core.read_index(&[2]);
    let sent = core.poll().messages;
    let sent: Vec<_> = sent.iter().map(|it| (it.r#type(), it.term)).collect();
    assert_eq!(sent, [(MessageType::MsgProp, 0)]);
}

#[test]
fn election_outlasts_the_syncs_of_both_votes() {
    const SYNC_TICKS: u64 = 15;
    let mut core = core(&[1, 2, 3], &[]);
    core.campaign();
    settle(&mut core);
    core.step(message(MessageType::MsgPreVoteResp, 2, 3))
        .unwrap();
    let vote = core.poll().persist;
    (0..SYNC_TICKS).for_each(|_| core.tick());
    persist(&mut core, &vote);
    assert_eq!(of_kind(&core.poll(), MessageType::MsgVote).len(), 2);
    (0..SYNC_TICKS).for_each(|_| core.tick());
    core.step(message(MessageType::MsgVoteResp, 2, 3)).unwrap();
    core.poll();
    assert_eq!(core.leadership().role, Role::Leader);
}

/// Member 2 takes longer for each vote than any election timeout, and member 3 is down.
#[test]
fn fast_candidate_waits_for_a_voter_that_has_been_late_once() {
    let mut core = core(&[1, 2, 3], &[]);
    core.campaign();
    for (term, role) in [(3, Role::PreCandidate), (4, Role::Leader)] {
        settle(&mut core);
        core.step(message(MessageType::MsgPreVoteResp, 2, term))
            .unwrap();
        for _ in 0..5 * TIMEOUT / 2 {
            settle(&mut core);
            core.tick();
        }
        core.step(message(MessageType::MsgVoteResp, 2, term))
            .unwrap();
        core.poll();
        assert_eq!(core.leadership().role, role);
    }
}

/// Runs a leader under writes whose follower responds every `interval` ticks, as an etcd member
/// does between two syncs. Returns the tick at which it steps down.
fn steps_down_at(sync_ticks: u64, interval: u64) -> Option<u64> {
    let mut core = leader();
    let mut disk = Disk::default();
    disk.ticks = sync_ticks;
    (0..30 * TIMEOUT).find(|now| {
        core.propose(proposals(1));
        let durable = disk.step(*now, core.poll().persist);
        persist(&mut core, &durable);
        if now % interval == 0 {
            core.step(message(MessageType::MsgHeartbeatResp, 2, 3))
                .unwrap();
        }
        core.tick();
        core.leadership().role != Role::Leader
    })
}

#[test]
fn slow_leader_waits_for_equally_slow_followers() {
    assert_eq!(steps_down_at(15, 15), None);
}

#[test]
fn partitioned_leader_under_writes_steps_down() {
    assert_eq!(steps_down_at(0, u64::MAX), Some(2 * TIMEOUT));
    for sync_ticks in [5, 15, 10_000] {
        let tick = steps_down_at(sync_ticks, u64::MAX);
        assert!(tick.is_some_and(|tick| tick <= 6 * TIMEOUT), "{tick:?}");
    }
}
