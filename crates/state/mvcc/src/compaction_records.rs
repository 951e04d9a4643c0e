//! The second half of a compaction: computes etcd's hash of the records, and deletes the obsolete ones.
//!
//! etcd reads every record for that. The index has each record's position, length and checksum, which
//! give the same hash, so a compaction normally reads only the leaves that it deletes from. It scans
//! the file instead if the file may differ from the index, or if the hash is meant to reveal that.
//!
//! The file may differ once the process has seen a corrupt or missing record. It may then have a
//! record at a wrong position, which the index lacks, and which could bring a deleted key back at
//! the next start.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::{Backend, Bucket, MaintenanceGuard, Op, Pacer, View};
use bytes::Bytes;

use crate::compaction::{FINISHED, Job};
use crate::compaction_batch::Batch;
use crate::compaction_pass::{Swept, now};
use crate::hash::Hasher;
use crate::image::MAX_MAPPED_BYTES;
use crate::pins::MAX_BYTES_PER_VIEW;
use crate::quota::{Baseline, BatchDecision};
use crate::revision::{REVISION_LEN, RevisionKey};
use crate::{Error, Revision, Store};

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
        keys: Vec::new(),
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
    if !deleter.commit(true)? {
        return Ok(None);
    }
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
    /// The records that the current batch deletes.
    keys: Vec<Bytes>,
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
            if !self.has_obsolete_records(chunk)? {
                // The record may be at a corrupt position. The scan must delete it before the
                // tombstone of its key, or a restart between the two would bring the key back.
                self.store.corrupt.mark_seen();
                break;
            }
            for change in chunk {
                if change.is_kept {
                    self.batch.kept(REVISION_LEN + change.stamp.size() as usize);
                } else {
                    self.delete(change.position().as_ref());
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

    /// Returns whether the file has all records of `chunk` that are not kept.
    fn has_obsolete_records(&mut self, chunk: &[Swept]) -> Result<bool, Error> {
        let obsolete = || chunk.iter().filter(|change| !change.is_kept);
        let positions: Vec<RevisionKey> = obsolete().map(Swept::position).collect();
        if positions.is_empty() {
            return Ok(true);
        }
        let view = self.view();
        let has_all = view.has_all(Bucket::Key, &positions)?;
        let bytes = obsolete().map(|change| change.stamp.size() as usize).sum();
        self.count_read(&view, bytes);
        Ok(has_all)
    }

    /// Reads all records, and deletes those that `swept` does not keep, whether it has them or not.
    /// Returns their hash, or `None` after a stop request.
    fn scan(&mut self, swept: &[Swept]) -> Result<Option<u32>, Error> {
        // The scan would find the records of the current batch again.
        if !self.keys.is_empty() && !self.commit(false)? {
            return Ok(None);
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
        let view = self.view();
        let end = self.end();
        let mut bytes = 0;
        let mut result = Ok(());
        view.for_each(Bucket::Key, start, Some(&end), &mut |key, value| {
            if self.batch.is_full() || bytes >= MAX_BYTES_PER_VIEW {
                scan.next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            bytes += key.len() + value.len();
            match scan.add(key, value) {
                Ok(true) => self.batch.kept(key.len() + value.len()),
                Ok(false) => self.delete(key),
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

    fn delete(&mut self, key: &[u8]) {
        self.batch.deleted();
        self.keys.push(Bytes::copy_from_slice(key));
    }

    /// Commits the batch if it is full. Returns `false` after a stop request.
    fn end_step(&mut self) -> Result<bool, Error> {
        let queue = &self.store.compaction;
        if !self.batch.is_full() {
            return Ok(queue.pause(Duration::ZERO));
        }
        if !self.commit(false)? {
            return Ok(false);
        }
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
        self.batch
            .resize(latency, self.store.compaction.is_behind());
        self.began = now();
    }

    /// Makes the deletions of the current batch durable, with `finishedCompactRev` if `complete`.
    /// Near the quota, that takes several commits. Returns `false` after a stop request between them.
    fn commit(&mut self, complete: bool) -> Result<bool, Error> {
        let keys = std::mem::take(&mut self.keys);
        self.deleted += keys.len();
        let mut rest = keys.into_iter();
        let mut count = rest.len();
        loop {
            if !self.store.pins.wait_for_scan_views(&self.store.compaction) {
                return Ok(false);
            }
            let began = now();
            let _no_rewrite = self.wait_for_defragmentation();
            count = self.fitting_count(rest.as_slice(), count);
            let is_last = count == rest.len();
            self.commit_part(rest.by_ref().take(count), complete && is_last)?;
            if let Some(observer) = &self.store.config.observer {
                observer.step(began.elapsed(), count);
            }
            if is_last {
                return Ok(true);
            }
            if !self.store.compaction.pause(Duration::ZERO) {
                return Ok(false);
            }
        }
    }

    fn wait_for_defragmentation(&self) -> MaintenanceGuard<'_> {
        self.backend.try_maintenance().unwrap_or_else(|| {
            self.store
                .compaction
                .suspend(Baseline::of(&self.backend.usage()));
            self.backend.maintenance()
        })
    }

    /// Returns how many of the first `keys` the quota lets one commit delete, but at least one. The
    /// search begins at `guess`.
    fn fitting_count(&self, keys: &[Bytes], guess: usize) -> usize {
        let Some(usage) = self.store.usage(&self.backend) else {
            return keys.len();
        };
        // After an error, the commit meets the same damage and reports it.
        let demand = |count: usize| self.backend.demand_of_deletions(&keys[..count]).ok();
        let Some(first) = demand(keys.len().min(1)) else {
            return keys.len();
        };
        let mut chosen = usage.size_batch(first, first);
        let count = largest_accepted(keys.len(), guess, |count| {
            let decision = demand(count).map(|demand| usage.size_batch(demand, first));
            let fits = decision != Some(BatchDecision::Split);
            if fits {
                chosen = decision.unwrap_or(BatchDecision::Commit);
            }
            fits
        });
        if chosen == BatchDecision::ReleaseViews {
            self.store.release_all_views();
        }
        count
    }

    fn commit_part(&self, keys: impl Iterator<Item = Bytes>, complete: bool) -> Result<(), Error> {
        // etcd takes the batch transaction lock here. Stele has none, so writers wait for a compaction
        // only near the quota.
        failpoint::pass!(compactAfterAcquiredBatchTxLock);
        let delete = |key| Op::Delete {
            bucket: Bucket::Key,
            key,
        };
        let mut ops: Vec<Op> = keys.map(delete).collect();
        if complete {
            // `finishedCompactRev` is committed with the last deletions, so the two batch commit
            // failpoints fire between this one and its counterpart.
            failpoint::pass!(compactBeforeSetFinishedCompact);
            let finished = Revision::new(self.job.revision, 0).plain_key();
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
        Ok(())
    }
}

/// Returns the largest count up to `max` that `accepts` takes, or else one. That is also the last one
/// that it took. The search doubles `guess` and then bisects, because planning all remaining deletions
/// for each part of a batch would take quadratic time.
fn largest_accepted(max: usize, guess: usize, mut accepts: impl FnMut(usize) -> bool) -> usize {
    let mut accepted = max.min(1);
    let mut refused = max + 1;
    let mut next = guess;
    while refused - accepted > 1 {
        let count = next.clamp(accepted + 1, refused - 1);
        if accepts(count) {
            accepted = count;
        } else {
            refused = count;
        }
        next = if refused > max {
            2 * accepted
        } else {
            accepted.midpoint(refused)
        };
    }
    accepted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_finds_the_longest_part_from_any_guess() {
        for max in 0..40 {
            for guess in 0..50 {
                for limit in 0..50 {
                    let found = largest_accepted(max, guess, |count| count <= limit);
                    assert_eq!(found, limit.max(1).min(max), "{max}, {guess}, {limit}");
                }
            }
        }
    }
}
