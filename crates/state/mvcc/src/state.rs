//! The state protected by the index lock, including the value cache.

use std::sync::Arc;

use api::RawKv;
use backend::{Backend, Bucket, View};
use bytes::Bytes;

use crate::index::Tree;
use crate::{Error, Revision};

/// Cost of a cached value in addition to its bytes, for its handle and its reference count.
const VALUE_OVERHEAD_BYTES: usize = 80;
/// Maximum number of leaves that one eviction call sweeps, which bounds how long the lock is held.
const MAX_EVICTION_LEAVES: usize = 8;
/// Up to this size, or an eighth of its budget if that is less, the cache accepts every value.
const MAX_SMALL_CACHE_BYTES: usize = 2 << 20;
/// Size from which range reads add nothing to the cache. They load their records together, which
/// costs little, whereas a repeated list would copy a large part of the page cache to the heap.
const MAX_RANGE_CACHE_BYTES: usize = 8 << 20;

/// The index and the state that must be read atomically with it.
#[derive(Debug)]
pub(crate) struct State {
    pub tree: Tree,
    /// The revision visible to readers. The index may hold newer changes while a large transaction
    /// is being published.
    pub current: i64,
    /// The compacted revision, below which reads fail; −1 before the first compaction.
    pub compacted: i64,
    /// The backend that stores the records.
    pub backend: Arc<Backend>,
    /// A view of the old database while it is being replaced, used until the index is released.
    pub frozen: Option<View>,
    /// Whether the old index was released and the new one is not ready. `tree` is then empty, and
    /// `frozen` is set.
    pub is_rebuilding: bool,
    /// The number of times the database was replaced. A multi-step read must restart if this
    /// changes.
    pub epoch: u64,
    pub cache: Cache,
    /// The number of changes in the index, including tombstones.
    pub revisions: usize,
}

/// Accounting and CLOCK state of the value cache. The values themselves are in the index entries.
#[derive(Debug)]
pub(crate) struct Cache {
    pub budget: usize,
    pub bytes: usize,
    /// The key at which the CLOCK hand stands.
    hand: Box<[u8]>,
    /// The number of keys by which the hand lags the periodic sweep's schedule; negative if it is
    /// ahead.
    pub due: f64,
    /// Whether every written value is cached and none ages. Watchers then want previous pairs, and
    /// reading them from the file would wait for the disk.
    pub keeps_writes: bool,
}

fn cost(value: &RawKv) -> usize {
    value.encoded().len() + VALUE_OVERHEAD_BYTES
}

impl Cache {
    pub fn new(budget: usize) -> Self {
        Self {
            budget,
            bytes: 0,
            hand: Box::default(),
            due: 0.0,
            keeps_writes: false,
        }
    }

    pub fn added(&mut self, value: &RawKv) {
        self.bytes += cost(value);
    }

    pub fn removed(&mut self, value: Option<&RawKv>) {
        self.bytes -= value.map_or(0, cost);
    }

    /// Returns whether a read of `pairs` keys should add a value to the cache. The last sixteenth is
    /// reserved for writes: a full cache evicts on every write, and readers would take the lock to
    /// add one value each.
    pub fn wants(&self, is_hot: bool, pairs: usize) -> bool {
        let mut limit = self.budget - self.budget / 16;
        if pairs > 1 {
            limit = limit.min(MAX_RANGE_CACHE_BYTES);
        }
        self.is_small() || (is_hot && self.bytes < limit)
    }

    fn small_bytes(&self) -> usize {
        (self.budget / 8).min(MAX_SMALL_CACHE_BYTES)
    }

    /// Returns whether the cache accepts values that may never be used again.
    pub fn is_small(&self) -> bool {
        self.bytes < self.small_bytes()
    }

    /// Returns whether unused values should be evicted. That begins while the cache is small, so
    /// that the values of frequently written keys replace those that were written once.
    pub fn is_worth_sweeping(&self) -> bool {
        self.bytes > self.small_bytes() / 2
    }

    /// Returns whether a value may be cached. Eviction is done in small steps and can lag, so
    /// nothing is cached while the budget is exceeded by more than a sixteenth.
    pub fn has_room_for(&self, value: &RawKv) -> bool {
        cost(value) <= self.budget / 4 && self.bytes.saturating_sub(self.budget) <= self.budget / 16
    }
}

/// The database from which a read loads the records of its index snapshot.
#[derive(Clone, Debug)]
pub(crate) enum ValueSource {
    /// The current database.
    Live(Arc<Backend>),
    /// A view of a database that is being replaced or has been compacted since.
    Frozen(View),
}

impl ValueSource {
    /// Returns whether read-ahead pays off for `bytes` of scattered pages. It reads the whole file, so
    /// they must be a quarter of it, and the page cache must keep what it brings in.
    pub fn favors_read_ahead(&self, bytes: usize) -> bool {
        matches!(self, Self::Live(it) if it.fits_in_page_cache() && bytes as u64 >= it.size() / 4)
    }

    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, backend::Error> {
        match self {
            Self::Live(backend) => backend.get(Bucket::Key, key.as_ref()),
            Self::Frozen(view) => view.get(Bucket::Key, key.as_ref()),
        }
    }

    /// Starts the disk reads for [`ValueSource::get`] of several records, given with their lengths.
    pub fn request<K: AsRef<[u8]>>(&self, keys: &[(K, usize)]) {
        match self {
            Self::Live(backend) => backend.request(Bucket::Key, keys),
            Self::Frozen(view) => view.request(Bucket::Key, keys),
        }
    }

    pub fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
    ) -> Result<Vec<Option<Bytes>>, backend::Error> {
        match self {
            Self::Live(backend) => backend.get_many(Bucket::Key, keys),
            Self::Frozen(view) => view.get_many(Bucket::Key, keys),
        }
    }

    /// Returns a view with all records up to `newest`. Later ones may be missing.
    pub fn view_until(&self, newest: Revision) -> View {
        match self {
            // A tombstone's key sorts after that of a put.
            Self::Live(backend) => backend.view_until(Bucket::Key, newest.tombstone_key().as_ref()),
            Self::Frozen(view) => view.clone(),
        }
    }

    /// Visits the records from `start` (inclusive) to `end` (exclusive).
    pub fn for_each(
        &self,
        start: &[u8],
        end: &[u8],
        visit: backend::Visitor<'_>,
    ) -> Result<(), backend::Error> {
        match self {
            Self::Live(backend) => backend.for_each(Bucket::Key, start, Some(end), visit),
            Self::Frozen(view) => {
                view.for_each(Bucket::Key, start, Some(end), &mut |key, value| {
                    visit(key, value)
                })
            }
        }
    }

    pub fn is_frozen(&self) -> bool {
        matches!(self, Self::Frozen(_))
    }
}

impl State {
    pub fn new(
        tree: Tree,
        current: i64,
        compacted: i64,
        backend: Arc<Backend>,
        budget: usize,
    ) -> Self {
        debug_assert!(current >= 1 && compacted <= current);
        Self {
            tree,
            current,
            compacted,
            backend,
            frozen: None,
            is_rebuilding: false,
            epoch: 0,
            cache: Cache::new(budget),
            revisions: 0,
        }
    }

    /// Returns the source of the records that this index describes.
    pub fn values(&self) -> ValueSource {
        match &self.frozen {
            Some(view) => ValueSource::Frozen(view.clone()),
            None => ValueSource::Live(Arc::clone(&self.backend)),
        }
    }

    /// Returns the revision to read at (the current one for 0 or less), or an error if it cannot be
    /// read.
    pub fn resolve(&self, revision: i64) -> Result<i64, Error> {
        if self.is_rebuilding {
            return Err(Error::Rebuilding);
        }
        if revision > self.current {
            return Err(Error::FutureRev);
        }
        let at = if revision <= 0 {
            self.current
        } else {
            revision
        };
        if at < self.compacted {
            Err(Error::Compacted)
        } else {
            Ok(at)
        }
    }

    /// Caches a value read from the backend, if it is still the key's latest.
    pub fn cache_value(&mut self, key: &[u8], modified: Revision, value: &RawKv) {
        if !self.cache.has_room_for(value) {
            return;
        }
        let Some(entry) = self.tree.get_mut(key) else {
            return;
        };
        if entry.is_live() && entry.head() == modified {
            let old = entry.set_cached(Some(value.clone()));
            self.cache.removed(old.as_ref());
            self.cache.added(value);
        }
    }

    /// Evicts values that were not used recently, until the cache is within its budget or a bounded
    /// number of leaves has been swept.
    pub fn shrink_cache(&mut self) {
        for _ in 0..MAX_EVICTION_LEAVES {
            if self.cache.bytes <= self.cache.budget {
                return;
            }
            self.move_hand(&mut drop);
        }
    }

    /// Moves the CLOCK hand over one leaf, and passes the values unused since its last visit to
    /// `on_evict`. Returns the number of live keys in the leaf.
    pub fn move_hand(&mut self, on_evict: &mut dyn FnMut(RawKv)) -> usize {
        let cache = &mut self.cache;
        let mut keys = 0;
        let hand = std::mem::take(&mut cache.hand);
        let next = self.tree.visit_leaf(&hand, &mut |entry| {
            keys += usize::from(entry.is_live());
            if let Some(value) = entry.age() {
                cache.removed(Some(&value));
                on_evict(value);
            }
        });
        cache.hand = next.unwrap_or_default();
        keys
    }
}
