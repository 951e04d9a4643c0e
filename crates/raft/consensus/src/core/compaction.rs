//! Log compaction, and the entries that are kept for lagging members.

use std::time::Duration;

use api::raftpb::Message;
use raft::{ProgressState, StateRole};

use super::Core;

/// How long the entries after a snapshot are kept for a follower that acknowledges none of them.
const RETENTION_TIMEOUT: Duration = Duration::from_mins(1);
/// Number of consecutive snapshots for which the entries after the first one are kept.
const MAX_OVERLAPPING_SNAPSHOTS: u32 = 4;
/// Size of the entries that stay in memory although no member is known to need them. A follower
/// that becomes the leader sends them to the followers that are slightly behind it.
const RECENT_ENTRY_BYTES: usize = 4 << 20;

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

    /// Evicts the entries that exceed the memory limit, and those that neither the apply thread nor
    /// a follower needs any more.
    pub(super) fn evict(&mut self) {
        let (committable, max_bytes) = (self.committable(), self.config.catchup_bytes);
        self.node.mut_store().evict(committable, max_bytes);
        if self.node.store().bytes() > RECENT_ENTRY_BYTES {
            let applied = self.window.applied().min(committable);
            let unneeded = self.matched_in_log().fold(applied, u64::min);
            self.node.mut_store().evict(unneeded, RECENT_ENTRY_BYTES);
        }
    }

    /// Returns the match index of each voter and learner that can catch up from this leader's log.
    fn matched_in_log(&self) -> impl Iterator<Item = u64> {
        let (raft, first) = (&self.node.raft, self.node.store().first());
        let matched = raft.prs().iter().map(|(_, progress)| progress.matched);
        matched.filter(move |index| raft.state == StateRole::Leader && index + 1 >= first)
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
        let target = self
            .retained
            .values()
            .map(|it| it.after)
            .fold(usual, u64::min);
        self.node.mut_store().compact(target);
    }

    /// Returns the index after which a follower needs entries, or would need them after a snapshot.
    /// The WAL should keep them, because they may be evicted from memory.
    pub fn needed_after(&self) -> u64 {
        let offered = self.node.store().snapshot_index();
        self.needed_by_members().fold(offered, u64::min)
    }

    /// Returns the indexes after which the current members may need entries.
    pub(crate) fn needed_by_members(&self) -> impl Iterator<Item = u64> {
        let first = self.node.store().first();
        let retained = self.retained.values().map(|it| it.after);
        retained
            .filter(move |index| index + 1 >= first)
            .chain(self.matched_in_log())
            .chain(self.possibly_needed_after())
    }

    /// Returns the index after which entries are kept for members whose progress is unknown.
    fn possibly_needed_after(&self) -> Option<u64> {
        let (raft, log) = (&self.node.raft, self.node.store());
        if raft.state != StateRole::Leader {
            // This member may be the next leader. Usually no member lags, so the size is limited.
            return Some(log.recent_after());
        }
        // A member that has acknowledged nothing in this term needs the term's first entry.
        let base = log.first() - 1;
        let is_unknown = (raft.prs().iter())
            .any(|(id, progress)| progress.matched == 0 && !self.retained.contains_key(id));
        (is_unknown && log.term_at(base) < Some(raft.term)).then_some(base)
    }

    /// Keeps the entries after the snapshot that `message` requests.
    ///
    /// A transfer outlasts an election, and its end is then taken for that of the next one. That
    /// starts a further transfer, and so on, unless the follower can continue from an earlier one.
    pub(super) fn retain_for(&mut self, message: &Message) {
        let Some(snapshot) = &message.snapshot else {
            return;
        };
        let (index, first) = (snapshot.metadata.index, self.node.store().first());
        let earlier = (self.retained.get(&message.to))
            .filter(|it| it.snapshots < MAX_OVERLAPPING_SNAPSHOTS && it.after + 1 >= first);
        let retention = Retention {
            after: earlier.map_or(index, |it| it.after.min(index)),
            advanced_at: self.ticks,
            snapshots: earlier.map_or(1, |it| it.snapshots + 1),
        };
        self.retained.insert(message.to, retention);
    }

    /// Releases the entries that followers have acknowledged, and ends the retention for those that
    /// have caught up or stopped.
    pub(super) fn update_retained(&mut self) {
        let raft = &self.node.raft;
        // Half of the usual entries are a margin for the next delay.
        let caught_up = (raft.raft_log.applied).saturating_sub(self.config.catchup_entries / 2);
        let timeout = self.config.ticks(RETENTION_TIMEOUT);
        self.retained.retain(|id, retention| {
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
