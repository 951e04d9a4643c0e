//! State shared by the handles and threads of one backend.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use disk::Fs;
use primitives::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::control::CommitControl;
use crate::defrag_tracker::DefragTracker;
use crate::layers::{Layers, Watermark};
use crate::ledger::{FileUsage, Ledger, tail_of};
use crate::readers::LongReaders;
use crate::{Config, Error};

/// The database file. Locked during a commit and while another file replaces it, and never by a
/// thread that serves clients.
#[derive(Debug)]
pub(crate) struct Store {
    pub db: bbolt::Db,
}

#[derive(Debug)]
pub(crate) struct BackendState {
    pub fs: Arc<dyn Fs>,
    pub config: Config,
    layers: RwLock<Layers>,
    pub control: Arc<CommitControl>,
    pub long_readers: LongReaders,
    store: Mutex<Store>,
    /// Held while waiting for `store`. Mutexes are unfair, so back-to-back commits would otherwise
    /// starve every other thread.
    store_turnstile: Mutex<()>,
    /// Present during a defragmentation. A commit is recorded after it has become readable, and before
    /// `store` is unlocked.
    pub defrag_tracker: Mutex<Option<DefragTracker>>,
    /// Held for a whole defragmentation, and by compaction for each batch.
    maintenance: Mutex<()>,
    /// Number of live [`CancelDefragGuard`]s.
    defrag_cancel_count: AtomicUsize,
    /// A handle to the database for reading during a commit. The lock is only held briefly.
    handle: Mutex<bbolt::Db>,
    /// Copies of the ledger's sizes, which need no lock.
    size: AtomicU64,
    in_use: AtomicU64,
    /// The highest `in_use` since the peak was last reset.
    peak_in_use: AtomicU64,
    pub ledger: Mutex<Ledger>,
    pub quota: OnceLock<u64>,
}

/// Cancels any defragmentation until it is dropped. See [`crate::Backend::cancel_defrag`].
#[derive(Debug)]
pub struct CancelDefragGuard<'s>(&'s BackendState);

impl Drop for CancelDefragGuard<'_> {
    fn drop(&mut self) {
        self.0.defrag_cancel_count.fetch_sub(1, Ordering::SeqCst);
    }
}

impl BackendState {
    pub fn new(fs: Arc<dyn Fs>, config: Config, db: bbolt::Db, layers: Layers) -> Self {
        let shared = Self {
            fs,
            config,
            layers: RwLock::new(layers),
            control: Arc::default(),
            long_readers: LongReaders::default(),
            handle: Mutex::new(db.clone()),
            ledger: Mutex::new(Ledger::new(FileUsage::of(&db, tail_of(&db)))),
            quota: OnceLock::new(),
            store: Mutex::new(Store { db }),
            store_turnstile: Mutex::default(),
            defrag_tracker: Mutex::default(),
            maintenance: Mutex::default(),
            defrag_cancel_count: AtomicUsize::new(0),
            size: AtomicU64::new(0),
            in_use: AtomicU64::new(0),
            peak_in_use: AtomicU64::new(0),
        };
        shared.refresh_sizes(&shared.store().db);
        shared
    }

    pub fn layers(&self) -> RwLockReadGuard<'_, Layers> {
        self.layers.read()
    }

    pub fn layers_mut(&self) -> RwLockWriteGuard<'_, Layers> {
        self.layers.write()
    }

    pub fn store(&self) -> MutexGuard<'_, Store> {
        threads::roles::assert_may_block();
        let _next = self.store_turnstile.lock();
        self.store.lock()
    }

    pub fn maintenance(&self) -> MutexGuard<'_, ()> {
        threads::roles::assert_may_block();
        self.maintenance.lock()
    }

    pub fn try_maintenance(&self) -> Option<MutexGuard<'_, ()>> {
        self.maintenance.try_lock()
    }

    pub fn cancel_defrag(&self) -> CancelDefragGuard<'_> {
        self.defrag_cancel_count.fetch_add(1, Ordering::SeqCst);
        CancelDefragGuard(self)
    }

    pub fn may_defrag(&self) -> bool {
        self.defrag_cancel_count.load(Ordering::SeqCst) == 0
    }

    pub fn handle(&self) -> bbolt::Db {
        self.handle.lock().clone()
    }

    /// Publishes the file that has replaced the previous one, and its sizes.
    pub fn set_handle(&self, db: bbolt::Db) {
        let usage = self.measure(&db, tail_of(&db));
        self.ledger.lock().usage = usage;
        *self.handle.lock() = db;
    }

    pub fn size(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }

    pub fn in_use(&self) -> u64 {
        self.in_use.load(Ordering::Relaxed)
    }

    pub fn quota(&self) -> Option<u64> {
        self.quota.get().copied()
    }

    /// Frees the pages of finished readers, and publishes the sizes. The caller holds the store lock.
    fn measure(&self, db: &bbolt::Db, tail: bbolt::Tail) -> FileUsage {
        let usage = FileUsage::of(db, tail);
        self.size.store(usage.size, Ordering::Relaxed);
        self.in_use.store(usage.in_use, Ordering::Relaxed);
        self.peak_in_use.fetch_max(usage.in_use, Ordering::Relaxed);
        usage
    }

    /// Measures the file after the commit of the state `watermark`.
    pub fn measure_commit(&self, db: &bbolt::Db, watermark: Watermark) {
        let usage = self.measure(db, tail_of(db));
        self.ledger.lock().committed(watermark, usage, self.quota());
    }

    /// Measures the file again between two commits, without reading it.
    pub fn refresh_sizes(&self, db: &bbolt::Db) {
        let tail = self.ledger.lock().usage.room.tail;
        let usage = self.measure(db, tail);
        self.ledger.lock().update(usage);
    }

    pub fn try_reclaim(&self) {
        if let Some(store) = self.store.try_lock() {
            self.refresh_sizes(&store.db);
        }
    }

    pub fn take_peak_in_use(&self) -> u64 {
        self.peak_in_use.swap(self.in_use(), Ordering::Relaxed)
    }

    /// Blocks while the uncommitted bytes exceed the limit. `pending` is the value that the caller
    /// last observed.
    pub fn wait_for_capacity(&self, pending: usize) {
        let limit = self.config.max_pending_bytes;
        if pending > limit {
            self.control
                .wait_for_capacity(&|| self.layers().pending() > limit);
        }
    }

    /// Poisons the backend after an error that leaves the disk state unknown.
    pub fn fail(&self, error: &Error) -> Error {
        tracing::error!(error = %error, "failed to commit tx");
        let poisoned = Error::Poisoned(error.to_string().into());
        if let Some(observer) = &self.config.observer {
            observer.fatal(&poisoned);
        }
        // Notify the observer first: waiters must not act on the failure before the process knows
        // about it.
        self.control.fail(poisoned.clone());
        poisoned
    }

    pub fn path(&self) -> &Path {
        &self.config.path
    }

    pub fn dir(&self) -> PathBuf {
        disk::parent(self.path())
    }
}
