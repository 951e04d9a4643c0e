//! Store errors.

use crate::Revision;

/// An error from the store.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The revision has been compacted.
    #[error("mvcc: required revision has been compacted")]
    Compacted,
    /// The revision is higher than the current one.
    #[error("mvcc: required revision is a future revision")]
    FutureRev,
    /// The database could not be read or written.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// The index has a change for which the database has no record.
    #[error("range failed to find revision pair {}_{}", .0.main, .0.sub)]
    Missing(Revision),
    /// A record is missing or fails its checksum: it was corrupted on disk or in memory after it
    /// was written or first read.
    #[error("the record at revision {}_{} is corrupt or missing", .0.main, .0.sub)]
    CorruptRecord(Revision),
    /// The `key` or `meta` bucket holds data that etcd never writes.
    #[error("corrupt key bucket: {0}")]
    Malformed(&'static str),
    /// The index is being built for a database from the leader. The caller may retry.
    #[error("mvcc: the index is being rebuilt")]
    Rebuilding,
    /// The store was closed, or its database replaced, before the operation completed.
    #[error("mvcc: closed")]
    Closed,
}
