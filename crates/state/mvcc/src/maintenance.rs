//! The operations that change a store outside the Raft log.

use std::sync::Arc;

use backend::{Bucket, Op, View};
use bytes::Bytes;

use crate::corrupt::is_indexed;
use crate::{CorruptRecord, Error, EventSink, Space, Store};

/// The member's handle for the upkeep of its store. Only the [`Writer`](crate::Writer) hands it out,
/// so a holder of the [`Store`] can only read.
#[derive(Clone, Debug)]
pub struct Maintenance(pub(crate) Arc<Store>);

impl Maintenance {
    /// Returns the store.
    pub const fn store(&self) -> &Arc<Store> {
        &self.0
    }

    /// Sets the receiver of all future events. Only the first call has an effect.
    pub fn set_sink(&self, sink: Arc<dyn EventSink>) {
        let _ = self.0.sink.set(sink);
    }

    /// Sets the listener that is called when a read finds a new corrupt record. The caller becomes
    /// responsible for repairs. Only the first call has an effect.
    pub fn on_corruption(&self, listener: impl Fn() + Send + Sync + 'static) {
        let _ = self.0.corrupt.listener.set(Box::new(listener));
    }

    /// Ends the first repair attempt for these records: reads that need one of them fail without
    /// waiting from now on.
    pub fn mark_unrepaired(&self, records: &[CorruptRecord]) {
        self.0.corrupt.mark_overdue(records);
    }

    /// Replaces a corrupt record by `copy` and waits until that is durable. Returns false and changes
    /// nothing if the copy does not match the index's checksum, or if the record is repaired or
    /// compacted already.
    pub fn repair(&self, record: &CorruptRecord, copy: Bytes) -> Result<bool, Error> {
        if !record.matches(&copy) || !self.0.corruption().contains(record) {
            return Ok(false);
        }
        // A compaction removes a change from the index before it deletes the record. Under the index
        // lock, this write therefore either precedes the deletion or does not happen.
        let state = self.0.read();
        if state.frozen.is_some() || !is_indexed(&state.tree, record) {
            return Ok(false);
        }
        let written = state.backend.background(vec![Op::Put {
            bucket: Bucket::Key,
            key: record.position.clone(),
            value: copy,
        }]);
        drop(state);
        written.wait()?;
        Ok(self.0.corrupt.remove(record))
    }

    /// Takes their views from the [holds](crate::Hold) that cost too much of the space, and returns
    /// them with the reasons. Dropping the last view of a replaced file unmaps it, which can be slow.
    /// Meant to be called from a timer.
    pub fn release_views(&self, space: impl FnOnce() -> Space) -> Vec<(View, &'static str)> {
        self.0.pins.release(space)
    }

    /// Moves the CLOCK hand over `fraction` (0 to 1) of the keys, to evict unused values even if
    /// the cache is within its budget. Meant to be called from a timer: a value that is used once
    /// per full sweep stays cached.
    pub fn age_values(&self, fraction: f64) {
        let mut evicted = Vec::new();
        let wants_previous = self.0.sink().is_some_and(|sink| sink.wants_previous());
        let keeps_writes = wants_previous && !self.0.backend().fits_in_page_cache();
        let mut state = self.0.write();
        state.cache.keeps_writes = keeps_writes;
        if keeps_writes {
            return;
        }
        state.cache.due = state.cache.due.min(0.0) + fraction * state.tree.live() as f64;
        while state.cache.due > 0.0 && state.cache.is_worth_sweeping() {
            let passed = state.move_hand(&mut |value| evicted.push(value));
            state.cache.due -= passed.max(1) as f64;
            let old = evicted
                .first()
                .map(|kv| state.tree.relocate(kv.key_slice()));
            // Free the memory outside the lock, so that other threads can take it.
            drop(state);
            drop(old);
            evicted.clear();
            state = self.0.write();
        }
    }
}
