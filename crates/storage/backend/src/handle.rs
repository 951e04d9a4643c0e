//! Shared backend handle for reads and maintenance.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use primitives::{Mutex, MutexGuard};

use crate::defrag::Mode;
use crate::layer::{Change, Layer};
use crate::position::Position;
use crate::shared::BackendState;
use crate::view::Frozen;
use crate::{
    Bucket, Error, FileUsage, Pacer, SnapshotImage, Ticket, View, defrag, hash, replace, writer,
};

/// Callback for each key and value. Returning `Break` stops the iteration.
pub type Visitor<'f> = &'f mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// A change that belongs to no Raft entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Stores a value.
    Put {
        /// The target bucket.
        bucket: Bucket,
        /// The key to write.
        key: Bytes,
        /// The value to store.
        value: Bytes,
    },
    /// Deletes a key. A missing key is ignored.
    Delete {
        /// The target bucket.
        bucket: Bucket,
        /// The key to delete.
        key: Bytes,
    },
}

/// Guard that keeps defragmentation from starting. See [`Backend::maintenance`].
#[derive(Debug)]
pub struct MaintenanceGuard<'b> {
    _guard: MutexGuard<'b, ()>,
}

/// Handle for reading and maintaining the database from any thread.
///
/// Dropping the last handle commits pending changes and stops the commit thread, like
/// [`Backend::close`].
#[derive(Debug)]
pub struct Backend {
    shared: Arc<BackendState>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Backend {
    pub(crate) fn new(shared: Arc<BackendState>, thread: Mutex<Option<JoinHandle<()>>>) -> Self {
        Self { shared, thread }
    }

    pub(crate) fn shared(&self) -> &BackendState {
        &self.shared
    }

    /// Returns the latest value of a key, including writes of the current entry.
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let layers = self.shared.layers();
        if let Some(change) = layers.get(bucket, key) {
            return Ok(change.clone());
        }
        let frozen = layers.frozen().clone();
        drop(layers);
        frozen.get(bucket, key)
    }

    /// Like [`View::request`].
    pub fn request<K: AsRef<[u8]>>(&self, bucket: Bucket, keys: &[(K, usize)]) {
        View::new(self.committed(), None).request(bucket, keys);
    }

    /// Returns the latest values of `keys`, in the same order. Like [`Backend::get`] for each key,
    /// but all values come from the same state, and the surroundings of uncached pages are read too.
    pub fn get_many<K: AsRef<[u8]>>(
        &self,
        bucket: Bucket,
        keys: &[K],
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let layers = self.shared.layers();
        let unsealed: Vec<Option<Change>> = keys
            .iter()
            .map(|key| layers.get(bucket, key.as_ref()).cloned())
            .collect();
        let frozen = layers.frozen().clone();
        drop(layers);
        frozen.get_many(bucket, keys.iter().map(K::as_ref).zip(unsealed))
    }

    /// Calls `visit` for each key in `[start, end)` in key order, until it returns `Break`. An
    /// `end` of `None` means the end of the bucket. Includes writes of the current entry.
    pub fn for_each(
        &self,
        bucket: Bucket,
        start: &[u8],
        end: Option<&[u8]>,
        visit: Visitor<'_>,
    ) -> Result<(), Error> {
        let mut layers = self.shared.layers_mut();
        layers.seal();
        let current = layers.current_range(bucket, start, end);
        let view = View::new(layers.frozen().clone(), Some(current));
        drop(layers);
        view.for_each(bucket, start, end, &mut |key, value| visit(key, value))
    }

    /// Returns up to `limit` of the pairs that [`Backend::for_each`] would visit. A limit of 0
    /// means no limit.
    pub fn range(
        &self,
        bucket: Bucket,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let mut pairs = Vec::new();
        self.for_each(bucket, start, end, &mut |key, value| {
            pairs.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            if pairs.len() == limit {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        Ok(pairs)
    }

    /// Pins the state after the last completed entry.
    pub fn view(&self) -> View {
        let long_read = self.shared.long_readers.begin();
        let mut layers = self.shared.layers_mut();
        layers.seal();
        View::new(layers.frozen().clone(), None).counted(Some(long_read))
    }

    /// Pins the latest state, including the current entry's writes to `bucket`.
    pub fn latest(&self, bucket: Bucket) -> View {
        let long_read = self.shared.long_readers.begin();
        self.pin_latest(bucket).counted(Some(long_read))
    }

    fn pin_latest(&self, bucket: Bucket) -> View {
        let mut layers = self.shared.layers_mut();
        layers.seal();
        let current = layers.current_range(bucket, b"", None);
        View::new(layers.frozen().clone(), Some(current))
    }

    /// Pins a state that contains every write so far to keys of `bucket` up to and including
    /// `last`. Writes to other keys may be missing. This usually needs only the read lock if the
    /// most recently written keys are the highest. The view is for one short read: it does not
    /// count for [`Backend::has_long_readers`].
    pub fn view_until(&self, bucket: Bucket, last: &[u8]) -> View {
        let layers = self.shared.layers();
        if layers.first(bucket).is_none_or(|first| first > last) {
            return View::new(layers.frozen().clone(), None);
        }
        drop(layers);
        self.pin_latest(bucket)
    }

    /// Pins the state of the last commit, which a crash cannot undo. The view is for one short read.
    /// It has no position if that is unreadable.
    pub fn durable(&self) -> View {
        let base = self.committed().base.clone();
        let frozen = Frozen {
            batches: Vec::new(),
            position: crate::open::read_position(&base).unwrap_or_default(),
            base,
        };
        View::new(Arc::new(frozen), None)
    }

    fn committed(&self) -> Arc<Frozen> {
        self.shared.layers().frozen().clone()
    }

    /// Writes changes that belong to no Raft entry, such as compaction deletions or the storage
    /// version. Requests an immediate commit and returns a ticket for it.
    ///
    /// # Panics
    /// Panics on an empty key or a position key, like [`crate::Writer::put`].
    pub fn background(&self, ops: Vec<Op>) -> Ticket {
        let changes = ops.into_iter().map(|op| match op {
            Op::Put { bucket, key, value } => {
                (bucket, writer::validated_key(bucket, &key), Some(value))
            }
            Op::Delete { bucket, key } => (bucket, writer::validated_key(bucket, &key), None),
        });
        let changes: Vec<_> = changes.collect();
        let mut layer = Layer::default();
        // A run of ascending keys needs no search for each one.
        for run in changes.chunk_by(|a, b| a.0 == b.0 && a.1 < b.1) {
            let changes = run.iter().cloned().map(|(_, key, change)| (key, change));
            layer.absorb(Layer::of(run[0].0, changes));
        }
        let watermark = self.shared.layers_mut().background(layer);
        self.shared.control.request(watermark, watermark);
        Ticket::new(self.shared.control.clone(), watermark)
    }

    /// Starts a commit of everything up to the last completed entry.
    pub fn commit(&self) -> Ticket {
        let watermark = self.shared.layers().watermark();
        self.shared.control.request(watermark, watermark);
        Ticket::new(self.shared.control.clone(), watermark)
    }

    /// Blocks until everything up to the last completed entry is durable.
    pub fn flush(&self) -> Result<(), Error> {
        self.commit().wait()
    }

    /// Returns the position of the last completed entry, durable or not, or `None` if there is none
    /// yet.
    pub fn position(&self) -> Option<Position> {
        self.shared.layers().position()
    }

    /// Returns the size of the file up to its high-water mark as of the last commit, in bytes. The
    /// quota applies to this size.
    pub fn size(&self) -> u64 {
        self.shared.size()
    }

    /// Returns whether the file fits into the page cache with a wide margin, so that reads rarely
    /// wait for the disk.
    pub fn fits_in_page_cache(&self) -> bool {
        self.size() <= self.shared.config.bbolt.max_cached_bytes()
    }

    /// Runs the page scan of a file that was opened without it; see [`bbolt::Db::scan`]. Commits
    /// wait meanwhile, but readers do not.
    pub fn scan(&self) -> Result<(), Error> {
        let store = self.shared.store();
        store.db.scan()?;
        self.shared.refresh_sizes(&store.db);
        // The peak so far includes the free pages.
        self.shared.take_peak_in_use();
        Ok(())
    }

    /// Returns [`Backend::size`] minus the free pages.
    pub fn size_in_use(&self) -> u64 {
        self.shared.in_use()
    }

    /// Frees the pages of readers that have finished since the last commit, which otherwise count as
    /// in use until the next one. Does nothing while a commit is running.
    pub fn reclaim(&self) {
        self.shared.try_reclaim();
    }

    /// Returns the highest [`Backend::size_in_use`] since the last call.
    pub fn take_peak_in_use(&self) -> u64 {
        self.shared.take_peak_in_use()
    }

    /// Returns the memory used by uncommitted changes, in bytes.
    pub fn pending_bytes(&self) -> usize {
        self.shared.layers().pending()
    }

    /// Announces the quota in bytes. The backend does not enforce it. Only the first call has an effect.
    pub fn set_quota(&self, bytes: u64) {
        let _ = self.shared.quota.set(bytes);
    }

    /// Returns the quota in bytes, if there is one.
    pub fn quota(&self) -> Option<u64> {
        self.shared.quota()
    }

    /// Returns the space of the file. A commit that ends meanwhile may count twice, but is not missed.
    pub fn usage(&self) -> FileUsage {
        let buffered = self.shared.layers().additions();
        let mut usage = self.shared.ledger.lock().usage.clone();
        usage.uncommitted = usage.uncommitted + buffered;
        usage
    }

    /// Resets [`FileUsage::is_outgrown`]. The growth by the entries completed so far does not set it.
    pub fn accept_size(&self) {
        let has_uncommitted = !self.usage().uncommitted.is_empty();
        let uncommitted = has_uncommitted.then(|| self.shared.layers().watermark());
        self.shared.ledger.lock().accept(uncommitted);
    }

    /// Runs a compaction, during which the file's growth does not set [`FileUsage::is_outgrown`].
    pub fn compacting<T>(&self, work: impl FnOnce() -> T) -> T {
        self.shared.ledger.lock().is_compacting = true;
        let result = work();
        self.shared.ledger.lock().is_compacting = false;
        result
    }

    /// Returns what a commit would allocate that deletes these committed records.
    pub fn demand_of_deletions(&self, keys: &[Bytes]) -> Result<bbolt::Demand, Error> {
        let base = self.committed().base.clone();
        let name = Bucket::Key.name().as_bytes();
        Ok(base.demand_of_deletions(name, keys, crate::committer::FILL_PERCENT)?)
    }

    /// Returns whether at most half of the limit on uncommitted bytes is used, so that a small entry
    /// will not wait for a commit.
    pub fn is_keeping_up(&self) -> bool {
        self.pending_bytes() <= self.shared.config.max_pending_bytes / 2
    }

    /// Returns the number of open read transactions.
    pub fn open_read_txs(&self) -> u64 {
        self.file_stats().open_readers
    }

    /// Returns bbolt's statistics.
    pub fn file_stats(&self) -> bbolt::Stats {
        self.shared.handle().stats()
    }

    /// Returns the error that stopped all commits, or `None` if the backend is healthy.
    pub fn failure(&self) -> Option<Error> {
        self.shared.control.failure()
    }

    /// Commits everything up to the last completed entry and pins that state as a file image.
    pub fn snapshot(&self) -> Result<SnapshotImage, Error> {
        self.flush()?;
        let long_read = self.shared.long_readers.begin();
        let tx = self.committed().base.clone();
        Ok(SnapshotImage::new(tx, Some(long_read)))
    }

    /// Returns whether an image, a view or a hash is open. After a defragmentation, it would keep the
    /// old file on the disk.
    pub fn has_long_readers(&self) -> bool {
        self.shared.long_readers.any()
    }

    /// Keeps defragmentation from starting until the guard is dropped, and waits for a running one.
    /// Compaction holds the guard for each of its batches, so that the copy never sees a partial
    /// batch.
    pub fn maintenance(&self) -> MaintenanceGuard<'_> {
        MaintenanceGuard {
            _guard: self.shared.maintenance(),
        }
    }

    /// Like [`Backend::maintenance`], but returns `None` during a defragmentation.
    pub fn try_maintenance(&self) -> Option<MaintenanceGuard<'_>> {
        Some(MaintenanceGuard {
            _guard: self.shared.try_maintenance()?,
        })
    }

    /// Makes a running defragmentation fail soon, as well as any that starts before the guard is
    /// dropped. Use it before closing or replacing the database, when waiting for work that a
    /// defragmentation could block.
    pub fn cancel_defrag(&self) -> crate::CancelDefragGuard<'_> {
        self.shared.cancel_defrag()
    }

    /// Rewrites the file without its free pages. Blocks only the caller; reads, writes and commits
    /// continue. After an error the old file stays in use, unless [`Backend::failure`] reports a
    /// failure.
    pub fn defrag(&self) -> Result<(), Error> {
        defrag::run(&self.shared, &|_| true, Mode::Manual)
    }

    /// Like [`Backend::defrag_while`], but replaces the file even if it has long readers, unless the
    /// disk is nearly full.
    pub fn defrag_despite_readers(&self, on_progress: &dyn Fn(u64) -> bool) -> Result<(), Error> {
        defrag::run(&self.shared, on_progress, Mode::Manual)
    }

    /// Returns a pacer for a job that starts now, and whose caller waits until `deadline`.
    pub fn pacer(&self, deadline: Option<std::time::Instant>) -> Pacer {
        Pacer::new(Arc::clone(&self.shared), deadline)
    }

    /// Like [`Backend::defrag`], but cancelable. `on_progress` is called periodically with the
    /// number of bytes copied. If it returns false, the defragmentation is aborted and the old file
    /// stays in use. It is also aborted if the finished copy cannot replace the file because of
    /// [long readers](Backend::has_long_readers).
    pub fn defrag_while(&self, on_progress: &dyn Fn(u64) -> bool) -> Result<(), Error> {
        defrag::run(&self.shared, on_progress, Mode::Automatic)
    }

    /// Like [`Backend::defrag_while`], but reserves no disk space. Nothing else may use the database.
    pub fn defrag_offline(&self, on_progress: &dyn Fn(u64) -> bool) -> Result<(), Error> {
        defrag::run(&self.shared, on_progress, Mode::Offline)
    }

    /// Runs [`Backend::defrag_offline`] if at least `threshold` bytes of the file are free, and returns
    /// whether it did. Implements `--bootstrap-defrag-threshold-megabytes`.
    pub fn defrag_if(&self, threshold: u64) -> Result<bool, Error> {
        let size = self.size();
        let in_use = self.size_in_use();
        if size.saturating_sub(in_use) < threshold {
            tracing::info!(
                "current-db-size-bytes" = size,
                "current-db-size" = go_compat::human_bytes(size),
                "current-db-size-in-use-bytes" = in_use,
                "current-db-size-in-use" = go_compat::human_bytes(in_use),
                "bootstrap-defrag-threshold-bytes" = threshold,
                "bootstrap-defrag-threshold" = go_compat::human_bytes(threshold),
                "Skipping defragmentation"
            );
            return Ok(false);
        }
        self.defrag_offline(&|_| true).map(|()| true)
    }

    /// Replaces the database with the file at `path`, a snapshot received from the leader, and
    /// returns the new position. The file is renamed over the current one.
    ///
    /// All handles and the [`crate::Writer`] remain valid. Uncommitted changes are discarded. Must
    /// be called between two entries by the thread that owns the writer. After an error the old
    /// database stays in use, unless [`Backend::failure`] reports a failure.
    pub fn replace(&self, path: &Path) -> Result<Option<Position>, Error> {
        Ok(self.replace_announced(path, || ())?.0)
    }

    /// Like [`Backend::replace`], but calls `announce` after all waits for the disk, just before
    /// readers can see the new database. It must not use the backend.
    pub fn replace_announced<T>(
        &self,
        path: &Path,
        announce: impl FnOnce() -> T,
    ) -> Result<(Option<Position>, T), Error> {
        replace::run(&self.shared, path, announce)
    }

    /// Flushes all changes and returns the Maintenance service's hash over all buckets.
    pub fn hash(&self) -> Result<u32, Error> {
        self.flush()?;
        let _long_read = self.shared.long_readers.begin();
        hash::hash_database(&self.committed().base, true)
    }

    /// Commits everything up to the last completed entry and stops the commit thread. Reads keep
    /// working; later writes stay in memory.
    pub fn close(&self) -> Result<(), Error> {
        threads::roles::assert_may_block();
        self.shared.control.shutdown();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            return Err(Error::Poisoned("the commit thread panicked".into()));
        }
        self.failure().map_or(Ok(()), Err)
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        let _ = self.close();
    }
}
