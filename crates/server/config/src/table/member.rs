//! Member options.

use crate::{FileKey, Flag, Kind, Section};

const fn member(name: &'static str, kind: Kind, default: &'static str, help: &'static str) -> Flag {
    Flag::new(Section::Member, name, kind, default, help)
}

flags![
    NAME = member(
        "name",
        Kind::Text,
        "default",
        "Human-readable name of this member; must be unique in the cluster.",
    ),
    DATA_DIR = member(
        "data-dir",
        Kind::Text,
        "",
        "Path of the data directory; '${name}.etcd' if empty.",
    ),
    WAL_DIR = member(
        "wal-dir",
        Kind::Text,
        "",
        "Dedicated directory for the write-ahead log, to put it on another disk.",
    ),
    SNAPSHOT_COUNT = member(
        "snapshot-count",
        Kind::Unsigned,
        "10000",
        "Number of applied entries that triggers a snapshot to disk. So do 256 MiB of entries.",
    ),
    HEARTBEAT_INTERVAL = member(
        "heartbeat-interval",
        Kind::Unsigned,
        "100",
        "Interval between leader heartbeats, in milliseconds.",
    ),
    ELECTION_TIMEOUT = member(
        "election-timeout",
        Kind::Unsigned,
        "1000",
        "Time without a heartbeat before a member starts an election, in milliseconds.",
    ),
    INITIAL_ELECTION_TICK_ADVANCE = member(
        "initial-election-tick-advance",
        Kind::Bool,
        "true",
        "Fast-forward election ticks at startup, for a faster first election.",
    ),
    LISTEN_PEER_URLS = member(
        "listen-peer-urls",
        Kind::Urls,
        "http://localhost:2380",
        "Local URLs at which this member accepts connections from other members.",
    ),
    LISTEN_CLIENT_URLS = member(
        "listen-client-urls",
        Kind::Urls,
        "http://localhost:2379",
        "Local URLs at which this member serves clients: gRPC, and HTTP unless \
         --listen-client-http-urls is set.",
    ),
    LISTEN_CLIENT_HTTP_URLS = member(
        "listen-client-http-urls",
        Kind::Urls,
        "",
        "Local URLs that serve only HTTP to clients; disables HTTP on --listen-client-urls.",
    ),
    MAX_SNAPSHOTS = member(
        "max-snapshots",
        Kind::Unsigned,
        "5",
        "Older snapshot files beyond this count are deleted; 0 keeps all. Deprecated: etcd plans \
         to remove it in 3.8.",
    )
    .deprecated("--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8."),
    MAX_WALS = member(
        "max-wals",
        Kind::Unsigned,
        "5",
        "Older WAL segments beyond this count are deleted once they are not needed; 0 keeps all.",
    ),
    MEMORY_MLOCK = member(
        "memory-mlock",
        Kind::Bool,
        "false",
        "Lock the database pages in memory with mlock.",
    ),
    QUOTA_BACKEND_BYTES = member(
        "quota-backend-bytes",
        Kind::Signed,
        "0",
        "Database size in bytes above which the NOSPACE alarm is raised; 0 means 2 GiB, negative means unlimited.",
    ),
    BACKEND_BBOLT_FREELIST_TYPE = member(
        "backend-bbolt-freelist-type",
        Kind::Text,
        "map",
        "Freelist type (array or map); accepted for compatibility, has no effect on the file.",
    ),
    BACKEND_BATCH_INTERVAL = member(
        "backend-batch-interval",
        Kind::Duration,
        "0s",
        "Maximum time before changes are committed to the database; 0 means 100ms.",
    ),
    BACKEND_BATCH_LIMIT = member(
        "backend-batch-limit",
        Kind::Signed,
        "0",
        "Maximum number of operations before a database commit; 0 means 10000.",
    ),
    MAX_TXN_OPS = member(
        "max-txn-ops",
        Kind::Unsigned,
        "128",
        "Maximum number of operations in a transaction.",
    ),
    MAX_REQUEST_BYTES = member(
        "max-request-bytes",
        Kind::Unsigned,
        "1572864",
        "Maximum size of a client request in bytes.",
    ),
    MAX_CONCURRENT_STREAMS = member(
        "max-concurrent-streams",
        Kind::Unsigned32,
        "4294967295",
        "Maximum number of concurrent streams per client connection.",
    ),
    GRPC_KEEPALIVE_MIN_TIME = member(
        "grpc-keepalive-min-time",
        Kind::Duration,
        "5s",
        "Minimum interval that a client must leave between pings.",
    ),
    GRPC_KEEPALIVE_INTERVAL = member(
        "grpc-keepalive-interval",
        Kind::Duration,
        "2h",
        "Idle time before the server pings a connection (0 disables pings).",
    ),
    GRPC_KEEPALIVE_TIMEOUT = member(
        "grpc-keepalive-timeout",
        Kind::Duration,
        "20s",
        "Timeout for the response to a ping, after which the connection is closed (0 disables pings).",
    ),
    SOCKET_REUSE_PORT = member(
        "socket-reuse-port",
        Kind::Bool,
        "false",
        "Listen with SO_REUSEPORT, so that several processes can share a port.",
    )
    .in_file(FileKey::Path(&["socket-options", "reuse-port"])),
    SOCKET_REUSE_ADDRESS = member(
        "socket-reuse-address",
        Kind::Bool,
        "false",
        "Listen with SO_REUSEADDR, so that an address in TIME_WAIT can be reused.",
    )
    .in_file(FileKey::Path(&["socket-options", "reuse-address"])),
    ENABLE_GRPC_GATEWAY = member(
        "enable-grpc-gateway",
        Kind::Bool,
        "true",
        "Serve the JSON API over HTTP.",
    ),
    RAFT_READ_TIMEOUT = member(
        "raft-read-timeout",
        Kind::Duration,
        "5s",
        "Read timeout on peer connections; at least 5s.",
    )
    .in_file(FileKey::None),
    RAFT_WRITE_TIMEOUT = member(
        "raft-write-timeout",
        Kind::Duration,
        "5s",
        "Write timeout on peer connections; at least 5s.",
    )
    .in_file(FileKey::None),
    FEATURE_GATES = member(
        "feature-gates",
        Kind::Gates,
        "",
        "Enable or disable features: Name=true,Other=false.\n\
         NonBlockingDefrag of etcd 3.8 is accepted and ignored. The features and their defaults:",
    ),
];
