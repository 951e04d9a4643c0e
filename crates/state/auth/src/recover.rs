//! Errors from loading users and roles.

use backend::{Bucket, SourceError};

/// The auth data in a database cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The database cannot be read.
    #[error("cannot read users and roles: {0}")]
    Source(#[from] SourceError),
    /// A record holds data that etcd never writes.
    #[error("record {key:?} in bucket {bucket} is corrupt")]
    Corrupt {
        /// The bucket's name.
        bucket: &'static str,
        /// The record's key, lossily converted to UTF-8.
        key: String,
    },
}

impl RecoverError {
    pub(crate) fn corrupt(bucket: Bucket, key: &[u8]) -> Self {
        Self::Corrupt {
            bucket: bucket.name(),
            key: String::from_utf8_lossy(key).into_owned(),
        }
    }
}
