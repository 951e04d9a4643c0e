//! Backup errors. No message contains a credential or a private key.

use crate::FORMAT;

/// An error from writing or reading a backup.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The URL, the credentials or a key file are unusable.
    #[error("{0}")]
    Config(String),
    /// The store failed or could not be reached.
    #[error("{0}")]
    Store(String),
    /// The object with this name does not exist.
    #[error("the backup is incomplete: {0} is missing")]
    Missing(String),
    /// An object is not what its name or its manifest describes.
    #[error("the backup is corrupt: {object}: {reason}")]
    Corrupt {
        /// The object's name.
        object: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A later release wrote this object.
    #[error(
        "{object} has backup format {format}, which is newer than format {FORMAT}; use a newer release to read it"
    )]
    NewerFormat {
        /// The object's name.
        object: String,
        /// Its format version.
        format: u64,
    },
    /// A piece is encrypted, and the reader has no private key.
    #[error("the backup is encrypted: pass the file with its private key as --identity")]
    NeedsIdentity,
    /// None of the reader's private keys decrypts the piece with this name.
    #[error("wrong key: no identity in --identity can decrypt {0}")]
    WrongIdentity(String),
    /// The backup that ends at this revision is plaintext, which the reader rejects.
    #[error(
        "the backup of revision {0} is not encrypted; to read it anyway, pass --require-encryption=false"
    )]
    NotEncrypted(i64),
    /// The backup cannot supply the requested moment.
    #[error("{0}")]
    Target(String),
    /// The member's database could not be read.
    #[error("cannot read the database: {0}")]
    Source(#[from] mvcc::Error),
    /// The restored database could not be written.
    #[error("cannot write the restored database: {0}")]
    Output(String),
    /// The caller cancelled the operation.
    #[error("interrupted")]
    Cancelled,
}

impl Error {
    pub(crate) fn corrupt(object: &str, reason: impl std::fmt::Display) -> Self {
        Self::Corrupt {
            object: object.to_owned(),
            reason: reason.to_string(),
        }
    }

    /// Returns the name of the object, if this error means that it is missing or corrupt.
    pub fn damaged_object(&self) -> Option<&str> {
        match self {
            Self::Missing(object) | Self::Corrupt { object, .. } => Some(object),
            _ => None,
        }
    }
}

impl From<backend::Error> for Error {
    fn from(error: backend::Error) -> Self {
        Self::Source(error.into())
    }
}
