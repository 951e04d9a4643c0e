//! MVCC, disk and lease metrics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus::{Histogram, IntCounter, IntGauge};

use super::buckets::{
    COMPACTION, COMPACTION_PAUSE, DEFRAG, DISK, HASH, INDEX_PAUSE, SNAPSHOT, SNAPSHOT_SAVE, TTL,
};
use super::factory::MetricFactory;
use super::sharded::ShardedCounters;

/// The `etcd_mvcc_*` and `etcd_debugging_mvcc_*` metrics that are updated as events happen.
#[derive(Debug)]
#[allow(missing_docs)] // each field is the metric of its name
pub struct MvccMetrics {
    pub puts: IntCounter,
    pub deletes: IntCounter,
    pub ranges: IntCounter,
    pub txns: IntCounter,
    /// Bytes of keys and values that were put.
    pub total_put_size: IntGauge,
    pub hash_duration: Histogram,
    pub hash_rev_duration: Histogram,
    pub compaction: CompactionMetrics,
}

/// Compactions of the index and of the database, in milliseconds.
#[derive(Debug)]
pub struct CompactionMetrics {
    index_pause: Histogram,
    pause: Histogram,
    total: Histogram,
    keys: IntCounter,
    last: IntGauge,
}

/// The `etcd_disk_*` and `etcd_snap_*` metrics. Durations are in seconds.
#[derive(Debug)]
#[allow(missing_docs)] // each field is the metric of its name
pub struct DiskMetrics {
    pub wal_fsync_duration: Histogram,
    pub wal_write_duration: Histogram,
    pub wal_write_bytes: IntGauge,
    pub backend_commit_duration: Histogram,
    pub backend_commit_rebalance_duration: Histogram,
    pub backend_commit_spill_duration: Histogram,
    pub backend_commit_write_duration: Histogram,
    pub backend_defrag_duration: Histogram,
    pub backend_snapshot_duration: Histogram,
    pub defrag_inflight: IntGauge,
    pub snap_fsync_duration: Histogram,
    pub snap_db_fsync_duration: Histogram,
    pub snap_db_save_duration: Histogram,
    pub snap_save_duration: Histogram,
    pub snap_marshalling_duration: Histogram,
    /// Cumulative WAL sync time in nanoseconds.
    sync_nanos: AtomicU64,
}

/// The `etcd_debugging_lease_*` metrics.
#[derive(Debug)]
#[allow(missing_docs)] // each field is the metric of its name
pub struct LeaseMetrics {
    pub granted: IntCounter,
    pub revoked: IntCounter,
    renewed: IntCounter,
    /// Sharded count that is flushed into `renewed` at scrape time.
    renewals: ShardedCounters,
    /// Granted TTLs in seconds.
    pub ttl: Histogram,
}

impl MvccMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>) -> Self {
        let counter = |name: &str, help| factory.counter(&format!("etcd_mvcc_{name}_total"), help);
        Self {
            puts: counter("put", "Put operations executed by the local store."),
            deletes: counter("delete", "Delete operations executed by the local store."),
            ranges: counter("range", "Range reads executed by the local store."),
            txns: counter("txn", "Transactions with more than one operation."),
            total_put_size: factory.gauge(
                "etcd_debugging_mvcc_total_put_size_in_bytes",
                "Bytes of keys and values that puts have written since startup.",
            ),
            hash_duration: factory.histogram(
                "etcd_mvcc_hash_duration_seconds",
                "Time to hash the whole database for a Hash request.",
                HASH,
            ),
            hash_rev_duration: factory.histogram(
                "etcd_mvcc_hash_rev_duration_seconds",
                "Time to hash the key history for a HashKV request.",
                HASH,
            ),
            compaction: CompactionMetrics::new(factory),
        }
    }

    /// Counts the operations of write transactions.
    pub fn record_work(&self, work: &mvcc::OpCounts) {
        let counts = [
            (&self.puts, work.puts),
            (&self.deletes, work.deletes),
            (&self.ranges, work.ranges),
            (&self.txns, work.txns),
        ];
        for (counter, count) in counts {
            if count > 0 {
                counter.inc_by(count);
            }
        }
        if work.put_bytes > 0 {
            self.total_put_size.add(work.put_bytes as i64);
        }
    }

    /// Counts a read-only transaction with this many ranges, including those of its compares.
    pub fn read(&self, ranges: usize) {
        self.ranges.inc_by(ranges as u64);
        if ranges > 1 {
            self.txns.inc();
        }
    }
}

impl CompactionMetrics {
    fn new(factory: &MetricFactory<'_>) -> Self {
        let milliseconds = |name: &str, help, bounds| {
            factory.histogram(
                &format!("etcd_debugging_mvcc_{name}_duration_milliseconds"),
                help,
                bounds,
            )
        };
        Self {
            index_pause: milliseconds(
                "index_compaction_pause",
                "Time that a compaction spends on the in-memory index.",
                INDEX_PAUSE,
            ),
            pause: milliseconds(
                "db_compaction_pause",
                "Time for one step of deleting compacted records from the database.",
                COMPACTION_PAUSE,
            ),
            total: milliseconds(
                "db_compaction_total",
                "Time to delete all records of one compaction from the database.",
                COMPACTION,
            ),
            keys: factory.counter(
                "etcd_debugging_mvcc_db_compaction_keys_total",
                "Records that compactions have deleted from the database.",
            ),
            last: factory.gauge(
                "etcd_debugging_mvcc_db_compaction_last",
                "Unix time at which the latest compaction finished; 0 after a restart.",
            ),
        }
    }

    /// Records an index compaction.
    pub fn index_compacted(&self, took: Duration) {
        self.index_pause.observe(milliseconds(took));
    }

    /// Records one step of deleting compacted records from the database.
    pub fn step(&self, took: Duration, keys: usize) {
        self.pause.observe(milliseconds(took));
        self.keys.inc_by(keys as u64);
    }

    /// Records a finished compaction.
    pub fn compacted(&self, took: Duration, unix: Duration) {
        self.total.observe(milliseconds(took));
        self.last.set(unix.as_secs() as i64);
    }
}

fn milliseconds(time: Duration) -> f64 {
    time.as_millis() as f64
}

impl DiskMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>) -> Self {
        let latency = |name: &str, help, buckets| {
            factory.histogram(&format!("etcd_{name}_duration_seconds"), help, buckets)
        };
        Self {
            wal_fsync_duration: latency("disk_wal_fsync", "Time to sync the WAL to disk.", DISK),
            wal_write_duration: latency(
                "disk_wal_write",
                "Time for one write to the WAL, without the sync.",
                DISK,
            ),
            wal_write_bytes: factory.gauge(
                "etcd_disk_wal_write_bytes_total",
                "Bytes appended to the WAL since startup.",
            ),
            backend_commit_duration: latency(
                "disk_backend_commit",
                "Time to commit a batch of changes to the database file.",
                DISK,
            ),
            backend_commit_rebalance_duration: latency(
                "debugging_disk_backend_commit_rebalance",
                "Part of a database commit that merges underfull pages.",
                DISK,
            ),
            backend_commit_spill_duration: latency(
                "debugging_disk_backend_commit_spill",
                "Part of a database commit that splits nodes and assigns pages to them.",
                DISK,
            ),
            backend_commit_write_duration: latency(
                "debugging_disk_backend_commit_write",
                "Part of a database commit that writes and syncs the pages.",
                DISK,
            ),
            backend_defrag_duration: latency(
                "disk_backend_defrag",
                "Time to defragment the database.",
                DEFRAG,
            ),
            backend_snapshot_duration: latency(
                "disk_backend_snapshot",
                "Time to stream a database snapshot to a client.",
                SNAPSHOT,
            ),
            defrag_inflight: factory.gauge(
                "etcd_disk_defrag_inflight",
                "1 while the database is being defragmented, otherwise 0.",
            ),
            snap_fsync_duration: latency(
                "snap_fsync",
                "Time to sync a Raft snapshot (.snap) file to disk.",
                DISK,
            ),
            snap_db_fsync_duration: latency(
                "snap_db_fsync",
                "Time to sync a database received from the leader to disk.",
                DISK,
            ),
            snap_db_save_duration: latency(
                "snap_db_save_total",
                "Time to store a database received from the leader, including the sync.",
                SNAPSHOT_SAVE,
            ),
            snap_save_duration: latency(
                "debugging_snap_save_total",
                "Time to encode, write and sync a Raft snapshot (.snap) file.",
                DISK,
            ),
            snap_marshalling_duration: latency(
                "debugging_snap_save_marshalling",
                "Time to encode a Raft snapshot (.snap) file.",
                DISK,
            ),
            sync_nanos: AtomicU64::new(0),
        }
    }

    /// Records the duration of a WAL sync.
    pub fn wal_synced(&self, took: Duration) {
        self.wal_fsync_duration.observe(took.as_secs_f64());
        self.sync_nanos
            .fetch_add(took.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Returns the cumulative WAL sync time since startup.
    pub fn total_sync_time(&self) -> Duration {
        Duration::from_nanos(self.sync_nanos.load(Ordering::Relaxed))
    }
}

impl LeaseMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>) -> Self {
        let counter =
            |name: &str, help| factory.counter(&format!("etcd_debugging_lease_{name}"), help);
        Self {
            granted: counter(
                "granted_total",
                "Lease grants that this member has applied.",
            ),
            revoked: counter(
                "revoked_total",
                "Lease revocations that this member has applied, including expiries.",
            ),
            renewed: counter(
                "renewed_total",
                "Keep-alive requests from this member's clients that renewed a lease.",
            ),
            renewals: ShardedCounters::new(1),
            ttl: factory.histogram(
                "etcd_debugging_lease_ttl_total",
                "TTL of each granted lease, in seconds.",
                TTL,
            ),
        }
    }

    /// Counts a lease renewal.
    pub fn renewed(&self) {
        self.renewals.add(0, 1);
    }

    /// Flushes the sharded count into the Prometheus counter.
    pub(super) fn flush(&self) {
        self.renewals
            .drain_deltas(|_, delta| self.renewed.inc_by(delta));
    }
}
