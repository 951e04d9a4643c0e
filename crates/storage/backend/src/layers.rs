//! Write buffers above the file: the current entry, the open batch and the sealed batches.

use std::sync::Arc;

use crate::layer::{Change, Key, Layer};
use crate::position::Position;
use crate::view::Frozen;
use crate::{Bucket, EntryWrites};

/// Maximum number of changes of one entry that are kept in a plain list. Beyond that, a tree is
/// faster.
const MAX_LIST_CHANGES: usize = 64;
/// Adjacent sealed batches are merged up to this many changes, so that frequent sealing does not
/// produce a long list of layers. Also bounds the time of a merge, which runs under the lock.
const MAX_MERGED_CHANGES: usize = 256;

/// Counts of completed Raft entries and background batches. Identifies the database state that
/// contains all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Watermark {
    pub entry: u64,
    pub background: u64,
}

impl Watermark {
    /// Returns a sum that orders batches: from one batch to the next, at least one counter grows
    /// and neither shrinks.
    fn total(self) -> u64 {
        self.entry + self.background
    }

    pub fn covers(self, other: Self) -> bool {
        self.entry >= other.entry && self.background >= other.background
    }

    pub fn max(self, other: Self) -> Self {
        Self {
            entry: self.entry.max(other.entry),
            background: self.background.max(other.background),
        }
    }
}

/// Immutable changes that are committed together. A batch either ends at an entry boundary and
/// carries that entry's position, or contains only background changes.
#[derive(Debug)]
pub(crate) struct Batch {
    pub layer: Layer,
    pub watermark: Watermark,
}

fn total_bytes(batches: &[Arc<Batch>]) -> usize {
    batches.iter().map(|batch| batch.layer.bytes()).sum()
}

/// Changes of the entry being applied. They are visible to lookups, but are not sealed until the
/// entry completes.
#[derive(Debug, Default)]
struct CurrentEntry {
    small: Vec<(Bucket, Key, Change)>,
    layer: Layer,
}

impl CurrentEntry {
    fn push(&mut self, bucket: Bucket, key: Key, change: Change) {
        self.small.push((bucket, key, change));
        if self.small.len() > MAX_LIST_CHANGES {
            self.spill();
        }
    }

    fn spill(&mut self) {
        for (bucket, key, change) in self.small.drain(..) {
            self.layer.insert(bucket, key, change);
        }
    }

    fn get(&self, bucket: Bucket, key: &[u8]) -> Option<&Change> {
        let recent = self
            .small
            .iter()
            .rev()
            .find(|(b, k, _)| *b == bucket && k[..] == *key);
        recent
            .map(|(_, _, change)| change)
            .or_else(|| self.layer.get(bucket, key))
    }
}

/// State after completing an entry or sealing. The caller acts on it after releasing the lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingState {
    /// Whether the batch limit was reached, which requires an immediate commit.
    pub full: bool,
    /// Uncommitted bytes.
    pub pending: usize,
    /// The current watermark.
    pub watermark: Watermark,
    /// Whether there is anything to commit other than the position.
    pub has_changes: bool,
}

#[derive(Debug)]
pub(crate) struct Layers {
    current: CurrentEntry,
    open: Layer,
    position: Option<Position>,
    /// Covers all completed entries and background batches.
    watermark: Watermark,
    /// The watermark of the most recently sealed batch.
    sealed: Watermark,
    /// Batches up to this watermark are being committed and must not be modified.
    taken: Watermark,
    frozen: Arc<Frozen>,
    frozen_bytes: usize,
    batch_limit: usize,
}

impl Layers {
    pub fn new(base: bbolt::ReadTx, position: Option<Position>, batch_limit: usize) -> Self {
        Self {
            current: CurrentEntry::default(),
            open: Layer::default(),
            position,
            watermark: Watermark::default(),
            sealed: Watermark::default(),
            taken: Watermark::default(),
            frozen: Arc::new(Frozen {
                batches: Vec::new(),
                base,
                position,
            }),
            frozen_bytes: 0,
            batch_limit: batch_limit.max(1),
        }
    }

    pub fn position(&self) -> Option<Position> {
        self.position
    }

    pub fn watermark(&self) -> Watermark {
        self.watermark
    }

    pub fn frozen(&self) -> &Arc<Frozen> {
        &self.frozen
    }

    /// Returns the number of uncommitted bytes.
    pub fn pending(&self) -> usize {
        self.frozen_bytes + self.open.bytes() + self.current.layer.bytes()
    }

    /// Returns what the uncommitted changes of completed entries add to the file.
    pub fn additions(&self) -> bbolt::Additions {
        let sealed = self.frozen.batches.iter().map(|batch| &batch.layer);
        sealed.chain([&self.open]).map(Layer::additions).sum()
    }

    pub fn push(&mut self, bucket: Bucket, key: Key, change: Change) {
        self.current.push(bucket, key, change);
    }

    /// Adds many changes to the current entry.
    pub fn push_layer(&mut self, layer: Layer) {
        self.current.spill();
        self.current.layer.absorb(layer);
    }

    /// Returns whether an incomplete entry has written changes.
    pub fn has_current_entry(&self) -> bool {
        !self.current.small.is_empty() || !self.current.layer.is_empty()
    }

    /// Returns the latest change of `key` in the current entry or the open batch.
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Option<&Change> {
        self.current
            .get(bucket, key)
            .or_else(|| self.open.get(bucket, key))
    }

    /// Returns the lowest key of `bucket` in the current entry or the open batch.
    pub fn first(&self, bucket: Bucket) -> Option<&[u8]> {
        let small = self.current.small.iter();
        let small = small
            .filter(|(b, ..)| *b == bucket)
            .map(|(_, key, _)| &key[..]);
        let large = [&self.current.layer, &self.open];
        let large = large.into_iter().filter_map(|layer| layer.first(bucket));
        small.chain(large).min()
    }

    /// Returns a copy of the current entry's changes in `[start, end)`.
    pub fn current_range(&self, bucket: Bucket, start: &[u8], end: Option<&[u8]>) -> Layer {
        let mut copy = Layer::default();
        for (key, change) in self.current.layer.range(bucket, start, end) {
            copy.insert(bucket, Key::from(key), change.clone());
        }
        for (b, key, change) in &self.current.small {
            if *b == bucket && key[..] >= *start && end.is_none_or(|end| key[..] < *end) {
                copy.insert(bucket, key.clone(), change.clone());
            }
        }
        copy
    }

    /// Summarizes the current entry's changes for a [`crate::Tap`].
    pub fn current_writes(&self) -> EntryWrites {
        let mut writes = EntryWrites::default();
        if !self.current.layer.is_empty() {
            for bucket in Bucket::ALL {
                let limit = if bucket == Bucket::Key { 1 } else { usize::MAX };
                for (key, change) in self.current.layer.bucket(bucket).iter().take(limit) {
                    writes.add(bucket, key, change.as_ref());
                }
            }
        }
        for (bucket, key, change) in &self.current.small {
            writes.add(*bucket, key, change.as_ref());
        }
        writes
    }

    /// Completes the current entry: moves its changes to the open batch and advances the position.
    pub fn end_entry(&mut self, position: Position) -> PendingState {
        let huge = !self.current.layer.is_empty();
        if huge {
            // Seal the changes of earlier entries with their own position before it advances.
            self.seal();
        }
        if self.position.is_none_or(|old| position.index > old.index) {
            self.position = Some(position);
        }
        self.watermark.entry += 1;
        if huge {
            // Moving a huge entry change by change would block readers for too long.
            self.current.spill();
            debug_assert!(
                self.open.is_empty(),
                "changes of earlier entries would be lost"
            );
            self.open = std::mem::take(&mut self.current.layer);
        } else {
            for (bucket, key, change) in self.current.small.drain(..) {
                self.open.insert(bucket, key, change);
            }
        }
        debug_assert!(!self.has_current_entry());
        debug_assert!(
            self.position
                .is_some_and(|stored| stored.index >= position.index)
        );
        let full = self.open.ops() >= self.batch_limit;
        if full {
            self.seal();
        }
        self.pending_state(full)
    }

    fn pending_state(&self, full: bool) -> PendingState {
        let has_changes = !self.frozen.batches.is_empty() || !self.open.is_empty();
        PendingState {
            full,
            pending: self.pending(),
            watermark: self.watermark,
            has_changes,
        }
    }

    /// Seals the open batch, unless it is empty.
    pub fn seal(&mut self) -> PendingState {
        self.seal_batch(false)
    }

    /// Seals the open batch, and even an empty one if entries have completed, so that the position
    /// reaches the file.
    fn seal_position(&mut self) -> PendingState {
        self.seal_batch(true)
    }

    fn seal_batch(&mut self, force_position: bool) -> PendingState {
        let advanced = self.watermark.entry != self.sealed.entry;
        if !self.open.is_empty() || (force_position && advanced) {
            let mut layer = std::mem::take(&mut self.open);
            self.add_position_records(&mut layer);
            self.freeze(Batch {
                layer,
                watermark: self.watermark,
            });
        }
        self.pending_state(false)
    }

    fn add_position_records(&self, layer: &mut Layer) {
        for (key, value) in self.position.into_iter().flat_map(Position::records) {
            layer.insert(Bucket::Meta, Key::from(key), Some(value));
        }
    }

    /// Adds a batch of changes that belong to no entry, on top of all earlier changes. The position
    /// is sealed first; otherwise a watermark that counts an entry could become durable before that
    /// entry's position.
    pub fn background(&mut self, layer: Layer) -> Watermark {
        self.seal_position();
        debug_assert!(self.open.is_empty() && self.sealed == self.watermark);
        self.watermark.background += 1;
        self.freeze(Batch {
            layer,
            watermark: self.watermark,
        });
        self.watermark
    }

    fn freeze(&mut self, batch: Batch) {
        debug_assert!(batch.watermark.covers(self.sealed) && batch.watermark != self.sealed);
        debug_assert!(
            self.position.map(|it| it.index) >= self.frozen.position.map(|it| it.index),
            "the consistent index regresses"
        );
        self.frozen_bytes += batch.layer.bytes();
        self.sealed = batch.watermark;
        let mut batches = self.frozen.batches.clone();
        match batches.last_mut() {
            Some(last) if self.mergeable(last, &batch) => {
                let mut layer = last.layer.clone();
                layer.absorb(batch.layer);
                *last = Arc::new(Batch {
                    layer,
                    watermark: batch.watermark,
                });
            }
            _ => batches.push(Arc::new(batch)),
        }
        debug_assert_eq!(self.frozen_bytes, total_bytes(&batches));
        let base = self.frozen.base.clone();
        self.frozen = Arc::new(Frozen {
            batches,
            base,
            position: self.position,
        });
    }

    fn mergeable(&self, last: &Batch, next: &Batch) -> bool {
        last.watermark.total() > self.taken.total()
            && last.layer.ops() + next.layer.ops() <= MAX_MERGED_CHANGES
    }

    /// Seals the open batch and returns all uncommitted batches. They stay visible and unchanged
    /// until [`Layers::committed`] is called.
    pub fn take(&mut self, force_position: bool) -> (Arc<Frozen>, Watermark) {
        self.seal_batch(force_position);
        debug_assert!(self.open.is_empty());
        debug_assert!(self.watermark.covers(self.sealed) && self.sealed.covers(self.taken));
        self.taken = self.sealed.max(self.taken);
        (self.frozen.clone(), self.taken)
    }

    /// Records that `base` contains everything up to `watermark`. Returns the previous state, which
    /// the caller drops outside the lock.
    pub fn committed(&mut self, watermark: Watermark, base: bbolt::ReadTx) -> Arc<Frozen> {
        debug_assert!(
            self.taken.covers(watermark),
            "only batches that were taken are committed"
        );
        let batches: Vec<_> = self
            .frozen
            .batches
            .iter()
            .filter(|batch| !watermark.covers(batch.watermark))
            .cloned()
            .collect();
        debug_assert!(
            batches
                .iter()
                .all(|batch| batch.watermark.covers(watermark))
        );
        self.frozen_bytes = total_bytes(&batches);
        let next = Arc::new(Frozen {
            batches,
            base,
            position: self.frozen.position,
        });
        std::mem::replace(&mut self.frozen, next)
    }

    /// Switches to another file with the same content, and returns the previous state.
    pub fn rebase(&mut self, base: bbolt::ReadTx) -> Arc<Frozen> {
        let next = Arc::new(Frozen {
            batches: self.frozen.batches.clone(),
            base,
            position: self.frozen.position,
        });
        std::mem::replace(&mut self.frozen, next)
    }

    /// Returns whether all sealed batches are committed. Only the commit thread removes batches,
    /// and it holds the store lock while doing so.
    pub fn is_fully_committed(&self) -> bool {
        self.frozen.batches.is_empty()
    }

    /// Switches to a file with different content and discards all pending changes. Returns the
    /// previous state, which the caller drops outside the lock, and the watermark that now counts
    /// as committed.
    pub fn replace(
        &mut self,
        base: bbolt::ReadTx,
        position: Option<Position>,
    ) -> (Arc<Frozen>, Watermark) {
        self.current = CurrentEntry::default();
        self.open = Layer::default();
        self.position = position;
        self.sealed = self.watermark;
        self.taken = self.watermark;
        self.frozen_bytes = 0;
        let next = Arc::new(Frozen {
            batches: Vec::new(),
            base,
            position,
        });
        (std::mem::replace(&mut self.frozen, next), self.watermark)
    }
}
