//! The read side of the store.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use backend::{Backend, Position, View};
use in_flight::InFlight;
use primitives::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::compaction::Compaction;
use crate::corrupt::Registry;
use crate::count_cache::CountCache;
use crate::create_order::CreateOrders;
use crate::hash::RecentHashes;
use crate::index::Finger;
use crate::state::State;
use crate::{
    Browser, CorruptList, Corruption, Error, EventSink, Hashes, History, Hold, KeyMeta, Location,
    Observer, Pins, Verifier,
};

/// Store configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The value cache budget in bytes. Uncached values are read from the backend on demand.
    pub value_cache_bytes: usize,
    /// The memory for responses in flight. Reads defer more and cache less while it is short.
    pub responses: InFlight,
    /// Records that a compaction examines per batch (`--compaction-batch-limit`). If neither this
    /// nor `compaction_sleep` is set, only deleted records count.
    pub compaction_batch_limit: Option<usize>,
    /// Pause between a compaction's batches (`--compaction-sleep-interval`).
    pub compaction_sleep: Option<std::time::Duration>,
    /// Receives compaction progress.
    pub observer: Option<Arc<dyn Observer>>,
    /// Records that an earlier process found corrupt. Opening the store must not accept their bytes.
    pub known_corrupt: CorruptList,
    /// Serve a record that fails its checksum, as etcd does, and only register it as corrupt.
    pub serve_corrupt: bool,
    /// Compactions read all records for their hash, as etcd does, so that it reveals corruption in
    /// the file. Otherwise they derive it from the checksums in the index.
    pub hashes_stored_bytes: bool,
    /// The [`RangeOptions::keeps_leases`](crate::RangeOptions::keeps_leases) of clients' reads.
    pub keys_only_keeps_leases: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            value_cache_bytes: 256 << 20,
            responses: InFlight::new(256 << 20),
            compaction_batch_limit: None,
            compaction_sleep: None,
            observer: None,
            known_corrupt: CorruptList::default(),
            serve_corrupt: false,
            hashes_stored_bytes: false,
            keys_only_keeps_leases: false,
        }
    }
}

/// Store statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The number of live keys.
    pub keys: usize,
    /// Bytes of values held in memory.
    pub cached_bytes: usize,
    /// The current revision.
    pub revision: i64,
    /// The compacted revision; −1 before the first compaction.
    pub compacted: i64,
}

/// All revisions of all keys since the last compaction, readable from any thread.
///
/// A store only reads. [`Writer`](crate::Writer) and [`Maintenance`](crate::Maintenance) change it.
///
/// The index lock is held only for bounded steps and never during I/O. A read that needs several
/// steps or uncached values pins its revision, so that it sees one consistent state.
pub struct Store {
    pub(crate) config: Config,
    state: RwLock<State>,
    /// A lock-free copy of the revision in `state`, since every response header needs it. Written
    /// only under that lock.
    current: AtomicI64,
    pub(crate) pins: Arc<Pins>,
    pub(crate) counts: CountCache,
    pub(crate) orders: CreateOrders,
    pub(crate) recent_hashes: RecentHashes,
    pub(crate) compaction: Compaction,
    /// Whether the NOSPACE alarm is active.
    pub(crate) has_alarm: AtomicBool,
    pub(crate) sink: OnceLock<Arc<dyn EventSink>>,
    pub(crate) corrupt: Registry,
    /// Locked while the index is being rebuilt.
    pub(crate) rebuild: Mutex<()>,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store")
            .field("stats", &self.stats())
            .finish_non_exhaustive()
    }
}

impl Store {
    pub(crate) fn new(config: Config, state: State) -> Self {
        Self {
            config,
            current: AtomicI64::new(state.current),
            state: RwLock::new(state),
            pins: Arc::default(),
            counts: CountCache::default(),
            orders: CreateOrders::default(),
            recent_hashes: RecentHashes::default(),
            compaction: Compaction::default(),
            has_alarm: AtomicBool::new(false),
            sink: OnceLock::new(),
            corrupt: Registry::default(),
            rebuild: Mutex::default(),
        }
    }

    /// Takes the index read lock.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write()
    }

    /// Takes the write lock only if it is free. For optional work.
    pub(crate) fn try_write(&self) -> Option<RwLockWriteGuard<'_, State>> {
        self.state.try_write()
    }

    /// Like [`Store::read`], but waits for a rebuild of the index to end.
    pub(crate) fn read_rebuilt(&self) -> RwLockReadGuard<'_, State> {
        let state = self.read();
        if !state.is_rebuilding {
            return state;
        }
        drop(state);
        threads::roles::assert_may_block();
        let _ended = self.rebuild.lock();
        self.read()
    }

    /// Repeats a read that returns `None` because the database was replaced, or that finds the index
    /// being rebuilt. Fails with [`Error::Rebuilding`] only if the rebuild has failed.
    pub(crate) fn until_consistent<T>(
        &self,
        read: impl Fn() -> Result<Option<T>, Error>,
    ) -> Result<T, Error> {
        loop {
            match read() {
                Ok(Some(result)) => return Ok(result),
                Ok(None) => {}
                Err(Error::Rebuilding) if !self.read_rebuilt().is_rebuilding => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns whether reads fail with [`Error::Rebuilding`] or block.
    pub fn is_rebuilding(&self) -> bool {
        self.read().is_rebuilding
    }

    pub(crate) fn sink(&self) -> Option<&Arc<dyn EventSink>> {
        self.sink.get()
    }

    pub(crate) fn backend(&self) -> Arc<Backend> {
        self.read().backend.clone()
    }

    /// Returns a view of all buckets after the last completed entry.
    pub fn database(&self) -> View {
        self.backend().view()
    }

    /// Returns the position of the last completed entry.
    pub fn position(&self) -> Option<Position> {
        self.backend().position()
    }

    /// Returns whether the database is small enough to stay in the page cache.
    pub fn fits_in_page_cache(&self) -> bool {
        self.backend().fits_in_page_cache()
    }

    /// Returns [`Config::keys_only_keeps_leases`].
    pub const fn keys_only_keeps_leases(&self) -> bool {
        self.config.keys_only_keeps_leases
    }

    /// Returns the reader of the keys as a hierarchy.
    pub const fn browser(&self) -> Browser<'_> {
        Browser(self)
    }

    /// Returns the reader of past events.
    pub const fn history(&self) -> History<'_> {
        History(self)
    }

    /// Returns the reader of the hashes that members compare.
    pub const fn hashes(&self) -> Hashes<'_> {
        Hashes(self)
    }

    /// Returns the reader that compares raw records with the index.
    pub const fn verifier(&self) -> Verifier<'_> {
        Verifier(self)
    }

    /// Returns the reader of the corrupt records.
    pub const fn corruption(&self) -> Corruption<'_> {
        Corruption(self)
    }

    /// Returns the registry of pinned views.
    pub const fn pins(&self) -> &Arc<Pins> {
        &self.pins
    }

    /// Holds the revisions from `oldest` on, as far as they are not compacted when this returns.
    pub fn hold(&self, oldest: i64) -> Hold {
        let epoch = self.read().epoch;
        self.pins.hold(oldest, epoch, Arc::default(), Weak::new())
    }

    /// Returns the revision of the latest transaction visible to readers; 1 in an empty store.
    pub fn current_revision(&self) -> i64 {
        self.current.load(Ordering::Acquire)
    }

    /// Makes a new revision visible to readers.
    pub(crate) fn set_current(&self, state: &mut State, revision: i64) {
        debug_assert!(revision >= state.compacted);
        state.current = revision;
        self.current.store(revision, Ordering::Release);
    }

    /// Returns the compacted revision, below which reads fail; −1 before the first compaction.
    pub fn compact_revision(&self) -> i64 {
        self.read().compacted
    }

    /// Returns the revision of the last compaction that has finished its deletions; −1 before the
    /// first.
    pub fn finished_compaction(&self) -> i64 {
        self.compaction.finished()
    }

    /// Returns whether compacted records still await their deletion. After a failed
    /// compaction, none do.
    pub fn is_compacting(&self) -> bool {
        self.compaction.is_pending()
    }

    /// Returns statistics for metrics.
    pub fn stats(&self) -> Stats {
        let state = self.read();
        Stats {
            keys: state.tree.live(),
            cached_bytes: state.cache.bytes,
            revision: state.current,
            compacted: state.compacted,
        }
    }

    /// Returns a key's metadata at `revision`, or at the current revision for 0. This reads only
    /// the index.
    ///
    /// Fails like [`Store::range_deferring`].
    pub fn meta_at(&self, key: &[u8], revision: i64) -> Result<Option<KeyMeta>, Error> {
        let state = self.read();
        let at = state.resolve(revision)?;
        Ok(state.tree.get(key).and_then(|entry| entry.at(at)))
    }

    /// Returns where the pair of each key at `revision` is, or `None` if the key did not exist then.
    /// This reads only the index, unless a record was corrupt when the index was built.
    ///
    /// Fails like [`Store::range_deferring`].
    pub fn locate(&self, keys: &[&[u8]], revision: i64) -> Result<Vec<Option<Location>>, Error> {
        let state = self.read();
        let at = state.resolve(revision)?;
        let index = state.tree.clone();
        drop(state);
        let mut finger = Finger::new(&index);
        let locate = |key: &&[u8]| {
            let mut meta = finger.get(key)?.at(at)?;
            if meta.size == 0 {
                let stored = self
                    .corruption()
                    .intact_record(meta.modified.plain_key().as_ref(), meta.checksum);
                meta.size = stored.map_or(0, |record| record.len() as u32);
            }
            (meta.size > 0).then(|| Location::of(meta))
        };
        Ok(keys.iter().map(locate).collect())
    }

    /// Blocks until the compaction at `revision` has finished its deletions. Fails if it never
    /// will.
    pub fn wait_compaction(&self, revision: i64) -> Result<(), Error> {
        self.compaction.wait(revision)
    }

    /// Returns a pacer for a job that reads the whole store.
    pub fn pacer(&self) -> backend::Pacer {
        self.backend().pacer(None)
    }

    /// Blocks until the compactions applied so far have finished or failed, but at most for `timeout`.
    pub fn drain_compactions(&self, timeout: std::time::Duration) {
        self.compaction.drain(timeout);
    }
}
