//! The typed server configuration.

use std::path::PathBuf;
use std::time::Duration;

use go_compat::Url;

use crate::{FeatureGates, Origin, Settings, table};

/// The server configuration, with defaults filled in.
///
/// The fields are named after their flags, which `--help` and `docs/reference/configuration.md`
/// describe. Negative durations are clamped to zero, which has the same meaning.
#[derive(Clone, Debug)]
pub struct Config {
    /// `--name`
    pub name: String,
    /// `--data-dir`, or `<name>.etcd`.
    pub data_dir: PathBuf,
    /// Whether `--data-dir` was not set.
    pub data_dir_is_default: bool,
    /// `--wal-dir`
    pub wal_dir: Option<PathBuf>,
    /// `--snapshot-count`; 0 means the default, which the server logs.
    pub snapshot_count: u64,
    /// `--snapshot-catchup-entries`; 0 means the default.
    pub snapshot_catchup_entries: u64,
    /// `--max-snapshots`; 0 keeps all.
    pub max_snapshots: u64,
    /// `--max-wals`; 0 keeps all.
    pub max_wals: u64,
    /// `--heartbeat-interval`
    pub heartbeat_interval: Duration,
    /// `--election-timeout`
    pub election_timeout: Duration,
    /// `--initial-election-tick-advance`
    pub initial_election_tick_advance: bool,
    /// `--listen-peer-urls`
    pub listen_peer_urls: Vec<Url>,
    /// `--listen-client-urls`
    pub listen_client_urls: Vec<Url>,
    /// `--listen-client-http-urls`
    pub listen_client_http_urls: Vec<Url>,
    /// `--listen-metrics-urls`
    pub listen_metrics_urls: Vec<Url>,
    /// `--initial-advertise-peer-urls`
    pub advertise_peer_urls: Vec<Url>,
    /// `--advertise-client-urls`
    pub advertise_client_urls: Vec<Url>,
    /// `--quota-backend-bytes` as given: 0 means 2 GiB, negative means unlimited.
    pub quota_backend_bytes: i64,
    /// The database.
    pub backend: BackendConfig,
    /// `--max-txn-ops`
    pub max_txn_ops: u64,
    /// `--max-request-bytes`
    pub max_request_bytes: u64,
    /// gRPC connections.
    pub grpc: GrpcConfig,
    /// `--socket-reuse-port`
    pub socket_reuse_port: bool,
    /// `--socket-reuse-address`
    pub socket_reuse_address: bool,
    /// `--raft-read-timeout`, at least 5 s.
    pub raft_read_timeout: Duration,
    /// `--raft-write-timeout`, at least 5 s.
    pub raft_write_timeout: Duration,
    /// `--memory-mlock`
    pub memory_mlock: bool,
    /// `--feature-gates`
    pub feature_gates: FeatureGates,
    /// `--initial-cluster`, with its default resolved; empty when discovery is used.
    pub initial_cluster: String,
    /// `--initial-cluster-state`
    pub initial_cluster_state: ClusterState,
    /// `--initial-cluster-token`
    pub initial_cluster_token: String,
    /// `--discovery-*`
    pub discovery: DiscoveryConfig,
    /// `--discovery-srv`
    pub discovery_srv: String,
    /// `--discovery-srv-name`
    pub discovery_srv_name: String,
    /// `--strict-reconfig-check`
    pub strict_reconfig_check: bool,
    /// `--pre-vote`
    pub pre_vote: bool,
    /// `--auto-compaction-mode`
    pub auto_compaction_mode: CompactionMode,
    /// `--auto-compaction-retention` as given; see [`Config::auto_compaction`].
    pub auto_compaction_retention: String,
    /// Certificates of the client ports.
    pub client_tls: TlsConfig,
    /// Certificates of the peer port.
    pub peer_tls: TlsConfig,
    /// `--self-signed-cert-validity`
    pub self_signed_cert_validity_years: u64,
    /// `--cipher-suites`
    pub cipher_suites: Vec<String>,
    /// `--tls-min-version`; empty means TLS 1.2.
    pub tls_min_version: String,
    /// `--tls-max-version`; empty means the newest.
    pub tls_max_version: String,
    /// `--cors`
    pub cors: Vec<String>,
    /// `--host-whitelist`; empty means all.
    pub host_whitelist: Vec<String>,
    /// `--auth-token`
    pub auth_token: String,
    /// `--bcrypt-cost` as given; the server replaces a value outside 4..=31.
    pub bcrypt_cost: u64,
    /// `--auth-token-ttl`
    pub auth_token_ttl: Duration,
    /// `--initial-auth-file`; empty means none.
    pub initial_auth_file: String,
    /// `--enable-pprof`
    pub enable_pprof: bool,
    /// `--enable-console`.
    pub enable_console: bool,
    /// `--enable-console-edit`.
    pub enable_console_edit: bool,
    /// `--fast-failover`.
    pub fast_failover: bool,
    /// `--thread-shortcuts`.
    pub thread_shortcuts: bool,
    /// Whether `--metrics` is `extensive`.
    pub extensive_metrics: bool,
    /// The logging flags.
    pub logging: logging::Config,
    /// `--warning-unary-request-duration`
    pub warning_unary_request_duration: Duration,
    /// `--warning-apply-duration`
    pub warning_apply_duration: Duration,
    /// `--distributed-tracing-*`
    pub tracing: TracingConfig,
    /// `--enable-grpc-gateway`
    pub enable_grpc_gateway: bool,
    /// `--legacy-gateway-prefixes`, which etcd does not have.
    pub legacy_gateway_prefixes: bool,
    /// `--corrupt-check-time`; zero means never.
    pub corrupt_check_time: Duration,
    /// `--compact-hash-check-time`
    pub compact_hash_check_time: Duration,
    /// `--compaction-batch-limit`, if it is positive.
    pub compaction_batch_limit: Option<usize>,
    /// `--compaction-sleep-interval`, if it is positive.
    pub compaction_sleep_interval: Option<Duration>,
    /// `--watch-progress-notify-interval`, before jitter and lower bound.
    pub watch_progress_notify_interval: Duration,
    /// `--bootstrap-defrag-threshold-megabytes`; 0 means never.
    pub bootstrap_defrag_threshold_megabytes: u64,
    /// `--max-learners`
    pub max_learners: usize,
    /// `--downgrade-check-time`; zero means never.
    pub downgrade_check_time: Duration,
    /// `--unsafe-no-fsync`
    pub unsafe_no_fsync: bool,
    /// `--force-new-cluster`
    pub force_new_cluster: bool,
    /// `--v2-deprecation` is `write-only-drop-data`.
    pub drop_v2_data: bool,
    /// `--act-as-release`: a minor release, `auto`, or empty for the newest.
    pub act_as_release: String,
    /// `--prefix-limits-file`; empty means none.
    pub prefix_limits_file: String,
    /// `--auto-compact-on-nospace`; zero means off.
    pub auto_compact_on_nospace: Duration,
    /// `--auto-defrag`.
    pub auto_defrag: bool,
    /// `--auto-defrag-interval`; never zero.
    pub auto_defrag_interval: Duration,
    /// `--auto-join`
    pub auto_join: bool,
    /// `--maintenance-mode`
    pub maintenance_mode: bool,
    /// `--auto-promote-learners`
    pub auto_promote_learners: bool,
    /// The audit log, if it is on.
    pub audit: Option<crate::AuditConfig>,
    /// Continuous backups.
    pub backup: crate::BackupConfig,
    /// `--integrity-report-only`.
    pub integrity_report_only: bool,
    /// `--max-cores`; 0 means all.
    pub max_cores: u64,
    /// `--memory-budget-bytes`; 0 means a share of the available memory.
    pub memory_budget_bytes: u64,
    /// `--ready-file`; empty means none.
    pub ready_file: String,
    /// Whether the member writes its advertised peer URLs to its record when it starts. Not a flag:
    /// it is set if those URLs had port 0.
    pub update_peer_urls: bool,
    pub(crate) settings: Settings,
}

/// The database file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendConfig {
    /// `--backend-batch-interval`
    pub batch_interval: Duration,
    /// `--backend-batch-limit`
    pub batch_limit: usize,
    /// How long to wait for the file's lock. Not a flag: only an embedded server stops waiting.
    pub lock_timeout: Option<Duration>,
}

/// gRPC connections of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrpcConfig {
    /// `--max-concurrent-streams`
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-min-time`; zero is gRPC's default of five minutes.
    pub keepalive_min_time: Duration,
    /// `--grpc-keepalive-interval` and `--grpc-keepalive-timeout`, when both are above zero.
    pub keepalive: Option<(Duration, Duration)>,
}

/// `--initial-cluster-state`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    /// Bootstrap a new cluster.
    New,
    /// Join an existing cluster.
    Existing,
}

impl ClusterState {
    /// Returns the flag value.
    pub fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Existing => "existing",
        }
    }
}

/// `--auto-compaction-mode`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionMode {
    /// By time.
    Periodic,
    /// By number of revisions.
    Revision,
}

impl CompactionMode {
    /// Returns the flag value.
    pub fn name(self) -> &'static str {
        match self {
            Self::Periodic => "periodic",
            Self::Revision => "revision",
        }
    }
}

/// The discovery service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryConfig {
    /// `--discovery-endpoints`
    pub endpoints: Vec<String>,
    /// `--discovery-token`
    pub token: String,
    /// `--discovery-dial-timeout`
    pub dial_timeout: Duration,
    /// `--discovery-request-timeout`
    pub request_timeout: Duration,
    /// `--discovery-keepalive-time`
    pub keepalive_time: Duration,
    /// `--discovery-keepalive-timeout`
    pub keepalive_timeout: Duration,
    /// `--discovery-insecure-transport`
    pub insecure_transport: bool,
    /// `--discovery-insecure-skip-tls-verify`
    pub insecure_skip_tls_verify: bool,
    /// `--discovery-cert`
    pub cert: String,
    /// `--discovery-key`
    pub key: String,
    /// `--discovery-cacert`
    pub cacert: String,
    /// `--discovery-user`
    pub user: String,
    /// `--discovery-password`
    pub password: String,
}

/// TLS settings for client or peer ports. An empty string means not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// `--[peer-]cert-file`
    pub cert_file: String,
    /// `--[peer-]key-file`
    pub key_file: String,
    /// `--[peer-]client-cert-file`
    pub client_cert_file: String,
    /// `--[peer-]client-key-file`
    pub client_key_file: String,
    /// `--[peer-]client-cert-auth`
    pub client_cert_auth: bool,
    /// `--[peer-]trusted-ca-file`
    pub trusted_ca_file: String,
    /// `--client-crl-file`, `--peer-crl-file`
    pub crl_file: String,
    /// `--peer-cert-allowed-cn`; for clients, `allowed-cn` in the configuration file.
    pub allowed_cn: Vec<String>,
    /// `--[client|peer]-cert-allowed-hostname`
    pub allowed_hostname: Vec<String>,
    /// `--[peer-]auto-tls`
    pub auto_tls: bool,
    /// `--peer-skip-client-san-verification`
    pub skip_client_san_verification: bool,
}

/// Distributed tracing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracingConfig {
    /// `--enable-distributed-tracing`
    pub enabled: bool,
    /// `--distributed-tracing-address`
    pub address: String,
    /// `--distributed-tracing-service-name`
    pub service_name: String,
    /// `--distributed-tracing-instance-id`
    pub instance_id: String,
    /// `--distributed-tracing-sampling-rate`, per million.
    pub sampling_rate: i64,
}

fn or_default(value: u64, default: u64) -> u64 {
    if value == 0 { default } else { value }
}

impl DiscoveryConfig {
    /// Returns whether the initial members are found through a discovery service.
    pub fn is_used(&self) -> bool {
        !self.endpoints.is_empty()
    }
}

impl Config {
    /// Returns where the value of a flag comes from.
    ///
    /// # Panics
    /// If there is no such flag.
    pub fn origin(&self, flag: &str) -> Origin {
        self.settings.origin(flag)
    }

    /// Returns whether `--act-as-release` leaves it to the start to choose the release.
    pub fn chooses_release(&self) -> bool {
        self.act_as_release == "auto"
    }

    /// `<data-dir>/member`
    pub fn member_dir(&self) -> PathBuf {
        self.data_dir.join("member")
    }

    /// `<data-dir>/member/snap`
    pub fn snap_dir(&self) -> PathBuf {
        self.member_dir().join("snap")
    }

    /// Returns the number of heartbeat intervals per election timeout.
    pub fn election_ticks(&self) -> usize {
        (self.election_timeout.as_millis() / self.heartbeat_interval.as_millis().max(1)) as usize
    }

    /// Returns the request timeout: 5 s plus two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    /// Returns the timeout for connecting to a peer.
    pub fn dial_timeout(&self) -> Duration {
        Duration::from_secs(1) + self.election_timeout
    }

    /// Returns the number of applied entries between two disk snapshots.
    pub fn snapshot_interval(&self) -> u64 {
        or_default(self.snapshot_count, 10_000)
    }

    /// Returns the number of applied entries that stay in the log for lagging members.
    pub fn catchup_entries(&self) -> u64 {
        or_default(self.snapshot_catchup_entries, 5000)
    }

    /// Advertises `host` in place of a default advertised URL whose listen URL is on `0.0.0.0`.
    /// Returns whether any URL changed.
    pub fn use_default_host(&mut self, host: &str) -> bool {
        let mut used = false;
        for (listen, advertised, default) in [
            (
                &self.listen_peer_urls,
                &mut self.advertise_peer_urls,
                "http://localhost:2380",
            ),
            (
                &self.listen_client_urls,
                &mut self.advertise_client_urls,
                "http://localhost:2379",
            ),
        ] {
            let ([first, ..], [only]) = (&listen[..], &mut advertised[..]) else {
                continue;
            };
            if first.hostname() == "0.0.0.0" && only.to_string() == default {
                only.host = go_compat::join_host_port(host, first.port());
                used = true;
            }
        }
        self.fill_initial_cluster();
        used
    }

    /// Derives a default `--initial-cluster` from the name and the peer URLs, but only if the
    /// member has a non-default name or a peer URL with port 0.
    pub(crate) fn fill_initial_cluster(&mut self) {
        let key = table::INITIAL_CLUSTER;
        let untouched =
            table::find(key.name).is_some_and(|flag| self.settings.text(key) == flag.default);
        let has_port_zero = self.advertise_peer_urls.iter().any(Url::has_port_zero);
        if self.name == "default" && !has_port_zero || self.initial_cluster.is_empty() || !untouched
        {
            return;
        }
        let name = if self.name.is_empty() {
            "default"
        } else {
            &self.name
        };
        let pairs: Vec<String> = self
            .advertise_peer_urls
            .iter()
            .map(|url| format!("{name}={url}"))
            .collect();
        self.initial_cluster = pairs.join(",");
    }
}
