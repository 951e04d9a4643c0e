//! Index rebuild from the stored records.
//!
//! Several threads read chunks of the bucket in file order, and partition the records by key range.
//! They then collect the changes of each key, one partition each. Finally each partition is sorted
//! into leaves. The chunks are processed in batches, so that only one batch of records, and of the
//! file's pages, is resident at a time.
//!
//! The rebuild fails if the revisions do not ascend in the tree, because a corrupt one would
//! otherwise decide which change of a key is the latest.

use std::sync::Arc;
use std::thread;

use backend::{Backend, Bucket, Chunks, View};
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
    let (partitions, last) = read_partitions(&view, &corrupt, threads, backend.size())?;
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

/// The records of one chunk of the bucket, grouped by partition.
struct PartitionedChunk<'v> {
    partitions: Vec<Vec<Record<'v>>>,
    last: i64,
}

/// Reads the whole bucket, except for the `corrupt` records, which are ordered by position. Returns
/// the partitions in key order, and the last revision.
fn read_partitions(
    view: &View,
    corrupt: &[CorruptRecord],
    threads: usize,
    size: u64,
) -> Result<(Vec<Finished>, i64), Error> {
    let wanted = usize::try_from(size / CHUNK_BYTES)
        .unwrap_or(usize::MAX)
        .clamp(threads, MAX_CHUNKS);
    let chunks = view.chunks(Bucket::Key, wanted)?;
    let partitioner = Partitioner::new(sample_keys(view, wanted.min(MAX_PARTITIONS))?);
    let mut partitions = Vec::new();
    partitions.resize_with(partitioner.partitions(), Partition::default);
    let mut expected = PartitionedChunk::new(&partitioner);
    for record in corrupt {
        expected.add_expected(&partitioner, record)?;
    }
    for (partition, records) in partitions.iter_mut().zip(&expected.partitions) {
        for record in records {
            partition.add(record);
        }
    }
    let mut last = expected.last;
    let numbers: Vec<usize> = (0..chunks.count()).collect();
    for batch in numbers.chunks(threads * CHUNKS_PER_THREAD) {
        let read = |&number| read_chunk(&chunks, number, corrupt, &partitioner);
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
        view.release_memory();
    }
    drop(chunks);
    Ok((in_parallel(threads, partitions, Partition::finish)?, last))
}

/// Returns the keys of the records that divide the bucket into `parts`. Errors in these records are
/// left to the read of the whole bucket.
fn sample_keys(view: &View, parts: usize) -> Result<Vec<Vec<u8>>, Error> {
    let key_at = |position: &Bytes| {
        let record = view.get(Bucket::Key, position).ok()??;
        let key = record::parse(&record).ok()?.key;
        Some(key[..key.len().min(MAX_BOUND_BYTES)].to_vec())
    };
    let positions = view.split_keys(Bucket::Key, parts)?;
    Ok(positions.iter().filter_map(key_at).collect())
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
    chunks: &Chunks<'v>,
    number: usize,
    corrupt: &[CorruptRecord],
    partitioner: &Partitioner,
) -> Result<PartitionedChunk<'v>, Error> {
    let mut partitioned = PartitionedChunk::new(partitioner);
    chunks.try_for_each(number, |key, value| {
        if corrupt
            .binary_search_by(|it| it.position[..].cmp(key))
            .is_ok()
        {
            return Ok(());
        }
        let checksum = crc32c::crc32c(value);
        let parsed = record::parse(value)?;
        partitioned.add(partitioner, key, checksum, value.len(), parsed)
    })?;
    Ok(partitioned)
}

impl<'v> PartitionedChunk<'v> {
    fn new(partitioner: &Partitioner) -> Self {
        Self {
            partitions: (0..partitioner.partitions()).map(|_| Vec::new()).collect(),
            last: 0,
        }
    }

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
