//! Backend configuration.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::Error;

/// Backend configuration.
#[derive(Clone)]
pub struct Config {
    /// Path of the database file. Its directory must exist.
    pub path: PathBuf,
    /// Number of pending changes that triggers a commit (`--backend-batch-limit`).
    pub batch_limit: usize,
    /// Age of the oldest pending change that triggers a commit (`--backend-batch-interval`).
    pub batch_interval: Duration,
    /// Memory limit for uncommitted changes, in bytes. While it is exceeded, the apply thread
    /// blocks at the end of each entry.
    pub max_pending_bytes: usize,
    /// Options for opening the file.
    pub bbolt: bbolt::Options,
    /// Receives notifications about background activity.
    pub observer: Option<Arc<dyn Observer>>,
}

impl Config {
    /// Returns etcd's default configuration for the database at `path`.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            batch_limit: 10_000,
            batch_interval: Duration::from_millis(100),
            max_pending_bytes: 128 << 20,
            bbolt: bbolt::Options::default(),
            observer: None,
        }
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("path", &self.path)
            .field("batch_limit", &self.batch_limit)
            .field("batch_interval", &self.batch_interval)
            .field("max_pending_bytes", &self.max_pending_bytes)
            .field("bbolt", &self.bbolt)
            .finish_non_exhaustive()
    }
}

/// Callbacks for background activity. They run on the backend's own threads and must return
/// quickly.
pub trait Observer: Send + Sync {
    /// Called after a durable commit, with its total duration and bbolt's breakdown.
    fn committed(&self, _took: Duration, _stats: &bbolt::CommitStats) {}
    /// Called after a successful defragmentation.
    fn defragmented(&self, _took: Duration) {}
    /// Called when a commit fails, which leaves the disk state unknown. Nothing is written
    /// afterwards, and the process must exit.
    fn fatal(&self, _error: &Error) {}
}
