//! Rebuilding the index from the records.
//!
//! Records lie in order of revisions, the index is in order of keys. Threads read parts of the bucket and deal the
//! records out by a hash of the key; then each thread builds the histories of its share of the keys, in order of
//! revisions; at the end the shares are sorted and merged. This goes in rounds, so that only the records of one round
//! are in memory at a time.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use backend::{Backend, Bucket, View};
use bytes::Bytes;

use crate::compaction::{FINISHED, SCHEDULED};
use crate::index::{Stamp, Tree};
use crate::record::{self, Parsed};
use crate::share::{Dealer, Rebuilt, Record, Share};
use crate::state::State;
use crate::{CorruptList, CorruptRecord, Error, Revision};

/// Parts of the bucket read in one round, per thread.
const PARTS_PER_THREAD: usize = 4;
/// About so many bytes of the file make a part.
const PART_BYTES: u64 = 8 << 20;
const MAX_PARTS: usize = 1 << 16;
/// More threads than this have nothing to win.
const MAX_THREADS: usize = 8;

/// What the database says about compactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Marks {
    /// −1 if there was none.
    pub finished: i64,
    /// −1 if there was none; a new store can be compacted at 0.
    pub scheduled: i64,
}

impl Marks {
    /// The compaction that was cut short.
    pub fn unfinished(self) -> Option<i64> {
        (self.scheduled > self.finished).then_some(self.scheduled)
    }
}

/// A store's content, before it is one.
pub(crate) struct Content {
    pub state: State,
    pub leases: Vec<(i64, Bytes)>,
    pub marks: Marks,
    /// Records that the index holds as they should be, and not as the file has them.
    pub corrupt: Vec<CorruptRecord>,
}

/// Reads everything. `known` lists the records that an earlier process found corrupt.
pub(crate) fn run(
    backend: Arc<Backend>,
    cache: usize,
    known: &CorruptList,
) -> Result<Content, Error> {
    let view = backend.view();
    let marks = Marks {
        finished: mark(&view, FINISHED)?.unwrap_or(-1),
        scheduled: mark(&view, SCHEDULED)?.unwrap_or(-1),
    };
    let threads = thread::available_parallelism()
        .map_or(2, usize::from)
        .clamp(2, MAX_THREADS);
    let compacted = marks.unfinished().unwrap_or(marks.finished);
    let corrupt = known.still_corrupt(&view, compacted)?;
    let source = Source {
        view: &view,
        corrupt: &corrupt,
    };
    let (shares, last) = read_shares(source, threads, backend.size())?;
    let (tree, leases, revisions) = merge(shares);
    let current = last.max(1).max(marks.finished).max(marks.scheduled);
    drop(view);
    if marks.finished >= 0 {
        tracing::info!(
            "meta-bucket-name-key" = "finishedCompactRev",
            "restored-compact-revision" = marks.finished,
            "restored last compact revision"
        );
    }
    tracing::info!("current-rev" = current, "kvstore restored");
    let mut state = State::new(tree, current, compacted, backend, cache);
    state.revisions = revisions;
    Ok(Content {
        state,
        leases,
        marks,
        corrupt,
    })
}

fn mark(view: &View, key: &[u8]) -> Result<Option<i64>, Error> {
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

/// A part of the bucket, dealt out.
struct Dealt<'v> {
    shares: Vec<Vec<Record<'v>>>,
    last: i64,
}

/// Reads the whole bucket; gives the keys of each share in order, and the last revision.
fn read_shares(
    source: Source<'_>,
    threads: usize,
    size: u64,
) -> Result<(Vec<Vec<Rebuilt>>, i64), Error> {
    let parts = usize::try_from(size / PART_BYTES)
        .unwrap_or(usize::MAX)
        .clamp(threads, MAX_PARTS);
    let cuts = source.view.split_keys(Bucket::Key, parts)?;
    let starts: Vec<&[u8]> = std::iter::once(&b""[..])
        .chain(cuts.iter().map(|cut| &cut[..]))
        .collect();
    let dealer = Dealer::new(threads);
    let mut shares: Vec<Share> = (0..threads).map(|_| Share::default()).collect();
    let mut last = 0;
    let mut begin = 0;
    while begin < starts.len() {
        let end = (begin + threads * PARTS_PER_THREAD).min(starts.len());
        let dealt = read_round(source, &starts, begin..end, &dealer)?;
        last = dealt.iter().map(|part| part.last).fold(last, i64::max);
        thread::scope(|scope| {
            for (i, share) in shares.iter_mut().enumerate() {
                let dealt = &dealt;
                scope.spawn(move || dealt.iter().for_each(|part| share.take_in(&part.shares[i])));
            }
        });
        begin = end;
    }
    let sorted = thread::scope(|scope| {
        let running: Vec<_> = shares
            .into_iter()
            .map(|share| scope.spawn(|| share.finish()))
            .collect();
        running
            .into_iter()
            .map(|thread| thread.join().map_err(|_| Error::Closed))
            .collect::<Result<_, _>>()
    })?;
    Ok((sorted, last))
}

/// Reads some parts with all threads; the results are in the order of the parts.
fn read_round<'v>(
    source: Source<'v>,
    starts: &[&[u8]],
    parts: Range<usize>,
    dealer: &Dealer,
) -> Result<Vec<Dealt<'v>>, Error> {
    let next = AtomicUsize::new(parts.start);
    let work = || {
        let mut done = Vec::new();
        loop {
            let part = next.fetch_add(1, Ordering::Relaxed);
            if part >= parts.end {
                return Ok(done);
            }
            let end = starts.get(part + 1).copied();
            done.push((part, read_part(source, starts[part], end, dealer)?));
        }
    };
    let results: Vec<Result<Vec<_>, Error>> = thread::scope(|scope| {
        let running: Vec<_> = (0..dealer.shares()).map(|_| scope.spawn(work)).collect();
        running
            .into_iter()
            .map(|thread| thread.join().unwrap_or(Err(Error::Closed)))
            .collect()
    });
    let mut dealt = Vec::new();
    for result in results {
        dealt.extend(result?);
    }
    dealt.sort_unstable_by_key(|(part, _)| *part);
    Ok(dealt.into_iter().map(|(_, dealt)| dealt).collect())
}

fn read_part<'v>(
    source: Source<'v>,
    start: &[u8],
    end: Option<&[u8]>,
    dealer: &Dealer,
) -> Result<Dealt<'v>, Error> {
    let mut dealt = Dealt {
        shares: (0..dealer.shares()).map(|_| Vec::new()).collect(),
        last: 0,
    };
    let is_in_part = |record: &&CorruptRecord| {
        *record.position >= *start && end.is_none_or(|end| *record.position < *end)
    };
    let mut corrupt = source.corrupt.iter().filter(is_in_part).peekable();
    let mut take = |key: &[u8], value: &'v [u8]| {
        let mut is_replaced = false;
        while let Some(record) = corrupt.next_if(|record| *record.position <= *key) {
            is_replaced = record.position == key;
            dealt.add_expected(dealer, record)?;
        }
        if is_replaced {
            return Ok(());
        }
        dealt.add(dealer, key, crc32c::crc32c(value), record::parse(value)?)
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
    corrupt.try_for_each(|record| dealt.add_expected(dealer, record))?;
    Ok(dealt)
}

impl<'v> Dealt<'v> {
    fn add(
        &mut self,
        dealer: &Dealer,
        position: &[u8],
        checksum: u32,
        parsed: Parsed<'v>,
    ) -> Result<(), Error> {
        let (revision, tombstone) = Revision::parse(position)?;
        let (share, record) = dealer.deal(Stamp::new(revision, checksum), tombstone, parsed);
        self.last = self.last.max(revision.main);
        self.shares[share].push(record);
        Ok(())
    }

    /// Adds a corrupt record as the index knew it.
    fn add_expected(&mut self, dealer: &Dealer, record: &'v CorruptRecord) -> Result<(), Error> {
        let Some(expected) = &record.expected else {
            return Ok(());
        };
        let parsed = Parsed {
            key: &expected.key,
            create: expected.create,
            version: expected.version,
            lease: expected.lease,
        };
        self.add(dealer, &record.position, expected.checksum, parsed)
    }
}

/// Merges the shares into one tree. Also gives the lease attachments and the number of changes.
fn merge(shares: Vec<Vec<Rebuilt>>) -> (Tree, Vec<(i64, Bytes)>, usize) {
    let mut leases = Vec::new();
    let mut revisions = 0;
    let mut rest: Vec<_> = shares.into_iter().map(Vec::into_iter).collect();
    let entries = std::iter::from_fn(|| {
        let heads = rest
            .iter()
            .enumerate()
            .filter_map(|(i, share)| Some((share.as_slice().first()?.entry.key(), i)));
        let (_, lowest) = heads.min()?;
        let Rebuilt { entry, lease, .. } = rest[lowest].next()?;
        if lease != 0 && entry.is_live() {
            leases.push((lease, Bytes::copy_from_slice(entry.key())));
        }
        revisions += entry.len();
        Some(entry)
    });
    let tree = Tree::from_sorted(entries);
    (tree, leases, revisions)
}
