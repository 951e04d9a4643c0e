//! Error types, with the messages of etcd's Go client.

use std::fmt;

use api::Code;

use crate::WatchCanceled;

/// An error from a call. `Display` matches the message of Go's client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server rejected the call, or the connection was lost. etcd errors display only their
    /// message (`etcdserver: key not found`); others are prefixed with the status code.
    #[error("{}", .0.text())]
    Rpc(Status),
    /// The call's deadline passed. A write may or may not have been applied.
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    /// The client, the session or the watcher was closed.
    #[error("context canceled")]
    Canceled,
    /// The server canceled a watch.
    #[error(transparent)]
    Watch(#[from] WatchCanceled),
    /// The session's lease is gone, along with its locks and leaderships.
    #[error("session expired")]
    SessionExpired,
    /// Another session holds the lock.
    #[error("mutex: Locked by another session")]
    Locked,
    /// The session is no longer the election's leader.
    #[error("election: not leader")]
    NotElected,
    /// No member has reached the revision that this client has already seen.
    #[error(
        "etcdclient: no cluster members have a revision higher than the previously received revision"
    )]
    Behind,
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// An invalid [`crate::Config`] or [`crate::ClientBuilder`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The endpoint list is empty.
    #[error("etcdclient: no available endpoints")]
    NoEndpoints,
    /// Both a token and a user name or password are set.
    #[error("Username/Password and Token configurations are mutually exclusive")]
    TokenAndUser,
    /// The token is not a valid HTTP header value.
    #[error("the token contains characters that are not valid in an HTTP header")]
    BadToken,
    /// The receive limit is lower than the send limit.
    #[error(
        "gRPC message recv limit ({receive} bytes) must be greater than send limit ({send} bytes)"
    )]
    Limits {
        /// `max_receive_bytes`.
        receive: usize,
        /// `max_send_bytes`.
        send: usize,
    },
    /// A certificate, key or CA file cannot be used.
    #[error("{0}")]
    Tls(String),
}

/// The gRPC status of a failed call. `Display` matches Go: `rpc error: code = NotFound desc = …`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The gRPC status code.
    pub code: Code,
    /// The status message.
    pub message: String,
}

impl Error {
    /// Returns the corresponding etcd error, if there is one.
    pub fn etcd(&self) -> Option<api::Error> {
        match self {
            Self::Rpc(status) => status.etcd(),
            Self::Watch(canceled) => canceled.status().etcd(),
            _ => None,
        }
    }

    /// Whether this is the given etcd error.
    pub fn is(&self, error: &api::Error) -> bool {
        match self {
            Self::Rpc(status) => status.message == error.text(),
            Self::Watch(canceled) => canceled.reason == error.text(),
            _ => false,
        }
    }

    /// Returns the gRPC code with which a proxy would forward this error.
    pub fn code(&self) -> Code {
        match self {
            Self::Rpc(status) => status.code,
            Self::DeadlineExceeded => Code::DeadlineExceeded,
            Self::Canceled => Code::Cancelled,
            Self::Watch(canceled) => canceled.status().code,
            _ => Code::Unknown,
        }
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::Rpc(status)
    }
}

impl From<api::Error> for Error {
    fn from(error: api::Error) -> Self {
        Self::Rpc(Status::new(error.code(), error.text()))
    }
}

/// Preserves the code and the message, so that a proxy can forward the error.
impl From<Error> for api::Status {
    fn from(error: Error) -> Self {
        let code = error.code();
        match error {
            Error::Rpc(status) => Self::new(code, status.message),
            other => Self::new(code, other.to_string()),
        }
    }
}

impl Status {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    pub(crate) fn deadline() -> Self {
        Self::new(Code::DeadlineExceeded, "context deadline exceeded")
    }

    /// Returns the etcd error with this message, if there is one.
    pub fn etcd(&self) -> Option<api::Error> {
        api::Error::from_text(&self.message)
    }

    /// Whether this is a context error in Go's sense: an exceeded deadline or a cancellation, on
    /// either side.
    pub(crate) fn is_context(&self) -> bool {
        matches!(self.code, Code::DeadlineExceeded | Code::Cancelled)
            && !self.message.starts_with("stream terminated")
    }

    fn text(&self) -> String {
        if self.etcd().is_some_and(|error| is_known_to_go(&error)) {
            self.message.clone()
        } else {
            self.to_string()
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = code_name(self.code);
        write!(f, "rpc error: code = {code} desc = {}", self.message)
    }
}

/// Whether Go's client recognizes this etcd error by its message. It prints the others as generic
/// RPC errors.
fn is_known_to_go(error: &api::Error) -> bool {
    use api::Error as E;
    error.text().starts_with("etcdserver: ")
        && !matches!(
            error,
            E::Other { .. }
                | E::PermissionNotGiven
                | E::TimeoutWaitAppliedIndex
                | E::TimeoutLeaderTransfer
                | E::UnknownMethod
                | E::Canceled
                | E::WatchCanceled
                | E::InvalidClientApiVersion
        )
}

/// Returns Go's name for a status code.
fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "Canceled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_messages_match_go_client() {
        for (code, message, text) in [
            (
                Code::InvalidArgument,
                "etcdserver: key not found",
                "etcdserver: key not found",
            ),
            (
                Code::Cancelled,
                "etcdserver: request canceled",
                "rpc error: code = Canceled desc = etcdserver: request canceled",
            ),
            (
                Code::Unimplemented,
                "unknown service x",
                "rpc error: code = Unimplemented desc = unknown service x",
            ),
        ] {
            let error = Error::from(Status::new(code, message));
            assert_eq!(error.to_string(), text);
            let status = api::Status::from(error);
            assert_eq!((status.code(), status.message()), (code, message));
        }
    }
}
