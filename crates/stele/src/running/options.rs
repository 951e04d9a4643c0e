//! Server settings that have no flag.

use std::num::NonZeroUsize;

/// What a server's owner decides in addition to the configuration.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The version in the startup log line.
    pub version: config::Version<'static>,
    /// Number of threads for client connections; `None` means one per core, up to `--max-cores`.
    pub client_threads: Option<NonZeroUsize>,
    /// Size of a WAL segment; `None` means etcd's.
    pub wal_segment_bytes: Option<u64>,
    /// Whether the member campaigns at once, because its owner knows that the peers are running.
    pub campaign: bool,
}

impl Options {
    /// Returns the options of the `etcd` binary.
    pub const fn new(version: config::Version<'static>) -> Self {
        Self {
            version,
            client_threads: None,
            wal_segment_bytes: None,
            campaign: false,
        }
    }
}
