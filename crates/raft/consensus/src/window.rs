//! Apply window: backpressure between Raft and the apply thread.
//!
//! Committed entries beyond the limit stay in the log and are read from there later, so a slow
//! state machine uses no extra memory and never blocks Raft.

use std::collections::VecDeque;

/// The entries delivered to the apply thread and not yet applied.
#[derive(Debug)]
pub(crate) struct Window {
    /// Index of the last delivered entry.
    delivered: u64,
    /// Index of the last entry reported as applied.
    applied: u64,
    /// (last index, bytes, entries) per batch not yet applied.
    batches: VecDeque<(u64, usize, usize)>,
    bytes: usize,
    entries: usize,
    max_bytes: usize,
    max_entries: usize,
}

impl Window {
    pub fn new(applied: u64, max_bytes: usize, max_entries: usize) -> Self {
        let batches = VecDeque::new();
        Self {
            delivered: applied,
            applied,
            batches,
            bytes: 0,
            entries: 0,
            max_bytes,
            max_entries: max_entries.max(1),
        }
    }

    pub fn delivered(&self) -> u64 {
        self.delivered
    }

    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the room for the next batch as (bytes, entries), or `None` if the window is full. An
    /// empty window always has room.
    pub fn room(&self) -> Option<(u64, usize)> {
        if self.batches.is_empty() {
            return Some((self.max_bytes as u64, self.max_entries));
        }
        let bytes = self
            .max_bytes
            .checked_sub(self.bytes)
            .filter(|bytes| *bytes > 0)?;
        let entries = self
            .max_entries
            .checked_sub(self.entries)
            .filter(|entries| *entries > 0)?;
        Some((bytes as u64, entries))
    }

    /// Records a delivered batch.
    pub fn record_delivery(&mut self, last: u64, bytes: usize, entries: usize) {
        debug_assert!(last > self.delivered, "entry delivered twice");
        debug_assert!(entries > 0 && entries as u64 <= last - self.delivered);
        self.delivered = last;
        self.batches.push_back((last, bytes, entries));
        self.bytes += bytes;
        self.entries += entries;
    }

    /// Records that everything up to `index` is applied.
    pub fn finish(&mut self, index: u64) {
        self.applied = self.applied.max(index.min(self.delivered));
        while let Some((last, bytes, entries)) = self.batches.front().copied() {
            if last > self.applied {
                break;
            }
            self.batches.pop_front();
            self.bytes -= bytes;
            self.entries -= entries;
        }
        debug_assert_eq!(self.batches.is_empty(), self.applied == self.delivered);
        debug_assert!(!self.batches.is_empty() || (self.bytes, self.entries) == (0, 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_batch_is_always_allowed_and_further_ones_wait() {
        let mut window = Window::new(3, 100, 10);
        assert_eq!(window.room(), Some((100, 10)));
        window.record_delivery(5, 500, 2);
        assert_eq!(window.room(), None);
        window.finish(4);
        assert_eq!(window.room(), None);
        window.finish(9);
        assert_eq!(window.applied(), 5);
        assert_eq!(window.room(), Some((100, 10)));
        window.record_delivery(9, 40, 4);
        assert_eq!(window.room(), Some((60, 6)));
        window.record_delivery(15, 10, 6);
        assert_eq!(window.room(), None);
        window.finish(9);
        assert_eq!(window.room(), Some((90, 4)));
    }
}
