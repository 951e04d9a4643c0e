//! Limits on the database views that slow responses keep across a compaction.
//!
//! While a view is pinned, no freed page is reused and a defragmented file stays on the disk.

use std::time::Duration;

use mvcc::PinnedView;

use crate::Member;

/// Time for which the client of a view may read nothing of its response.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30);

impl Member {
    /// Ends the responses whose view is idle, or threatens the quota or the disk. Must be called
    /// once per `interval`.
    pub(crate) fn release_harmful_views(&self, interval: Duration) {
        let (mut is_disk_short, mut reason) = (None, "");
        let ranges = self.store.release_views(|view| {
            reason = if interval.saturating_mul(view.idle_checks) >= MAX_IDLE_TIME {
                "the client does not read"
            } else if self.threatens_quota(view) {
                "the database is approaching its quota"
            } else if *is_disk_short.get_or_insert_with(|| self.check_disk(0).is_err()) {
                "the disk is nearly full"
            } else {
                return false;
            };
            true
        });
        if ranges > 0 {
            tracing::warn!(
                ranges,
                reason,
                "abandoned slow responses at a compacted revision"
            );
        }
    }

    /// Returns whether the disk is nearly full, or the database has used nine tenths of its quota.
    pub(crate) fn is_space_short(&self) -> bool {
        let is_near = |quota: u64| self.backend.size_in_use() >= quota - quota / 10;
        u64::try_from(self.quota.bytes()).is_ok_and(is_near) || self.check_disk(0).is_err()
    }

    /// Returns whether the database has used half of the room that it had when the view was pinned.
    fn threatens_quota(&self, view: PinnedView) -> bool {
        let is_exceeded = |quota| self.backend.size_in_use() >= view.size_in_use.midpoint(quota);
        // A negative quota is unlimited.
        self.alarms.no_space() || u64::try_from(self.quota.bytes()).is_ok_and(is_exceeded)
    }
}
