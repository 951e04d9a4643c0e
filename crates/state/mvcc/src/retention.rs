//! Previous pairs for watch responses that are sent in chunks.
//!
//! Such a response declares its length first and reads its pairs later, so they must outlive a
//! compaction in between. A compaction never waits for it: it keeps a view of the database from
//! before its deletions, for a limited time. Without a compaction, a slow response pins nothing.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use api::RawKv;
use backend::{Bucket, View};
use primitives::Mutex;

use crate::index::Stamp;
use crate::{Error, Revision, Store};

/// Maximum number of views. Each one pins pages of the file and uncommitted changes.
const MAX_VIEWS: usize = 2;
/// Number of calls of [`Store::expire_retained`] after which a view is dropped.
const MAX_AGE_TICKS: u32 = 60;
/// The same, counted from the view's last read.
const MAX_IDLE_TICKS: u32 = 15;

/// The position, checksum and size of a pair's record.
#[derive(Clone, Copy, Debug)]
pub struct Location(Stamp);

impl Location {
    /// Returns the location of a pair that was the first change of its transaction.
    pub fn of(pair: &RawKv) -> Self {
        let (revision, record) = (Revision::new(pair.mod_revision(), 0), pair.encoded());
        Self(Stamp::new(revision, crc32c::crc32c(record)).with_size(record.len()))
    }

    /// Returns the encoded length of the pair.
    pub fn size(self) -> usize {
        self.0.size() as usize
    }
}

/// The database as it was before a compaction.
#[derive(Debug)]
struct KeptView {
    view: View,
    /// The revisions that the compaction made unreadable.
    revisions: RangeInclusive<i64>,
    age: u32,
    idle: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Registry {
    /// The revisions that each [`Retention`] covers.
    wanted: HashMap<u64, RangeInclusive<i64>>,
    last_id: u64,
    views: Vec<KeptView>,
}

impl Registry {
    fn is_wanted(&self, revisions: &RangeInclusive<i64>) -> bool {
        let mut all = self.wanted.values();
        all.any(|wanted| wanted.start() <= revisions.end() && revisions.start() <= wanted.end())
    }
}

/// A store's retentions and the views that serve them.
pub(crate) type Retentions = Arc<Mutex<Registry>>;

/// A request to keep the pairs of some revisions readable. Dropping it withdraws the request.
#[derive(Debug)]
pub struct Retention {
    all: Retentions,
    id: u64,
}

impl Drop for Retention {
    fn drop(&mut self) {
        self.all.lock().wanted.remove(&self.id);
    }
}

impl Store {
    /// Returns where a key's pair at `revision` is, or `None` if the key did not exist then. This
    /// reads only the index, unless the record was corrupt when the index was built.
    pub fn locate(&self, key: &[u8], revision: i64) -> Result<Option<Location>, Error> {
        let Some(meta) = self.until_consistent(|| self.meta_at(key, revision).map(Some))? else {
            return Ok(None);
        };
        let size = match meta.size {
            0 => (self
                .try_kv_at(key, revision)?
                .map(|pair| pair.encoded().len()))
            .ok_or(Error::CorruptRecord(meta.modified))?,
            size => size as usize,
        };
        let stamp = Stamp::new(meta.modified, meta.checksum);
        Ok(Some(Location(stamp.with_size(size))))
    }

    /// Makes later compactions keep the pairs at these revisions for [`Store::retained_kv`].
    pub fn retain(&self, revisions: RangeInclusive<i64>) -> Retention {
        let mut registry = self.retentions.lock();
        registry.last_id += 1;
        let id = registry.last_id;
        registry.wanted.insert(id, revisions);
        let all = self.retentions.clone();
        Retention { all, id }
    }

    /// Returns a pair at a compacted revision, unless its retention has expired.
    pub fn retained_kv(&self, Location(stamp): Location) -> Option<RawKv> {
        let key = stamp.revision().key(false);
        let read = |view: View| {
            let record = view.get(Bucket::Key, key.as_ref()).ok()??;
            let checksum = stamp.checksum;
            (crc32c::crc32c(&record) == checksum).then(|| RawKv::from_encoded(record))
        };
        // The compaction keeps its view before it deletes anything, so this order misses nothing.
        let values = self.read().values();
        if let Some(pair) = read(values.view_until(stamp.revision())) {
            return Some(pair);
        }
        let touch = |kept: &mut KeptView| {
            kept.idle = 0;
            kept.view.clone()
        };
        let views: Vec<_> = self.retentions.lock().views.iter_mut().map(touch).collect();
        views.into_iter().find_map(read)
    }

    /// Drops the views that are no longer wanted, or that have been kept for too long. Drops all if
    /// `is_space_short`, because a view keeps freed pages from being reused. Meant to be called once
    /// per second.
    pub fn expire_retained(&self, is_space_short: impl FnOnce() -> bool) {
        let has_views = !self.retentions.lock().views.is_empty();
        let is_space_short = has_views && is_space_short();
        let mut registry = self.retentions.lock();
        let mut views = std::mem::take(&mut registry.views);
        let is_expired = |kept: &mut KeptView| {
            (kept.age, kept.idle) = (kept.age + 1, kept.idle + 1);
            is_space_short
                || kept.age > MAX_AGE_TICKS
                || kept.idle > MAX_IDLE_TICKS
                || !registry.is_wanted(&kept.revisions)
        };
        let expired: Vec<_> = views.extract_if(.., is_expired).collect();
        registry.views = views;
        // Dropping a view may free much memory, so the lock goes first.
        drop((registry, expired));
    }

    /// Keeps a view if a retention covers any of the revisions that a compaction is about to delete.
    pub(crate) fn keep_retained(&self, revisions: RangeInclusive<i64>) {
        let mut registry = self.retentions.lock();
        let mut views = std::mem::take(&mut registry.views);
        let is_unwanted = |kept: &mut KeptView| !registry.is_wanted(&kept.revisions);
        let unwanted: Vec<_> = views.extract_if(.., is_unwanted).collect();
        let is_needed = views.len() < MAX_VIEWS && registry.is_wanted(&revisions);
        registry.views = views;
        drop((registry, unwanted));
        if !is_needed {
            return;
        }
        let values = self.read().values();
        let view = values.view_until(Revision::new(*revisions.end() + 1, 0));
        self.retentions.lock().views.push(KeptView {
            view,
            revisions,
            age: 0,
            idle: 0,
        });
    }
}
