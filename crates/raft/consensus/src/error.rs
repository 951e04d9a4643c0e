//! Error types.

use crate::Proposal;

/// Error of a log store. The member must stop after it.
pub type StoreError = Box<dyn std::error::Error + Send + Sync>;

/// A startup failure or fatal error of a node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The initial state is corrupt or inconsistent.
    #[error("cannot start consensus: {0}")]
    Start(String),
    /// A thread could not be created.
    #[error("cannot start thread: {0}")]
    Thread(#[source] std::io::Error),
    /// Writing to the log failed; the disk state is unknown.
    #[error("log failed: {0}")]
    Log(#[source] StoreError),
    /// A thread of this crate panicked.
    #[error("{0}")]
    Panicked(String),
}

/// The node is stopping or has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("etcdserver: server stopped")]
pub struct Stopped;

/// Proposals that were not accepted.
#[derive(Debug, thiserror::Error)]
#[error("{}", if *stopped { "etcdserver: server stopped" } else { "too many proposals are waiting" })]
pub struct ProposalsRejected {
    /// The rejected proposals.
    pub proposals: Vec<Proposal>,
    /// True if the node is stopping, false if the queue is full.
    pub stopped: bool,
}

/// Why a configuration change could not be applied.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfChangeError {
    /// The node is stopping or has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The change would result in an invalid configuration.
    #[error("{0}")]
    Invalid(String),
}

/// Why a peer's message was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StepError {
    /// The message type is unknown or local-only.
    #[error("message type {0} is not accepted from peers")]
    Type(i32),
    /// The message is addressed to another member.
    #[error("message for {0:x} is not for this member")]
    NotForUs(u64),
    /// The sender is 0 or this member.
    #[error("message from {0:x}")]
    Sender(u64),
    /// The message is inconsistent with itself or with the local log.
    #[error("malformed message: {0}")]
    Malformed(&'static str),
    /// The sender counts on entries that this member acknowledged and has since lost. The message
    /// is the one that etcd panics with.
    #[error(
        "tocommit({commit}) is out of range [lastIndex({last})]. Was the raft log corrupted, truncated, or lost?"
    )]
    LostLog {
        /// The index that the leader assumes this member has.
        commit: u64,
        /// The last index of the local log.
        last: u64,
    },
    /// A snapshot has an invalid conf state.
    #[error("malformed snapshot: {0}")]
    ConfState(String),
    /// Too many messages are queued; the sender's Raft retries.
    #[error("too many messages are waiting")]
    Full,
    /// The node is stopping or has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl From<threads::Closed> for Stopped {
    fn from(_: threads::Closed) -> Self {
        Self
    }
}
