//! Conversion of validated settings to a `Config`.

use std::time::Duration;

use crate::{
    BackendConfig, ClusterState, CompactionMode, Config, DiscoveryConfig, GrpcConfig, Origin,
    Settings, TlsConfig, TracingConfig, table,
};

/// The only value of `--v2-deprecation` that has an effect.
pub(crate) const DROP_V2_DATA: &str = "write-only-drop-data";

/// Builds the configuration from validated settings and the logging configuration derived from
/// them.
pub(crate) fn build(settings: Settings, logging: logging::Config) -> Config {
    let s = &settings;
    let name = s.text(table::NAME);
    let wal_dir = s.text(table::WAL_DIR);
    let state = s.text(table::INITIAL_CLUSTER_STATE);
    let mode = s.text(table::AUTO_COMPACTION_MODE);
    let mut config = Config {
        data_dir: data_dir(s),
        data_dir_is_default: s.text(table::DATA_DIR).is_empty(),
        wal_dir: (!wal_dir.is_empty()).then(|| wal_dir.into()),
        snapshot_count: s.unsigned(table::SNAPSHOT_COUNT),
        snapshot_catchup_entries: s.unsigned(table::SNAPSHOT_CATCHUP_ENTRIES),
        max_snapshots: s.unsigned(table::MAX_SNAPSHOTS),
        max_wals: s.unsigned(table::MAX_WALS),
        heartbeat_interval: Duration::from_millis(s.unsigned(table::HEARTBEAT_INTERVAL)),
        election_timeout: Duration::from_millis(s.unsigned(table::ELECTION_TIMEOUT)),
        initial_election_tick_advance: s.flag(table::INITIAL_ELECTION_TICK_ADVANCE),
        listen_peer_urls: s.urls(table::LISTEN_PEER_URLS),
        listen_client_urls: s.urls(table::LISTEN_CLIENT_URLS),
        listen_client_http_urls: s.urls(table::LISTEN_CLIENT_HTTP_URLS),
        listen_metrics_urls: s.urls(table::LISTEN_METRICS_URLS),
        advertise_peer_urls: s.urls(table::INITIAL_ADVERTISE_PEER_URLS),
        advertise_client_urls: s.urls(table::ADVERTISE_CLIENT_URLS),
        quota_backend_bytes: s.signed(table::QUOTA_BACKEND_BYTES),
        backend: BackendConfig {
            batch_interval: or_default(s.nanos(table::BACKEND_BATCH_INTERVAL), 100_000_000),
            batch_limit: count_or_default(s.signed(table::BACKEND_BATCH_LIMIT), 10_000),
            lock_timeout: None,
        },
        max_txn_ops: s.unsigned(table::MAX_TXN_OPS),
        max_request_bytes: s.unsigned(table::MAX_REQUEST_BYTES),
        grpc: grpc(s),
        socket_reuse_port: s.flag(table::SOCKET_REUSE_PORT),
        socket_reuse_address: s.flag(table::SOCKET_REUSE_ADDRESS),
        raft_read_timeout: duration(s.nanos(table::RAFT_READ_TIMEOUT)),
        raft_write_timeout: duration(s.nanos(table::RAFT_WRITE_TIMEOUT)),
        memory_mlock: s.flag(table::MEMORY_MLOCK),
        feature_gates: s.gates(table::FEATURE_GATES),
        initial_cluster: initial_cluster(s),
        initial_cluster_state: match state.as_str() {
            "existing" => ClusterState::Existing,
            _ => ClusterState::New,
        },
        initial_cluster_token: s.text(table::INITIAL_CLUSTER_TOKEN),
        discovery: discovery(s),
        discovery_srv: s.text(table::DISCOVERY_SRV),
        discovery_srv_name: s.text(table::DISCOVERY_SRV_NAME),
        strict_reconfig_check: s.flag(table::STRICT_RECONFIG_CHECK),
        pre_vote: s.flag(table::PRE_VOTE),
        auto_compaction_mode: match mode.as_str() {
            "revision" => CompactionMode::Revision,
            _ => CompactionMode::Periodic,
        },
        auto_compaction_retention: s.text(table::AUTO_COMPACTION_RETENTION),
        client_tls: client_tls(s),
        peer_tls: peer_tls(s),
        self_signed_cert_validity_years: validity(s),
        cipher_suites: non_empty(s.texts(table::CIPHER_SUITES)),
        tls_min_version: s.text(table::TLS_MIN_VERSION),
        tls_max_version: s.text(table::TLS_MAX_VERSION),
        cors: s.texts(table::CORS),
        host_whitelist: non_empty(s.texts(table::HOST_WHITELIST)),
        auth_token: s.text(table::AUTH_TOKEN),
        bcrypt_cost: s.unsigned(table::BCRYPT_COST),
        auth_token_ttl: Duration::from_secs(s.unsigned(table::AUTH_TOKEN_TTL)),
        initial_auth_file: s.text(table::INITIAL_AUTH_FILE),
        enable_pprof: s.flag(table::ENABLE_PPROF),
        enable_console: s.flag(table::ENABLE_CONSOLE),
        fast_failover: s.flag(table::FAST_FAILOVER),
        thread_shortcuts: s.flag(table::THREAD_SHORTCUTS),
        enable_console_edit: s.flag(table::ENABLE_CONSOLE_EDIT),
        extensive_metrics: s.text(table::METRICS) == "extensive",
        logging,
        warning_unary_request_duration: or_default(
            s.nanos(table::WARNING_UNARY_REQUEST_DURATION),
            300_000_000,
        ),
        warning_apply_duration: duration(s.nanos(table::WARNING_APPLY_DURATION)),
        tracing: tracing(s),
        enable_grpc_gateway: s.flag(table::ENABLE_GRPC_GATEWAY),
        legacy_gateway_prefixes: s.flag(table::LEGACY_GATEWAY_PREFIXES),
        corrupt_check_time: duration(s.nanos(table::CORRUPT_CHECK_TIME)),
        compact_hash_check_time: duration(s.nanos(table::COMPACT_HASH_CHECK_TIME)),
        compaction_batch_limit: positive(s.signed(table::COMPACTION_BATCH_LIMIT))
            .map(|n| n as usize),
        compaction_sleep_interval: positive(s.nanos(table::COMPACTION_SLEEP_INTERVAL))
            .map(duration),
        watch_progress_notify_interval: or_default(
            s.nanos(table::WATCH_PROGRESS_NOTIFY_INTERVAL),
            600_000_000_000,
        ),
        bootstrap_defrag_threshold_megabytes: s
            .unsigned(table::BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES),
        max_learners: s.signed(table::MAX_LEARNERS).max(0) as usize,
        downgrade_check_time: duration(s.nanos(table::DOWNGRADE_CHECK_TIME)),
        unsafe_no_fsync: s.flag(table::UNSAFE_NO_FSYNC),
        force_new_cluster: s.flag(table::FORCE_NEW_CLUSTER),
        drop_v2_data: s.text(table::V2_DEPRECATION) == DROP_V2_DATA,
        act_as_release: s.text(table::ACT_AS_RELEASE),
        prefix_limits_file: s.text(table::PREFIX_LIMITS_FILE),
        auto_compact_on_nospace: duration(s.nanos(table::AUTO_COMPACT_ON_NOSPACE)),
        auto_defrag: s.flag(table::AUTO_DEFRAG),
        auto_defrag_interval: duration(s.nanos(table::AUTO_DEFRAG_INTERVAL)),
        auto_join: s.flag(table::AUTO_JOIN),
        maintenance_mode: s.flag(table::MAINTENANCE_MODE),
        auto_promote_learners: s.flag(table::AUTO_PROMOTE_LEARNERS),
        audit: crate::AuditConfig::from_settings(s),
        backup: crate::BackupConfig::from_settings(s),
        integrity_report_only: s.flag(table::INTEGRITY_REPORT_ONLY),
        max_cores: s.unsigned(table::MAX_CORES),
        memory_budget_bytes: s.unsigned(table::MEMORY_BUDGET_BYTES),
        ready_file: s.text(table::READY_FILE),
        update_peer_urls: false,
        name,
        settings,
    };
    config.fill_initial_cluster();
    config
}

/// Returns `--initial-cluster`, or an empty string if it is unset and discovery is configured.
pub(crate) fn initial_cluster(s: &Settings) -> String {
    let from_file = s.origin(table::CONFIG_FILE.name) == Origin::File;
    let discovers = !s.text(table::DISCOVERY_SRV).is_empty()
        || !s.texts(table::DISCOVERY_ENDPOINTS).is_empty()
        // etcd ignores these two in a configuration file.
        || !from_file && !s.text(table::DISCOVERY_SRV_NAME).is_empty()
        || !from_file && !s.text(table::DISCOVERY_TOKEN).is_empty();
    if discovers && !s.is_set(table::INITIAL_CLUSTER.name) {
        return String::new();
    }
    s.text(table::INITIAL_CLUSTER)
}

/// Returns `--data-dir`, or its default, which derives from the member's name.
pub(crate) fn data_dir(s: &Settings) -> std::path::PathBuf {
    match s.text(table::DATA_DIR).as_str() {
        "" => format!("{}.etcd", s.text(table::NAME)).into(),
        dir => dir.into(),
    }
}

fn grpc(s: &Settings) -> GrpcConfig {
    let interval = duration(s.nanos(table::GRPC_KEEPALIVE_INTERVAL));
    let timeout = duration(s.nanos(table::GRPC_KEEPALIVE_TIMEOUT));
    let both = !interval.is_zero() && !timeout.is_zero();
    GrpcConfig {
        max_concurrent_streams: u32::try_from(s.unsigned(table::MAX_CONCURRENT_STREAMS))
            .unwrap_or(u32::MAX),
        keepalive_min_time: duration(s.nanos(table::GRPC_KEEPALIVE_MIN_TIME)),
        keepalive: both.then_some((interval, timeout)),
    }
}

fn discovery(s: &Settings) -> DiscoveryConfig {
    let (user, password) = split_credentials(
        s.text(table::DISCOVERY_USER),
        s.text(table::DISCOVERY_PASSWORD),
    );
    let endpoints = s.texts(table::DISCOVERY_ENDPOINTS);
    DiscoveryConfig {
        endpoints: endpoints.iter().map(|url| url.trim().to_owned()).collect(),
        token: s.text(table::DISCOVERY_TOKEN),
        dial_timeout: duration(s.nanos(table::DISCOVERY_DIAL_TIMEOUT)),
        request_timeout: duration(s.nanos(table::DISCOVERY_REQUEST_TIMEOUT)),
        keepalive_time: duration(s.nanos(table::DISCOVERY_KEEPALIVE_TIME)),
        keepalive_timeout: duration(s.nanos(table::DISCOVERY_KEEPALIVE_TIMEOUT)),
        insecure_transport: s.flag(table::DISCOVERY_INSECURE_TRANSPORT),
        insecure_skip_tls_verify: s.flag(table::DISCOVERY_INSECURE_SKIP_TLS_VERIFY),
        cert: s.text(table::DISCOVERY_CERT),
        key: s.text(table::DISCOVERY_KEY),
        cacert: s.text(table::DISCOVERY_CACERT),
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
        cert_file: s.text(table::CERT_FILE),
        key_file: s.text(table::KEY_FILE),
        client_cert_file: s.text(table::CLIENT_CERT_FILE),
        client_key_file: s.text(table::CLIENT_KEY_FILE),
        client_cert_auth: s.flag(table::CLIENT_CERT_AUTH),
        trusted_ca_file: s.text(table::TRUSTED_CA_FILE),
        crl_file: s.text(table::CLIENT_CRL_FILE),
        allowed_cn: non_empty(s.texts(table::CLIENT_CERT_ALLOWED_CN)),
        allowed_hostname: non_empty(s.texts(table::CLIENT_CERT_ALLOWED_HOSTNAME)),
        auto_tls: s.flag(table::AUTO_TLS),
        skip_client_san_verification: s.flag(table::CLIENT_SKIP_CLIENT_SAN_VERIFICATION),
    }
}

fn peer_tls(s: &Settings) -> TlsConfig {
    TlsConfig {
        cert_file: s.text(table::PEER_CERT_FILE),
        key_file: s.text(table::PEER_KEY_FILE),
        client_cert_file: s.text(table::PEER_CLIENT_CERT_FILE),
        client_key_file: s.text(table::PEER_CLIENT_KEY_FILE),
        client_cert_auth: s.flag(table::PEER_CLIENT_CERT_AUTH),
        trusted_ca_file: s.text(table::PEER_TRUSTED_CA_FILE),
        crl_file: s.text(table::PEER_CRL_FILE),
        allowed_cn: non_empty(s.texts(table::PEER_CERT_ALLOWED_CN)),
        allowed_hostname: non_empty(s.texts(table::PEER_CERT_ALLOWED_HOSTNAME)),
        auto_tls: s.flag(table::PEER_AUTO_TLS),
        skip_client_san_verification: s.flag(table::PEER_SKIP_CLIENT_SAN_VERIFICATION),
    }
}

fn tracing(s: &Settings) -> TracingConfig {
    TracingConfig {
        enabled: s.flag(table::ENABLE_DISTRIBUTED_TRACING),
        address: s.text(table::DISTRIBUTED_TRACING_ADDRESS),
        service_name: s.text(table::DISTRIBUTED_TRACING_SERVICE_NAME),
        instance_id: s.text(table::DISTRIBUTED_TRACING_INSTANCE_ID),
        sampling_rate: s.signed(table::DISTRIBUTED_TRACING_SAMPLING_RATE),
    }
}

/// Returns the validity in years. Zero is an error as a flag, but means the default in a file.
fn validity(s: &Settings) -> u64 {
    match (
        s.unsigned(table::SELF_SIGNED_CERT_VALIDITY),
        s.origin(table::SELF_SIGNED_CERT_VALIDITY.name),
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
