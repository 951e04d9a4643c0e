//! The ledger of the file's space, which the quota's policy reads. The backend enforces no quota.

use std::sync::Arc;

use bbolt::{Additions, Room, Tail};

use crate::Bucket;
use crate::layers::Watermark;

/// The space of the file at one moment. Sizes are in bytes.
#[derive(Clone, Debug)]
pub struct FileUsage {
    /// See [`crate::Backend::size`].
    pub size: u64,
    /// See [`crate::Backend::size_in_use`].
    pub in_use: u64,
    /// The part of `in_use` that only readers of earlier states need.
    pub pinned: u64,
    /// Whether writes have grown the file to its quota or beyond. A file that was larger already has
    /// not been outgrown, and neither has one that only a compaction has grown.
    pub is_outgrown: bool,
    /// What completed entries add that the sizes do not show yet.
    pub uncommitted: Additions,
    /// What the file offers to the next commit.
    pub room: Arc<Room>,
}

impl FileUsage {
    /// Measures a file that has no open write transaction.
    pub(crate) fn of(db: &bbolt::Db, tail: Tail) -> Self {
        let page_size = u64::from(db.page_size());
        let free = db.free_runs();
        Self {
            size: db.size(),
            in_use: db.size_in_use(),
            pinned: db.stats().pending_pages * page_size,
            is_outgrown: false,
            uncommitted: Additions::default(),
            room: Arc::new(Room {
                page_size,
                free,
                tail,
            }),
        }
    }
}

/// Returns the end of the `key` bucket. If that is unreadable, the next commit fails anyway.
pub(crate) fn tail_of(db: &bbolt::Db) -> Tail {
    let read = || {
        let tx = db.read().ok()?;
        let bucket = tx.bucket(Bucket::Key.name().as_bytes()).ok()??;
        bucket.tail().ok()
    };
    read().unwrap_or_default()
}

/// The usage after the last commit, and what decides whether a commit has outgrown the quota.
#[derive(Debug)]
pub(crate) struct Ledger {
    /// Its `uncommitted` has only a commit that has left the layers, and is not measured yet.
    pub usage: FileUsage,
    /// The state that `usage` describes.
    measured: Watermark,
    /// The growth up to this state does not count.
    accepted: Watermark,
    /// Neither does the growth during a compaction, because writes must then be certain to fit.
    pub is_compacting: bool,
}

impl Ledger {
    pub fn new(usage: FileUsage) -> Self {
        Self {
            usage,
            measured: Watermark::default(),
            accepted: Watermark::default(),
            is_compacting: false,
        }
    }

    /// Replaces the sizes, and keeps the verdict on the growth.
    pub fn update(&mut self, usage: FileUsage) {
        self.usage = FileUsage {
            is_outgrown: self.usage.is_outgrown,
            ..usage
        };
    }

    /// Records the `usage` after the commit of the state `watermark`.
    pub fn committed(&mut self, watermark: Watermark, usage: FileUsage, quota: Option<u64>) {
        let has_writes = !self.usage.uncommitted.is_empty();
        let is_excused = self.is_compacting || !self.measured.covers(self.accepted);
        let has_grown = usage.size > self.usage.size;
        let is_full = quota.is_some_and(|quota| usage.size >= quota);
        if has_writes && has_grown && is_full && !is_excused {
            self.usage.is_outgrown = true;
        }
        self.measured = watermark;
        self.update(usage);
    }

    /// Accepts the present size, and also the growth by the changes up to `uncommitted`.
    pub fn accept(&mut self, uncommitted: Option<Watermark>) {
        self.usage.is_outgrown = false;
        self.accepted = uncommitted.unwrap_or(self.measured);
    }
}
