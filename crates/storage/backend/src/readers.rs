//! Tracking of readers that may keep the database file open for long.
//!
//! A file that a defragmentation has replaced occupies the disk until its last reader finishes.

use std::sync::Arc;

/// Counts the [`LongRead`]s of a backend.
#[derive(Debug, Default)]
pub(crate) struct LongReaders(Arc<()>);

/// Counts a reader until it and all its clones are dropped.
#[derive(Clone, Debug)]
pub(crate) struct LongRead {
    _count: Arc<()>,
}

impl LongReaders {
    /// Registers a reader. It must pin its state only afterwards, so that a thread that holds the
    /// lock of the layers sees every reader of the current file.
    pub fn begin(&self) -> LongRead {
        LongRead {
            _count: Arc::clone(&self.0),
        }
    }

    pub fn any(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}
