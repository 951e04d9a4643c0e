//! The handle of the applying thread.

use std::sync::Arc;
use std::thread::JoinHandle;

use backend::{Backend, Bucket};
use bytes::Bytes;

use crate::compaction::{self, CompactionJob, Job, SCHEDULED};
use crate::state::State;
use crate::work::Counts;
use crate::{Config, CorruptList, Error, Revision, Store, Work, WriteTxn, restore};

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

/// Changes the store. There is one, and whoever has it applies the raft log. Dropping it ends background work at the
/// next safe point.
#[derive(Debug)]
pub struct Writer {
    store: Arc<Store>,
    /// Same as the state's, without its lock.
    current: i64,
    worker: Option<JoinHandle<()>>,
    pub(crate) counts: Counts,
    /// Over what was changed since it was taken last.
    digest: u32,
}

/// Rebuilds the index from the backend and resumes a compaction that was cut short.
///
/// Fails if the backend does, or holds records that are none of etcd's.
pub fn open(backend: Arc<Backend>, config: Config) -> Result<Restored, Error> {
    let restored = restore::run(backend, config.value_cache_bytes, &config.known_corrupt)?;
    let current = restored.state.current;
    let marks = restored.marks;
    let store = Arc::new(Store::new(config, restored.state));
    store.corrupt.reset(restored.corrupt);
    store.compaction.reset(marks.finished, marks.unfinished());
    let mut writer = Writer {
        store: store.clone(),
        current,
        worker: None,
        counts: Counts::default(),
        digest: 0,
    };
    writer.start();
    Ok(Restored {
        store,
        writer,
        leases: restored.leases,
    })
}

/// Rebuilds the index from a backend that nobody writes to. A compaction that was cut short stays as it is; what it
/// has left to delete is not seen.
pub fn open_read_only(backend: Arc<Backend>, config: Config) -> Result<Store, Error> {
    let restored = restore::run(backend, config.value_cache_bytes, &config.known_corrupt)?;
    Ok(Store::new(config, restored.state))
}

impl Writer {
    /// The read side.
    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    pub(crate) fn current(&self) -> i64 {
        self.current
    }

    pub(crate) fn set_current(&mut self, revision: i64) {
        self.current = revision;
    }

    /// CRC-32C over revisions and checksums of all records written since this was asked last, or the content was replaced.
    /// Equal on members that changed the same in the same way; a key that differed before differs in it once it is changed.
    pub fn take_digest(&mut self) -> u32 {
        std::mem::take(&mut self.digest)
    }

    pub(crate) fn digest(&mut self, key: &[u8], record: u32) {
        let sum = crc32c::crc32c_append(self.digest, key);
        self.digest = crc32c::crc32c_append(sum, &record.to_be_bytes());
    }

    /// Begins a transaction. What it changes belongs to the raft entry that `backend` is in.
    pub fn begin<'a>(&'a mut self, backend: &'a mut backend::Writer) -> WriteTxn<'a> {
        self.counts.end();
        WriteTxn::new(self, backend)
    }

    /// What all transactions did since the store was opened.
    pub fn work(&self) -> Work {
        self.counts.work()
    }

    /// Applies a compaction: from now on nothing before `revision` can be read. The deletion of what is no longer
    /// needed happens in the background, after the running raft entry has ended and is durable.
    ///
    /// Fails with [`Error::Compacted`] if this was done already, with [`Error::FutureRev`] beyond the present revision.
    pub fn compact(
        &mut self,
        backend: &mut backend::Writer,
        revision: i64,
    ) -> Result<CompactionJob, Error> {
        let mut state = self.store.write();
        let previous = state.compacted;
        if revision <= previous {
            return Err(Error::Compacted);
        }
        if revision > state.current {
            return Err(Error::FutureRev);
        }
        state.compacted = revision;
        drop(state);
        let mark = Revision::new(revision, 0).key(false);
        backend.put(
            Bucket::Meta,
            SCHEDULED,
            Bytes::copy_from_slice(mark.as_ref()),
        );
        // The mark is written and on its way to the file from here on; `compaction_pass` waits until it is there.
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

    /// Replaces the whole content by that of another database, as after a snapshot from the leader. Readers see the
    /// one or the other. Returns the lease attachments.
    pub fn restore(&mut self, backend: Arc<Backend>) -> Result<Vec<(i64, Bytes)>, Error> {
        let cache = self.store.config.value_cache_bytes;
        let restored = restore::run(backend, cache, &CorruptList::default())?;
        self.stop();
        self.current = restored.state.current;
        self.digest = 0;
        self.store.hashes.clear();
        let marks = restored.marks;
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
        // Before the lock is given back: what is found from now on is about the new content.
        self.store.corrupt.reset(Vec::new());
        drop(state);
        self.store
            .compaction
            .reset(marks.finished, marks.unfinished());
        self.start();
        drop(old);
        Ok(restored.leases)
    }

    /// Stops deleting what is compacted, before the database is replaced; [`Writer::restore`] starts it again. Until
    /// then readers go on with the database as it is now.
    pub fn suspend(&mut self) {
        self.stop();
        let mut state = self.store.write();
        let view = state.backend.latest(Bucket::Key);
        state.frozen = Some(view);
    }

    fn start(&mut self) {
        self.worker = compaction::spawn(self.store.clone());
    }

    fn stop(&mut self) {
        self.store.compaction.stop();
        if let Some(worker) = self.worker.take() {
            // What is compacted waits for a rewrite of the file, which may take minutes.
            let backend = self.store.backend();
            let _unwanted = backend.cancel_defrag();
            let _ = worker.join();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop();
    }
}
