//! Options for opening a database.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// Options for opening a database.
#[derive(Clone, Debug)]
pub struct Options {
    /// Opens the file read-only, with a shared lock.
    pub read_only: bool,
    /// Skips all syncs. A machine crash can then lose or corrupt all data.
    pub no_sync: bool,
    /// Does not persist the freelist, as in etcd. It is rebuilt at the next open.
    pub no_freelist_sync: bool,
    /// Minimum size of the mapping in bytes. A larger mapping avoids remapping as the file grows.
    pub initial_mmap: u64,
    /// A file of up to this size is read sequentially by several threads before
    /// [`crate::Db::scan`] visits its pages. It should fit into the page cache.
    pub max_prefetch_bytes: u64,
    /// A larger file is opened without [`crate::Db::scan`], so that the caller can read it during
    /// that scan.
    pub max_scan_at_open_bytes: u64,
    /// Makes [`crate::Db::scan`] use [checked reads](crate::ReadTx::with_checked_reads), which
    /// include all values.
    pub checks_scan: bool,
    /// Locks the mapped file in memory (`mlock`).
    pub mlock: bool,
    /// Page size of a new file in bytes, or 0 for the system's page size. An existing file keeps
    /// its own.
    pub page_size: u32,
    /// Never scans for free pages, so all changes are appended. This also skips validation: use it
    /// only for a few changes to a large file that is known to be intact.
    pub append_only: bool,
    /// Writes a large commit back to the disk in sequential chunks of this many bytes, instead of
    /// all at once at its sync. Syncs of other files on the same disk then wait for one chunk, not
    /// for the whole commit.
    pub writeback_chunk_bytes: Option<NonZeroUsize>,
    /// How long to wait for another process's lock on the file. `None` waits forever.
    pub lock_timeout: Option<Duration>,
    /// Ends the wait for the lock once it is set, as the timeout does.
    pub cancel_lock_wait: Option<Arc<AtomicBool>>,
    /// Fill factor (0.1 to 1.0) for pages that are split, unless a bucket sets its own.
    pub fill_percent: f64,
}

impl Options {
    /// Returns the size of the largest file that fits into the page cache with a wide margin. A
    /// larger file is read without read-ahead wherever its pages are scattered.
    pub fn max_cached_bytes(&self) -> u64 {
        self.max_prefetch_bytes / 2
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            read_only: false,
            no_sync: false,
            no_freelist_sync: true,
            initial_mmap: 0,
            max_prefetch_bytes: 0,
            max_scan_at_open_bytes: u64::MAX,
            checks_scan: false,
            mlock: false,
            page_size: 0,
            append_only: false,
            writeback_chunk_bytes: None,
            lock_timeout: None,
            cancel_lock_wait: None,
            fill_percent: 0.5,
        }
    }
}
