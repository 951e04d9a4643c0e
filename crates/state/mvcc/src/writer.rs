//! The write side of the store, owned by the apply thread.

use std::sync::Arc;
use std::thread::JoinHandle;

use backend::{Backend, Bucket};
use bytes::Bytes;

use crate::compaction::{self, CompactionJob, Job, SCHEDULED};
use crate::op_counts::OpCounters;
use crate::state::{Cache, State};
use crate::{
    Config, CorruptList, Error, Maintenance, OpCounts, Revision, Store, WriteTxn, restore,
};

/// A store rebuilt from its backend.
#[derive(Debug)]
pub struct Restored {
    /// The read side.
    pub store: Arc<Store>,
    /// The write side.
    pub writer: Writer,
    /// Which keys are attached to which leases, in key order.
    pub leases: Vec<(i64, Bytes)>,
}

/// The store's only writer, owned by the thread that applies the Raft log. Dropping it stops
/// compaction at the next safe point.
#[derive(Debug)]
pub struct Writer {
    store: Arc<Store>,
    /// A copy of the current revision that needs no lock.
    current: i64,
    worker: Option<JoinHandle<()>>,
    pub(crate) counts: OpCounters,
    /// The running checksum of the changes since the last `take_digest`.
    digest: u32,
    pub(crate) live_digest: u64,
}

/// Rebuilds the index from the backend and resumes an interrupted compaction.
///
/// Fails on a backend error or a malformed record.
pub fn open(backend: Arc<Backend>, config: Config) -> Result<Restored, Error> {
    let restored = restore::run(backend, config.value_cache_bytes, &config.known_corrupt)?;
    let current = restored.state.current;
    let compactions = restored.compactions;
    let store = Arc::new(Store::new(config, restored.state));
    store.corrupt.reset(restored.corrupt);
    store
        .compaction
        .reset(compactions.finished, compactions.unfinished());
    let mut writer = Writer {
        store: store.clone(),
        current,
        worker: None,
        counts: OpCounters::default(),
        digest: 0,
        live_digest: restored.live_digest,
    };
    writer.start();
    Ok(Restored {
        store,
        writer,
        leases: restored.leases,
    })
}

/// Rebuilds the index from a backend that has no writer. An interrupted compaction is not resumed,
/// and the records that it has yet to delete are invisible.
pub fn open_read_only(backend: Arc<Backend>, config: Config) -> Result<Store, Error> {
    let restored = restore::run(backend, config.value_cache_bytes, &config.known_corrupt)?;
    Ok(Store::new(config, restored.state))
}

impl Writer {
    /// Returns the read side.
    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// Returns the handle for changes outside the Raft log.
    pub fn maintenance(&self) -> Maintenance {
        Maintenance(Arc::clone(&self.store))
    }

    /// Returns the current revision.
    pub fn current(&self) -> i64 {
        self.current
    }

    pub(crate) fn set_current(&mut self, revision: i64) {
        debug_assert_eq!(revision, self.current + 1);
        self.current = revision;
    }

    /// Returns and resets the CRC-32C over the revisions and checksums of all records written since
    /// the last call or restore.
    ///
    /// It is equal on members that made the same changes to the same data. If a key has already
    /// diverged, the next change to it shows up in the digest.
    pub fn take_digest(&mut self) -> u32 {
        std::mem::take(&mut self.digest)
    }

    /// Returns a hash of the latest records of all live keys. Neither a compaction nor a restart changes
    /// it, so members can compare it at any revision.
    pub fn live_digest(&self) -> u64 {
        self.live_digest
    }

    pub(crate) fn add_to_digest(&mut self, key: &[u8], record: u32) {
        let sum = crc32c::crc32c_append(self.digest, key);
        self.digest = crc32c::crc32c_append(sum, &record.to_be_bytes());
    }

    /// Begins a transaction. Its changes become part of the Raft entry that `backend` is applying.
    pub fn begin<'a>(&'a mut self, backend: &'a mut backend::Writer) -> WriteTxn<'a> {
        self.counts.end_txn();
        WriteTxn::new(self, backend)
    }

    /// Returns the operation counts of all transactions since the store was opened.
    pub fn op_counts(&self) -> OpCounts {
        self.counts.totals()
    }

    /// Applies a compaction, after which reads below `revision` fail. The obsolete records are
    /// deleted in the background, once the current Raft entry is finished and durable.
    ///
    /// Fails with [`Error::Compacted`] if `revision` is already compacted, and with
    /// [`Error::FutureRev`] if it is above the current revision.
    pub fn compact(
        &mut self,
        backend: &mut backend::Writer,
        revision: i64,
    ) -> Result<CompactionJob, Error> {
        let mut state = self.store.write();
        let previous = state.compacted;
        debug_assert!(previous <= state.current && state.current == self.current);
        if revision <= previous {
            return Err(Error::Compacted);
        }
        if revision > state.current {
            return Err(Error::FutureRev);
        }
        state.compacted = revision;
        drop(state);
        let scheduled = Revision::new(revision, 0).plain_key();
        backend.put(
            Bucket::Meta,
            SCHEDULED,
            Bytes::copy_from_slice(scheduled.as_ref()),
        );
        // `scheduledCompactRev` is now written but not committed; `compaction_pass` waits for the
        // commit.
        failpoint::pass!(compactBeforeCommitScheduledCompact);
        let ticket = backend.commit();
        if let Some(sink) = self.store.sink() {
            sink.compacted(revision);
        }
        self.store.compaction.enqueue(Job {
            revision,
            previous,
            ticket: Some(ticket),
            keep_hash: true,
        });
        Ok(CompactionJob::new(self.store.clone(), revision))
    }

    /// Replaces the store's contents with those of another database, such as a snapshot from the
    /// leader. Readers see either the old or the new contents, and wait while the index is rebuilt.
    /// Returns the lease attachments. After an error, the store cannot be read any more.
    pub fn restore(&mut self, backend: Arc<Backend>) -> Result<Vec<(i64, Bytes)>, Error> {
        self.restore_with(backend, &CorruptList::default())
    }

    /// Like [`Writer::restore`], for a database whose sender has listed its `corrupt` records.
    pub fn restore_with(
        &mut self,
        backend: Arc<Backend>,
        corrupt: &CorruptList,
    ) -> Result<Vec<(i64, Bytes)>, Error> {
        let cache = self.store.config.value_cache_bytes;
        self.suspend();
        // Reads have continued since `suspend`. A range that is deferred after this is abandoned
        // together with the index.
        self.store.pins.detach_all(&self.store);
        let store = Arc::clone(&self.store);
        let _rebuild = store.rebuild.lock();
        self.release_index();
        let restored = restore::run(backend, cache, corrupt)?;
        self.current = restored.state.current;
        self.digest = 0;
        self.live_digest = restored.live_digest;
        self.store.recent_hashes.clear();
        let compactions = restored.compactions;
        let mut state = self.store.write();
        let epoch = state.epoch + 1;
        let old = std::mem::replace(
            &mut *state,
            State {
                epoch,
                ..restored.state
            },
        );
        let current = state.current;
        self.store.set_current(&mut state, current);
        // Reset before releasing the lock, because corruption reported after that concerns the new
        // database.
        self.store.corrupt.reset(restored.corrupt);
        drop(state);
        self.store
            .compaction
            .reset(compactions.finished, compactions.unfinished());
        if let Some(sink) = self.store.sink() {
            sink.restored();
        }
        self.start();
        drop(old);
        Ok(restored.leases)
    }

    /// Frees the index and the cached values, so that two indexes never exist at once.
    fn release_index(&self) {
        let mut state = self.store.write();
        debug_assert!(
            state.frozen.is_some(),
            "readers need a view of the old database"
        );
        let tree = std::mem::take(&mut state.tree);
        state.cache = Cache::new(state.cache.budget);
        state.epoch += 1;
        state.is_rebuilding = true;
        drop(state);
        drop(tree);
    }

    /// Stops compaction before the database is replaced. Readers keep using a view of the current
    /// database until [`Writer::restore`], which also restarts compaction.
    pub fn suspend(&mut self) {
        if self.store.read().frozen.is_some() {
            return;
        }
        self.stop(compaction::Stop::Replacing);
        self.store.pins.detach_all(&self.store);
        let mut state = self.store.write();
        let view = state.backend.latest(Bucket::Key);
        state.frozen = Some(view);
    }

    fn start(&mut self) {
        debug_assert!(self.worker.is_none(), "one compaction runs at a time");
        self.worker = compaction::spawn(self.store.clone());
    }

    fn stop(&mut self, reason: compaction::Stop) {
        self.store.compaction.stop(reason);
        if let Some(worker) = self.worker.take() {
            // The compaction may be waiting for a defragmentation, which can take minutes, so abort
            // that.
            let backend = self.store.backend();
            let _no_rewrites = backend.cancel_defrag();
            threads::roles::assert_may_block();
            let _ = worker.join();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop(compaction::Stop::Closing);
    }
}
