//! Clustering options.

use crate::{FileKey, Flag, Kind, Section};

const fn clustering(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    help: &'static str,
) -> Flag {
    Flag::new(Section::Clustering, name, kind, default, help)
}

/// Describes a discovery option, with its key path below `discovery-config`.
const fn discovery(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    path: &'static [&'static str],
    help: &'static str,
) -> Flag {
    clustering(name, kind, default, help).in_file(FileKey::Path(path))
}

flags![
    INITIAL_ADVERTISE_PEER_URLS = clustering(
        "initial-advertise-peer-urls",
        Kind::Urls,
        "http://localhost:2380",
        "URLs at which the other members reach this one.",
    ),
    INITIAL_CLUSTER = clustering(
        "initial-cluster",
        Kind::Text,
        "default=http://localhost:2380",
        "Initial members as name=url,name=url; only used at the first start.",
    ),
    INITIAL_CLUSTER_STATE = clustering(
        "initial-cluster-state",
        Kind::Choice(&["new", "existing"]),
        "new",
        "'new' to bootstrap a cluster, 'existing' to join one.\nOnly used at the first start.",
    ),
    INITIAL_CLUSTER_TOKEN = clustering(
        "initial-cluster-token",
        Kind::Text,
        "etcd-cluster",
        "Token from which a new cluster's IDs are derived, so that clusters with the same URLs\n\
         get different IDs.",
    ),
    ADVERTISE_CLIENT_URLS = clustering(
        "advertise-client-urls",
        Kind::Urls,
        "http://localhost:2379",
        "Client URLs that this member advertises.\nThey must be reachable by the clients.",
    ),
    DISCOVERY_TOKEN = discovery(
        "discovery-token",
        Kind::Text,
        "",
        &["discovery-config", "token"],
        "Discovery: token of the cluster to bootstrap.",
    ),
    DISCOVERY_ENDPOINTS = discovery(
        "discovery-endpoints",
        Kind::TextSet,
        "",
        &["discovery-config", "client", "endpoints"],
        "Discovery: endpoints of the etcd cluster that acts as the discovery service.",
    ),
    DISCOVERY_DIAL_TIMEOUT = discovery(
        "discovery-dial-timeout",
        Kind::Duration,
        "2s",
        &["discovery-config", "client", "dial-timeout"],
        "Discovery: time limit for connecting to the service.",
    ),
    DISCOVERY_REQUEST_TIMEOUT = discovery(
        "discovery-request-timeout",
        Kind::Duration,
        "5s",
        &["discovery-config", "client", "request-timeout"],
        "Discovery: request timeout, excluding the time to connect.",
    ),
    DISCOVERY_KEEPALIVE_TIME = discovery(
        "discovery-keepalive-time",
        Kind::Duration,
        "2s",
        &["discovery-config", "client", "keepalive-time"],
        "Discovery: idle time before a keepalive ping.",
    ),
    DISCOVERY_KEEPALIVE_TIMEOUT = discovery(
        "discovery-keepalive-timeout",
        Kind::Duration,
        "6s",
        &["discovery-config", "client", "keepalive-timeout"],
        "Discovery: timeout for the response to a keepalive ping.",
    ),
    DISCOVERY_INSECURE_TRANSPORT = discovery(
        "discovery-insecure-transport",
        Kind::Bool,
        "true",
        &["discovery-config", "client", "secure", "insecure-transport"],
        "Discovery: connect without TLS.",
    ),
    DISCOVERY_INSECURE_SKIP_TLS_VERIFY = discovery(
        "discovery-insecure-skip-tls-verify",
        Kind::Bool,
        "false",
        &[
            "discovery-config",
            "client",
            "secure",
            "insecure-skip-tls-verify",
        ],
        "Discovery: skip verification of the service's certificate (for testing only).",
    ),
    DISCOVERY_CERT = discovery(
        "discovery-cert",
        Kind::Text,
        "",
        &["discovery-config", "client", "secure", "cert"],
        "Discovery: client certificate file.",
    ),
    DISCOVERY_KEY = discovery(
        "discovery-key",
        Kind::Text,
        "",
        &["discovery-config", "client", "secure", "key"],
        "Discovery: client key file.",
    ),
    DISCOVERY_CACERT = discovery(
        "discovery-cacert",
        Kind::Text,
        "",
        &["discovery-config", "client", "secure", "cacert"],
        "Discovery: CA bundle for verifying the service's certificate.",
    ),
    DISCOVERY_USER = discovery(
        "discovery-user",
        Kind::Text,
        "",
        &["discovery-config", "client", "auth", "username"],
        "Discovery: user name for authentication, or name:password.",
    ),
    DISCOVERY_PASSWORD = discovery(
        "discovery-password",
        Kind::Text,
        "",
        &["discovery-config", "client", "auth", "password"],
        "Discovery: password of --discovery-user.",
    ),
    DISCOVERY_FALLBACK = clustering(
        "discovery-fallback",
        Kind::Choice(&["exit", "proxy"]),
        "exit",
        "Action when discovery fails; only 'exit' is supported.",
    )
    .in_file(FileKey::None),
    DISCOVERY_SRV = clustering(
        "discovery-srv",
        Kind::Text,
        "",
        "DNS domain whose SRV records list the initial members.",
    ),
    DISCOVERY_SRV_NAME = clustering(
        "discovery-srv-name",
        Kind::Text,
        "",
        "Suffix of the service name in SRV queries.",
    ),
    STRICT_RECONFIG_CHECK = clustering(
        "strict-reconfig-check",
        Kind::Bool,
        "true",
        "Reject membership changes that would cause a loss of quorum.",
    ),
    PRE_VOTE = clustering(
        "pre-vote",
        Kind::Bool,
        "true",
        "Enable Raft pre-vote, so that a partitioned member does not disrupt the cluster when it rejoins.",
    ),
    AUTO_COMPACTION_RETENTION = clustering(
        "auto-compaction-retention",
        Kind::Text,
        "0",
        "How much history auto-compaction retains; 0 disables it.",
    ),
    AUTO_COMPACTION_MODE = clustering(
        "auto-compaction-mode",
        Kind::Text,
        "periodic",
        "Unit of the retention: 'periodic' for a duration (such as '5m', or hours without a unit), 'revision' for revisions.",
    ),
    V2_DEPRECATION = clustering(
        "v2-deprecation",
        Kind::VerboseChoice(&[
            "write-only",
            "write-only-skip-check",
            "write-only-drop-data",
            "gone",
        ]),
        "write-only",
        "Deprecation stage of the v2 store. Only 'write-only-drop-data' has an effect: the member starts even if the v2 store \
         still holds keys, and drops them.",
    )
    .deprecated(
        "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is \
         enforced, ignoring user input.",
    ),
];
