//! Log compaction, and the entries that are kept for lagging members.
//!
//! The log keeps `Config::catchup_entries` applied entries. Its *tail* is the part that stays in memory:
//! the entries that some member still lacks, up to `Config::catchup_bytes`. Followers keep one too,
//! because each may be the next leader. A heartbeat's `index` tells them up to where all members
//! have the log. etcd ignores that field and sends 0, so its followers keep the longest tail.
//!
//! Earlier entries are *evicted*, and read back from the WAL when they are needed. A member whose
//! apply is slow or paused therefore keeps acknowledging appends, and only its WAL grows.

use std::time::Duration;

use api::raftpb::Message;
use raft::{ProgressState, StateRole, eraftpb};

use super::Core;

/// How long the entries after a snapshot are kept for a follower that acknowledges none of them.
const RETENTION_TIMEOUT: Duration = Duration::from_mins(1);
/// Number of consecutive snapshots for which the entries after the first one are kept.
const MAX_OVERLAPPING_SNAPSHOTS: u32 = 4;
/// Entries that all members have may use this fraction of the tail's limit. They spare a new member
/// of a young cluster the reads from the WAL.
const REPLICATED_TAIL_DIVISOR: usize = 256;

/// The entries that are kept for a follower until it has caught up after a snapshot. Without them,
/// each snapshot over a thin link would be out of date on arrival.
#[derive(Debug)]
pub(super) struct Retention {
    /// The entries after this index are kept.
    after: u64,
    /// The tick at which the follower last made progress.
    advanced_at: u64,
    /// The number of snapshots that were requested since `after` was set.
    snapshots: u32,
}

impl Core {
    /// Compacts the log up to `index`, but not past the applied index.
    pub fn compact_to(&mut self, index: u64) {
        let applied = self.node.raft.raft_log.applied;
        let index = index.min(applied).min(self.window.delivered());
        // A follower that needs compacted entries must be offered a snapshot that covers them.
        self.offer_snapshot(index);
        self.node.mut_store().compact(index);
    }

    /// Evicts the committed entries that do not fit into the tail, or that no member needs.
    pub(super) fn evict(&mut self) {
        let committable = self.committable();
        let max_bytes = self.config.catchup_bytes;
        self.node.mut_store().evict(committable, max_bytes);
        let applied = self.window.applied().min(committable);
        let unneeded = applied.min(self.replicated_index());
        let spare_bytes = max_bytes / REPLICATED_TAIL_DIVISOR;
        self.node.mut_store().evict(unneeded, spare_bytes);
    }

    /// Returns the index up to which every member, including the learners, is known to have the log.
    /// If it is too high, entries are merely read back from the WAL.
    fn replicated_index(&self) -> u64 {
        let raft = &self.node.raft;
        if raft.state != StateRole::Leader {
            return self.announced_replicated;
        }
        let matched = raft.prs().iter().map(|(_, progress)| progress.matched);
        matched.min().unwrap_or(0)
    }

    /// Announces [`Self::replicated_index`] if `message` is a heartbeat.
    pub(super) fn mark_heartbeat(&self, message: &mut eraftpb::Message) {
        if message.get_msg_type() == eraftpb::MessageType::MsgHeartbeat {
            message.index = self.replicated_index();
        }
    }

    /// Raises the index of the snapshot that lagging followers are offered.
    pub(super) fn offer_snapshot(&mut self, index: u64) {
        if index > self.node.store().snapshot_index() {
            let state = self.node.raft.prs().conf().to_conf_state();
            self.node.mut_store().set_snapshot(index, state);
        }
    }

    /// Refreshes the offered snapshot and drops old entries, if compaction is due.
    pub(super) fn compact(&mut self) {
        let applied = self.node.raft.raft_log.applied;
        let since = applied.saturating_sub(self.node.store().snapshot_index());
        // The configuration may include a change beyond `applied`; wait until the two are
        // consistent.
        if since < self.config.compact_every || self.conf_index > applied {
            return;
        }
        self.offer_snapshot(applied);
        let usual = applied.saturating_sub(self.config.catchup_entries);
        let target = self.retained_after().fold(usual, u64::min);
        self.node.mut_store().compact(target);
    }

    /// Returns the index after which a follower needs entries, or would need them after a snapshot.
    /// The WAL should keep them, because they may be evicted from memory.
    pub fn needed_after(&self) -> u64 {
        let log = self.node.store();
        if self.node.raft.state != StateRole::Leader {
            // This member may be the next leader, and does not know how far the others are.
            return log.first() - 1;
        }
        self.needed_by_members()
            .fold(log.snapshot_index(), u64::min)
    }

    /// On a leader, returns the indexes after which the members can catch up from its log.
    pub(crate) fn needed_by_members(&self) -> impl Iterator<Item = u64> {
        let raft = &self.node.raft;
        let log = self.node.store();
        let base = log.first() - 1;
        // A member that has acknowledged nothing in this term needs the term's first entry.
        let is_retained = |id| self.leader.iter().any(|it| it.retained.contains_key(id));
        let is_unknown = raft
            .prs()
            .iter()
            .any(|(id, it)| it.matched == 0 && !is_retained(id));
        let matched = raft.prs().iter().map(|(_, progress)| progress.matched);
        let known = matched.chain(self.retained_after());
        let unknown = (is_unknown && log.term_at(base) < Some(raft.term)).then_some(base);
        known.filter(move |index| *index >= base).chain(unknown)
    }

    /// Returns the indexes after which entries are kept for followers that have needed a snapshot.
    fn retained_after(&self) -> impl Iterator<Item = u64> {
        let retained = self.leader.iter().flat_map(|it| it.retained.values());
        retained.map(|it| it.after)
    }

    /// Keeps the entries after the snapshot that `message` requests.
    ///
    /// A transfer outlasts an election, and its end is then taken for that of the next one. That
    /// starts a further transfer, and so on, unless the follower can continue from an earlier one.
    pub(super) fn retain_for(&mut self, message: &Message) {
        let (Some(leader), Some(snapshot)) = (&mut self.leader, &message.snapshot) else {
            return;
        };
        let index = snapshot.metadata.index;
        let first = self.node.store().first();
        let earlier = leader
            .retained
            .get(&message.to)
            .filter(|it| it.snapshots < MAX_OVERLAPPING_SNAPSHOTS && it.after + 1 >= first);
        let retention = Retention {
            after: earlier.map_or(index, |it| it.after.min(index)),
            advanced_at: self.ticks,
            snapshots: earlier.map_or(1, |it| it.snapshots + 1),
        };
        leader.retained.insert(message.to, retention);
    }

    /// Releases the entries that followers have acknowledged, and ends the retention for those that
    /// have caught up or stopped.
    pub(super) fn update_retained(&mut self) {
        let Some(leader) = &mut self.leader else {
            return;
        };
        let raft = &self.node.raft;
        // Half of the usual entries are a margin for the next delay.
        let caught_up = raft
            .raft_log
            .applied
            .saturating_sub(self.config.catchup_entries / 2);
        let timeout = self.config.ticks(RETENTION_TIMEOUT);
        leader.retained.retain(|id, retention| {
            let Some(progress) = raft.prs().get(*id) else {
                return false;
            };
            if progress.state == ProgressState::Snapshot || progress.matched > retention.after {
                retention.after = retention.after.max(progress.matched);
                retention.advanced_at = self.ticks;
            }
            let has_caught_up =
                progress.state == ProgressState::Replicate && progress.matched >= caught_up;
            !has_caught_up && self.ticks - retention.advanced_at < timeout
        });
    }
}
