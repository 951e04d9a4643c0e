//! Index rebuild from the stored records.
//!
//! Records are ordered by revision, whereas the index is ordered by key. Several threads read
//! chunks of the bucket and partition the records by key range. They then extend the key histories
//! of one partition each, in revision order. Finally each partition is sorted into leaves. The
//! chunks are processed in batches, so that only one batch of records is in memory at a time.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread;

use backend::{Backend, Bucket, View};
use bytes::Bytes;
use primitives::Mutex;

use crate::compaction::{FINISHED, SCHEDULED};
use crate::index::{Stamp, Tree};
use crate::partition::{Finished, Partition, Partitioner, Record};
use crate::record::{self, Parsed};
use crate::state::State;
use crate::{CorruptList, CorruptRecord, Error, Revision};

/// Number of bucket chunks per thread in one batch.
const CHUNKS_PER_THREAD: usize = 4;
/// Approximate number of file bytes per chunk.
const CHUNK_BYTES: u64 = 8 << 20;
const MAX_CHUNKS: usize = 1 << 16;
/// Maximum number of partitions. More of them cost time per record, and fewer cost memory.
const MAX_PARTITIONS: usize = 128;
/// Maximum length of the key that bounds a partition.
const MAX_BOUND_BYTES: usize = 256;
/// More threads do not speed up the rebuild.
const MAX_THREADS: usize = 8;

/// The compaction revisions stored in the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CompactionRevisions {
    /// The last finished compaction, or −1 if there is none.
    pub finished: i64,
    /// The last scheduled compaction, or −1 if there is none. 0 is valid, since a new store can be
    /// compacted at 0.
    pub scheduled: i64,
}

impl CompactionRevisions {
    /// Returns the revision of the interrupted compaction, if any.
    pub fn unfinished(self) -> Option<i64> {
        (self.scheduled > self.finished).then_some(self.scheduled)
    }
}

/// The result of a rebuild, from which a store is created.
pub(crate) struct RebuiltState {
    pub state: State,
    pub leases: Vec<(i64, Bytes)>,
    pub compactions: CompactionRevisions,
    pub live_digest: u64,
    /// The records that are still corrupt in the file. The index holds their expected contents.
    pub corrupt: Vec<CorruptRecord>,
}

/// Rebuilds the index from all records. `known` lists the records that an earlier process found
/// corrupt.
pub(crate) fn run(
    backend: Arc<Backend>,
    cache: usize,
    known: &CorruptList,
) -> Result<RebuiltState, Error> {
    threads::roles::assert_may_block();
    let view = backend.view();
    let compactions = CompactionRevisions {
        finished: read_revision(&view, FINISHED)?.unwrap_or(-1),
        scheduled: read_revision(&view, SCHEDULED)?.unwrap_or(-1),
    };
    let threads = thread::available_parallelism()
        .map_or(2, usize::from)
        .clamp(2, MAX_THREADS);
    let compacted = compactions.unfinished().unwrap_or(compactions.finished);
    let corrupt = known.still_corrupt(&view, compacted)?;
    let source = Source {
        view: &view,
        corrupt: &corrupt,
    };
    let (partitions, last) = read_partitions(source, threads, backend.size())?;
    let live_digest = partitions
        .iter()
        .fold(0, |all, part| all ^ part.live_digest);
    let (tree, leases, revisions) = merge(partitions);
    let current = last
        .max(1)
        .max(compactions.finished)
        .max(compactions.scheduled);
    drop(view);
    if compactions.finished >= 0 {
        tracing::info!(
            "meta-bucket-name-key" = "finishedCompactRev",
            "restored-compact-revision" = compactions.finished,
            "restored last compact revision"
        );
    }
    tracing::info!("current-rev" = current, "kvstore restored");
    let mut state = State::new(tree, current, compacted, backend, cache);
    state.revisions = revisions;
    Ok(RebuiltState {
        state,
        leases,
        compactions,
        live_digest,
        corrupt,
    })
}

fn read_revision(view: &View, key: &[u8]) -> Result<Option<i64>, Error> {
    let value = view.get(Bucket::Meta, key)?;
    value
        .map(|value| Revision::parse(&value).map(|(revision, _)| revision.main))
        .transpose()
}

/// The bucket, and the records in it whose bytes must not be used.
#[derive(Clone, Copy)]
struct Source<'v> {
    view: &'v View,
    /// Ordered by position.
    corrupt: &'v [CorruptRecord],
}

/// The records of one chunk of the bucket, grouped by partition.
struct PartitionedChunk<'v> {
    partitions: Vec<Vec<Record<'v>>>,
    last: i64,
}

/// Reads the whole bucket. Returns the partitions in key order, and the last revision.
fn read_partitions(
    source: Source<'_>,
    threads: usize,
    size: u64,
) -> Result<(Vec<Finished>, i64), Error> {
    let chunks = usize::try_from(size / CHUNK_BYTES)
        .unwrap_or(usize::MAX)
        .clamp(threads, MAX_CHUNKS);
    let cuts = source.view.split_keys(Bucket::Key, chunks)?;
    let starts = std::iter::once(&b""[..]).chain(cuts.iter().map(|cut| &cut[..]));
    let ends = cuts.iter().map(|cut| Some(&cut[..])).chain([None]);
    let chunks: Vec<_> = starts.zip(ends).collect();
    let partitioner = Partitioner::new(sample_keys(source.view, &cuts));
    let mut partitions = Vec::new();
    partitions.resize_with(partitioner.partitions(), Partition::default);
    let mut last = 0;
    for batch in chunks.chunks(threads * CHUNKS_PER_THREAD) {
        let read = |&(start, end)| read_chunk(source, start, end, &partitioner);
        let batch: Result<Vec<_>, _> = in_parallel(threads, batch, read)?.into_iter().collect();
        let batch = batch?;
        last = batch.iter().map(|chunk| chunk.last).fold(last, i64::max);
        in_parallel(
            threads,
            partitions.iter_mut().enumerate(),
            |(i, partition)| {
                let records = batch.iter().flat_map(|chunk| &chunk.partitions[i]);
                records.for_each(|record| partition.add(record));
            },
        )?;
    }
    Ok((in_parallel(threads, partitions, Partition::finish)?, last))
}

/// Returns the keys of evenly spaced records among those at `positions`. Errors are left to the read
/// of the whole bucket.
fn sample_keys(view: &View, positions: &[Bytes]) -> Vec<Vec<u8>> {
    let key_at = |position: &Bytes| {
        let record = view.get(Bucket::Key, position).ok()??;
        let key = record::parse(&record).ok()?.key;
        Some(key[..key.len().min(MAX_BOUND_BYTES)].to_vec())
    };
    let step = positions.len().div_ceil(MAX_PARTITIONS).max(1);
    positions.iter().step_by(step).filter_map(key_at).collect()
}

/// Maps the items on several threads, and returns the results in the order of the items.
fn in_parallel<T, R: Send>(
    threads: usize,
    items: impl IntoIterator<Item = T, IntoIter: Send>,
    map: impl Fn(T) -> R + Sync,
) -> Result<Vec<R>, Error> {
    let items = Mutex::new(items.into_iter().enumerate());
    let next = || items.lock().next();
    let work = || {
        let results = std::iter::from_fn(next).map(|(i, item)| (i, map(item)));
        results.collect::<Vec<_>>()
    };
    let joined: Vec<_> = thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        running
            .into_iter()
            .map(thread::ScopedJoinHandle::join)
            .collect()
    });
    let mut results = Vec::new();
    for of_thread in joined {
        results.extend(of_thread.map_err(|_| Error::Closed)?);
    }
    results.sort_unstable_by_key(|(i, _)| *i);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}

fn read_chunk<'v>(
    source: Source<'v>,
    start: &[u8],
    end: Option<&[u8]>,
    partitioner: &Partitioner,
) -> Result<PartitionedChunk<'v>, Error> {
    let mut partitioned = PartitionedChunk {
        partitions: (0..partitioner.partitions()).map(|_| Vec::new()).collect(),
        last: 0,
    };
    let is_in_chunk = |record: &&CorruptRecord| {
        *record.position >= *start && end.is_none_or(|end| *record.position < *end)
    };
    let mut corrupt = source.corrupt.iter().filter(is_in_chunk).peekable();
    let mut take = |key: &[u8], value: &'v [u8]| {
        let mut is_replaced = false;
        while let Some(record) = corrupt.next_if(|record| *record.position <= *key) {
            is_replaced = record.position == key;
            partitioned.add_expected(partitioner, record)?;
        }
        if is_replaced {
            return Ok(());
        }
        partitioned.add(
            partitioner,
            key,
            crc32c::crc32c(value),
            value.len(),
            record::parse(value)?,
        )
    };
    let mut result = Ok(());
    source
        .view
        .for_each(Bucket::Key, start, end, &mut |key, value| {
            result = take(key, value);
            if result.is_ok() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
    result?;
    corrupt.try_for_each(|record| partitioned.add_expected(partitioner, record))?;
    Ok(partitioned)
}

impl<'v> PartitionedChunk<'v> {
    fn add(
        &mut self,
        partitioner: &Partitioner,
        position: &[u8],
        checksum: u32,
        size: usize,
        parsed: Parsed<'v>,
    ) -> Result<(), Error> {
        let (revision, tombstone) = Revision::parse(position)?;
        let stamp = Stamp::new(revision, checksum).with_size(size);
        let (partition, record) = partitioner.assign(stamp, tombstone, parsed);
        self.last = self.last.max(revision.main);
        self.partitions[partition].push(record);
        Ok(())
    }

    /// Adds a corrupt record with the contents that the previous index expected.
    fn add_expected(
        &mut self,
        partitioner: &Partitioner,
        record: &'v CorruptRecord,
    ) -> Result<(), Error> {
        let Some(expected) = &record.expected else {
            return Ok(());
        };
        let parsed = Parsed {
            key: &expected.key,
            create: expected.create,
            version: expected.version,
            lease: expected.lease,
        };
        // The size of the intact record is unknown.
        self.add(partitioner, &record.position, expected.checksum, 0, parsed)
    }
}

/// Joins the partitions into one tree. Also returns the lease attachments and the number of
/// changes.
fn merge(mut partitions: Vec<Finished>) -> (Tree, Vec<(i64, Bytes)>, usize) {
    let revisions = partitions.iter().map(|part| part.revisions).sum();
    let leases = partitions
        .iter_mut()
        .flat_map(|part| std::mem::take(&mut part.leases));
    let leases = leases.collect();
    let tree = Tree::from_runs(partitions.into_iter().map(|part| part.leaves));
    (tree, leases, revisions)
}
