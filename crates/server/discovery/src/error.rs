//! Errors of v3 discovery.

/// Why v3 discovery failed. `Display` gives etcd's message. All variants are permanent; transient
/// errors are retried internally.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// The service does not know the token.
    #[error("discovery: size key not found")]
    SizeNotFound,
    /// The cluster size is not a positive integer.
    #[error("discovery: size key is bad")]
    BadSize,
    /// Enough other members registered first.
    #[error("discovery: cluster is full")]
    Full,
    /// A member registered an invalid URL list.
    #[error("discovery: invalid peer URL")]
    InvalidPeerUrl,
    /// The client cannot be created with these options: the TLS files, user or password are wrong.
    #[error("{0}")]
    Client(String),
}
