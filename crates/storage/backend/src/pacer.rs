//! The pacer of snapshots, full backups, defragmentation and compaction.
//!
//! While clients write, a job rests for a share of the time that its own work has taken, so the pace
//! follows the disk, also if that becomes slower meanwhile. The rests let the disk's queue drain. What
//! keeps the WAL's syncs short is that each job has only a small write in flight.
//!
//! No job has a rate in bytes per second. That would suit only one kind of disk, and a job that
//! takes much longer than on etcd misses its caller's timeout, or holds up compactions until the
//! quota is full.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::shared::BackendState;

/// The time of a job's work divided by the time of its rests.
const WORK_PER_REST: u32 = 8;
/// The shortest work that earns a rest. A shorter sleep would be inexact.
const MIN_WORK: Duration = Duration::from_millis(8);
/// The longest rest, which can delay a shutdown.
const MAX_REST: Duration = Duration::from_millis(250);
/// A job does not rest once the room is below the quota divided by this number. It holds up
/// compactions, or the reuse of their pages.
const SHORT_ROOM_DIVISOR: u64 = 4;

/// Paces one job.
#[derive(Debug)]
pub struct Pacer {
    shared: Arc<BackendState>,
    /// The work that may still earn rests.
    allowance: Duration,
    /// The work since the last decision, and the number of applied entries then.
    work: Duration,
    entries: u64,
    /// When [`Pacer::rest`] last returned.
    resumed: Instant,
}

impl Pacer {
    pub(crate) fn new(shared: Arc<BackendState>, deadline: Option<Instant>) -> Self {
        let resumed = Instant::now();
        let entries = shared.layers().watermark().entry;
        Self {
            shared,
            // The rests then take a sixteenth of the caller's time at most.
            allowance: deadline.map_or(Duration::MAX, |it| {
                it.saturating_duration_since(resumed) / 2
            }),
            work: Duration::ZERO,
            entries,
            resumed,
        }
    }

    /// Counts a step that took the time `work`, and returns how long to rest after it.
    pub fn rest_after(&mut self, work: Duration) -> Duration {
        self.work += work;
        if self.work < MIN_WORK {
            return Duration::ZERO;
        }
        let work = std::mem::take(&mut self.work).min(self.allowance);
        self.allowance -= work;
        let entries = self.shared.layers().watermark().entry;
        let is_idle = std::mem::replace(&mut self.entries, entries) == entries;
        let is_short = |quota| self.shared.in_use() > quota - quota / SHORT_ROOM_DIVISOR;
        if is_idle || self.shared.quota().is_some_and(is_short) {
            return Duration::ZERO;
        }
        (work / WORK_PER_REST).min(MAX_REST)
    }

    /// Runs `step`, and sleeps for the rest that it has earned. The time between steps is not work.
    pub fn pace<T>(&mut self, step: impl FnOnce() -> T) -> T {
        self.resumed = Instant::now();
        let result = step();
        self.rest();
        result
    }

    /// Counts all time since the previous call as work, and sleeps for the rest that it has earned.
    pub fn rest(&mut self) {
        threads::roles::assert_may_block();
        let now = Instant::now();
        let rest = self.rest_after(now.saturating_duration_since(self.resumed));
        std::thread::sleep(rest);
        self.resumed = now + rest;
    }
}
