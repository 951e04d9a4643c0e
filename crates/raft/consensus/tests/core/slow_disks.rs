//! Timers and leadership transfers while syncs are slow.

use api::raftpb::{Message, MessageType};
use consensus::{Persist, Role};

use crate::{acknowledge, append, core, leader, message, of_kind, persist, proposals, settle};

/// Ticks per election timeout.
const TIMEOUT: u64 = 10;

/// A disk that syncs everything queued when it becomes idle, and takes `ticks` for that.
#[derive(Default)]
struct Disk {
    ticks: u64,
    queued: Vec<Persist>,
    syncing: Vec<Persist>,
    done_at: u64,
}

impl Disk {
    fn new(ticks: u64) -> Self {
        Self {
            ticks,
            ..Self::default()
        }
    }

    /// Queues `jobs`, and returns those that have become durable.
    fn step(&mut self, now: u64, jobs: Vec<Persist>) -> Vec<Persist> {
        if self.ticks == 0 {
            return jobs;
        }
        self.queued.extend(jobs);
        if now < self.done_at {
            return Vec::new();
        }
        if !self.queued.is_empty() {
            self.done_at = now + self.ticks;
        }
        std::mem::replace(&mut self.syncing, std::mem::take(&mut self.queued))
    }
}

/// Runs a leader under writes. `sync_ticks` has the sync time of each member. Returns the ticks at
/// which it starts a transfer, with the target.
fn transfers(sync_ticks: [u64; 3], duration: u64) -> Vec<(u64, u64)> {
    let (mut core, mut started) = (leader(), Vec::new());
    let mut disks = sync_ticks.map(Disk::new);
    for now in 0..duration {
        core.propose(proposals(1));
        let jobs = core.poll().persist;
        persist(&mut core, &disks[0].step(now, jobs.clone()));
        for id in [2, 3] {
            let durable = disks[id as usize - 1].step(now, jobs.clone());
            if let Some(last) = durable.iter().flat_map(|job| &job.entries).last() {
                acknowledge(&mut core, id, last.index);
            }
            core.step(message(MessageType::MsgHeartbeatResp, id, 3))
                .unwrap();
        }
        let before = core.transferee();
        core.tick();
        if before == 0 && core.transferee() != 0 {
            started.push((now, core.transferee()));
        }
    }
    assert_eq!(core.leadership().role, Role::Leader);
    started
}

#[test]
fn leader_keeps_leadership_unless_a_quorum_of_followers_is_faster() {
    for ticks in [3, 6, 9, 15, 20] {
        for disks in [[ticks, ticks, ticks], [ticks, 0, ticks], [0, ticks, ticks]] {
            assert_eq!(transfers(disks, 600), [], "{disks:?}");
        }
    }
}

#[test]
fn leader_whose_disk_alone_is_slow_transfers_leadership() {
    for ticks in [7, 15, 10_000] {
        let started = transfers([ticks, 0, 0], 3 * TIMEOUT);
        assert_eq!(started.len(), 1, "{ticks} ticks: {started:?}");
    }
}

#[test]
fn syncs_of_a_local_snapshot_cause_no_transfer() {
    const SYNC_TICKS: u64 = 5;
    let mut core = leader();
    core.propose(proposals(1));
    core.poll();
    for now in 1..=6 * SYNC_TICKS {
        for id in [2, 3] {
            acknowledge(&mut core, id, if now < SYNC_TICKS { 11 } else { 12 });
        }
        core.tick();
        assert_eq!(core.transferee(), 0);
    }
}

/// The follower that lags may be waiting for entries that the leader cannot read.
#[test]
fn leader_whose_disk_hangs_transfers_leadership_to_the_only_faster_follower() {
    let started = transfers([10_000, 10_000, 0], 6 * TIMEOUT);
    assert_eq!(started, [(5 * TIMEOUT - 1, 3)]);
    assert_eq!(transfers([10_000; 3], 60 * TIMEOUT), []);
}

#[test]
fn failed_transfers_back_off() {
    let started = transfers([15, 0, 0], 100 * TIMEOUT);
    let pauses: Vec<u64> = started.windows(2).map(|it| it[1].0 - it[0].0).collect();
    assert_eq!(pauses.len(), 3, "{started:?}");
    assert!(pauses.windows(2).all(|it| it[1] > 2 * it[0]), "{pauses:?}");
}

#[test]
fn hung_leader_keeps_retrying_a_failed_transfer() {
    let started = transfers([10_000, 0, 0], 100 * TIMEOUT);
    let pauses: Vec<u64> = started.windows(2).map(|it| it[1].0 - it[0].0).collect();
    assert_eq!(pauses[1..], [8 * TIMEOUT; 10]);
}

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

/// Runs a leader under writes whose follower responds every `interval` ticks, as an etcd member
/// does between two syncs. Returns the tick at which it steps down.
fn steps_down_at(sync_ticks: u64, interval: u64) -> Option<u64> {
    let (mut core, mut disk) = (leader(), Disk::new(sync_ticks));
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
