//! Catch-up of unsynced watchers: matches a batch of revisions against a group of cursors.
//!
//! The dispatcher does this itself for revisions in the event log. Older revisions come from the
//! store, which may read the disk, so the history thread handles them.

use std::sync::Arc;

use api::KeyRange;
use smallvec::SmallVec;

use crate::budget::{Budget, MIN_ALLOWANCE_BYTES};
use crate::command::StreamId;
use crate::history::{History, HistoryChunk, HistoryError};
use crate::index::Index;
use crate::item::{Filters, Part};
use crate::revision::Revision;
use crate::watcher::Handle;

/// Maximum number of unsynced watchers that are matched against a batch at once.
pub(crate) const MAX_GROUP_WATCHERS: usize = 512;

/// Maximum number of watchers that share a read of the store. Reads are throttled, so a read for
/// each group would multiply the time of a catch-up. The dispatcher visits all of them in one pass.
pub(crate) const MAX_READ_WATCHERS: usize = 16 * MAX_GROUP_WATCHERS;

/// Number of parts after which a read serves no further group, which bounds its result's memory.
const MAX_READ_PARTS: usize = 64 << 10;

/// Maximum number of revisions in one batch. etcd has the same limit, but counts only the revisions
/// that match a watcher.
pub(crate) const MAX_BATCH_REVISIONS: usize = 1000;

/// The position and selection of an unsynced watcher.
#[derive(Debug, Clone)]
pub(crate) struct Cursor {
    pub watcher: Handle,
    pub stream: StreamId,
    pub range: KeyRange,
    pub filters: Filters,
    /// The next revision that the watcher needs.
    pub next: i64,
}

/// A watcher's matching events from a batch, with one part per revision.
pub(crate) type Parts = SmallVec<Part, 1>;

/// Returns the matching events of `batch` for each cursor, in cursor order.
pub(crate) fn matching(cursors: &[Cursor], batch: &[Revision]) -> Vec<Parts> {
    let mut parts = vec![Parts::new(); cursors.len()];
    let mut index = Index::default();
    // A batch of large values has few keys, and searching them costs less than indexing a cursor.
    let keys = sorted_keys(batch, cursors.len());
    for (number, Cursor { range, .. }) in cursors.iter().enumerate() {
        if keys.as_ref().is_none_or(|keys| contains_any(range, keys)) {
            index.insert(range, number);
        }
    }
    for entry in batch {
        let add = |number: usize, selection| {
            let cursor = &cursors[number];
            if entry.revision >= cursor.next {
                parts[number].extend(cursor.filters.part(entry, selection));
            }
        };
        let events = &entry.events;
        let ranges = cursors.iter().map(|cursor| &cursor.range);
        match &entry.runs {
            Some(runs) => index.match_events(events, runs.find(events, ranges), add),
            None => index.match_events(events, 0..events.len(), add),
        }
    }
    parts
}

/// Returns the keys of a batch in ascending order, unless it has more than `limit`.
fn sorted_keys(batch: &[Revision], limit: usize) -> Option<Vec<&[u8]>> {
    let events = batch.iter().flat_map(|entry| entry.events.iter());
    let mut keys: Vec<&[u8]> = events.take(limit + 1).map(|event| &event.key[..]).collect();
    (keys.len() <= limit).then(|| {
        keys.sort_unstable();
        keys
    })
}

fn contains_any(range: &KeyRange, sorted_keys: &[&[u8]]) -> bool {
    let first = sorted_keys.partition_point(|key| **key < range.key[..]);
    sorted_keys
        .get(first)
        .is_some_and(|key| range.contains(key))
}

/// Like [`matching`], but omits the cursors after the group that reaches [`MAX_READ_PARTS`].
fn matching_groups(cursors: &[Cursor], batch: &[Revision]) -> Vec<Parts> {
    let mut all = Vec::new();
    let mut count = 0;
    for group in cursors.chunks(MAX_GROUP_WATCHERS) {
        let parts = matching(group, batch);
        count += parts.iter().map(Parts::len).sum::<usize>();
        all.extend(parts);
        if count >= MAX_READ_PARTS {
            break;
        }
    }
    all
}

/// A job for the history thread: cursors whose revisions are no longer in the event log.
pub(crate) struct CatchUp {
    pub cursors: Vec<Cursor>,
    /// The revision to start at. Cursors before it wait for a later job.
    pub start: i64,
    /// The last revision to deliver. It is the dispatcher's position, which no watcher may pass.
    pub upto: i64,
    pub history: Arc<dyn History>,
    pub budget: Arc<Budget>,
    pub max_bytes: usize,
}

/// The result of a [`CatchUp`].
#[derive(Debug)]
pub(crate) struct CatchUpResult {
    pub outcomes: Vec<(Handle, Outcome)>,
    /// The job's [`CatchUp::upto`]. The dispatcher may have advanced during the read.
    pub upto: i64,
    /// The size of the revisions that were read, in bytes.
    pub bytes: usize,
    /// The size of those that a watcher receives.
    pub delivered_bytes: usize,
    /// The read failed or made no progress, so the history thread backs off before the next one.
    pub failed: bool,
}

/// The result for one cursor.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The parts to deliver, and the next revision that the watcher needs.
    Parts(Parts, i64),
    /// The watcher needs compacted revisions. Holds the compacted revision.
    Compacted(i64),
    /// The next revision that the watcher needs is corrupt.
    Corrupt,
    /// The batch does not contain the cursor or has no room for it, so the watcher waits for a later one.
    Deferred,
}

/// Ends a watcher's part of a batch before the first `refused` revision that it needs. It retries
/// that one in its next turn.
fn cut(mut parts: Parts, mut next: i64, refused: &[i64]) -> Outcome {
    let is_refused = |part: &Part| refused.contains(&part.entry.revision);
    if let Some(position) = parts.iter().position(is_refused) {
        next = parts[position].entry.revision;
        parts.truncate(position);
    }
    Outcome::Parts(parts, next)
}

impl CatchUp {
    /// Reads one batch of history, starting at the oldest cursor from `start` on.
    pub(crate) fn run(mut self) -> CatchUpResult {
        let mut outcomes = Vec::with_capacity(self.cursors.len());
        self.remove_compacted(&mut outcomes);
        let behind = self.cursors.extract_if(.., |it| it.next < self.start);
        outcomes.extend(behind.map(|cursor| (cursor.watcher, Outcome::Deferred)));
        let Some(from) = self.cursors.iter().map(|cursor| cursor.next).min() else {
            return CatchUpResult {
                outcomes,
                upto: self.upto,
                bytes: 0,
                delivered_bytes: 0,
                failed: false,
            };
        };
        let read = self.read(from);
        // Check again, because a concurrent compaction may have removed any part of the batch below
        // its revision. From that revision on, the batch is complete.
        self.remove_compacted(&mut outcomes);
        let (mut revisions, next, failed) = match read {
            Ok(chunk) => (chunk.revisions, chunk.next, false),
            // The affected cursors were removed just above.
            Err(HistoryError::Compacted) => (Vec::new(), from, false),
            Err(HistoryError::Corrupt) => {
                self.remove_corrupt(from, &mut outcomes);
                (Vec::new(), from, false)
            }
            Err(HistoryError::Repairing) => (Vec::new(), from, true),
            Err(HistoryError::Store(error)) => {
                tracing::warn!(%error, "failed to read history for watchers");
                (Vec::new(), from, true)
            }
        };
        let next = next.min(self.upto + 1);
        // Back off if the read made no progress.
        let stuck = next <= from && self.cursors.iter().any(|cursor| cursor.next <= from);
        let bytes = revisions.iter().map(|entry| entry.bytes).sum();
        let refused = self.share_large(&mut revisions);
        revisions.retain(|entry| entry.revision < next);
        let (now, later): (Vec<_>, Vec<_>) = self
            .cursors
            .into_iter()
            .partition(|cursor| cursor.next < next);
        let parts = matching_groups(&now, &revisions);
        let sizes = parts.iter().flatten().map(|part| part.entry.bytes);
        let delivered_bytes = sizes.sum::<usize>().min(bytes);
        let deferred = now[parts.len()..].iter().chain(&later);
        let outcome = |(cursor, parts): (&Cursor, _)| (cursor.watcher, cut(parts, next, &refused));
        outcomes.extend(now.iter().zip(parts).map(outcome));
        outcomes.extend(deferred.map(|cursor| (cursor.watcher, Outcome::Deferred)));
        for entry in revisions {
            self.budget.release(entry);
        }
        CatchUpResult {
            outcomes,
            upto: self.upto,
            bytes,
            delivered_bytes,
            failed: failed || stuck || refused.contains(&from),
        }
    }

    fn read(&self, from: i64) -> Result<HistoryChunk, HistoryError> {
        match self.budget.find(from) {
            Some(entry) if entry.bytes >= self.max_bytes => Ok(HistoryChunk {
                revisions: vec![entry],
                next: from + 1,
            }),
            _ => {
                self.history
                    .events_since(&self.ranges(), from, MAX_BATCH_REVISIONS, self.max_bytes)
            }
        }
    }

    /// Returns the ranges of the cursors. Many watchers often have the same one.
    fn ranges(&self) -> Vec<KeyRange<&[u8]>> {
        let ranges = self
            .cursors
            .iter()
            .map(|it| KeyRange::new(&it.range.key[..], &it.range.end[..]));
        let mut ranges: Vec<_> = ranges.collect();
        ranges.dedup();
        ranges
    }

    /// Replaces large revisions with the copies that streams already retain. Returns those for which
    /// there is neither a copy nor room.
    fn share_large(&self, revisions: &mut [Revision]) -> Vec<i64> {
        let is_exhausted = self.budget.is_exhausted();
        let mut refused = Vec::new();
        let is_large = |entry: &&mut Revision| entry.bytes > MIN_ALLOWANCE_BYTES;
        for entry in revisions.iter_mut().filter(is_large) {
            match self.budget.find(entry.revision) {
                Some(retained) => *entry = retained,
                None if is_exhausted => refused.push(entry.revision),
                None => {}
            }
        }
        refused
    }

    /// Removes the cursors that need the corrupt revision `from`.
    fn remove_corrupt(&mut self, from: i64, outcomes: &mut Vec<(Handle, Outcome)>) {
        self.cursors.retain(|cursor| {
            let is_corrupt = cursor.next <= from;
            if is_corrupt {
                outcomes.push((cursor.watcher, Outcome::Corrupt));
            }
            !is_corrupt
        });
    }

    fn remove_compacted(&mut self, outcomes: &mut Vec<(Handle, Outcome)>) {
        let compacted = self.history.compact_revision();
        self.cursors.retain(|cursor| {
            let is_compacted = cursor.next < compacted;
            if is_compacted {
                outcomes.push((cursor.watcher, Outcome::Compacted(compacted)));
            }
            !is_compacted
        });
    }
}
