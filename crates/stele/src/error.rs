//! Start errors and stop reasons.

use bootstrap::StartError;

/// Why a server could not be started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An option is unknown or invalid, or the configuration file cannot be read.
    #[error("invalid configuration: {0}")]
    Config(String),
    /// A port, a certificate, the data directory or the cluster to join cannot be used.
    #[error("cannot start the server: {0}")]
    Start(String),
    /// The server stopped while it was starting, for example because its data is corrupt.
    #[error(transparent)]
    Stopped(#[from] StopReason),
}

/// Why a server has stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// Its owner stopped it.
    #[error("the server was shut down")]
    Shutdown,
    /// The member was removed from its cluster. Its data directory cannot be used again, except
    /// with `auto-join`: the next start then sets the data aside, and joins as a new member.
    #[error("the member was removed from the cluster")]
    Removed,
    /// The member's data is corrupt or has diverged from the cluster. It does not start on this
    /// data directory again.
    #[error("the member's data is corrupt: {0}")]
    Corruption(String),
    /// A write to the WAL or the database failed. No acknowledged write is lost, and the member can
    /// be restarted once the disk works.
    #[error("storage failure: {0}")]
    Storage(String),
    /// One of the server's threads panicked. The member can be restarted, as after a crash.
    #[error("thread {thread} panicked: {message}")]
    Panic {
        /// The name of the thread.
        thread: String,
        /// The panic's message.
        message: String,
    },
    /// Any other error on which the `etcd` binary exits.
    #[error("{0}")]
    Failed(String),
}

impl StopReason {
    pub(crate) fn of(error: &StartError) -> Self {
        match error.message() {
            bootstrap::DATA_DIVERGED => Self::Corruption(error.cause().to_owned()),
            member::WAL_FAILED | member::COMMIT_FAILED => Self::Storage(error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}

impl Error {
    pub(crate) fn start(error: impl std::fmt::Display) -> Self {
        Self::Start(error.to_string())
    }
}
