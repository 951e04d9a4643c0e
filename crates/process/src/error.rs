//! Why a process ends that would have gone on.

/// Why a member did not start, in the form operators of etcd know: what is logged and how the process
/// ends (docs/operating/install.md, exit codes).
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Most failures: logged as fatal with the message `discovery failed`, exit code 1.
    #[error("{0}")]
    Failed(String),
    /// A fatal message of its own, exit code 1.
    #[error("{message}: {error}")]
    Fatal {
        /// The log line's message.
        message: &'static str,
        /// The log line's `error` field.
        error: String,
    },
    /// The discovery service could not be used, or does not want this member: exit code 1.
    #[error("{error}")]
    Discovery {
        /// `--discovery-token`.
        token: String,
        /// `--discovery-endpoints`.
        endpoints: Vec<String>,
        /// Why.
        error: String,
    },
    /// The process may open this many files only: exit code 1.
    #[error("file descriptor limit of etcd process is too low: {limit}")]
    FewFiles {
        /// The limit.
        limit: u64,
    },
    /// What etcd panics on: exit code 2.
    #[error("{message}: {error}")]
    Panic {
        /// The log line's message.
        message: String,
        /// The log line's `error` field.
        error: String,
    },
}

impl StartError {
    /// The exit code of the process.
    pub fn exit_code(&self) -> i32 {
        match self {
            Self::Failed(_)
            | Self::Fatal { .. }
            | Self::Discovery { .. }
            | Self::FewFiles { .. } => 1,
            Self::Panic { .. } => 2,
        }
    }

    /// The message of the log line that ends the process.
    pub fn message(&self) -> &str {
        match self {
            Self::Failed(_) => "discovery failed",
            Self::Fatal { message, .. } => message,
            Self::Discovery { .. } => "failed to bootstrap; discovery token was already used",
            Self::FewFiles { .. } => {
                "file descriptor limit of etcd process is too low; please set higher"
            }
            Self::Panic { message, .. } => message,
        }
    }

    /// The `error` field of that line; empty if it has other ones.
    pub fn cause(&self) -> &str {
        match self {
            Self::Failed(error)
            | Self::Fatal { error, .. }
            | Self::Discovery { error, .. }
            | Self::Panic { error, .. } => error,
            Self::FewFiles { .. } => "",
        }
    }
}
