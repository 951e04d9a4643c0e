//! Member settings: limits, intervals and seeds. Production derives them from the flags; the
//! simulator then shrinks some, so that short runs reach them.

use std::time::Duration;

use config::{Config, Feature};
use process::MemoryBudget;
use threads::roles::Shortcuts;

/// Request limits and policies, derived from the flags.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// `--max-request-bytes`: maximum size of an encoded proposal.
    pub max_request_bytes: usize,
    /// One election timeout.
    pub election_timeout: Duration,
    /// How long a request may take inside the server.
    pub request_timeout: Duration,
    /// `--strict-reconfig-check`.
    pub strict_reconfig: bool,
    /// `--warning-apply-duration`: slower applies and reads are logged.
    pub warning_apply: Duration,
    /// Feature `StopGRPCServiceOnDefrag`: the health service reports `NOT_SERVING` during
    /// defragmentation.
    pub stop_serving_on_defrag: bool,
    /// `--integrity-report-only`.
    pub report_only: bool,
    /// `--fast-failover`.
    pub fast_failover: bool,
    /// Feature `FastLeaseKeepAlive`: a recent round of heartbeats confirms a renewal.
    pub fast_renewals: bool,
}

impl Limits {
    /// Reads the limits from the configuration.
    pub fn new(config: &Config) -> Self {
        let gates = &config.feature_gates;
        Self {
            max_request_bytes: config.max_request_bytes as usize,
            election_timeout: config.election_timeout,
            request_timeout: config.request_timeout(),
            strict_reconfig: config.strict_reconfig_check,
            warning_apply: config.warning_apply_duration,
            stop_serving_on_defrag: gates.is_enabled(Feature::StopGrpcServiceOnDefrag),
            report_only: config.integrity_report_only,
            fast_failover: config.fast_failover,
            fast_renewals: gates.is_enabled(Feature::FastLeaseKeepAlive),
        }
    }
}

/// Periods and timeouts of background work that no flag sets.
#[derive(Clone, Copy, Debug)]
pub struct Intervals {
    /// Interval between purges of old snapshots and WAL segments.
    pub purge: Duration,
    /// Interval between checks of the cluster version and the storage version.
    pub versions: Duration,
    /// Interval between checks for learners that have caught up.
    pub promotion: Duration,
    /// How long a connection must have been up to count for `--strict-reconfig-check`.
    pub stable_connection: Duration,
    /// How long a removed member keeps running, so that its peers learn of the removal and its clients get responses.
    pub leave: Duration,
    /// Timeout of a background request to a peer.
    pub peer_request: Duration,
    /// Interval between the attempts of a member with corrupt data to repair it, transfer
    /// leadership or shut down.
    pub recovery: Duration,
    /// How long the first attempt to repair a record waits for unreachable peers.
    pub repair: Duration,
}

impl Default for Intervals {
    fn default() -> Self {
        Self {
            purge: Duration::from_secs(30),
            versions: Duration::from_secs(4),
            promotion: Duration::from_millis(500),
            stable_connection: Duration::from_secs(5),
            leave: Duration::from_secs(1),
            peer_request: Duration::from_secs(2),
            recovery: Duration::from_secs(1),
            repair: Duration::from_secs(2),
        }
    }
}

/// All tunable parameters of a member.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Limits on client requests.
    pub limits: Limits,
    /// Timing of background work.
    pub intervals: Intervals,
    /// The memory for caches and buffers.
    pub memory: MemoryBudget,
    /// Free disk space that copies of the database and pinned views must leave.
    pub disk_reserve_bytes: u64,
    /// Raft and its queues.
    pub raft: consensus::Config,
    /// The key-value store.
    pub store: mvcc::Config,
    /// Entries per digest; equal on all members.
    pub digest_span: u64,
    /// Seed of the request ID counter.
    pub first_request_id: u64,
}

impl Settings {
    /// Returns the settings of member `id`. `random` must be fresh for every start and independent
    /// between members.
    pub fn new(config: &Config, id: u64, random: [u64; 2]) -> Self {
        let [election_seed, first_request_id] = random;
        let memory = MemoryBudget::new(config.memory_budget_bytes);
        let defaults = consensus::Config::new(id);
        let raft = consensus::Config {
            tick: config.heartbeat_interval,
            election_ticks: config.election_ticks() as u32,
            pre_vote: config.pre_vote,
            strict_reconfig: config.strict_reconfig_check,
            fast_failover: config.fast_failover,
            hold_proposals: config.request_timeout(),
            read_timeout: config.request_timeout(),
            catchup_entries: config.catchup_entries(),
            catchup_bytes: memory.raft_log(),
            max_uncommitted_bytes: memory.raft_log(),
            max_applying_bytes: defaults.max_applying_bytes.min(memory.applying_entries()),
            // As in etcd, a disk snapshot compacts the log in memory, too.
            compact_every: defaults
                .compact_every
                .min(config.snapshot_interval())
                .max(1),
            seed: election_seed,
            shortcuts: if config.thread_shortcuts {
                Shortcuts::On
            } else {
                Shortcuts::Off
            },
            ..defaults
        };
        let store = mvcc::Config {
            value_cache_bytes: memory.value_cache(),
            compaction_batch_limit: config.compaction_batch_limit,
            compaction_sleep: config.compaction_sleep_interval,
            serve_corrupt: config.integrity_report_only,
            hashes_stored_bytes: config.feature_gates.is_enabled(Feature::CompactHashCheck),
            // An invalid release fails the start elsewhere.
            keys_only_keeps_leases: membership::select_release(&config.act_as_release)
                .is_ok_and(crate::compat::keys_only_keeps_leases),
            ..mvcc::Config::default()
        };
        Self {
            limits: Limits::new(config),
            intervals: Intervals::default(),
            // The next WAL segment, and the growth of both database files until the next check.
            disk_reserve_bytes: 96 << 20,
            memory,
            raft,
            store,
            digest_span: apply::DIGEST_SPAN,
            first_request_id,
        }
    }
}
