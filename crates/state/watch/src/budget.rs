//! Accounting of the memory that streams retain beyond the event log.
//!
//! A revision counts once, however many streams refer to it. As the total grows, queues and history
//! batches shrink, so that each further stream that stalls costs less than the previous one. They
//! never shrink to nothing: a client that reads always makes progress.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use in_flight::{Charge, InFlight};
use primitives::Mutex;

use crate::revision::{Revision, RevisionData};

/// The bytes that a stream may queue however much the others retain.
pub(crate) const MIN_ALLOWANCE_BYTES: usize = 16 << 10;
/// Watch streams aim to retain at most this fraction of the pool.
const POOL_DIVISOR: usize = 4;
/// A stream may queue this fraction of what is left of that share.
const ALLOWANCE_DIVISOR: usize = 8;

/// The memory that the streams of one hub retain.
#[derive(Debug)]
pub(crate) struct Budget {
    pool: InFlight,
    retained: AtomicUsize,
    /// The retained revisions that exceed the minimum allowance, with their sizes.
    large: Mutex<LargeRevisions>,
}

#[derive(Debug, Default)]
struct LargeRevisions {
    by_revision: BTreeMap<i64, (Weak<RevisionData>, usize)>,
    /// The number of entries at which those of freed revisions are removed.
    prune_at: usize,
}

impl LargeRevisions {
    fn prune(&mut self) {
        self.by_revision
            .retain(|_, (entry, _)| entry.strong_count() > 0);
        self.prune_at = 2 * self.by_revision.len();
    }
}

impl Budget {
    pub fn new(pool: InFlight) -> Arc<Self> {
        Arc::new(Self {
            pool,
            retained: AtomicUsize::new(0),
            large: Mutex::default(),
        })
    }

    /// Returns the bytes that one stream may queue now.
    pub fn allowance(&self) -> usize {
        let share = self.pool.usage().limit / POOL_DIVISOR;
        let room = share.saturating_sub(self.retained.load(Ordering::Relaxed));
        (room / ALLOWANCE_DIVISOR).max(MIN_ALLOWANCE_BYTES)
    }

    /// Returns the size for the next batch of unsynced watchers, which is at most `max`.
    pub fn batch_bytes(&self, max: usize) -> usize {
        (self.allowance() / 2).max(MIN_ALLOWANCE_BYTES).min(max)
    }

    /// Counts `bytes` until the result is dropped.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Retained {
        self.retained.fetch_add(bytes, Ordering::Relaxed);
        Retained {
            budget: Arc::clone(self),
            charge: self.pool.charge(bytes),
        }
    }

    /// Drops a revision that is not in the event log. If streams still refer to it, it counts until
    /// the last of them has sent it.
    pub fn release(self: &Arc<Self>, entry: Revision) {
        let data = entry.into_data();
        if Arc::strong_count(&data) == 1 {
            return;
        }
        data.charge.get_or_init(|| self.charge(data.bytes));
        if data.bytes > MIN_ALLOWANCE_BYTES {
            let mut large = self.large.lock();
            if large.by_revision.len() >= large.prune_at {
                large.prune();
            }
            let entry = (Arc::downgrade(&data), data.bytes);
            large.by_revision.insert(data.revision, entry);
        }
    }

    /// Returns a large revision that a stream retains, so that others need not read their own copy.
    pub fn find(&self, revision: i64) -> Option<Revision> {
        let large = self.large.lock();
        let (entry, _) = large.by_revision.get(&revision)?;
        entry.upgrade().map(Revision::from_data)
    }

    /// Returns whether large revisions fill the pool, so that no further one may be read from the
    /// store. The largest does not count: one slow client must not hold up all others. In a full pool
    /// they get only their share, because its stalled holders are then evicted.
    pub fn is_exhausted(&self) -> bool {
        let divisor = if self.pool.is_full() { POOL_DIVISOR } else { 1 };
        let limit = self.pool.usage().limit / divisor;
        if self.retained.load(Ordering::Relaxed) <= limit {
            return false;
        }
        let mut large = self.large.lock();
        large.prune();
        let sizes = large.by_revision.values().map(|(_, bytes)| *bytes);
        let is_exhausted = sizes.clone().sum::<usize>() - sizes.max().unwrap_or(0) > limit;
        if is_exhausted {
            self.pool.record_shortage();
        }
        is_exhausted
    }
}

/// Bytes that count toward a [`Budget`] and its pool until they are dropped.
#[derive(Debug)]
pub(crate) struct Retained {
    budget: Arc<Budget>,
    charge: Charge,
}

impl Retained {
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Changes the size. Setting the same size touches no shared state.
    pub fn set(&mut self, bytes: usize) {
        let growth = bytes.wrapping_sub(self.charge.bytes());
        if growth != 0 {
            self.budget.retained.fetch_add(growth, Ordering::Relaxed);
            self.charge.set(bytes);
        }
    }
}

impl Drop for Retained {
    fn drop(&mut self) {
        self.set(0);
    }
}
