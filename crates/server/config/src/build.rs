//! Conversion of validated settings to a `Config`.

use std::time::Duration;

use crate::{
    BackendConfig, ClusterState, CompactionMode, Config, DiscoveryConfig, GrpcConfig, Origin,
    Settings, TlsConfig, TracingConfig, Value,
};

/// The only value of `--v2-deprecation` that has an effect.
pub(crate) const DROP_V2_DATA: &str = "write-only-drop-data";

/// Builds the configuration from validated settings and the logging configuration derived from
/// them.
pub(crate) fn build(settings: Settings, logging: logging::Config) -> Config {
    let s = &settings;
    let name = s.text("name");
    let wal_dir = s.text("wal-dir");
    let state = s.text("initial-cluster-state");
    let mode = s.text("auto-compaction-mode");
    let mut config = Config {
        data_dir: data_dir(s),
        data_dir_is_default: s.text("data-dir").is_empty(),
        wal_dir: (!wal_dir.is_empty()).then(|| wal_dir.into()),
        snapshot_count: s.unsigned("snapshot-count"),
        snapshot_catchup_entries: s.unsigned("snapshot-catchup-entries"),
        max_snapshots: s.unsigned("max-snapshots"),
        max_wals: s.unsigned("max-wals"),
        heartbeat_interval: Duration::from_millis(s.unsigned("heartbeat-interval")),
        election_timeout: Duration::from_millis(s.unsigned("election-timeout")),
        initial_election_tick_advance: s.flag("initial-election-tick-advance"),
        listen_peer_urls: s.urls("listen-peer-urls"),
        listen_client_urls: s.urls("listen-client-urls"),
        listen_client_http_urls: s.urls("listen-client-http-urls"),
        listen_metrics_urls: s.urls("listen-metrics-urls"),
        advertise_peer_urls: s.urls("initial-advertise-peer-urls"),
        advertise_client_urls: s.urls("advertise-client-urls"),
        quota_backend_bytes: s.signed("quota-backend-bytes"),
        backend: BackendConfig {
            batch_interval: or_default(s.nanos("backend-batch-interval"), 100_000_000),
            batch_limit: count_or_default(s.signed("backend-batch-limit"), 10_000),
            lock_timeout: None,
        },
        max_txn_ops: s.unsigned("max-txn-ops"),
        max_request_bytes: s.unsigned("max-request-bytes"),
        grpc: grpc(s),
        socket_reuse_port: s.flag("socket-reuse-port"),
        socket_reuse_address: s.flag("socket-reuse-address"),
        raft_read_timeout: duration(s.nanos("raft-read-timeout")),
        raft_write_timeout: duration(s.nanos("raft-write-timeout")),
        memory_mlock: s.flag("memory-mlock"),
        feature_gates: match s.value("feature-gates") {
            Value::Gates(gates) => gates.clone(),
            _ => crate::FeatureGates::default(),
        },
        initial_cluster: initial_cluster(s),
        initial_cluster_state: match state.as_str() {
            "existing" => ClusterState::Existing,
            _ => ClusterState::New,
        },
        initial_cluster_token: s.text("initial-cluster-token"),
        discovery: discovery(s),
        discovery_srv: s.text("discovery-srv"),
        discovery_srv_name: s.text("discovery-srv-name"),
        strict_reconfig_check: s.flag("strict-reconfig-check"),
        pre_vote: s.flag("pre-vote"),
        auto_compaction_mode: match mode.as_str() {
            "revision" => CompactionMode::Revision,
            _ => CompactionMode::Periodic,
        },
        auto_compaction_retention: s.text("auto-compaction-retention"),
        client_tls: client_tls(s),
        peer_tls: peer_tls(s),
        self_signed_cert_validity_years: validity(s),
        cipher_suites: non_empty(s.texts("cipher-suites")),
        tls_min_version: s.text("tls-min-version"),
        tls_max_version: s.text("tls-max-version"),
        cors: s.texts("cors"),
        host_whitelist: non_empty(s.texts("host-whitelist")),
        auth_token: s.text("auth-token"),
        bcrypt_cost: s.unsigned("bcrypt-cost"),
        auth_token_ttl: Duration::from_secs(s.unsigned("auth-token-ttl")),
        enable_pprof: s.flag("enable-pprof"),
        enable_console: s.flag("enable-console"),
        thread_shortcuts: s.flag("thread-shortcuts"),
        enable_console_edit: s.flag("enable-console-edit"),
        extensive_metrics: s.text("metrics") == "extensive",
        logging,
        warning_unary_request_duration: or_default(
            s.nanos("warning-unary-request-duration"),
            300_000_000,
        ),
        warning_apply_duration: duration(s.nanos("warning-apply-duration")),
        tracing: tracing(s),
        enable_grpc_gateway: s.flag("enable-grpc-gateway"),
        legacy_gateway_prefixes: s.flag("legacy-gateway-prefixes"),
        corrupt_check_time: duration(s.nanos("corrupt-check-time")),
        compact_hash_check_time: duration(s.nanos("compact-hash-check-time")),
        compaction_batch_limit: positive(s.signed("compaction-batch-limit")).map(|n| n as usize),
        compaction_sleep_interval: positive(s.nanos("compaction-sleep-interval")).map(duration),
        watch_progress_notify_interval: or_default(
            s.nanos("watch-progress-notify-interval"),
            600_000_000_000,
        ),
        bootstrap_defrag_threshold_megabytes: s.unsigned("bootstrap-defrag-threshold-megabytes"),
        max_learners: s.signed("max-learners").max(0) as usize,
        downgrade_check_time: duration(s.nanos("downgrade-check-time")),
        unsafe_no_fsync: s.flag("unsafe-no-fsync"),
        force_new_cluster: s.flag("force-new-cluster"),
        drop_v2_data: s.text("v2-deprecation") == DROP_V2_DATA,
        act_as_release: s.text("act-as-release"),
        auto_defrag: s.flag("auto-defrag"),
        auto_defrag_interval: duration(s.nanos("auto-defrag-interval")),
        auto_promote_learners: s.flag("auto-promote-learners"),
        backup: crate::BackupConfig::from_settings(s),
        integrity_report_only: s.flag("integrity-report-only"),
        memory_budget_bytes: s.unsigned("memory-budget-bytes"),
        ready_file: s.text("ready-file"),
        update_peer_urls: false,
        name,
        settings,
    };
    config.fill_initial_cluster();
    config
}

/// Returns `--initial-cluster`, or an empty string if it is unset and discovery is configured.
pub(crate) fn initial_cluster(s: &Settings) -> String {
    let from_file = s.origin("config-file") == Origin::File;
    let discovers = !s.text("discovery-srv").is_empty()
        || !s.texts("discovery-endpoints").is_empty()
        // etcd ignores these two in a configuration file.
        || !from_file && !s.text("discovery-srv-name").is_empty()
        || !from_file && !s.text("discovery-token").is_empty();
    if discovers && !s.is_set("initial-cluster") {
        return String::new();
    }
    s.text("initial-cluster")
}

/// Returns `--data-dir`, or its default, which derives from the member's name.
pub(crate) fn data_dir(s: &Settings) -> std::path::PathBuf {
    match s.text("data-dir").as_str() {
        "" => format!("{}.etcd", s.text("name")).into(),
        dir => dir.into(),
    }
}

fn grpc(s: &Settings) -> GrpcConfig {
    let interval = duration(s.nanos("grpc-keepalive-interval"));
    let timeout = duration(s.nanos("grpc-keepalive-timeout"));
    let both = !interval.is_zero() && !timeout.is_zero();
    GrpcConfig {
        max_concurrent_streams: u32::try_from(s.unsigned("max-concurrent-streams"))
            .unwrap_or(u32::MAX),
        keepalive_min_time: duration(s.nanos("grpc-keepalive-min-time")),
        keepalive: both.then_some((interval, timeout)),
    }
}

fn discovery(s: &Settings) -> DiscoveryConfig {
    let (user, password) =
        split_credentials(s.text("discovery-user"), s.text("discovery-password"));
    let endpoints = s.texts("discovery-endpoints");
    DiscoveryConfig {
        endpoints: endpoints.iter().map(|url| url.trim().to_owned()).collect(),
        token: s.text("discovery-token"),
        dial_timeout: duration(s.nanos("discovery-dial-timeout")),
        request_timeout: duration(s.nanos("discovery-request-timeout")),
        keepalive_time: duration(s.nanos("discovery-keepalive-time")),
        keepalive_timeout: duration(s.nanos("discovery-keepalive-timeout")),
        insecure_transport: s.flag("discovery-insecure-transport"),
        insecure_skip_tls_verify: s.flag("discovery-insecure-skip-tls-verify"),
        cert: s.text("discovery-cert"),
        key: s.text("discovery-key"),
        cacert: s.text("discovery-cacert"),
        user,
        password,
    }
}

/// Splits a `name:password` user, unless a password is given separately.
fn split_credentials(user: String, password: String) -> (String, String) {
    match user.split_once(':') {
        Some((user, password_of_user)) if password.is_empty() => {
            (user.to_owned(), password_of_user.to_owned())
        }
        _ => (user, password),
    }
}

fn client_tls(s: &Settings) -> TlsConfig {
    TlsConfig {
        cert_file: s.text("cert-file"),
        key_file: s.text("key-file"),
        client_cert_file: s.text("client-cert-file"),
        client_key_file: s.text("client-key-file"),
        client_cert_auth: s.flag("client-cert-auth"),
        trusted_ca_file: s.text("trusted-ca-file"),
        crl_file: s.text("client-crl-file"),
        allowed_cn: non_empty(s.texts("client-cert-allowed-cn")),
        allowed_hostname: non_empty(s.texts("client-cert-allowed-hostname")),
        auto_tls: s.flag("auto-tls"),
        skip_client_san_verification: s.flag("client-skip-client-san-verification"),
    }
}

fn peer_tls(s: &Settings) -> TlsConfig {
    TlsConfig {
        cert_file: s.text("peer-cert-file"),
        key_file: s.text("peer-key-file"),
        client_cert_file: s.text("peer-client-cert-file"),
        client_key_file: s.text("peer-client-key-file"),
        client_cert_auth: s.flag("peer-client-cert-auth"),
        trusted_ca_file: s.text("peer-trusted-ca-file"),
        crl_file: s.text("peer-crl-file"),
        allowed_cn: non_empty(s.texts("peer-cert-allowed-cn")),
        allowed_hostname: non_empty(s.texts("peer-cert-allowed-hostname")),
        auto_tls: s.flag("peer-auto-tls"),
        skip_client_san_verification: s.flag("peer-skip-client-san-verification"),
    }
}

fn tracing(s: &Settings) -> TracingConfig {
    TracingConfig {
        enabled: s.flag("enable-distributed-tracing"),
        address: s.text("distributed-tracing-address"),
        service_name: s.text("distributed-tracing-service-name"),
        instance_id: s.text("distributed-tracing-instance-id"),
        sampling_rate: s.signed("distributed-tracing-sampling-rate"),
    }
}

/// Returns the validity in years. Zero is an error as a flag, but means the default in a file.
fn validity(s: &Settings) -> u64 {
    match (
        s.unsigned("self-signed-cert-validity"),
        s.origin("self-signed-cert-validity"),
    ) {
        (0, Origin::File) => 1,
        (years, _) => years,
    }
}

pub(crate) fn duration(nanos: i64) -> Duration {
    Duration::from_nanos(nanos.max(0) as u64)
}

fn or_default(nanos: i64, default: u64) -> Duration {
    if nanos > 0 {
        duration(nanos)
    } else {
        Duration::from_nanos(default)
    }
}

fn positive(number: i64) -> Option<i64> {
    (number > 0).then_some(number)
}

fn count_or_default(count: i64, default: usize) -> usize {
    if count > 0 { count as usize } else { default }
}

fn non_empty(texts: Vec<String>) -> Vec<String> {
    texts.into_iter().filter(|text| !text.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_password_from_user_name() {
        for (user, password, expected) in [
            ("a:b:c", "", ("a", "b:c")),
            ("a:b", "p", ("a:b", "p")),
            ("a", "", ("a", "")),
            ("a", "p", ("a", "p")),
        ] {
            let (user, password) = split_credentials(user.to_owned(), password.to_owned());
            assert_eq!((&*user, &*password), expected);
        }
    }
}
