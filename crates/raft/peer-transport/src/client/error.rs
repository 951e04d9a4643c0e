//! Errors of requests to peers.

use http::StatusCode;

use crate::{LeaseError, PromoteError};

/// Why a request to a peer produced no usable response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The URL is invalid.
    #[error("{0}")]
    Url(String),
    /// The connection failed or broke, or the request timed out.
    #[error("{0}")]
    Io(String),
    /// The response has an unexpected status.
    #[error("unexpected http status {status}: {body}", body = body.trim_end())]
    Status {
        /// The HTTP status.
        status: StatusCode,
        /// The start of the body.
        body: String,
    },
    /// The response exceeds its size limit.
    #[error("response is too large")]
    TooLong,
    /// The response cannot be decoded or is invalid.
    #[error("{0}")]
    InvalidResponse(String),
    /// No member responded.
    #[error("could not retrieve cluster information from the given URLs")]
    NoResponse,
}

impl ClientError {
    /// Returns whether the peer's host has refused the connection.
    pub(crate) fn is_refused(&self) -> bool {
        matches!(self, Self::Io(text) if text.ends_with(": connect: connection refused"))
    }
}

/// Why a request forwarded to the leader failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError<E> {
    /// The leader returned this error.
    #[error("{0}")]
    Remote(E),
    /// There was no usable response; a retry may succeed.
    #[error("{0}")]
    Failed(ClientError),
}

impl From<LeaseError> for ForwardError<LeaseError> {
    fn from(error: LeaseError) -> Self {
        Self::Remote(error)
    }
}

impl From<PromoteError> for ForwardError<PromoteError> {
    fn from(error: PromoteError) -> Self {
        Self::Remote(error)
    }
}

impl<E> From<ClientError> for ForwardError<E> {
    fn from(error: ClientError) -> Self {
        Self::Failed(error)
    }
}

/// Why sending a Raft message or snapshot, or opening a stream, failed. The messages are etcd's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SendError {
    #[error("peer has no URL")]
    NoUrl,
    #[error(transparent)]
    Io(ClientError),
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    #[error("incompatible version")]
    Incompatible,
    #[error("cluster ID mismatch")]
    ClusterMismatch,
    #[error("unhandled error \"{0}\" when precondition failed")]
    Precondition(String),
    #[error("unexpected http status {0}")]
    Status(StatusCode),
    #[error("unhandled http status {}", .0.as_u16())]
    StreamStatus(StatusCode),
    #[error("unsupported stream type")]
    UnsupportedStream,
    #[error("{0}")]
    UnknownToPeer(String),
    /// The database could not be read, or its length differs from the announced one.
    #[error("{0}")]
    Source(String),
}
