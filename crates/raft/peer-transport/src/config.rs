//! Transport configuration: the local member's identity, queue limits and timeouts.

use std::time::Duration;

use go_compat::Hex;
use membership::Version;

/// etcd's default timeout for each read and write on a peer connection.
pub(crate) const DEFAULT_IO_TIMEOUT: Duration = Duration::from_secs(5);

/// Configuration of a transport.
#[derive(Clone, Debug)]
pub struct Config {
    /// The local member's ID.
    pub id: u64,
    /// The cluster ID.
    pub cluster_id: u64,
    /// The release reported in `X-Server-Version` and used for compatibility checks.
    pub version: Version,
    /// The oldest compatible release (`X-Min-Cluster-Version`).
    pub min_cluster_version: Version,
    /// The advertised peer URLs (`--initial-advertise-peer-urls`).
    pub peer_urls: Vec<String>,
    /// Connect timeout: 1 s plus one election timeout.
    pub dial_timeout: Duration,
    /// Maximum number of queued messages per stream. Overflow is dropped.
    pub stream_queue: usize,
    /// Maximum size of the queued entries per stream, in bytes. One message is always accepted.
    pub stream_queue_bytes: usize,
    /// Maximum number of messages queued for a `POST`, per peer. Overflow is dropped.
    pub pipeline_queue: usize,
    /// Maximum number of concurrent `POST`s per peer.
    pub pipeline_workers: usize,
    /// How long a stream or an incoming request may be silent before its connection is closed. Peers
    /// send a link heartbeat at least every 1.7 s.
    pub read_timeout: Duration,
    /// How long a write may block before its connection is closed.
    pub write_timeout: Duration,
    /// Lower bound of the write timeout for a snapshot. etcd has no timeout there.
    pub min_snapshot_write_timeout: Duration,
    /// Timeout of a small `POST /raft`. It is long because a follower holds a proposal while it has
    /// no leader.
    pub post_timeout: Duration,
    /// Whether the Ready loop may write small messages to the sockets itself.
    pub shortcuts: threads::roles::Shortcuts,
    /// Interval between attempts to open a stream.
    pub redial: Duration,
    /// Interval between probes of a peer.
    pub probe_interval: Duration,
}

impl Config {
    /// Returns etcd's defaults, assuming its default election timeout.
    pub fn new(id: u64, cluster_id: u64, version: Version, peer_urls: Vec<String>) -> Self {
        Self {
            id,
            cluster_id,
            version,
            min_cluster_version: Version::MIN_CLUSTER,
            peer_urls,
            dial_timeout: Duration::from_secs(2),
            stream_queue: 4096,
            stream_queue_bytes: 256 << 20,
            pipeline_queue: 64,
            pipeline_workers: 4,
            read_timeout: DEFAULT_IO_TIMEOUT,
            write_timeout: DEFAULT_IO_TIMEOUT,
            min_snapshot_write_timeout: Duration::from_mins(1),
            post_timeout: Duration::from_secs(30),
            shortcuts: threads::roles::Shortcuts::On,
            redial: Duration::from_millis(100),
            probe_interval: Duration::from_secs(4),
        }
    }

    pub(crate) fn id_hex(&self) -> Hex {
        Hex(self.id)
    }

    pub(crate) fn cluster_id_hex(&self) -> Hex {
        Hex(self.cluster_id)
    }
}
