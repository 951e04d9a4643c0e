//! Lease errors.

/// Failure of a lease operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No lease has this ID. ID 0 is never valid.
    #[error("lease not found")]
    NotFound,
    /// A lease with this ID already exists.
    #[error("lease already exists")]
    Exists,
    /// The requested TTL exceeds [`MAX_TTL`](crate::MAX_TTL).
    #[error("too large lease TTL")]
    TtlTooLarge,
    /// The operation needs expiry times, which only the primary (the leader's lessor) has.
    #[error("not a primary lessor")]
    NotPrimary,
}

/// The stored leases cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// A record cannot be decoded or does not match its key. Holds the escaped key.
    #[error("corrupt lease record {0}")]
    CorruptRecord(String),
    /// The database cannot be read.
    #[error(transparent)]
    Backend(#[from] backend::Error),
}

impl RecoverError {
    pub(crate) fn corrupt(key: &[u8]) -> Self {
        Self::CorruptRecord(format!("{:?}", bytes::Bytes::copy_from_slice(key)))
    }
}
