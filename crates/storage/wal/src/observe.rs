//! Hooks for WAL and snapshot metrics.

use std::time::Duration;

/// Receives measurements. All methods default to doing nothing. They run on the thread that
/// performs the I/O and must return quickly.
pub trait Observer: Send + Sync + std::fmt::Debug {
    /// Called after a successful sync of a segment (`etcd_disk_wal_fsync_duration_seconds`).
    fn wal_synced(&self, _took: Duration) {}
    /// Called after a write to a segment (`etcd_disk_wal_write_duration_seconds`,
    /// `etcd_disk_wal_write_bytes_total`).
    fn wal_written(&self, _bytes: u64, _took: Duration) {}
    /// Called after a `.snap` file is saved (`etcd_snap_fsync_duration_seconds` and the two
    /// debugging histograms).
    fn snap_saved(&self, _times: SnapTimes) {}
    /// Called after a received database is made durable (`etcd_snap_db_fsync_duration_seconds`,
    /// `etcd_snap_db_save_total_duration_seconds`).
    fn snap_db_saved(&self, _sync: Duration, _total: Duration) {}
}

/// Latency breakdown of saving a `.snap` file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapTimes {
    /// Time spent encoding.
    pub marshal: Duration,
    /// Time spent writing and syncing.
    pub sync: Duration,
    /// Total time.
    pub total: Duration,
}

/// An observer that ignores all measurements.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoObserver;

impl Observer for NoObserver {}
