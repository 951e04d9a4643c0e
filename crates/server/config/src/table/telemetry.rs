//! Options for monitoring, logging, tracing and features, and the unsafe options.

use crate::{FileKey, Flag, Kind, Section};

const fn logging(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    help: &'static str,
) -> Flag {
    Flag::new(Section::Logging, name, kind, default, help)
}

const fn tracing(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    help: &'static str,
) -> Flag {
    Flag::new(Section::Tracing, name, kind, default, help)
}

const fn feature(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    help: &'static str,
) -> Flag {
    Flag::new(Section::Features, name, kind, default, help)
}

flags![
    ENABLE_PPROF = Flag::new(
        Section::Monitoring,
        "enable-pprof",
        Kind::Bool,
        "false",
        "Serve profiles under /debug/pprof/ on the client URLs.",
    ),
    METRICS = Flag::new(
        Section::Monitoring,
        "metrics",
        Kind::Text,
        "basic",
        "Level of detail of the metrics; 'extensive' adds gRPC latency histograms.",
    ),
    LISTEN_METRICS_URLS = Flag::new(
        Section::Monitoring,
        "listen-metrics-urls",
        Kind::Urls,
        "",
        "Local URLs that serve only metrics and health checks; https uses the client TLS settings.",
    ),
    LOGGER = logging(
        "logger",
        Kind::Text,
        "zap",
        "Logger to use; only 'zap', etcd's log format, is supported.",
    ),
    LOG_OUTPUTS = logging(
        "log-outputs",
        Kind::TextSet,
        "default",
        "Log destinations: 'stdout', 'stderr' (the default), 'systemd/journal' or file paths.",
    ),
    LOG_LEVEL = logging(
        "log-level",
        Kind::Text,
        "info",
        "Minimum log level: debug, info, warn, error, panic or fatal.",
    ),
    LOG_FORMAT = logging(
        "log-format",
        Kind::Text,
        "json",
        "Log format: json or console.",
    ),
    ENABLE_LOG_ROTATION = logging(
        "enable-log-rotation",
        Kind::Bool,
        "false",
        "Rotate the log file when it reaches its maximum size.",
    ),
    LOG_ROTATION_CONFIG_JSON = logging(
        "log-rotation-config-json",
        Kind::Text,
        r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
        "Rotation settings: maximum size in MB, age in days and number of old files (0 is unlimited), local time in names, gzip.",
    ),
    WARNING_UNARY_REQUEST_DURATION = logging(
        "warning-unary-request-duration",
        Kind::Duration,
        "300ms",
        "Duration above which a unary request is logged as slow.",
    ),
    ENABLE_DISTRIBUTED_TRACING = tracing(
        "enable-distributed-tracing",
        Kind::Bool,
        "false",
        "Export traces to a collector.",
    ),
    DISTRIBUTED_TRACING_ADDRESS = tracing(
        "distributed-tracing-address",
        Kind::Text,
        "localhost:4317",
        "Address of the collector (OTLP over gRPC).",
    ),
    DISTRIBUTED_TRACING_SERVICE_NAME = tracing(
        "distributed-tracing-service-name",
        Kind::Text,
        "etcd",
        "Service name in traces; must be the same on all members.",
    ),
    DISTRIBUTED_TRACING_INSTANCE_ID = tracing(
        "distributed-tracing-instance-id",
        Kind::Text,
        "",
        "Instance ID in traces; must be unique for each member.",
    ),
    DISTRIBUTED_TRACING_SAMPLING_RATE = tracing(
        "distributed-tracing-sampling-rate",
        Kind::Signed,
        "0",
        "Number of requests to trace per million.",
    ),
    CORRUPT_CHECK_TIME = feature(
        "corrupt-check-time",
        Kind::Duration,
        "0s",
        "Interval between cluster-wide corruption checks (0 disables them).",
    ),
    COMPACT_HASH_CHECK_TIME = feature(
        "compact-hash-check-time",
        Kind::Duration,
        "1m",
        "Interval between compaction hash checks (see the CompactHashCheck feature).",
    ),
    COMPACTION_BATCH_LIMIT = feature(
        "compaction-batch-limit",
        Kind::Signed,
        "0",
        "Revisions examined per compaction batch; 0 means 1000. If the sleep interval is 0 too, only deleted revisions count.",
    ),
    PEER_SKIP_CLIENT_SAN_VERIFICATION = feature(
        "peer-skip-client-san-verification",
        Kind::Bool,
        "false",
        "Skip verifying the SANs of a peer's client certificate against its address.",
    )
    .in_file(FileKey::Peer("skip-client-san-verification")),
    WATCH_PROGRESS_NOTIFY_INTERVAL = feature(
        "watch-progress-notify-interval",
        Kind::Duration,
        "0s",
        "Interval between progress notifications on an idle watch; 0 means 10m.",
    ),
    WARNING_APPLY_DURATION = feature(
        "warning-apply-duration",
        Kind::Duration,
        "100ms",
        "Duration above which applying a request is logged as slow.",
    ),
    BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES = feature(
        "bootstrap-defrag-threshold-megabytes",
        Kind::Unsigned,
        "0",
        "Defragment the database at startup if that frees at least this many MiB (0 disables it).",
    ),
    MAX_LEARNERS = feature(
        "max-learners",
        Kind::Signed,
        "1",
        "Maximum number of learners in the cluster; must be the same on all members.",
    ),
    COMPACTION_SLEEP_INTERVAL = feature(
        "compaction-sleep-interval",
        Kind::Duration,
        "0s",
        "Sleep between compaction batches; 0 means 10ms.",
    ),
    DOWNGRADE_CHECK_TIME = feature(
        "downgrade-check-time",
        Kind::Duration,
        "5s",
        "Interval between checks whether a downgrade is complete (0 disables them).",
    ),
    SNAPSHOT_CATCHUP_ENTRIES = feature(
        "snapshot-catchup-entries",
        Kind::Unsigned,
        "5000",
        "Number of applied entries that stay in the log. A follower that lags further gets a snapshot.",
    ),
    FORCE_NEW_CLUSTER = Flag::new(
        Section::Unsafe,
        "force-new-cluster",
        Kind::Bool,
        "false",
        "Create a single-member cluster from this member's data. All other members are removed.",
    ),
    UNSAFE_NO_FSYNC = Flag::new(
        Section::Unsafe,
        "unsafe-no-fsync",
        Kind::Bool,
        "false",
        "Disable fsync: a machine crash loses data.",
    ),
];
