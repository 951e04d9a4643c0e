//! Access to the store's history, for revisions that are no longer in the event log.

use std::sync::Arc;

use api::{KeyRange, RawKv};
use bytes::Bytes;
use mvcc::{Hold, Location, PairCursor};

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

/// A batch of revisions.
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
    /// future. It may omit the revisions that change no key of `ranges`.
    fn events_since(
        &self,
        ranges: &[KeyRange<&[u8]>],
        from: i64,
        max_revisions: usize,
        max_bytes: usize,
    ) -> Result<HistoryChunk, HistoryError>;

    /// Keeps the pairs from revision `oldest` on readable across a compaction, if the store can.
    fn hold(&self, _oldest: i64) -> Option<Hold> {
        None
    }

    /// Returns where the pair of each key at a revision is, or `None` if the key did not exist or the
    /// revision is compacted. A store does not read the disk for this.
    fn locate(&self, keys: &[&[u8]], revision: i64) -> Result<Vec<Option<Location>>, HistoryError>;

    /// Reads pairs that were located after `hold` was taken. A corrupt record gives `None`.
    fn read(
        &self,
        pairs: &[Location],
        hold: Option<&Hold>,
    ) -> Result<Vec<Option<RawKv>>, HistoryError>;

    /// Reads the next part of a pair that [`History::read`] has returned. The default reads all of it again.
    fn read_part(
        &self,
        cursor: &mut PairCursor,
        hold: Option<&Hold>,
    ) -> Result<Bytes, HistoryError> {
        let pair = self.read(&[cursor.location()], hold)?.pop().flatten();
        let part = pair.and_then(|pair| cursor.take(pair.encoded()));
        part.ok_or(HistoryError::Corrupt)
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
        ranges: &[KeyRange<&[u8]>],
        from: i64,
        max_revisions: usize,
        max_bytes: usize,
    ) -> Result<HistoryChunk, HistoryError> {
        let read = || {
            self.history()
                .events_in(ranges, from, max_revisions, max_bytes)
        };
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

    fn locate(&self, keys: &[&[u8]], revision: i64) -> Result<Vec<Option<Location>>, HistoryError> {
        match Self::locate(self, keys, revision) {
            Ok(all) if all.iter().any(Option::is_none) && self.corruption().is_repair_pending() => {
                Err(HistoryError::Repairing)
            }
            Ok(all) => Ok(all),
            Err(mvcc::Error::Rebuilding) => Err(HistoryError::Repairing),
            Err(_) => Ok(vec![None; keys.len()]),
        }
    }

    fn read(
        &self,
        pairs: &[Location],
        hold: Option<&Hold>,
    ) -> Result<Vec<Option<RawKv>>, HistoryError> {
        let hold = hold.ok_or(HistoryError::Compacted)?;
        let read = || hold.read(self, pairs);
        match read() {
            Ok(all) if all.iter().all(Option::is_some) => Ok(all),
            Ok(_) if self.corruption().is_repair_pending() => return Err(HistoryError::Repairing),
            // A repair may have completed since the read. Otherwise it reports the record.
            Ok(_) => read(),
            Err(error) => Err(error),
        }
        .map_err(|_| HistoryError::Compacted)
    }

    fn read_part(
        &self,
        cursor: &mut PairCursor,
        hold: Option<&Hold>,
    ) -> Result<Bytes, HistoryError> {
        let hold = hold.ok_or(HistoryError::Compacted)?;
        hold.read_part(self, cursor).map_err(|error| match error {
            mvcc::Error::CorruptRecord(_) => HistoryError::Corrupt,
            _ => HistoryError::Compacted,
        })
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
