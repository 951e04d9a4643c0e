//! Compaction pass: removes old changes from the index and deletes their records.

use std::ops::ControlFlow;
use std::time::Duration;

use backend::{Backend, Bucket, Op};
use bytes::Bytes;

use crate::compaction::{FINISHED, Job};
use crate::compaction_pacer::Pacer;
use crate::hash::{CompactionHash, Hasher, KeepCursor, KeepSet};
use crate::image::MAX_MAPPED_BYTES;
use crate::revision::REVISION_LEN;
use crate::state::State;
use crate::{Error, Revision, Store};

/// Number of index leaves compacted per lock acquisition.
const LEAVES_PER_LOCK: usize = 4;
/// Number of lock acquisitions between two pauses; together they take a fraction of a millisecond.
/// Without a pause, this thread would retake the lock before a waiting thread has woken up.
const LOCKS_PER_PAUSE: usize = 8;
/// Length of the pause that lets other threads take the index lock.
const INDEX_PAUSE: Duration = Duration::from_micros(200);
/// How often to check whether `scheduledCompactRev` is durable.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum number of bytes read from one view of the database. A view keeps freed pages from being
/// reused, and a stop request is only noticed between two views.
const MAX_BYTES_PER_VIEW: usize = 1 << 20;

/// Runs a compaction. Returns `false` if it was interrupted; it is then resumed at the next start.
///
/// It is safe to stop at any point: `scheduledCompactRev` is durable before the first record is
/// deleted, records needed at or after the compacted revision are never deleted, and
/// `finishedCompactRev` is written together with the last deletions.
pub(crate) fn run(store: &Store, job: &Job) -> Result<bool, Error> {
    let start = now();
    if let Some(ticket) = &job.ticket {
        // Poll instead of blocking: if the member stops before the entry is finished, this thread
        // must stop too.
        while !ticket.is_done() {
            if !store.compaction.pause(COMMIT_POLL_INTERVAL) {
                return Ok(false);
            }
        }
        ticket.wait()?;
        failpoint::pass!(compactAfterCommitScheduledCompact);
    }
    debug_assert!(
        job.revision <= store.compact_revision(),
        "reads below it must already fail"
    );
    store.pins.wait_below(job.revision);
    store.pins.protect_below(store, job.revision);
    tracing::info!(revision = job.revision, "compact tree index");
    let began = now();
    let keep = compact_index(store, job.revision);
    let observer = store.config.observer.as_deref();
    if let Some(observer) = observer {
        observer.index_compacted(began.elapsed());
    }
    let backend = store.backend();
    let mut records = RecordScan {
        store,
        backend: &backend,
        job,
        keep: KeepCursor::new(&keep),
        hasher: Hasher::new(job.previous, job.revision, &keep),
        next: vec![0; REVISION_LEN],
        pacer: Pacer::new(&store.config),
        ops: Vec::new(),
        deleted: 0,
        read: 0,
    };
    if !records.run()? {
        return Ok(false);
    }
    let (hash, deleted) = (records.hasher.finish(), records.deleted);
    let took = start.elapsed();
    if let Some(observer) = observer {
        observer.compacted(took);
    }
    if job.keep_hash {
        let (revision, compact_revision) = (job.revision, job.previous);
        store.recent_hashes.push(CompactionHash {
            hash,
            revision,
            compact_revision,
        });
    } else {
        tracing::info!("previous compaction was interrupted, skip storing compaction hash value");
    }
    tracing::info!(
        "compact-revision" = job.revision,
        took = %go_compat::GoDuration(took),
        "number-of-keys-compacted" = deleted,
        hash,
        "current-db-size-bytes" = backend.size(),
        "current-db-size" = go_compat::human_bytes(backend.size()),
        "current-db-size-in-use-bytes" = backend.size_in_use(),
        "current-db-size-in-use" = go_compat::human_bytes(backend.size_in_use()),
        "finished scheduled compaction"
    );
    Ok(true)
}

/// Returns the time for log lines and metrics only. No state depends on it.
#[allow(clippy::disallowed_methods)]
fn now() -> std::time::Instant {
    std::time::Instant::now()
}

/// Compacts the index, a few leaves at a time. Returns the changes at or before `revision` that are
/// kept.
fn compact_index(store: &Store, revision: i64) -> KeepSet {
    // Most live keys keep one change. Growing the vector would need twice its memory at times.
    let mut kept = Vec::with_capacity(store.stats().keys);
    let mut chunk = Vec::new();
    let mut next = Some(Box::default());
    for locks in 1.. {
        next = compact_leaves(&mut store.write(), revision, next, &mut chunk);
        // Append outside the lock, because growing the vector copies all of it.
        kept.append(&mut chunk);
        if next.is_none() {
            break;
        }
        if locks % LOCKS_PER_PAUSE == 0 {
            // A stop request is ignored here: a partial sweep could not be resumed, and the rest is
            // quick.
            store.compaction.pause(INDEX_PAUSE);
        }
    }
    let any = !kept.is_empty();
    KeepSet::new(kept, any)
}

/// Compacts the next few leaves. Returns the key at which to continue.
fn compact_leaves(
    state: &mut State,
    revision: i64,
    mut next: Option<Box<[u8]>>,
    kept: &mut Vec<Revision>,
) -> Option<Box<[u8]>> {
    for _ in 0..LEAVES_PER_LOCK {
        let from = next?;
        let mut freed = 0;
        let cache = &mut state.cache;
        next = state.tree.sweep_leaf(&from, &mut |entry| {
            let before = entry.len();
            let (keep, any) = entry.compact(revision);
            debug_assert!(keep.is_none_or(|kept| kept.main <= revision));
            debug_assert!(
                any || !entry.is_live(),
                "a compaction never removes a live key"
            );
            kept.extend(keep);
            freed += before - if any { entry.len() } else { 0 };
            if !any {
                cache.removed(entry.set_cached(None).as_ref());
            }
            any
        });
        state.revisions = state.revisions.saturating_sub(freed);
    }
    next
}

/// The scan that hashes the records and deletes the compacted ones.
struct RecordScan<'a> {
    store: &'a Store,
    backend: &'a Backend,
    job: &'a Job,
    keep: KeepCursor<'a>,
    hasher: Hasher<'a>,
    /// The key at which the next read starts.
    next: Vec<u8>,
    pacer: Pacer,
    /// The deletions of the current batch.
    ops: Vec<Op>,
    deleted: usize,
    /// Bytes read since mapped memory was last released.
    read: usize,
}

impl RecordScan<'_> {
    /// Returns `true` once all deletions and `finishedCompactRev` are durable, or `false` after a
    /// stop request.
    fn run(&mut self) -> Result<bool, Error> {
        let mut is_last = false;
        while !is_last {
            is_last = self.read_records()?;
            let mut pause = Duration::ZERO;
            // As in etcd, a full batch is followed by a sleep even if it ends with the last record.
            if self.pacer.is_full() {
                self.commit(false)?;
                pause = self.pacer.next_batch();
            } else if is_last {
                break;
            }
            if !self.store.compaction.pause(pause) {
                return Ok(false);
            }
        }
        self.commit(true)?;
        Ok(true)
    }

    /// Makes the deletions of the current batch durable, with `finishedCompactRev` if `complete`.
    fn commit(&mut self, complete: bool) -> Result<(), Error> {
        let began = now();
        let _no_rewrite = self.backend.maintenance();
        // etcd takes the batch transaction lock here. Stele has none, so writers never wait for a
        // compaction.
        failpoint::pass!(compactAfterAcquiredBatchTxLock);
        let mut ops = std::mem::take(&mut self.ops);
        let deleted = ops.len();
        if complete {
            // `finishedCompactRev` is committed with the last deletions, so the two batch commit
            // failpoints fire between this one and its counterpart.
            failpoint::pass!(compactBeforeSetFinishedCompact);
            let finished = Revision::new(self.job.revision, 0).key(false);
            ops.push(Op::Put {
                bucket: Bucket::Meta,
                key: Bytes::from_static(FINISHED),
                value: Bytes::copy_from_slice(finished.as_ref()),
            });
        }
        failpoint::pass!(compactBeforeCommitBatch);
        if !ops.is_empty() {
            self.backend.background(ops).wait()?;
        }
        failpoint::pass!(compactAfterCommitBatch);
        failpoint::pass!(compactAfterSetFinishedCompact, if complete);
        self.deleted += deleted;
        if let Some(observer) = &self.store.config.observer {
            observer.step(began.elapsed(), deleted);
        }
        Ok(())
    }

    /// Reads records from one view until the batch is full. Returns `true` after the last record.
    fn read_records(&mut self) -> Result<bool, Error> {
        let end = self.job.revision.saturating_add(1).to_be_bytes();
        let view = self.backend.view_until(Bucket::Key, &end);
        let mut bytes = 0;
        let mut complete = true;
        let mut result = Ok(());
        let start = std::mem::take(&mut self.next);
        view.for_each(Bucket::Key, &start, Some(&end), &mut |key, value| {
            if self.pacer.is_full() || bytes >= MAX_BYTES_PER_VIEW {
                complete = false;
                self.next = key.to_vec();
                return ControlFlow::Break(());
            }
            bytes += key.len() + value.len();
            result = self.scan_record(key, value);
            if result.is_ok() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        self.read += bytes;
        if self.read >= MAX_MAPPED_BYTES {
            self.read = 0;
            view.release_memory();
        }
        result.map(|()| complete)
    }

    fn scan_record(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.hasher.add(key, value)?;
        let (revision, _) = Revision::parse(key)?;
        if self.keep.contains(revision) {
            self.pacer.kept(key.len() + value.len());
        } else {
            self.pacer.deleted();
            self.ops.push(Op::Delete {
                bucket: Bucket::Key,
                key: Bytes::copy_from_slice(key),
            });
        }
        Ok(())
    }
}
