//! Fatal errors and their exit codes.

use data_dir::PrepareError;

/// A startup failure or other fatal error. Each variant has etcd's log line and exit code
/// (docs/operating/install.md).
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Most failures: logged as fatal with the message `discovery failed`, exit code 1.
    #[error("{0}")]
    Failed(String),
    /// A failure with its own fatal message, exit code 1.
    #[error("{message}: {error}")]
    Fatal {
        /// The log line's message.
        message: &'static str,
        /// The log line's `error` field.
        error: String,
    },
    /// The discovery service failed or rejected this member: exit code 1.
    #[error("{error}")]
    Discovery {
        /// `--discovery-token`.
        token: String,
        /// `--discovery-endpoints`.
        endpoints: Vec<String>,
        /// The cause.
        error: String,
    },
    /// The limit on open files is too low: exit code 1.
    #[error(transparent)]
    FileLimitTooLow(#[from] process::FileLimitTooLow),
    /// A failure on which etcd panics: exit code 2.
    #[error("{message}: {error}")]
    Panic {
        /// The log line's message.
        message: String,
        /// The log line's `error` field.
        error: String,
    },
}

impl StartError {
    pub(crate) fn fatal(message: &'static str, cause: impl std::fmt::Display) -> Self {
        let error = cause.to_string();
        Self::Fatal { message, error }
    }

    /// Returns the exit code of the process.
    pub fn exit_code(&self) -> i32 {
        match self {
            Self::Failed(_)
            | Self::Fatal { .. }
            | Self::Discovery { .. }
            | Self::FileLimitTooLow(_) => 1,
            Self::Panic { .. } => 2,
        }
    }

    /// Returns the message of the final log line.
    pub fn message(&self) -> &str {
        match self {
            Self::Failed(_) => "discovery failed",
            Self::Fatal { message, .. } => message,
            Self::Discovery { .. } => "failed to bootstrap; discovery token was already used",
            Self::FileLimitTooLow(_) => {
                "file descriptor limit of etcd process is too low; please set higher"
            }
            Self::Panic { message, .. } => message,
        }
    }

    /// Returns the `error` field of the final log line; empty if the line has none.
    pub fn cause(&self) -> &str {
        match self {
            Self::Failed(error)
            | Self::Fatal { error, .. }
            | Self::Discovery { error, .. }
            | Self::Panic { error, .. } => error,
            Self::FileLimitTooLow(_) => "",
        }
    }
}

impl From<backend::Error> for StartError {
    fn from(error: backend::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<PrepareError> for StartError {
    fn from(error: PrepareError) -> Self {
        match error {
            PrepareError::Failed(error) => Self::Failed(error),
            PrepareError::Fatal { message, error } => Self::Fatal { message, error },
            PrepareError::Proxy => Self::Panic {
                message: error.to_string(),
                error: String::new(),
            },
        }
    }
}

impl From<data_dir::Error> for StartError {
    fn from(error: data_dir::Error) -> Self {
        match error {
            data_dir::Error::Log(error) => {
                Self::fatal("failed to save hard state and entries", error)
            }
            other => Self::Failed(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_file_limit_exits_with_code_1_and_has_no_cause() {
        let error = StartError::from(process::FileLimitTooLow { limit: 150 });
        assert_eq!((error.exit_code(), error.cause()), (1, ""));
    }
}
