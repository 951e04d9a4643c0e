//! File descriptor limits.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Minimum number of file descriptors that a member reserves for its own use, as in etcd.
pub const RESERVED_FILES: u64 = 150;
/// Number of descriptors reserved beyond the open ones, for peers, WAL segments and snapshots.
const SPARE_FILES: u64 = 110;
/// The open descriptors never reduce a listener's connections below this number.
const MIN_CONNECTIONS: u64 = 16;

/// The limit on open files leaves no descriptors for clients.
#[derive(Debug, thiserror::Error)]
#[error("file descriptor limit of etcd process is too low: {limit}")]
pub struct FileLimitTooLow {
    /// The limit.
    pub limit: u64,
}

/// Raises the soft limit on open files to the hard limit, and returns the maximum number of
/// connections for a client listener.
///
/// # Errors
/// Fails if the limit leaves no descriptors for clients.
pub fn raise_limit() -> Result<usize, FileLimitTooLow> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    // If that is not permitted, the current limit stays.
    let _ = setrlimit(Resource::Nofile, raised);
    connection_limit()
}

/// Returns the maximum number of connections for a client listener under the current limit. The
/// descriptors that are open now stay reserved.
///
/// # Errors
/// Fails if the limit leaves no descriptors for clients.
pub fn connection_limit() -> Result<usize, FileLimitTooLow> {
    let open = std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
    max_client_connections(getrlimit(Resource::Nofile).current, open as u64)
}

/// Returns the share of `limit` that is left for clients. `None` means unlimited.
fn max_client_connections(limit: Option<u64>, open: u64) -> Result<usize, FileLimitTooLow> {
    let limit = limit.unwrap_or(u64::MAX);
    match limit.checked_sub(RESERVED_FILES) {
        None | Some(0) => Err(FileLimitTooLow { limit }),
        Some(left) => {
            let unused = limit.saturating_sub(open + SPARE_FILES);
            let connections = usize::try_from(left.min(unused.max(MIN_CONNECTIONS)));
            Ok(connections
                .unwrap_or(usize::MAX)
                .min(tokio::sync::Semaphore::MAX_PERMITS))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_unreserved_descriptors() {
        assert_eq!(max_client_connections(Some(20_000), 30).unwrap(), 19_850);
        assert_eq!(max_client_connections(Some(151), 60).unwrap(), 1);
        assert_eq!(max_client_connections(Some(1024), 400).unwrap(), 514);
        assert_eq!(max_client_connections(Some(1024), 1000).unwrap(), 16);
        assert!(max_client_connections(None, 30).unwrap() > 1_000_000);
        let error = max_client_connections(Some(150), 30).unwrap_err();
        assert_eq!(error.limit, 150);
    }
}
