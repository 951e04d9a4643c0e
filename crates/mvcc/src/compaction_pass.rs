//! One compaction: forgetting old changes in the index and deleting their records.

use std::ops::ControlFlow;
use std::time::Duration;

use backend::{Backend, Bucket, Op};
use bytes::Bytes;

use crate::compaction::{FINISHED, Job};
use crate::hash::{CompactionHash, Cursor, Hasher, Keep};
use crate::image::MAPPED;
use crate::revision::REVISION_LEN;
use crate::state::State;
use crate::{Error, Observer, Revision, Store};

/// Leaves of the index gone through per hold of its lock.
const LEAVES: usize = 4;
/// After so many holds, which take a fraction of a millisecond together, others get the lock for certain: whoever takes
/// it again at once is faster than a thread that has to be woken for it.
const HOLDS: usize = 8;
/// Rest after them.
const REST: Duration = Duration::from_micros(200);
/// How often the mark of the compaction is asked for.
const POLL: Duration = Duration::from_millis(2);
/// Records looked at per batch, in multiples of the records deleted.
const LOOKED_AT: usize = 10;
/// After so many bytes of records there is a rest, too: syncs of the log wait until the disk has read them.
const BYTES: usize = 1 << 20;
/// The longest rest after them, for 100 MiB per second. A longer one that is configured is meant for deletions.
const BYTES_REST: Duration = Duration::from_millis(10);

/// Does a compaction. `false` if it was interrupted; it is then resumed at the next start.
///
/// The order makes it safe to stop anywhere: the mark of the scheduled compaction is durable before the first record
/// goes, records needed at the compacted revision or later never go, and the mark of the finished one is written
/// together with the last deletions.
pub(crate) fn run(store: &Store, job: &Job) -> Result<bool, Error> {
    let start = now();
    if let Some(ticket) = &job.ticket {
        // Not simply a wait: if the member stops before the entry has ended, this must stop, too.
        while !ticket.is_done() {
            if !store.compaction.pause(POLL) {
                return Ok(false);
            }
        }
        ticket.wait()?;
        failpoint::pass!(compactAfterCommitScheduledCompact);
    }
    store.pins.wait_below(job.revision);
    tracing::info!(revision = job.revision, "compact tree index");
    let began = now();
    let keep = compact_index(store, job.revision);
    let observer = store.config.observer.as_deref();
    if let Some(observer) = observer {
        observer.index_compacted(began.elapsed());
    }
    let backend = store.backend();
    let mut records = Records {
        store,
        backend: &backend,
        job,
        keep: Cursor::new(&keep),
        hasher: Hasher::new(job.previous, job.revision, &keep),
        next: vec![0; REVISION_LEN],
        deleted: 0,
        read: 0,
        rest: Duration::ZERO,
    };
    while !timed(&mut records, observer)? {
        if !store.compaction.pause(records.rest) {
            return Ok(false);
        }
    }
    let (hash, deleted) = (records.hasher.finish(), records.deleted);
    let took = start.elapsed();
    if let Some(observer) = observer {
        observer.compacted(took);
    }
    if job.keep_hash {
        let (revision, compact_revision) = (job.revision, job.previous);
        store.hashes.push(CompactionHash {
            hash,
            revision,
            compact_revision,
        });
    } else {
        tracing::info!("previous compaction was interrupted, skip storing compaction hash value");
    }
    tracing::info!(
        "compact-revision" = job.revision,
        took = %gotext::GoDuration(took),
        "number-of-keys-compacted" = deleted,
        hash,
        "current-db-size-bytes" = backend.size(),
        "current-db-size" = backend::human_bytes(backend.size()),
        "current-db-size-in-use-bytes" = backend.size_in_use(),
        "current-db-size-in-use" = backend::human_bytes(backend.size_in_use()),
        "finished scheduled compaction"
    );
    Ok(true)
}

/// One step, and what it took.
fn timed(records: &mut Records<'_>, observer: Option<&dyn Observer>) -> Result<bool, Error> {
    let (began, before) = (now(), records.deleted);
    let complete = records.batch()?;
    if let Some(observer) = observer {
        observer.step(began.elapsed(), records.deleted - before);
    }
    Ok(complete)
}

/// For the log line and metrics only; nothing depends on it.
#[allow(clippy::disallowed_methods)]
fn now() -> std::time::Instant {
    std::time::Instant::now()
}

/// Compacts all entries of the index, a few leaves at a time, and tells which changes at or before the revision stay.
fn compact_index(store: &Store, revision: i64) -> Keep {
    let mut kept = Vec::new();
    let mut some = Vec::new();
    let mut next = Some(Box::default());
    for hold in 1.. {
        next = compact_leaves(&mut store.write(), revision, next, &mut some);
        // Without the lock: when there is no room for them, all are copied.
        kept.append(&mut some);
        if next.is_none() {
            break;
        }
        if hold % HOLDS == 0 {
            // Half an index would need to know where it was left; the rest of it is a matter of moments.
            store.compaction.pause(REST);
        }
    }
    let any = !kept.is_empty();
    Keep::new(kept, any)
}

/// Compacts the next few leaves, and tells where those after them begin.
fn compact_leaves(
    state: &mut State,
    revision: i64,
    mut next: Option<Box<[u8]>>,
    kept: &mut Vec<Revision>,
) -> Option<Box<[u8]>> {
    for _ in 0..LEAVES {
        let from = next?;
        let mut freed = 0;
        let cache = &mut state.cache;
        next = state.tree.sweep_leaf(&from, &mut |entry| {
            let before = entry.len();
            let (keep, any) = entry.compact(revision);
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

/// The pass over the records.
struct Records<'a> {
    store: &'a Store,
    backend: &'a Backend,
    job: &'a Job,
    keep: Cursor<'a>,
    hasher: Hasher<'a>,
    /// Where the next batch starts.
    next: Vec<u8>,
    deleted: usize,
    /// Bytes read since memory was given back.
    read: usize,
    /// How long to rest before the next batch.
    rest: Duration,
}

impl Records<'_> {
    /// Goes through some records; `true` after the last, when the deletions and the mark that says so are durable.
    fn batch(&mut self) -> Result<bool, Error> {
        let limit = self.store.config.compaction_batch_limit.max(1);
        let _no_rewrite = self.backend.maintenance();
        // No lock of writers: those never wait for a compaction here.
        failpoint::pass!(compactAfterAcquiredBatchTxLock);
        let mut ops = Vec::new();
        let complete = self.collect(limit, &mut ops)?;
        self.deleted += ops.len();
        if complete {
            // The record goes with the last deletions, so the two around the commit of a batch come in between.
            failpoint::pass!(compactBeforeSetFinishedCompact);
            let mark = Revision::new(self.job.revision, 0).key(false);
            ops.push(Op::Put {
                bucket: Bucket::Meta,
                key: Bytes::from_static(FINISHED),
                value: Bytes::copy_from_slice(mark.as_ref()),
            });
        }
        if !ops.is_empty() {
            failpoint::pass!(compactBeforeCommitBatch);
            self.backend.background(ops).wait()?;
            failpoint::pass!(compactAfterCommitBatch);
        }
        failpoint::pass!(compactAfterSetFinishedCompact, if complete);
        Ok(complete)
    }

    fn collect(&mut self, limit: usize, ops: &mut Vec<Op>) -> Result<bool, Error> {
        let view = self.backend.view();
        let end = self.job.revision.saturating_add(1).to_be_bytes();
        let (mut looked_at, mut bytes) = (0, 0);
        let mut complete = true;
        self.rest = self.store.config.compaction_sleep;
        let mut result = Ok(());
        let start = std::mem::take(&mut self.next);
        view.for_each(Bucket::Key, &start, Some(&end), &mut |key, value| {
            let is_full = ops.len() >= limit || looked_at >= limit * LOOKED_AT;
            if is_full || bytes >= BYTES {
                complete = false;
                if !is_full {
                    self.rest = self.rest.min(BYTES_REST);
                }
                self.next = key.to_vec();
                return ControlFlow::Break(());
            }
            looked_at += 1;
            bytes += key.len() + value.len();
            result = self.look_at(key, value, ops);
            if result.is_ok() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        self.read += bytes;
        if self.read >= MAPPED {
            self.read = 0;
            view.release_memory();
        }
        result.map(|()| complete)
    }

    fn look_at(&mut self, key: &[u8], value: &[u8], ops: &mut Vec<Op>) -> Result<(), Error> {
        self.hasher.add(key, value)?;
        let (revision, _) = Revision::parse(key)?;
        if !self.keep.contains(revision) {
            ops.push(Op::Delete {
                bucket: Bucket::Key,
                key: Bytes::copy_from_slice(key),
            });
        }
        Ok(())
    }
}
