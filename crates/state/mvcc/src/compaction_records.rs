//! The second half of a compaction: computes etcd's hash of the records, and deletes the obsolete ones.
//!
//! etcd reads every record for that. The index has each record's position, length and checksum, which
//! give the same hash, so a compaction normally reads only the leaves that it deletes from. It scans
//! the file instead if the file may differ from the index, or if the hash is meant to reveal that.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::{Backend, Bucket, Op, Pacer, Placement, View};
use bytes::Bytes;

use crate::compaction::{FINISHED, Job};
use crate::compaction_batch::Batch;
use crate::compaction_pass::{Swept, now};
use crate::hash::Hasher;
use crate::image::MAX_MAPPED_BYTES;
use crate::revision::{REVISION_LEN, RevisionKey};
use crate::{Error, Revision, Store};

/// Maximum number of bytes that a scan reads from one view of the database. A view keeps freed
/// pages from being reused, and a stop request is only noticed between two views.
const MAX_BYTES_PER_VIEW: usize = 1 << 20;
/// Number of indexed records whose leaves are looked up together. WAL syncs queue behind these reads.
const RECORDS_PER_LOOKUP: usize = 256;

/// The result of a compaction that has finished.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome {
    pub hash: u32,
    pub deleted: usize,
}

/// Deletes the records up to the job's revision that `swept` does not keep. Returns once that and
/// `finishedCompactRev` are durable, or with `None` after a stop request.
pub(crate) fn run(store: &Store, job: &Job, swept: &[Swept]) -> Result<Option<Outcome>, Error> {
    let mut deleter = Deleter {
        store,
        backend: store.backend(),
        job,
        batch: Batch::new(&store.config),
        pacer: store.backend().pacer(None),
        began: now(),
        ops: Vec::new(),
        deleted: 0,
        read: 0,
    };
    deleter.begin_batch();
    let must_scan = || store.config.hashes_stored_bytes || store.corrupt.was_ever_seen();
    let mut hash = None;
    if !must_scan() {
        if !deleter.delete_indexed(swept)? {
            return Ok(None);
        }
        hash = Some(hash_of_index(job, swept));
    }
    // The lookups above can reveal corruption too.
    let hash = match hash {
        Some(hash) if !must_scan() => hash,
        _ => match deleter.scan(swept)? {
            Some(scanned) => hash.unwrap_or(scanned),
            None => return Ok(None),
        },
    };
    deleter.commit(true)?;
    let deleted = deleter.deleted;
    Ok(Some(Outcome { hash, deleted }))
}

fn hash_of_index(job: &Job, swept: &[Swept]) -> u32 {
    let mut hasher = hasher(job, swept);
    for change in swept {
        if hasher.includes(change.stamp.revision(), change.is_tombstone, change.is_kept) {
            hasher.append_indexed(change.position().as_ref(), change.stamp);
        }
    }
    hasher.finish()
}

fn hasher(job: &Job, swept: &[Swept]) -> Hasher {
    let keeps_any = swept.iter().any(|change| change.is_kept);
    Hasher::new(job.previous, job.revision, keeps_any)
}

/// Collects deletions, and commits them in paced batches.
struct Deleter<'a> {
    store: &'a Store,
    backend: Arc<Backend>,
    job: &'a Job,
    batch: Batch,
    pacer: Pacer,
    /// When the work on the current batch began.
    began: Instant,
    /// The deletions of the current batch.
    ops: Vec<Op>,
    deleted: usize,
    /// Bytes read since mapped memory was last released.
    read: usize,
}

/// The position of a scan.
struct Scan<'a> {
    /// The key at which the next read starts, or `None` after the last record.
    next: Option<Vec<u8>>,
    /// The changes from `next` on.
    swept: &'a [Swept],
    hasher: Hasher,
}

impl Scan<'_> {
    /// Hashes the next record, and returns whether the compaction keeps it.
    fn add(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        // As in etcd, a record with a corrupt tombstone marker is compacted like any other.
        let (revision, _) = Revision::parse(key.get(..REVISION_LEN).unwrap_or(key))?;
        let is_passed = |change: &&Swept| !change.is_kept || change.stamp.revision() < revision;
        self.swept = &self.swept[self.swept.iter().take_while(is_passed).count()..];
        let next = self.swept.first();
        let is_kept = next.is_some_and(|change| change.stamp.revision() == revision);
        let is_tombstone = key.len() > REVISION_LEN;
        if self.hasher.includes(revision, is_tombstone, is_kept) {
            self.hasher.append(key, value);
        }
        Ok(is_kept)
    }
}

impl Deleter<'_> {
    /// Deletes the records that the index has dropped, up to the first one that the file lacks.
    /// Returns `false` after a stop request.
    fn delete_indexed(&mut self, swept: &[Swept]) -> Result<bool, Error> {
        for chunk in swept.chunks(RECORDS_PER_LOOKUP) {
            let placements = self.look_up(chunk)?;
            if placements.contains(&Placement::Missing) {
                // The record may be at a corrupt position. The scan must delete it before the
                // tombstone of its key, or a restart between the two would bring the key back.
                self.store.corrupt.mark_seen();
                break;
            }
            let mut placements = placements.into_iter();
            for change in chunk {
                if change.is_kept {
                    self.batch.kept(REVISION_LEN + change.stamp.size() as usize);
                } else if let Some(placement) = placements.next() {
                    self.delete(change.position().as_ref(), placement);
                }
                if self.batch.is_full() && !self.end_step()? {
                    return Ok(false);
                }
            }
            if !self.end_step()? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the placements of the records in `chunk` that are not kept.
    fn look_up(&mut self, chunk: &[Swept]) -> Result<Vec<Placement>, Error> {
        let obsolete = || chunk.iter().filter(|change| !change.is_kept);
        let positions: Vec<RevisionKey> = obsolete().map(Swept::position).collect();
        if positions.is_empty() {
            return Ok(Vec::new());
        }
        let view = self.view();
        let placements = view.placements(Bucket::Key, &positions)?;
        let bytes = obsolete().map(|change| change.stamp.size() as usize).sum();
        self.count_read(&view, bytes);
        Ok(placements)
    }

    /// Reads all records, and deletes those that `swept` does not keep, whether it has them or not.
    /// Returns their hash, or `None` after a stop request.
    fn scan(&mut self, swept: &[Swept]) -> Result<Option<u32>, Error> {
        if !self.ops.is_empty() {
            // The scan would find these records again.
            self.commit(false)?;
        }
        let mut scan = Scan {
            next: Some(vec![0; REVISION_LEN]),
            swept,
            hasher: hasher(self.job, swept),
        };
        while let Some(start) = scan.next.take() {
            self.read_records(&mut scan, &start)?;
            if !self.end_step()? {
                return Ok(None);
            }
        }
        Ok(Some(scan.hasher.finish()))
    }

    /// Reads records from one view, until the batch is full.
    fn read_records(&mut self, scan: &mut Scan<'_>, start: &[u8]) -> Result<(), Error> {
        let (view, end) = (self.view(), self.end());
        let (mut bytes, mut result) = (0, Ok(()));
        view.for_each(Bucket::Key, start, Some(&end), &mut |key, value| {
            if self.batch.is_full() || bytes >= MAX_BYTES_PER_VIEW {
                scan.next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            bytes += key.len() + value.len();
            match scan.add(key, value) {
                Ok(true) => self.batch.kept(key.len() + value.len()),
                Ok(false) => self.delete(key, Placement::Shared),
                Err(error) => {
                    result = Err(error);
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        })?;
        self.count_read(&view, bytes);
        result
    }

    /// Returns a key that follows all records of the compaction.
    fn end(&self) -> [u8; 8] {
        self.job.revision.saturating_add(1).to_be_bytes()
    }

    fn view(&self) -> View {
        self.backend.view_until(Bucket::Key, &self.end())
    }

    fn count_read(&mut self, view: &View, bytes: usize) {
        self.read += bytes;
        if self.read >= MAX_MAPPED_BYTES {
            self.read = 0;
            view.release_memory();
        }
    }

    fn delete(&mut self, key: &[u8], placement: Placement) {
        self.batch.deleted(placement == Placement::Shared);
        self.ops.push(Op::Delete {
            bucket: Bucket::Key,
            key: Bytes::copy_from_slice(key),
        });
    }

    /// Commits the batch if it is full. Returns `false` after a stop request.
    fn end_step(&mut self) -> Result<bool, Error> {
        let queue = &self.store.compaction;
        if !self.batch.is_full() {
            return Ok(queue.pause(Duration::ZERO));
        }
        self.commit(false)?;
        // As in etcd, a full batch is followed by a sleep even if it ends with the last record.
        let rest = match self.batch.restart() {
            Some(configured) => configured,
            None if queue.is_behind() => Duration::ZERO,
            None => self.pacer.rest_after(self.began.elapsed()),
        };
        let continues = queue.rest(rest);
        self.begin_batch();
        Ok(continues)
    }

    fn begin_batch(&mut self) {
        let latency = self.backend.file_stats().last_commit.meta_sync;
        self.batch.resize(
            latency,
            self.backend.room(),
            self.store.compaction.is_behind(),
        );
        self.began = now();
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
}
