//! Observers that record storage and transport measurements in the metrics.

use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bootstrap::StartError;
use metrics::Metrics;
use primitives::Mutex;

use crate::Event;
use crate::extension::Extensions;

/// The message of the fatal error after a failed write to the WAL.
pub const WAL_FAILED: &str = "failed to save Raft hard state and entries";
/// The message of the fatal error after a failed commit to the database.
pub const COMMIT_FAILED: &str = "failed to commit tx";

/// Records disk metrics and reports fatal backend errors. The metrics need the member ID, which is
/// read from the data directory, so earlier measurements are dropped.
#[derive(Debug)]
pub struct DiskObserver {
    metrics: OnceLock<Arc<Metrics>>,
    stop: Mutex<Sender<Event>>,
}

impl DiskObserver {
    /// Creates an observer that sends fatal errors to `stop`.
    pub fn new(stop: Sender<Event>) -> Arc<Self> {
        Arc::new(Self {
            metrics: OnceLock::new(),
            stop: Mutex::new(stop),
        })
    }

    /// Starts recording in `metrics`.
    pub fn set(&self, metrics: &Arc<Metrics>) {
        // Startup calls this only once.
        let _ = self.metrics.set(Arc::clone(metrics));
    }

    fn record(&self, record: impl FnOnce(&Metrics)) {
        if let Some(metrics) = self.metrics.get() {
            record(metrics);
        }
    }
}

impl backend::Observer for DiskObserver {
    fn committed(&self, took: Duration, parts: &bbolt::CommitStats) {
        self.record(|m| {
            m.disk.backend_commit_duration.observe(took.as_secs_f64());
            m.disk
                .backend_commit_rebalance_duration
                .observe(parts.rebalance.as_secs_f64());
            m.disk
                .backend_commit_spill_duration
                .observe(parts.spill.as_secs_f64());
            m.disk
                .backend_commit_write_duration
                .observe(parts.write.as_secs_f64());
        });
    }

    fn defragmented(&self, took: Duration) {
        self.record(|m| m.disk.backend_defrag_duration.observe(took.as_secs_f64()));
    }

    fn fatal(&self, error: &backend::Error) {
        let stop = self.stop.lock();
        // Without a receiver the process is already exiting.
        let _ = stop.send(Event::Fatal(StartError::Fatal {
            message: COMMIT_FAILED,
            error: error.to_string(),
        }));
    }
}

impl wal::Observer for DiskObserver {
    fn wal_synced(&self, took: Duration) {
        self.record(|m| m.disk.wal_synced(took));
    }

    fn wal_written(&self, bytes: u64, took: Duration) {
        self.record(|m| {
            m.disk.wal_write_duration.observe(took.as_secs_f64());
            m.disk.wal_write_bytes.add(bytes as i64);
        });
    }

    fn snap_saved(&self, times: wal::SnapTimes) {
        self.record(|m| {
            m.disk.snap_fsync_duration.observe(times.sync.as_secs_f64());
            m.disk
                .snap_marshalling_duration
                .observe(times.marshal.as_secs_f64());
            m.disk.snap_save_duration.observe(times.total.as_secs_f64());
        });
    }

    fn snap_db_saved(&self, sync: Duration, total: Duration) {
        self.record(|m| {
            m.disk.snap_db_fsync_duration.observe(sync.as_secs_f64());
            m.disk.snap_db_save_duration.observe(total.as_secs_f64());
        });
    }
}

/// Records compaction metrics, and notifies the extensions when a compaction has finished.
#[derive(Debug)]
pub(crate) struct CompactionObserver(pub Arc<Metrics>, pub Arc<Extensions>);

impl mvcc::Observer for CompactionObserver {
    fn index_compacted(&self, took: Duration) {
        self.0.mvcc.compaction.index_compacted(took);
    }

    fn step(&self, took: Duration, records: usize) {
        self.0.mvcc.compaction.step(took, records);
    }

    #[allow(clippy::disallowed_methods)] // for a metric only
    fn compacted(&self, took: Duration) {
        let unix = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        self.0.mvcc.compaction.compacted(took, unix);
        self.1.compacted();
    }
}

/// Records peer traffic metrics.
#[derive(Debug)]
pub(crate) struct PeerObserver(pub Arc<Metrics>);

impl peer_transport::Observer for PeerObserver {
    fn sent(&self, to: u64, bytes: usize) {
        self.0
            .peers
            .with(to, |peer| peer.sent_bytes.get().inc_by(bytes as u64));
    }

    fn received(&self, from: u64, bytes: usize) {
        self.0
            .peers
            .with(from, |peer| peer.received_bytes.get().inc_by(bytes as u64));
    }

    fn send_failed(&self, to: u64) {
        self.0.peers.with(to, |peer| peer.sent_failures.get().inc());
    }

    fn receive_failed(&self, from: u64) {
        self.0
            .peers
            .with(from, |peer| peer.received_failures.get().inc());
    }

    fn active(&self, id: u64, active: bool) {
        self.0.peers.with(id, |peer| {
            peer.active.get().set(active.into());
            if !active {
                peer.disconnected.get().inc();
            }
        });
    }

    fn round_trip(&self, id: u64, time: Duration) {
        self.0
            .peers
            .with(id, |peer| peer.round_trip.get().observe(time.as_secs_f64()));
    }

    fn snapshot_sending(&self, to: u64) {
        self.0
            .peers
            .with(to, |peer| peer.send_inflights.get().inc());
    }

    fn snapshot_sent(&self, to: u64, ok: bool, took: Duration) {
        self.0.peers.with(to, |peer| {
            peer.send_inflights.get().dec();
            if ok {
                peer.send_success.get().inc();
                peer.send_duration.get().observe(took.as_secs_f64());
            } else {
                peer.send_failures.get().inc();
            }
        });
    }

    fn snapshot_receiving(&self, from: u64) {
        self.0
            .peers
            .with(from, |peer| peer.receive_inflights.get().inc());
    }

    fn snapshot_received(&self, from: u64, ok: bool, took: Duration) {
        self.0.peers.with(from, |peer| {
            peer.receive_inflights.get().dec();
            if ok {
                peer.receive_success.get().inc();
                peer.receive_duration.get().observe(took.as_secs_f64());
            } else {
                peer.receive_failures.get().inc();
            }
        });
    }

    fn snapshot_rejected(&self) {
        self.0.peers.snapshot_rejected();
    }
}
