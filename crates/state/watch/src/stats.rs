//! Counters for metrics.

use std::sync::atomic::{AtomicU64, Ordering};

/// Watch counters, updated by the dispatcher.
#[derive(Debug, Default)]
pub struct Stats {
    pub(crate) streams: AtomicU64,
    pub(crate) watchers: AtomicU64,
    pub(crate) with_prev_kv: AtomicU64,
    pub(crate) unsynced: AtomicU64,
    pub(crate) events: AtomicU64,
    pub(crate) queue_full: AtomicU64,
}

/// Values of the counters at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StatsSnapshot {
    /// Open streams.
    pub streams: u64,
    /// Watchers (`etcd_debugging_mvcc_watcher_total`).
    pub watchers: u64,
    /// Watchers that requested `prev_kv`.
    pub with_prev_kv: u64,
    /// Unsynced watchers (`etcd_debugging_mvcc_slow_watcher_total`).
    pub unsynced: u64,
    /// Total number of events queued (`etcd_debugging_mvcc_events_total`).
    pub events: u64,
    /// Number of times a watcher was parked on a full queue.
    pub queue_full: u64,
}

impl Stats {
    /// Returns the current values.
    pub fn snapshot(&self) -> StatsSnapshot {
        let get = |value: &AtomicU64| value.load(Ordering::Relaxed);
        StatsSnapshot {
            streams: get(&self.streams),
            watchers: get(&self.watchers),
            with_prev_kv: get(&self.with_prev_kv),
            unsynced: get(&self.unsynced),
            events: get(&self.events),
            queue_full: get(&self.queue_full),
        }
    }

    pub(crate) fn add(value: &AtomicU64, n: u64) {
        value.fetch_add(n, Ordering::Relaxed);
    }

    pub(crate) fn sub(value: &AtomicU64, n: u64) {
        let before = value.fetch_sub(n, Ordering::Relaxed);
        debug_assert!(before >= n);
    }
}
