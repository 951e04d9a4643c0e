//! Disk space and the quota: defragmentation, and limits on the views that slow responses pin.

use std::sync::Arc;
use std::time::{Duration, Instant};

use apply::Quota;
use backend::Backend;
use go_compat::human_bytes;
use metrics::Metrics;
use mvcc::PinnedView;
use primitives::Mutex;

use crate::Member;
use crate::extension::{Extension, Extensions};
use crate::files::Files;

/// Time for which the client of a view may read nothing of its response.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30);

/// The room that the database has, and the rewrites of its file.
pub(crate) struct Space {
    pub quota: Quota,
    /// Free disk space that a copy of the database must leave.
    pub disk_reserve_bytes: u64,
    /// Number of defragmentations that are running or waiting.
    pub defrags: Mutex<u32>,
    pub backend: Arc<Backend>,
    pub files: Files,
    pub metrics: Arc<Metrics>,
    pub extensions: Arc<Extensions>,
}

impl Space {
    /// Runs a manual or automatic defragmentation, and shows it to extensions and in the metrics.
    pub fn defragment(
        &self,
        work: impl FnOnce() -> Result<(), backend::Error>,
    ) -> Result<(), backend::Error> {
        let count = |change: i32| {
            let mut defrags = self.defrags.lock();
            *defrags = defrags.saturating_add_signed(change);
            self.metrics.disk.defrag_inflight.set((*defrags > 0).into());
        };
        count(1);
        let result = work();
        if result.is_ok() {
            self.extensions.notify(Extension::defragmented);
        }
        count(-1);
        result
    }

    /// Returns the time and space that a database copy starting now may spend on throttling.
    pub fn throttle_budget(&self, deadline: Option<Instant>) -> backend::ThrottleBudget {
        // A negative quota means no limit.
        let quota = u64::try_from(self.quota.bytes()).unwrap_or(u64::MAX);
        let room = quota.saturating_sub(self.backend.size_in_use());
        backend::ThrottleBudget {
            deadline,
            max_growth_bytes: room,
        }
    }

    /// Fails unless the disk has room for `bytes` more of the copy, and for the log.
    pub fn check_disk(&self, bytes: u64) -> Result<(), String> {
        let needed = bytes.saturating_add(self.disk_reserve_bytes);
        match self.files.fs.free_space(&self.files.dirs.snap) {
            Ok(free) if free < needed => Err(format!(
                "not enough disk space: {} are free, and the copy and the log need {}",
                human_bytes(free),
                human_bytes(needed)
            )),
            // Some file systems do not report their free space.
            _ => Ok(()),
        }
    }

    /// Returns whether the disk is nearly full, or the database has used nine tenths of its quota.
    pub fn is_short(&self) -> bool {
        let is_near = |quota: u64| self.backend.size_in_use() >= quota - quota / 10;
        u64::try_from(self.quota.bytes()).is_ok_and(is_near) || self.check_disk(0).is_err()
    }
}

/// Ends the responses whose view is idle, or threatens the quota or the disk: while a view is pinned,
/// no freed page is reused and a defragmented file stays on the disk. Must be called once per
/// `interval`.
pub(crate) fn release_harmful_views(member: &Member, interval: Duration) {
    let (mut is_disk_short, mut reason) = (None, "");
    let ranges = member.store.release_views(|view| {
        reason = if interval.saturating_mul(view.idle_checks) >= MAX_IDLE_TIME {
            "the client does not read"
        } else if threatens_quota(member, view) {
            "the database is approaching its quota"
        } else if *is_disk_short.get_or_insert_with(|| member.space.check_disk(0).is_err()) {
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

/// Returns whether the database has used half of the room that it had when the view was pinned.
fn threatens_quota(member: &Member, view: PinnedView) -> bool {
    let is_exceeded = |quota| member.backend.size_in_use() >= view.size_in_use.midpoint(quota);
    // A negative quota is unlimited.
    member.alarms.no_space() || u64::try_from(member.space.quota.bytes()).is_ok_and(is_exceeded)
}
