//! The table of removed options.

use super::{Fate, RemovedOption};
use crate::FileKey;

const NO_V2_API: &str = "the v2 API is not served; move the clients to v3, and migrate any v2 keys \
                         with `etcdutl migrate-v2`";
pub(super) const NO_V2_PROXY: &str =
    "the v2 proxy does not exist; run `etcd gateway` or `etcd grpc-proxy`";
pub(super) const NO_V2_DISCOVERY: &str = "v2 discovery does not exist; bootstrap with \
    --initial-cluster, --discovery-srv, or --discovery-endpoints and --discovery-token";

const fn option(name: &'static str, fate: Fate) -> RemovedOption {
    RemovedOption {
        name,
        value: None,
        fate,
        file: FileKey::Same,
    }
}

/// An option that still exists but no longer takes this value.
const fn value(name: &'static str, value: &'static str, fate: Fate) -> RemovedOption {
    RemovedOption {
        value: Some(value),
        ..option(name, fate)
    }
}

/// An option that only lost its `experimental-` prefix.
macro_rules! graduated {
    ($name:literal) => {
        option(concat!("experimental-", $name), Fate::Renamed($name))
    };
}

/// Options are resolved in this order, so a feature gate comes after the gates that it requires.
pub(super) static REMOVED: &[RemovedOption] = &[
    // A trusted CA makes a listener require client certificates, as `--ca-file` did. Adding
    // `--client-cert-auth` would also turn their common names into users, which it did not.
    RemovedOption {
        file: FileKey::Client("ca-file"),
        ..option("ca-file", Fate::Renamed("trusted-ca-file"))
    },
    RemovedOption {
        file: FileKey::Peer("ca-file"),
        ..option("peer-ca-file", Fate::Renamed("peer-trusted-ca-file"))
    },
    option("debug", Fate::Sets("log-level", "debug")),
    option("log-output", Fate::Renamed("log-outputs")),
    option(
        "log-package-levels",
        Fate::Ignored("--log-level applies to all packages"),
    ),
    value("logger", "capnslog", Fate::Sets("log-format", "console")),
    option(
        "next-cluster-version-compatible",
        Fate::Ignored("it only lets 3.4 join a 3.5 cluster"),
    ),
    option("enable-v2", Fate::Unsupported(NO_V2_API)),
    option("experimental-enable-v2v3", Fate::Unsupported(NO_V2_API)),
    value("v2-deprecation", "not-yet", Fate::Unsupported(NO_V2_API)),
    option("proxy", Fate::V2Proxy),
    option("proxy-dial-timeout", Fate::Ignored(NO_V2_PROXY)),
    option("proxy-failure-wait", Fate::Ignored(NO_V2_PROXY)),
    option("proxy-read-timeout", Fate::Ignored(NO_V2_PROXY)),
    option("proxy-refresh-interval", Fate::Ignored(NO_V2_PROXY)),
    option("proxy-write-timeout", Fate::Ignored(NO_V2_PROXY)),
    option("discovery", Fate::V2Discovery),
    value("discovery-fallback", "proxy", Fate::Ignored(NO_V2_PROXY)),
    option(
        "discovery-proxy",
        Fate::Ignored("v3 discovery uses the HTTPS_PROXY variable"),
    ),
    option(
        "experimental-compact-hash-check-enabled",
        Fate::Gate("CompactHashCheck"),
    ),
    option(
        "experimental-enable-lease-checkpoint",
        Fate::Gate("LeaseCheckpoint"),
    ),
    option(
        "experimental-enable-lease-checkpoint-persist",
        Fate::Gate("LeaseCheckpointPersist"),
    ),
    option(
        "experimental-initial-corrupt-check",
        Fate::Gate("InitialCorruptCheck"),
    ),
    option(
        "experimental-stop-grpc-service-on-defrag",
        Fate::Gate("StopGRPCServiceOnDefrag"),
    ),
    option(
        "experimental-txn-mode-write-with-shared-buffer",
        Fate::Gate("TxnModeWriteWithSharedBuffer"),
    ),
    graduated!("backend-bbolt-freelist-type"),
    graduated!("bootstrap-defrag-threshold-megabytes"),
    graduated!("compact-hash-check-time"),
    graduated!("compaction-batch-limit"),
    graduated!("compaction-sleep-interval"),
    graduated!("corrupt-check-time"),
    graduated!("distributed-tracing-address"),
    graduated!("distributed-tracing-instance-id"),
    graduated!("distributed-tracing-sampling-rate"),
    graduated!("distributed-tracing-service-name"),
    graduated!("downgrade-check-time"),
    graduated!("enable-distributed-tracing"),
    graduated!("max-learners"),
    graduated!("memory-mlock"),
    graduated!("peer-skip-client-san-verification"),
    RemovedOption {
        file: FileKey::Path(&["experimental-snapshot-catch-up-entries"]),
        ..graduated!("snapshot-catchup-entries")
    },
    option(
        "experimental-wait-cluster-ready-timeout",
        Fate::Ignored("the wait for the cluster is not configurable"),
    ),
    graduated!("warning-apply-duration"),
    graduated!("warning-unary-request-duration"),
    graduated!("watch-progress-notify-interval"),
];
