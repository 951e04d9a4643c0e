//! The quota's policy: which writes are admitted, which must wait, and how large a compaction's batch is.
//!
//! Stele overlaps writes with commits, compactions, defragmentation and slow readers. It must not fill
//! a quota that etcd, which makes its writes wait instead, would not reach. A store has a *backlog*
//! while it holds space that it is about to free: a compaction is pending, or views pin freed pages.
//!
//! * During a backlog, no write raises the alarm. It proceeds only if upper bounds show that the file
//!   stays at most halfway to the quota, or does not grow. Otherwise it waits until that holds or the
//!   backlog is gone.
//! * Without a backlog, the file holds only what etcd's would, and a write that does not fit raises
//!   the alarm. Writes that are not certain to fit are tried one *step* for each commit, which bounds
//!   how far they can exceed the quota.
//!
//! The goal is that Stele raises no alarm where etcd stays a tenth below its quota. A leader's
//! writes wait before they are appended, while reads, renewals, deletions and compactions continue.
//! A follower waits in apply, and so falls behind instead of raising the alarm.

mod policy;
#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering;
use std::time::Duration;

use backend::Backend;

pub use self::policy::{Admission, Baseline, BatchDecision, Pace, Remedy, Usage, can_append};
use crate::{Maintenance, Store};

/// How often a waiting write is decided again while a compaction runs.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Store {
    /// Returns the usage of this store's `backend`, unless it has no quota.
    pub fn usage(&self, backend: &Backend) -> Option<Usage> {
        let quota = backend.quota()?;
        // The sizes come second, so that they never predate the end of a compaction that seems finished.
        let compaction = self.compaction.baseline(|| Baseline::of(&backend.usage()));
        Some(Usage {
            quota,
            compaction,
            was_compacted: self.compaction.finished() > 0,
            has_views: self.pins.has_views(),
            has_alarm: self.has_alarm.load(Ordering::Relaxed),
            file: backend.usage(),
        })
    }

    /// Returns whether the quota of this store's `backend` admits a write of this `cost`.
    pub fn admits(&self, backend: &Backend, cost: u64) -> bool {
        // Far from the quota, this saves the locks.
        if backend
            .quota()
            .is_none_or(|quota| can_append(quota, backend.size(), cost))
        {
            return true;
        }
        let is_full = || {
            self.usage(backend)
                .is_some_and(|it| it.admit(cost) == Admission::Full)
        };
        if !is_full() {
            return true;
        }
        // A reader may have finished since the last commit.
        backend.reclaim();
        !is_full()
    }

    /// Takes all views from their holders, and frees their pages. Blocks.
    pub(crate) fn release_all_views(&self) {
        let views = self.pins.release_all();
        if !views.is_empty() {
            tracing::warn!(
                ranges = views.len(),
                reason = crate::pins::APPROACHING_QUOTA,
                "abandoned slow responses at a compacted revision"
            );
        }
        drop(views);
        self.backend().reclaim();
    }
}

impl Maintenance {
    /// Tells the quota whether the NOSPACE alarm is active.
    pub fn set_alarm(&self, is_active: bool) {
        self.0.has_alarm.store(is_active, Ordering::Relaxed);
    }

    /// Blocks until it is worth deciding a waiting write again. Fails if the backend has failed.
    pub fn make_room(&self, remedy: Remedy) -> Result<(), backend::Error> {
        let store = &self.0;
        match remedy {
            Remedy::Commit => {}
            Remedy::Compaction => {
                store.compaction.hurry();
                store.compaction.drain(POLL_INTERVAL);
            }
            Remedy::ReleaseViews => store.release_all_views(),
        }
        // Any room shows only once the commit in progress has ended.
        store.backend().flush()
    }
}
