//! Disk space and the quota: defragmentation, and the release of pinned views.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apply::Quota;
use backend::Backend;
use metrics::Metrics;
use primitives::Mutex;

use crate::Member;
use crate::extension::{Extension, Extensions};
use crate::files::Files;
use crate::write_gate::WriteGate;

/// Minimum time between two readings of the free disk space, each of which starts a thread.
const DISK_READING_INTERVAL: Duration = Duration::from_millis(500);

/// The last reading of the free disk space.
#[derive(Default)]
pub(crate) struct DiskReading {
    is_short: bool,
    is_running: bool,
    started_at: Option<Duration>,
}

/// The room that the database has, and the rewrites of its file.
pub(crate) struct Space {
    pub quota: Quota,
    pub gate: WriteGate,
    /// Free disk space that an automatic defragmentation must leave.
    pub disk_reserve_bytes: u64,
    /// See [`wal::Wal::min_free_bytes`].
    pub wal_min_free_bytes: u64,
    /// Number of defragmentations that are running or waiting.
    pub defrags: Mutex<u32>,
    pub disk_reading: Mutex<DiskReading>,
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

    /// Runs a manual defragmentation for a caller that waits until `deadline`. It fails rather than
    /// take the disk space that the log and the commits need. Blocks.
    pub fn defragment_manually(&self, deadline: Option<Instant>) -> Result<(), backend::Error> {
        self.defragment(|| {
            let pacer = RefCell::new(self.backend.pacer(deadline));
            self.backend.defrag_despite_readers(&|_| {
                pacer.borrow_mut().rest();
                true
            })
        })
    }

    /// Returns whether a snapshot at `index` should release WAL segments to free the disk.
    pub fn wants_snapshot(&self, index: u64) -> bool {
        let Files { fs, dirs } = &self.files;
        wal::purge::wants_snapshot_at(fs.as_ref(), &dirs.wal, self.wal_min_free_bytes)
            .is_some_and(|lowest| index >= lowest)
    }

    /// Records whether the disk is short of space. Blocks.
    pub fn read_disk(&self) {
        let is_short = self.check_disk(0).is_err();
        let mut reading = self.disk_reading.lock();
        reading.is_short = is_short;
        reading.is_running = false;
    }

    /// Fails unless the disk has room for `bytes` more of the copy, and for the log.
    pub fn check_disk(&self, bytes: u64) -> Result<(), String> {
        let needed = bytes.saturating_add(self.disk_reserve_bytes);
        let Files { fs, dirs } = &self.files;
        match fs.free_space(&dirs.snap) {
            Ok(free) if free < needed => Err(backend::Error::NoRoom { free, needed }.to_string()),
            // Some file systems do not report their free space.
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
            quota: self.space.quota.limit(),
            has_alarm: self.alarms.no_space(),
            is_disk_short: self.is_disk_short(),
        }
    }

    /// Returns the last reading, and starts the next on its own thread. `statfs` blocks on a hung
    /// mount, which would stop all periodic tasks.
    fn is_disk_short(&self) -> bool {
        let now = self.now();
        let mut reading = self.space.disk_reading.lock();
        let is_due = |at: Duration| now >= at + DISK_READING_INTERVAL;
        if !reading.is_running && reading.started_at.is_none_or(is_due) {
            let space = Arc::clone(&self.space);
            let read = Box::new(move || space.read_disk());
            reading.is_running = self.runtime.spawn_blocking("disk-space", read).is_ok();
            reading.started_at = Some(now);
        }
        reading.is_short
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
        let _ = member
            .runtime
            .spawn_blocking("release-views", Box::new(move || drop(released)));
    }
}
