//! Access to the store's history, for revisions that are no longer in the event log.

use std::sync::Arc;

use api::RawKv;
use bytes::Bytes;
use mvcc::{Hold, Location};

use crate::revision::Revision;

/// Failure of [`History::events_since`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// The requested revision is compacted.
    #[error("required revision has been compacted")]
    Compacted,
    /// A record of the requested revision is corrupt.
    #[error("required revision is corrupt")]
    Corrupt,
    /// A needed record is being repaired or the index rebuilt; the caller retries shortly.
    #[error("required revision is being repaired")]
    Repairing,
    /// The store cannot be read.
    #[error("{0}")]
    Store(String),
}

/// A batch of consecutive revisions.
#[derive(Debug, Clone, Default)]
pub struct HistoryChunk {
    /// Complete revisions with their events, in order.
    pub revisions: Vec<Revision>,
    /// The first revision that the batch does not cover.
    pub next: i64,
}

/// A key's pair at a revision, in the store.
#[derive(Debug, Clone, Copy)]
pub struct Stored<'k> {
    /// The key.
    pub key: &'k Bytes,
    /// The revision.
    pub revision: i64,
    /// The result of [`History::locate`].
    pub location: Location,
}

/// The store operations that watchers need. Any thread may call them.
pub trait History: Send + Sync {
    /// Returns the events from revision `from` on, up to `max_revisions` revisions and about
    /// `max_bytes` bytes. Covers at least one revision, whatever its size, unless `from` is in the
    /// future.
    fn events_since(
        &self,
        from: i64,
        max_revisions: usize,
        max_bytes: usize,
    ) -> Result<HistoryChunk, HistoryError>;

    /// Keeps the pairs from revision `oldest` on readable across a compaction, if the store can.
    fn hold(&self, _oldest: i64) -> Option<Hold> {
        None
    }

    /// Returns where a key's pair at a revision is, or `None` if the key did not exist or the
    /// revision is compacted. A store does not read the disk for this.
    fn locate(&self, key: &Bytes, revision: i64) -> Result<Option<Location>, HistoryError>;

    /// Reads a pair that was located after `hold` was taken. Returns `None` if its record is corrupt.
    fn read(&self, pair: &Stored<'_>, hold: Option<&Hold>) -> Result<Option<RawKv>, HistoryError>;

    /// Returns whether the store is small enough to stay in the page cache.
    fn fits_in_memory(&self) -> bool {
        false
    }

    /// Returns the current revision.
    fn current_revision(&self) -> i64;

    /// Returns the compacted revision. Revisions below it cannot be read.
    fn compact_revision(&self) -> i64;
}

impl History for mvcc::Store {
    fn events_since(
        &self,
        from: i64,
        max_revisions: usize,
        max_bytes: usize,
    ) -> Result<HistoryChunk, HistoryError> {
        let read = || self.history().events_since(from, max_revisions, max_bytes);
        let read = self.corruption().unless_repairing(read);
        match read.ok_or(HistoryError::Repairing)? {
            Ok(batch) => {
                let revision = |(revision, events): (i64, Arc<_>)| Revision::new(revision, events);
                let revisions = batch.transactions.into_iter().map(revision).collect();
                Ok(HistoryChunk {
                    revisions,
                    next: batch.next,
                })
            }
            Err(mvcc::Error::Compacted) => Err(HistoryError::Compacted),
            Err(mvcc::Error::CorruptRecord(_)) => Err(HistoryError::Corrupt),
            Err(error) => Err(HistoryError::Store(error.to_string())),
        }
    }

    fn hold(&self, oldest: i64) -> Option<Hold> {
        Some(Self::hold(self, oldest))
    }

    fn locate(&self, key: &Bytes, revision: i64) -> Result<Option<Location>, HistoryError> {
        use mvcc::Error::{Compacted, CorruptRecord, FutureRev};
        let locate = || Self::locate(self, key, revision);
        match self.corruption().unless_repairing(locate) {
            Some(Ok(location)) => Ok(location),
            Some(Err(Compacted | FutureRev | CorruptRecord(_))) => Ok(None),
            Some(Err(_)) | None => Err(HistoryError::Repairing),
        }
    }

    fn read(&self, pair: &Stored<'_>, hold: Option<&Hold>) -> Result<Option<RawKv>, HistoryError> {
        let hold = hold.ok_or(HistoryError::Compacted)?;
        let read = || hold.read(self, pair.location);
        match self.corruption().unless_repairing(read) {
            None => Err(HistoryError::Repairing),
            Some(Ok(pair)) => Ok(Some(pair)),
            // The repair reports a corrupt record.
            Some(Err(mvcc::Error::CorruptRecord(_))) => Ok(None),
            Some(Err(mvcc::Error::Closed)) => Err(HistoryError::Compacted),
            Some(Err(error)) => Err(HistoryError::Store(error.to_string())),
        }
    }

    fn fits_in_memory(&self) -> bool {
        self.fits_in_page_cache()
    }

    fn current_revision(&self) -> i64 {
        Self::current_revision(self)
    }

    fn compact_revision(&self) -> i64 {
        Self::compact_revision(self)
    }
}
