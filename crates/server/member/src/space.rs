//! Disk space and the quota: defragmentation, and the release of pinned views.

use std::cell::{OnceCell, RefCell};
use std::sync::Arc;
use std::time::Instant;

use apply::Quota;
use backend::Backend;
use go_compat::human_bytes;
use metrics::Metrics;
use primitives::Mutex;

use crate::Member;
use crate::extension::{Extension, Extensions};
use crate::files::Files;

/// The room that the database has, and the rewrites of its file.
pub(crate) struct Space {
    pub quota: Quota,
    /// Free disk space that a copy of the database must leave.
    pub disk_reserve_bytes: u64,
    /// See [`wal::Wal::min_free_bytes`].
    pub wal_min_free_bytes: u64,
    /// Number of defragmentations that are running or waiting.
    pub defrags: Mutex<u32>,
    pub backend: Arc<Backend>,
    pub files: Files,
    pub metrics: Arc<Metrics>,
    pub extensions: Arc<Extensions>,
}

impl Space {
    /// Runs a manual or automatic defragmentation, and shows it to extensions and in the metrics.
    pub fn defragment<E>(&self, work: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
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

    /// Runs a manual defragmentation, which is throttled if it has a `budget`. It fails rather than
    /// take the disk space that the log and the commits need. Blocks.
    pub fn defragment_manually(
        &self,
        budget: Option<backend::ThrottleBudget>,
    ) -> Result<(), String> {
        self.defragment(|| {
            // The copy of a running defragmentation would count against this one.
            drop(self.backend.maintenance());
            let length = self.backend.size_in_use();
            // A small copy is the way out of a nearly full disk, so it may use part of the reserve.
            let reserve = self.disk_reserve_bytes.min(self.free_bytes() / 4 * 3);
            self.check_free(length.saturating_add(reserve))?;
            let throttle = budget.map(|budget| RefCell::new(self.backend.throttle(length, budget)));
            let shortage = OnceCell::new();
            let result = self.backend.defrag_despite_readers(&|copied| {
                if let Some(throttle) = &throttle {
                    throttle.borrow_mut().on_progress(copied);
                }
                if let Err(reason) = self.check_free(reserve) {
                    shortage.get_or_init(|| reason);
                }
                shortage.get().is_none()
            });
            result.map_err(|error| shortage.into_inner().unwrap_or_else(|| error.to_string()))
        })
    }

    /// Returns whether the WAL should give up the segments that it can.
    pub fn is_wal_disk_short(&self) -> bool {
        let Files { fs, dirs } = &self.files;
        wal::purge::is_short(fs.as_ref(), &dirs.wal, self.wal_min_free_bytes)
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
        self.check_free(bytes.saturating_add(self.disk_reserve_bytes))
    }

    /// Returns the free disk space. It is unlimited on file systems that do not report it.
    fn free_bytes(&self) -> u64 {
        let Files { fs, dirs } = &self.files;
        fs.free_space(&dirs.snap).unwrap_or(u64::MAX)
    }

    fn check_free(&self, needed: u64) -> Result<(), String> {
        match self.free_bytes() {
            free if free < needed => Err(format!(
                "not enough disk space: {} are free, and the copy and the log need {}",
                human_bytes(free),
                human_bytes(needed)
            )),
            _ => Ok(()),
        }
    }
}

impl Member {
    /// Returns the space of the database as the store judges it.
    pub(crate) fn space_now(&self) -> mvcc::Space {
        mvcc::Space {
            now: self.now(),
            in_use: self.backend.size_in_use(),
            // A negative quota is unlimited.
            quota: u64::try_from(self.space.quota.bytes()).ok(),
            has_alarm: self.alarms.no_space(),
            is_disk_short: self.space.check_disk(0).is_err(),
        }
    }
}

/// Releases the views of responses and backups that cost too much space: while a view is pinned, no
/// freed page is reused and a defragmented file stays on the disk.
pub(crate) fn release_harmful_views(member: &Member) {
    let released = member.maintenance.release_views(|| member.space_now());
    if let Some((_, reason)) = released.first() {
        tracing::warn!(
            ranges = released.len(),
            reason,
            "abandoned slow responses at a compacted revision"
        );
        // The last view of a replaced file unmaps it. If no thread starts, that happens here.
        let _ = (member.runtime).spawn_blocking("release-views", Box::new(move || drop(released)));
    }
}
