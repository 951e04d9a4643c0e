//! Compaction observer, for metrics.

use std::time::Duration;

/// Receives compaction progress on the compaction thread. All methods do nothing by default.
pub trait Observer: Send + Sync + std::fmt::Debug {
    /// Called after the index has been compacted.
    fn index_compacted(&self, _took: Duration) {}
    /// Called after each batch, with the duration of its commit and the number of deleted records.
    fn step(&self, _took: Duration, _records: usize) {}
    /// Called when a compaction has finished.
    fn compacted(&self, _took: Duration) {}
}
