//! Scheduling of local snapshots, which bound how much of the log is replayed after a restart.

/// Size of the applied entries that makes a snapshot due, however few they are. A restart reads all
/// entries after the last snapshot, and their WAL segments cannot be purged.
const MAX_BYTES_BETWEEN_SNAPSHOTS: usize = 256 << 20;

/// Decides when the next snapshot is due.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotPlan {
    /// Applied entries between two snapshots (`--snapshot-count`).
    interval: u64,
    last: u64,
    /// Size of the entries that were applied since the last snapshot.
    bytes: usize,
    forced: bool,
    /// A snapshot becomes due as soon as this entry is applied.
    force_at: Option<u64>,
}

impl SnapshotPlan {
    /// Creates a plan. `last` is the index of the snapshot that the member started from. A snapshot
    /// is forced once entry `force_at` is applied.
    pub fn new(interval: u64, last: u64, force_at: Option<u64>) -> Self {
        Self {
            interval,
            last,
            bytes: 0,
            forced: false,
            force_at,
        }
    }

    /// Counts the size of an applied entry.
    pub fn add_entry(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Requests a snapshot as soon as possible, regardless of the number of applied entries.
    pub fn force(&mut self) {
        self.forced = true;
    }

    /// Returns the index of the last snapshot.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Returns the number of applied entries between two snapshots.
    pub fn interval(&self) -> u64 {
        self.interval
    }

    /// Returns whether a forced snapshot is pending.
    pub fn is_forced(&self) -> bool {
        self.forced
    }

    /// Records that a snapshot at `index` is being written.
    pub fn taken(&mut self, index: u64) {
        self.last = index;
        self.bytes = 0;
        self.forced = false;
    }

    /// Records that a snapshot from the leader has been stored durably.
    pub fn received(&mut self, index: u64) {
        self.last = index;
        self.bytes = 0;
    }

    /// Returns whether a snapshot is due, given that all entries up to `applied` are applied.
    pub fn is_due(&mut self, applied: u64) -> bool {
        if self.force_at.is_some_and(|at| applied >= at) {
            self.force_at = None;
            self.forced = true;
        }
        self.forced
            || applied.saturating_sub(self.last) > self.interval
            || self.bytes >= MAX_BYTES_BETWEEN_SNAPSHOTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_is_due_after_interval_or_when_forced() {
        let mut plan = SnapshotPlan::new(10, 5, Some(8));
        assert!(!plan.is_due(7));
        assert!(plan.is_due(8));
        // It stays due until it is taken.
        assert!(plan.is_due(9));
        plan.taken(9);
        assert!(!plan.is_due(19) && plan.is_due(20));
        plan.taken(12);
        assert!(!plan.is_forced());
        plan.force();
        assert!(plan.is_forced() && plan.is_due(13));
    }

    #[test]
    fn large_entries_make_a_snapshot_due_before_the_interval() {
        let mut plan = SnapshotPlan::new(10_000, 0, None);
        for restart in [SnapshotPlan::taken, SnapshotPlan::received] {
            plan.add_entry(MAX_BYTES_BETWEEN_SNAPSHOTS - 1);
            assert!(!plan.is_due(2));
            plan.add_entry(1);
            assert!(plan.is_due(2));
            restart(&mut plan, 2);
            assert!(!plan.is_due(3));
        }
    }
}
