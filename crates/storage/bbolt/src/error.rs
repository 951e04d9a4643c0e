//! Database errors.

use std::io;

/// A database error. The messages match those of Go's bbolt.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An I/O operation failed.
    #[error("{context}: {source}")]
    Io {
        /// The operation that failed.
        context: &'static str,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Neither meta page belongs to a bbolt file.
    #[error("invalid database")]
    Invalid,
    /// The file has an unsupported format version.
    #[error("version mismatch")]
    VersionMismatch,
    /// The meta pages are corrupt.
    #[error("checksum error")]
    Checksum,
    /// The file is too short to hold the two meta pages.
    #[error("file size too small {0}")]
    FileTooSmall(u64),
    /// A page violates the format.
    #[error("page {page}: {reason}")]
    Corrupt {
        /// The page ID, or 0 for an inline page or a node that has no page.
        page: u64,
        /// Description of the violation.
        reason: &'static str,
    },
    /// Another process held the file lock for longer than [`crate::Options::lock_timeout`].
    #[error("timeout")]
    Timeout,
    /// A write was attempted on a read-only database.
    #[error("database is in read-only mode")]
    ReadOnly,
    /// The database has been closed.
    #[error("database not open")]
    Closed,
    /// An earlier write or sync failed and left the disk state unknown. All further writes are
    /// rejected.
    #[error("database rejects writes after a failed commit: {0}")]
    Poisoned(String),
    /// A bucket name was empty.
    #[error("bucket name required")]
    BucketNameRequired,
    /// No bucket has this name.
    #[error("bucket not found")]
    BucketNotFound,
    /// A bucket with this name already exists.
    #[error("bucket already exists")]
    BucketExists,
    /// A key was empty.
    #[error("key required")]
    KeyRequired,
    /// A key is longer than [`crate::MAX_KEY_LEN`].
    #[error("key too large")]
    KeyTooLarge,
    /// A value is longer than [`crate::MAX_VALUE_LEN`].
    #[error("value too large")]
    ValueTooLarge,
    /// A bucket was used as a value, or a value as a bucket.
    #[error("incompatible value")]
    IncompatibleValue,
}

impl Error {
    pub(crate) fn io(context: &'static str) -> impl FnOnce(io::Error) -> Error {
        move |source| Error::Io { context, source }
    }
}

pub(crate) fn corrupt(page: u64, reason: &'static str) -> Error {
    Error::Corrupt { page, reason }
}
