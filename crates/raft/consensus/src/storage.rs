//! Raft log: the entries since the last compaction.
//!
//! ```text
//!   compacted   │     evicted     │     in memory
//!             base           evicted_to            last
//! ```
//!
//! Of an evicted entry only the term and the type are known here. Its data is in the WAL, and the
//! core [reads it back](crate::Core::entries_read) on demand.

use std::collections::VecDeque;

use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};

use crate::Position;

/// Returns the approximate wire size of an entry in bytes.
pub(crate) fn entry_size(entry: &Entry) -> usize {
    entry.data.len() + 16
}

/// Clones the leading entries that fit into `max_bytes`, and at least the first.
fn take_fitting<'a>(entries: impl Iterator<Item = &'a Entry>, max_bytes: u64) -> Vec<Entry> {
    let mut size = 0u64;
    let fits = |entry: &&Entry| {
        let before = size;
        size = size.saturating_add(entry_size(entry) as u64);
        before == 0 || size <= max_bytes
    };
    entries.take_while(fits).cloned().collect()
}

/// The contiguous entries after `base`. Entry data is reference-counted and shared with other
/// holders.
pub(crate) struct LogStorage {
    base: Position,
    /// The last evicted entry of each term.
    evicted: VecDeque<Position>,
    entries: VecDeque<Entry>,
    bytes: usize,
    /// Indexes of the conf changes, evicted or not.
    conf_changes: VecDeque<u64>,
    /// Evicted entries that `raft` may send, for the duration of one call.
    pub read_back: Vec<Entry>,
    /// The snapshot offered to followers that need compacted entries; at or after `base`.
    snapshot: Position,
    conf_state: ConfState,
    initial: HardState,
}

impl LogStorage {
    pub fn new(
        base: Position,
        entries: Vec<Entry>,
        initial: HardState,
        conf_state: ConfState,
    ) -> Self {
        let mut log = Self {
            base,
            evicted: VecDeque::new(),
            entries: VecDeque::new(),
            bytes: 0,
            conf_changes: VecDeque::new(),
            read_back: Vec::new(),
            snapshot: base,
            conf_state,
            initial,
        };
        log.append(entries);
        log
    }

    pub fn first(&self) -> u64 {
        self.base.index + 1
    }

    pub fn last(&self) -> u64 {
        self.evicted_to() + self.entries.len() as u64
    }

    /// Returns the index after which the entries are in memory.
    pub fn evicted_to(&self) -> u64 {
        self.evicted.back().unwrap_or(&self.base).index
    }

    /// Returns whether the entry at `index` is in the log, but not in memory.
    pub fn is_evicted(&self, index: u64) -> bool {
        (self.first()..=self.evicted_to()).contains(&index)
    }

    /// Returns the size of the entries in memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the entries after `index` are all in memory and take at most `max_bytes`.
    pub fn fits_after(&self, index: u64, max_bytes: usize) -> bool {
        let Some(skipped) = index.checked_sub(self.evicted_to()) else {
            return false;
        };
        let mut size = 0;
        let fits = |entry| {
            size += entry_size(entry);
            size <= max_bytes
        };
        self.bytes <= max_bytes || self.entries.iter().skip(skipped as usize).all(fits)
    }

    pub fn snapshot_index(&self) -> u64 {
        self.snapshot.index
    }

    pub fn term_at(&self, index: u64) -> Option<u64> {
        if let Some(offset) = index.checked_sub(self.evicted_to() + 1) {
            return Some(self.entries.get(usize::try_from(offset).ok()?)?.term);
        }
        if index <= self.base.index {
            return (index == self.base.index).then_some(self.base.term);
        }
        let earlier = self.evicted.partition_point(|last| last.index < index);
        Some(self.evicted[earlier].term)
    }

    /// Returns the entries `low..high`, which must be in memory. The limits apply after the first
    /// entry.
    pub fn slice(&self, low: u64, high: u64, max_bytes: u64, max_entries: usize) -> Vec<Entry> {
        let first = self.evicted_to() + 1;
        debug_assert!(first <= low && low <= high && high <= self.last() + 1);
        let from = (low - first) as usize;
        let to = (high - first) as usize;
        let entries = self.entries.range(from..to).take(max_entries.max(1));
        take_fitting(entries, max_bytes)
    }

    /// Returns the indexes of the conf changes in `low..=high`.
    pub fn conf_changes(&self, low: u64, high: u64) -> impl Iterator<Item = u64> {
        let earlier = self.conf_changes.partition_point(|index| *index < low);
        let later = self.conf_changes.range(earlier..).copied();
        later.take_while(move |index| *index <= high)
    }

    /// Returns whether any entry in `low..=high` is a conf change.
    pub fn has_conf_change(&self, low: u64, high: u64) -> bool {
        self.conf_changes(low, high).next().is_some()
    }

    /// Returns the conf changes in `low..=high` and the entry at `high`, without their data.
    ///
    /// `raft` cannot wait for evicted entries when it looks for conf changes before an election, or
    /// when it lists the committed entries in a Ready. It needs no more than this for either,
    /// because the core delivers committed entries itself.
    fn outline(&self, low: u64, high: u64) -> Vec<Entry> {
        let entry = |index, entry_type| Entry {
            entry_type,
            index,
            ..Entry::default()
        };
        let changes = self.conf_changes(low, high);
        let mut outline: Vec<_> = changes
            .map(|index| entry(index, EntryType::EntryConfChange))
            .collect();
        if outline.last().is_none_or(|last| last.index < high) {
            outline.push(entry(high, EntryType::EntryNormal));
        }
        outline
    }

    /// Appends entries, dropping what they overwrite.
    pub fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else { return };
        debug_assert!(
            first.index > self.evicted_to() && first.index <= self.last() + 1,
            "append is not contiguous with the log"
        );
        debug_assert!(
            self.term_at(first.index - 1) <= Some(first.term),
            "terms never decrease"
        );
        debug_assert!(entries.is_sorted_by(|a, b| a.index + 1 == b.index && a.term <= b.term));
        let keep = (first.index - self.evicted_to() - 1) as usize;
        for dropped in self.entries.drain(keep..) {
            self.bytes -= entry_size(&dropped);
        }
        let kept = self.conf_changes.partition_point(|at| *at < first.index);
        self.conf_changes.truncate(kept);
        for entry in &entries {
            self.bytes += entry_size(entry);
            if entry.entry_type != EntryType::EntryNormal {
                self.conf_changes.push_back(entry.index);
            }
        }
        self.entries.extend(entries);
    }

    /// Evicts the oldest entries until the rest fits into `max_bytes`, but none after `index`. The
    /// entries up to `index` must be committed and in the WAL.
    pub fn evict(&mut self, index: u64, max_bytes: usize) {
        while self.bytes > max_bytes
            && let Some(entry) = self.entries.pop_front_if(|entry| entry.index <= index)
        {
            self.bytes -= entry_size(&entry);
            let index = entry.index;
            let term = entry.term;
            self.evicted.pop_back_if(|last| last.term == term);
            self.evicted.push_back(Position { index, term });
        }
        debug_assert_eq!(self.entries.is_empty(), self.bytes == 0);
    }

    /// Drops entries up to and including `index`, which must be applied.
    pub fn compact(&mut self, index: u64) {
        let Some(term) = self.term_at(index) else {
            return;
        };
        self.evict(index, 0);
        self.evicted.retain(|last| last.index > index);
        self.conf_changes.retain(|at| *at > index);
        self.base = Position { index, term };
        debug_assert!(
            self.entries
                .front()
                .is_none_or(|next| next.index == self.evicted_to() + 1)
        );
    }

    /// Records that a snapshot at `index` can be offered to followers.
    pub fn set_snapshot(&mut self, index: u64, conf_state: ConfState) {
        if let Some(term) = self.term_at(index) {
            self.snapshot = Position { index, term };
            self.conf_state = conf_state;
        }
    }

    /// Restarts the log after a received snapshot.
    pub fn restore(&mut self, snapshot: &Snapshot) {
        let metadata = snapshot.get_metadata();
        self.base = Position {
            index: metadata.index,
            term: metadata.term,
        };
        self.snapshot = self.base;
        self.conf_state = metadata.get_conf_state().clone();
        self.evicted.clear();
        self.entries.clear();
        self.conf_changes.clear();
        self.bytes = 0;
    }
}

impl Storage for LogStorage {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(
            self.initial.clone(),
            self.conf_state.clone(),
        ))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low < self.first() {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.last() + 1 || low >= high {
            return Err(Error::Store(StorageError::Unavailable));
        }
        if !context.can_async() {
            return Ok(self.outline(low, high - 1));
        }
        let max_bytes = max_size.into().unwrap_or(u64::MAX);
        if !self.is_evicted(low) {
            return Ok(self.slice(low, high, max_bytes, usize::MAX));
        }
        match self.read_back.binary_search_by_key(&low, |it| it.index) {
            Ok(at) => Ok(take_fitting(self.read_back[at..].iter(), max_bytes)),
            Err(_) => Err(Error::Store(StorageError::LogTemporarilyUnavailable)),
        }
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index < self.base.index {
            return Err(Error::Store(StorageError::Compacted));
        }
        self.term_at(index)
            .ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    /// Returns only the metadata. The sender adds the state at the time of sending.
    fn snapshot(&self, request_index: u64, _to: u64) -> Result<Snapshot> {
        if self.snapshot.index == 0 || self.snapshot.index < request_index {
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.snapshot.index;
        metadata.term = self.snapshot.term;
        metadata.set_conf_state(self.conf_state.clone());
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(range: std::ops::RangeInclusive<u64>, term: u64, size: usize) -> Vec<Entry> {
        range
            .map(|index| Entry {
                index,
                term,
                data: vec![0; size].into(),
                ..Default::default()
            })
            .collect()
    }

    fn storage(size: usize) -> LogStorage {
        LogStorage::new(
            Position::default(),
            entries(1..=10, 1, size),
            HardState::default(),
            ConfState::default(),
        )
    }

    #[test]
    fn appended_entries_replace_the_tail_they_overlap() {
        let mut log = storage(4);
        log.append(entries(6..=7, 2, 4));
        assert_eq!((log.first(), log.last(), log.bytes()), (1, 7, 7 * 20));
        assert_eq!(log.term(5).unwrap(), 1);
        assert_eq!(log.term(6).unwrap(), 2);
        assert!(log.term(8).is_err());
    }

    #[test]
    fn the_term_of_the_last_compacted_entry_stays_known() {
        let mut log = storage(4);
        log.compact(4);
        assert_eq!((log.first(), log.last()), (5, 10));
        assert_eq!(log.term(4).unwrap(), 1);
        assert_eq!(log.term(3), Err(Error::Store(StorageError::Compacted)));
        log.compact(2);
        log.compact(99);
        assert_eq!(log.first(), 5);
        log.compact(10);
        assert_eq!((log.first(), log.last(), log.bytes()), (11, 10, 0));
    }

    #[test]
    fn evicted_entries_keep_their_terms_and_types() {
        let mut log = storage(84);
        let mut later = entries(5..=10, 3, 84);
        later[1].entry_type = EntryType::EntryConfChange;
        log.append(later);
        log.evict(8, 300);
        assert_eq!((log.first(), log.evicted_to(), log.last()), (1, 7, 10));
        log.evict(8, 0);
        assert_eq!((log.evicted_to(), log.bytes()), (8, 200));
        log.compact(2);
        let terms: Vec<_> = (1..=11).map(|at| log.term_at(at).unwrap_or(0)).collect();
        assert_eq!(terms, [0, 1, 1, 1, 3, 3, 3, 3, 3, 3, 0]);
        assert!(log.has_conf_change(6, 6) && !log.has_conf_change(7, 10));
        let outline: Vec<_> = log.outline(3, 9).iter().map(|it| it.index).collect();
        assert_eq!(outline, [6, 9]);
    }

    #[test]
    fn a_slice_has_at_least_one_entry() {
        let log = storage(84);
        assert_eq!(log.slice(2, 9, 0, usize::MAX).len(), 1);
        assert_eq!(log.slice(2, 9, 250, usize::MAX).len(), 2);
        assert_eq!(log.slice(2, 9, u64::MAX, 3).len(), 3);
        assert_eq!(log.slice(2, 9, u64::MAX, usize::MAX).len(), 7);
    }

    #[test]
    fn no_snapshot_is_offered_before_there_is_one() {
        let mut log = storage(1);
        assert!(log.snapshot(0, 2).is_err());
        log.set_snapshot(7, ConfState::default());
        assert_eq!(log.snapshot(0, 2).unwrap().get_metadata().index, 7);
    }
}
