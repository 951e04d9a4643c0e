//! Access to the store's history, for revisions that are no longer in the event log.

use std::ops::RangeInclusive;
use std::sync::Arc;

use api::RawKv;
use bytes::Bytes;
use mvcc::{Location, Retention};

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
    /// A needed record is being repaired; the caller retries shortly.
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

    /// Returns a key's pair at a revision, or `None` if the key did not exist or the revision is
    /// compacted.
    fn kv_at(&self, key: &Bytes, revision: i64) -> Option<RawKv>;

    /// Like [`History::kv_at`], but fails with [`HistoryError::Repairing`] while the record is
    /// being repaired.
    fn try_kv_at(&self, key: &Bytes, revision: i64) -> Result<Option<RawKv>, HistoryError> {
        Ok(self.kv_at(key, revision))
    }

    /// Returns where the pair of [`History::try_kv_at`] is. A store does not read the disk for this.
    fn locate(&self, key: &Bytes, revision: i64) -> Result<Option<Location>, HistoryError> {
        Ok(self.try_kv_at(key, revision)?.as_ref().map(Location::of))
    }

    /// Asks that the pairs at these revisions outlive a compaction for a while.
    fn retain(&self, _revisions: RangeInclusive<i64>) -> Option<Retention> {
        None
    }

    /// Returns a compacted pair that [`History::retain`] has preserved.
    fn retained_kv(&self, _location: Location) -> Option<RawKv> {
        None
    }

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
        let read = || Self::events_since(self, from, max_revisions, max_bytes);
        match self.unless_repairing(read).ok_or(HistoryError::Repairing)? {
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

    fn kv_at(&self, key: &Bytes, revision: i64) -> Option<RawKv> {
        Self::kv_at(self, key, revision)
    }

    fn try_kv_at(&self, key: &Bytes, revision: i64) -> Result<Option<RawKv>, HistoryError> {
        // This runs on a frontend thread, which must not wait for a new index.
        let read = || Self::try_kv_at(self, key, revision).map_err(|_| HistoryError::Repairing);
        match read()? {
            None if self.is_repair_pending() => Err(HistoryError::Repairing),
            // A repair may have completed since the read.
            None => read(),
            found => Ok(found),
        }
    }

    fn locate(&self, key: &Bytes, revision: i64) -> Result<Option<Location>, HistoryError> {
        use mvcc::Error::{Compacted, CorruptRecord, FutureRev};
        match self.unless_repairing(|| Self::locate(self, key, revision)) {
            Some(Ok(location)) => Ok(location),
            Some(Err(Compacted | FutureRev | CorruptRecord(_))) => Ok(None),
            Some(Err(_)) | None => Err(HistoryError::Repairing),
        }
    }

    fn retain(&self, revisions: RangeInclusive<i64>) -> Option<Retention> {
        Some(Self::retain(self, revisions))
    }

    fn retained_kv(&self, location: Location) -> Option<RawKv> {
        Self::retained_kv(self, location)
    }

    fn fits_in_memory(&self) -> bool {
        self.backend().fits_in_page_cache()
    }

    fn current_revision(&self) -> i64 {
        Self::current_revision(self)
    }

    fn compact_revision(&self) -> i64 {
        Self::compact_revision(self)
    }
}
