//! Key-value hashes, which members compare to detect divergence.

use std::collections::VecDeque;

use backend::Crc32c;
use primitives::Mutex;

use crate::hash_scan::{HashScan, Step};
use crate::index::Stamp;
use crate::{Error, Revision, Store, crc};

/// The hash starts with the name of the bucket.
const SEED: &[u8] = b"key";
/// Number of recent compaction hashes to keep.
const MAX_COMPACTION_HASHES: usize = 10;

/// The result of [`Hashes::hash_kv`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKv {
    /// CRC-32C over all records up to `hash_revision` that survive a compaction at
    /// `compact_revision`.
    pub hash: u32,
    /// The compacted revision that the hash accounts for, or −1 if there was no compaction.
    pub compact_revision: i64,
    /// The last revision that the hash covers.
    pub hash_revision: i64,
    /// The current store revision.
    pub current_revision: i64,
}

/// The hash of the records that a compaction scanned, including those it deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionHash {
    /// The hash.
    pub hash: u32,
    /// The revision that was compacted.
    pub revision: i64,
    /// The revision of the previous compaction.
    pub compact_revision: i64,
}

/// The most recent compaction hashes.
#[derive(Debug, Default)]
pub(crate) struct RecentHashes(Mutex<VecDeque<CompactionHash>>);

impl RecentHashes {
    pub fn push(&self, hash: CompactionHash) {
        tracing::info!(
            hash = hash.hash,
            revision = hash.revision,
            "compact-revision" = hash.compact_revision,
            "storing new hash"
        );
        let mut hashes = self.0.lock();
        hashes.push_back(hash);
        hashes.make_contiguous().sort_by_key(|hash| hash.revision);
        while hashes.len() > MAX_COMPACTION_HASHES {
            hashes.pop_front();
        }
    }

    pub fn all(&self) -> Vec<CompactionHash> {
        self.0.lock().iter().copied().collect()
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }

    fn at(&self, revision: i64) -> Option<CompactionHash> {
        self.0
            .lock()
            .iter()
            .find(|hash| hash.revision == revision)
            .copied()
    }
}

/// Hashes the records of the `key` bucket, which must be added in order.
pub(crate) struct Hasher {
    crc: Crc32c,
    compacted: i64,
    until: i64,
    keeps_any: bool,
}

impl Hasher {
    /// Creates a hasher for the records up to revision `until`. A record at or below `compacted` is
    /// included only if a compaction at `until` keeps it, or keeps no record at all. A tombstone
    /// exactly at `compacted` is never included.
    pub fn new(compacted: i64, until: i64, keeps_any: bool) -> Self {
        let mut crc = Crc32c::default();
        crc.append(SEED);
        Self {
            crc,
            compacted,
            until,
            keeps_any,
        }
    }

    /// Returns whether a record belongs into the hash.
    pub fn includes(&self, revision: Revision, tombstone: bool, is_kept: bool) -> bool {
        revision.main <= self.until
            && (revision.main > self.compacted || is_kept || !self.keeps_any)
            && !(revision.main == self.compacted && tombstone)
    }

    /// Adds a stored record.
    pub fn append(&mut self, key: &[u8], value: &[u8]) {
        self.crc.append(key);
        self.crc.append(value);
    }

    /// Like [`Hasher::append`], for a value of which the index has the checksum and the length.
    pub fn append_indexed(&mut self, key: &[u8], value: Stamp) {
        self.crc.append(key);
        self.crc
            .update(|with_key| crc::concatenate(with_key, value.checksum, value.size() as u32));
    }

    pub fn finish(&self) -> u32 {
        self.crc.value()
    }
}

/// Computes the hashes that members compare.
#[derive(Clone, Copy, Debug)]
pub struct Hashes<'s>(pub(crate) &'s Store);

impl Hashes<'_> {
    /// Returns the hashes of up to ten recent compactions, oldest first.
    pub fn of_compactions(self) -> Vec<CompactionHash> {
        self.0.recent_hashes.all()
    }

    /// Returns the hash of the store at `revision`, or at the current revision for 0. Members with
    /// the same data have the same hash. This reads the whole bucket. As in etcd, a negative
    /// revision gives the hash of an empty store.
    ///
    /// Fails with [`Error::Compacted`] or [`Error::FutureRev`] if the revision cannot be read.
    pub fn hash_kv(self, revision: i64) -> Result<HashKv, Error> {
        let stored = if revision > 0 {
            self.0.recent_hashes.at(revision)
        } else {
            None
        };
        let state = self.0.read();
        if let Some(CompactionHash {
            hash,
            revision,
            compact_revision,
        }) = stored
        {
            let current_revision = state.current;
            return Ok(HashKv {
                hash,
                compact_revision,
                hash_revision: revision,
                current_revision,
            });
        }
        if revision < 0 {
            return Ok(HashKv {
                hash: crc32c::crc32c(SEED),
                compact_revision: state.compacted,
                hash_revision: revision,
                current_revision: state.current,
            });
        }
        drop(state);
        self.0.until_consistent(|| self.try_hash(revision))
    }

    /// Returns [`backend::Backend::hash`]. Compactions wait for it, because its one view would pin
    /// every page that they free.
    pub fn hash_database(self) -> Result<u32, backend::Error> {
        let _view_pin = self.0.pins.pin_scan_view();
        self.0.backend().hash()
    }

    /// Returns `None` if the database was replaced during the read.
    fn try_hash(self, revision: i64) -> Result<Option<HashKv>, Error> {
        let Some(mut scan) = HashScan::begin(self.0, revision)? else {
            return Ok(None);
        };
        loop {
            match scan.step()? {
                Step::Paused => {}
                Step::Finished(hash) => return Ok(Some(hash)),
                Step::Replaced => return Ok(None),
            }
        }
    }
}
