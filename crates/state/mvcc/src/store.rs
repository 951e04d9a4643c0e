//! The read side of the store.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use api::RawKv;
use backend::Backend;
use primitives::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::compaction::Compaction;
use crate::corrupt::Registry;
use crate::count_cache::CountCache;
use crate::create_order::CreateOrders;
use crate::hash::{CompactionHash, Hashes};
use crate::index::KeyMeta;
use crate::pins::Pins;
use crate::retention::Retentions;
use crate::state::State;
use crate::{CorruptList, Error, EventSink, Observer};

/// Store configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The value cache budget in bytes. Uncached values are read from the backend on demand.
    pub value_cache_bytes: usize,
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
}

impl Default for Config {
    fn default() -> Self {
        Self {
            value_cache_bytes: 256 << 20,
            compaction_batch_limit: None,
            compaction_sleep: None,
            observer: None,
            known_corrupt: CorruptList::default(),
            serve_corrupt: false,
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
/// The index lock is held only for bounded steps and never during I/O. A read that needs several
/// steps or uncached values pins its revision, so that it sees one consistent state.
pub struct Store {
    pub(crate) config: Config,
    state: RwLock<State>,
    /// A lock-free copy of the revision in `state`, since every response header needs it. Written
    /// only under that lock.
    current: AtomicI64,
    pub(crate) pins: Pins,
    pub(crate) counts: CountCache,
    pub(crate) orders: CreateOrders,
    pub(crate) retentions: Retentions,
    pub(crate) hashes: Hashes,
    pub(crate) compaction: Compaction,
    sink: OnceLock<Arc<dyn EventSink>>,
    pub(crate) corrupt: Registry,
    pub(crate) deferred: crate::deferred::Registry,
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
            pins: Pins::default(),
            counts: CountCache::default(),
            orders: CreateOrders::default(),
            retentions: Retentions::default(),
            hashes: Hashes::default(),
            compaction: Compaction::default(),
            sink: OnceLock::new(),
            corrupt: Registry::default(),
            deferred: crate::deferred::Registry::default(),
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

    /// Sets the receiver of all future events. Only the first call has an effect.
    pub fn set_sink(&self, sink: Arc<dyn EventSink>) {
        let _ = self.sink.set(sink);
    }

    pub(crate) fn sink(&self) -> Option<&Arc<dyn EventSink>> {
        self.sink.get()
    }

    /// Returns the store's backend.
    pub fn backend(&self) -> Arc<Backend> {
        self.read().backend.clone()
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

    /// Moves the CLOCK hand over `fraction` (0 to 1) of the keys, to evict unused values even if
    /// the cache is within its budget. Meant to be called from a timer: a value that is used once
    /// per full sweep stays cached.
    pub fn age_values(&self, fraction: f64) {
        let mut evicted = Vec::new();
        let wants_previous = self.sink().is_some_and(|sink| sink.wants_previous());
        let keeps_writes = wants_previous && !self.backend().fits_in_page_cache();
        let mut state = self.write();
        state.cache.keeps_writes = keeps_writes;
        if keeps_writes {
            return;
        }
        state.cache.due = state.cache.due.min(0.0) + fraction * state.tree.live() as f64;
        while state.cache.due > 0.0 && state.cache.is_worth_sweeping() {
            let passed = state.move_hand(&mut |value| evicted.push(value));
            state.cache.due -= passed.max(1) as f64;
            let old = evicted
                .first()
                .map(|kv| state.tree.relocate(kv.key_slice()));
            // Free the memory outside the lock, so that other threads can take it.
            drop(state);
            drop(old);
            evicted.clear();
            state = self.write();
        }
    }

    /// Returns the hashes of up to ten recent compactions, oldest first.
    pub fn compaction_hashes(&self) -> Vec<CompactionHash> {
        self.hashes.all()
    }

    /// Like [`Store::kv_at`], but fails with [`Error::Rebuilding`] instead of blocking.
    pub fn try_kv_at(&self, key: &[u8], revision: i64) -> Result<Option<RawKv>, Error> {
        let options = crate::RangeOptions {
            revision,
            ..crate::RangeOptions::default()
        };
        match self.range_deferring(key, b"", &options, &mut crate::Deferral::never()) {
            Ok(mut result) => Ok(result.kvs.pop()),
            Err(Error::Rebuilding) => Err(Error::Rebuilding),
            // The repair reports a corrupt record.
            Err(Error::Compacted | Error::FutureRev | Error::CorruptRecord(_)) => Ok(None),
            Err(error) => {
                tracing::error!(error = %error, revision, "failed to read an earlier pair");
                Ok(None)
            }
        }
    }

    /// Returns a key's pair at `revision`, or at the current revision for 0. Returns `None` if the
    /// key did not exist then or the revision can no longer be read.
    pub fn kv_at(&self, key: &[u8], revision: i64) -> Option<RawKv> {
        let read = self.until_consistent(|| self.try_kv_at(key, revision).map(Some));
        read.ok().flatten()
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

    /// Blocks until the compaction at `revision` has finished its deletions. Fails if it never
    /// will.
    pub fn wait_compaction(&self, revision: i64) -> Result<(), Error> {
        self.compaction.wait(revision)
    }
}
