//! Index rebuild from the stored records.
//!
//! Records are ordered by revision, whereas the index is ordered by key. Several threads read
//! chunks of the bucket and partition the records by key hash. Each thread then builds the key
//! histories of one partition, in revision order. Finally the partitions are sorted and merged. The
//! chunks are processed in batches, so that only one batch of records is in memory at a time.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use backend::{Backend, Bucket, View};
use bytes::Bytes;

use crate::compaction::{FINISHED, SCHEDULED};
use crate::index::{Stamp, Tree};
use crate::partition::{Partition, Partitioner, RebuiltKey, Record};
use crate::record::{self, Parsed};
use crate::state::State;
use crate::{CorruptList, CorruptRecord, Error, Revision};

/// Number of bucket chunks per thread in one batch.
const CHUNKS_PER_THREAD: usize = 4;
/// Approximate number of file bytes per chunk.
const CHUNK_BYTES: u64 = 8 << 20;
const MAX_CHUNKS: usize = 1 << 16;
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

/// Reads the whole bucket. Returns the sorted keys of each partition, and the last revision.
fn read_partitions(
    source: Source<'_>,
    threads: usize,
    size: u64,
) -> Result<(Vec<Vec<RebuiltKey>>, i64), Error> {
    let chunks = usize::try_from(size / CHUNK_BYTES)
        .unwrap_or(usize::MAX)
        .clamp(threads, MAX_CHUNKS);
    let split_keys = source.view.split_keys(Bucket::Key, chunks)?;
    let starts: Vec<&[u8]> = std::iter::once(&b""[..])
        .chain(split_keys.iter().map(|cut| &cut[..]))
        .collect();
    let partitioner = Partitioner::new(threads);
    let mut partitions: Vec<Partition> = (0..threads).map(|_| Partition::default()).collect();
    let mut last = 0;
    let mut begin = 0;
    while begin < starts.len() {
        let end = (begin + threads * CHUNKS_PER_THREAD).min(starts.len());
        let partitioned = read_batch(source, &starts, begin..end, &partitioner)?;
        last = partitioned
            .iter()
            .map(|chunk| chunk.last)
            .fold(last, i64::max);
        thread::scope(|scope| {
            for (i, partition) in partitions.iter_mut().enumerate() {
                let partitioned = &partitioned;
                scope.spawn(move || {
                    for chunk in partitioned {
                        partition.add_records(&chunk.partitions[i]);
                    }
                });
            }
        });
        begin = end;
    }
    let sorted = thread::scope(|scope| {
        let running: Vec<_> = partitions
            .into_iter()
            .map(|partition| scope.spawn(|| partition.finish()))
            .collect();
        running
            .into_iter()
            .map(|thread| thread.join().map_err(|_| Error::Closed))
            .collect::<Result<_, _>>()
    })?;
    Ok((sorted, last))
}

/// Reads a batch of chunks in parallel. Returns the results in chunk order.
fn read_batch<'v>(
    source: Source<'v>,
    starts: &[&[u8]],
    chunks: Range<usize>,
    partitioner: &Partitioner,
) -> Result<Vec<PartitionedChunk<'v>>, Error> {
    let next = AtomicUsize::new(chunks.start);
    let work = || {
        let mut done = Vec::new();
        loop {
            let chunk = next.fetch_add(1, Ordering::Relaxed);
            if chunk >= chunks.end {
                return Ok(done);
            }
            let end = starts.get(chunk + 1).copied();
            done.push((chunk, read_chunk(source, starts[chunk], end, partitioner)?));
        }
    };
    let results: Vec<Result<Vec<_>, Error>> = thread::scope(|scope| {
        let running: Vec<_> = (0..partitioner.partitions())
            .map(|_| scope.spawn(work))
            .collect();
        running
            .into_iter()
            .map(|thread| thread.join().unwrap_or(Err(Error::Closed)))
            .collect()
    });
    let mut partitioned = Vec::new();
    for result in results {
        partitioned.extend(result?);
    }
    partitioned.sort_unstable_by_key(|(chunk, _)| *chunk);
    Ok(partitioned
        .into_iter()
        .map(|(_, partitioned)| partitioned)
        .collect())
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
        parsed: Parsed<'v>,
    ) -> Result<(), Error> {
        let (revision, tombstone) = Revision::parse(position)?;
        let (partition, record) =
            partitioner.assign(Stamp::new(revision, checksum), tombstone, parsed);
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
        self.add(partitioner, &record.position, expected.checksum, parsed)
    }
}

/// Merges the partitions into one tree. Also returns the lease attachments and the number of
/// changes.
fn merge(partitions: Vec<Vec<RebuiltKey>>) -> (Tree, Vec<(i64, Bytes)>, usize) {
    let mut leases = Vec::new();
    let mut revisions = 0;
    let mut rest: Vec<_> = partitions.into_iter().map(Vec::into_iter).collect();
    let entries = std::iter::from_fn(|| {
        let heads = rest
            .iter()
            .enumerate()
            .filter_map(|(i, partition)| Some((partition.as_slice().first()?.entry.key(), i)));
        let (_, lowest) = heads.min()?;
        let RebuiltKey { entry, lease, .. } = rest[lowest].next()?;
        if lease != 0 && entry.is_live() {
            leases.push((lease, Bytes::copy_from_slice(entry.key())));
        }
        revisions += entry.len();
        Some(entry)
    });
    let tree = Tree::from_sorted(entries);
    (tree, leases, revisions)
}
