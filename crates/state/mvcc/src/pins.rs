//! The registry of readers that a compaction or a snapshot must not overtake.
//!
//! A read that waits for no client takes a [`Pin`], and a compaction waits for it. A response that is
//! read while it is sent takes a [`Hold`], which never delays anything. Before its records are removed,
//! a hold gets a view of the database that still has them. Backups register their views here too.
//!
//! A view keeps freed pages from being reused, so [`Space::objects_to`] limits all of them. The
//! [quota](crate::quota) also releases them as soon as a write or a compaction needs their pages.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::RawKv;
use backend::{Bucket, View};
use bytes::Bytes;
use primitives::Mutex;

use crate::compaction::Compaction;
use crate::deferred::Range;
use crate::index::Location;
use crate::marks::{Marks, Pin};
use crate::rows::{self, Row};
use crate::state::ValueSource;
use crate::{Error, PairCursor, Revision, Store, superseded};

/// Maximum number of bytes that a scan reads from one view of the database, which keeps freed pages
/// from being reused.
pub(crate) const MAX_BYTES_PER_VIEW: usize = 1 << 20;
/// How often a compaction that waits for readers checks for a stop request.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time for which a view may go unread while writers need the space.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30);
/// The room that a database without a quota is taken to have.
const ROOM_WITHOUT_QUOTA_BYTES: u64 = 2 << 30;
/// How many times their pool, which is a quarter of the memory budget, responses may hold before one
/// that needs more is ended. Otherwise the member could run out of memory.
const MAX_POOL_MULTIPLE: usize = 4;

/// The reason for releasing a view whose pages are needed.
pub(crate) const APPROACHING_QUOTA: &str = "the database is approaching its quota";

/// The space of the database at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Space {
    /// The time on a monotonic clock.
    pub now: Duration,
    /// The size of the database without its reusable pages, in bytes.
    pub in_use: u64,
    /// The quota in bytes, if there is one.
    pub quota: Option<u64>,
    /// Whether the NOSPACE alarm is active.
    pub has_alarm: bool,
    /// Whether the disk has less than its reserve free.
    pub is_disk_short: bool,
}

impl Space {
    /// Returns whether less than a tenth of the quota is left.
    pub fn is_nearly_full(self) -> bool {
        self.quota
            .is_some_and(|quota| self.in_use > quota - quota / 10)
    }

    /// Returns whether half of the room that was left at `before` bytes is used. During the alarm
    /// that costs no client a write, and the operator is compacting to make room.
    pub fn has_halved_room(self, before: u64) -> bool {
        let left = |quota: u64| quota.saturating_sub(before);
        let room = self.quota.map_or(ROOM_WITHOUT_QUOTA_BYTES, left);
        !self.has_alarm && self.in_use.saturating_sub(before) > room / 2
    }

    /// Returns why a view must be released, if it must.
    fn objects_to(self, pinned: &Pinned) -> Option<&'static str> {
        let is_short = self.has_alarm || self.is_disk_short || self.is_nearly_full();
        let idle = pinned
            .idle_since
            .map(|(_, since)| self.now.saturating_sub(since));
        if self.has_halved_room(pinned.in_use) {
            Some(APPROACHING_QUOTA)
        } else if self.is_disk_short && self.in_use > pinned.in_use {
            Some("the disk is nearly full")
        } else if is_short && idle >= Some(MAX_IDLE_TIME) {
            Some("the client does not read")
        } else {
            None
        }
    }
}

/// The number of reads from all holds of one response.
pub(crate) type Reads = Arc<AtomicU64>;

#[derive(Debug)]
struct Pinned {
    view: View,
    /// The bytes of the database that were in use when the view was pinned.
    in_use: u64,
    /// The number of reads at the last check, and when a check first saw that number.
    idle_since: Option<(u64, Duration)>,
    _counted: Arc<()>,
}

/// The source of a hold's records.
#[derive(Debug)]
enum Holding {
    Live,
    Pinned(Pinned),
    Released,
}

impl Holding {
    fn values(&self, store: &Store, epoch: u64) -> Result<ValueSource, Error> {
        match self {
            Self::Live => store.values(epoch).ok_or(Error::Closed),
            Self::Pinned(pinned) => Ok(ValueSource::Frozen(pinned.view.clone())),
            Self::Released => Err(Error::Closed),
        }
    }
}

#[derive(Debug)]
struct Slot {
    /// The oldest revision that the holder reads.
    oldest: i64,
    /// The epoch of the index that describes the records.
    epoch: u64,
    reads: Reads,
    /// The holder, if it also needs the index.
    range: Weak<Range>,
    /// Locked during a read, so that a compaction cannot begin in the middle of one.
    holding: Mutex<Holding>,
}

/// Keeps the records of some revisions readable until it is dropped, or until space runs short.
#[derive(Debug)]
pub struct Hold(Arc<Slot>);

impl Hold {
    /// Reads pairs that were [located](Store::locate) after this hold was taken. A corrupt record
    /// gives `None`.
    ///
    /// Fails with [`Error::Closed`] if the hold was released.
    pub fn read(&self, store: &Store, locations: &[Location]) -> Result<Vec<Option<RawKv>>, Error> {
        self.0.reads.fetch_add(1, Ordering::Relaxed);
        let mut rows: Vec<_> = locations.iter().copied().map(Row::at).collect();
        match self.load(store, &mut rows, locations.len()) {
            // A repair does not reach a pinned view.
            Err(_) if self.view().is_some() => Err(Error::Closed),
            Ok(_) | Err(Error::CorruptRecord(_)) => {
                Ok(rows.into_iter().map(|row| row.kv).collect())
            }
            Err(error) => Err(error),
        }
    }

    /// Reads the next part of a large pair. Fails with [`Error::Closed`] if the hold was released.
    pub fn read_part(&self, store: &Store, cursor: &mut PairCursor) -> Result<Bytes, Error> {
        self.0.reads.fetch_add(1, Ordering::Relaxed);
        let holding = self.0.holding.lock();
        let revision = cursor.location().0.revision();
        let view = holding.values(store, self.0.epoch)?.view_until(revision);
        let record = view.borrow(Bucket::Key, revision.plain_key().as_ref())?;
        let part = cursor.take(record.unwrap_or_default());
        part.ok_or(Error::CorruptRecord(revision))
    }

    /// Returns the pinned view, if there is one.
    pub fn view(&self) -> Option<View> {
        self.0.reads.fetch_add(1, Ordering::Relaxed);
        match &*self.0.holding.lock() {
            Holding::Pinned(pinned) => Some(pinned.view.clone()),
            Holding::Live | Holding::Released => None,
        }
    }

    /// Returns whether the hold has lost its view.
    pub fn is_released(&self) -> bool {
        matches!(*self.0.holding.lock(), Holding::Released)
    }

    /// Returns the source of the records. The caller must keep a compaction from beginning while it
    /// uses that.
    pub(crate) fn values(&self, store: &Store) -> Result<ValueSource, Error> {
        self.0.holding.lock().values(store, self.0.epoch)
    }

    /// Like [`rows::load`].
    pub(crate) fn load(
        &self,
        store: &Store,
        rows: &mut [Row],
        pairs: usize,
    ) -> Result<Vec<usize>, Error> {
        let holding = self.0.holding.lock();
        let epoch = self.0.epoch;
        let values = holding.values(store, epoch)?;
        let loaded = rows::load(store, epoch, &values, rows, pairs);
        let loaded = store.unless_replaced(loaded, &values, epoch)?;
        loaded.ok_or(Error::Closed)
    }
}

/// A list of holds. Those that were dropped are removed whenever it would have to grow.
#[derive(Debug, Default)]
struct Slots(Mutex<Vec<Weak<Slot>>>);

impl Slots {
    fn push(&self, slot: &Arc<Slot>) {
        let mut slots = self.0.lock();
        if slots.len() == slots.capacity() {
            slots.retain(|slot| slot.strong_count() > 0);
            let len = slots.len();
            slots.reserve(len);
        }
        slots.push(Arc::downgrade(slot));
    }

    fn all(&self) -> Vec<Arc<Slot>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

/// The pins and holds of a store.
#[derive(Debug, Default)]
pub struct Pins {
    /// The revisions that are being read outside the index lock.
    revisions: Marks,
    /// The number of commits that compactions have begun.
    commits: AtomicI64,
    /// For each view of a hash's scan, that number when the view was taken.
    scan_views: Marks,
    holds: Slots,
    /// The holds that have got a view.
    views: Slots,
    /// Has one more reference for each hold that still has its view.
    view_count: Arc<()>,
}

impl Pins {
    fn pinned(&self, view: View, in_use: u64) -> Holding {
        Holding::Pinned(Pinned {
            view,
            in_use,
            idle_since: None,
            _counted: Arc::clone(&self.view_count),
        })
    }

    /// Returns whether any hold has a view.
    pub(crate) fn has_views(&self) -> bool {
        Arc::strong_count(&self.view_count) > 1
    }

    /// Pins a revision. The caller must still hold the index lock (read or write) under which it
    /// found `revision` readable.
    pub(crate) fn pin(&self, revision: i64) -> Pin<'_> {
        self.revisions.pin(revision)
    }

    /// Makes a compaction's next commit wait for a view that is about to be taken.
    pub(crate) fn pin_scan_view(&self) -> Pin<'_> {
        self.scan_views.pin(self.commits.load(Ordering::SeqCst))
    }

    /// Blocks until no revision below `revision` is pinned. No new pin can appear there, because
    /// such reads are rejected as soon as the compaction is applied. Returns false after a stop request.
    pub(crate) fn wait_below(&self, revision: i64, queue: &Compaction) -> bool {
        wait_unless_stopped(&self.revisions, revision, queue)
    }

    /// Blocks until the present views of scans are gone, before a compaction's commit. A scan thus
    /// never keeps the pages of more than one such commit. Returns false after a stop request.
    pub(crate) fn wait_for_scan_views(&self, queue: &Compaction) -> bool {
        let begun = self.commits.fetch_add(1, Ordering::SeqCst) + 1;
        wait_unless_stopped(&self.scan_views, begun, queue)
    }

    /// Holds the revisions from `oldest` on, as far as they are not compacted yet.
    pub(crate) fn hold(&self, oldest: i64, epoch: u64, reads: Reads, range: Weak<Range>) -> Hold {
        let slot = Arc::new(Slot {
            oldest,
            epoch,
            reads,
            range,
            holding: Mutex::new(Holding::Live),
        });
        self.holds.push(&slot);
        Hold(slot)
    }

    /// Registers a view that was taken while `in_use` bytes of the database were in use.
    pub fn hold_view(&self, view: View, in_use: u64) -> Hold {
        let hold = self.hold(i64::MAX, 0, Reads::default(), Weak::new());
        *hold.0.holding.lock() = self.pinned(view, in_use);
        self.views.push(&hold.0);
        hold
    }

    /// Keeps the holds readable through a compaction at `revision`. No read below `revision` may be
    /// in progress.
    pub(crate) fn protect_below(&self, store: &Store, revision: i64) {
        let slots = self.below(store, revision);
        let needs_records = |slot: &&Arc<Slot>| {
            let range = slot.range.upgrade();
            range.is_none_or(|range| range.needs_records())
        };
        self.pin_views(store, slots.iter().filter(needs_records));
        let mut saved = superseded::Builder::default();
        let (slots, ranges): (Vec<_>, Vec<_>) = slots
            .iter()
            .filter_map(|slot| Some((slot, slot.range.upgrade()?)))
            .filter(|(_, range)| range.find_superseded(store, revision, &mut saved))
            .unzip();
        // The table has keys, but only the changed ones, and each only once.
        let lists: usize = ranges.iter().map(|range| range.detached_bytes()).sum();
        if saved.bytes() < lists && !is_out_of_memory(store) {
            // A later compaction or snapshot may detach even a range that needs no records now.
            self.pin_views(store, slots.into_iter());
            let table = saved.finish(&store.config.responses);
            for range in ranges {
                range.add_superseded(&table);
            }
        } else {
            drop(saved);
            self.detach(store, slots);
        }
    }

    /// Keeps the holds readable while the database and the index are replaced.
    pub(crate) fn detach_all(&self, store: &Store) {
        self.detach(store, self.below(store, i64::MAX).iter().collect());
    }

    /// Makes holds independent of the index and of the current database.
    fn detach(&self, store: &Store, slots: Vec<&Arc<Slot>>) {
        self.pin_views(store, slots.iter().copied());
        for range in slots.into_iter().filter_map(|slot| slot.range.upgrade()) {
            if is_out_of_memory(store) {
                range.abandon();
            } else {
                range.detach(store);
            }
        }
    }

    /// Returns the holds of the current index that need a revision below `revision`.
    fn below(&self, store: &Store, revision: i64) -> Vec<Arc<Slot>> {
        let mut slots = self.holds.all();
        let epoch = store.read().epoch;
        slots.retain(|slot| slot.oldest < revision && slot.epoch == epoch);
        slots
    }

    /// Gives a view of the current database to those of the holds that have none.
    fn pin_views<'s>(&self, store: &Store, slots: impl Iterator<Item = &'s Arc<Slot>>) {
        let mut slots = slots.peekable();
        if slots.peek().is_none() {
            return;
        }
        let state = store.read();
        let values = state.values();
        let backend = Arc::clone(&state.backend);
        drop(state);
        // Such a view does not count as a long read, so it postpones no defragmentation.
        let view = values.view_until(Revision::end_of(i64::MAX));
        for slot in slots {
            let mut holding = slot.holding.lock();
            if matches!(*holding, Holding::Live) {
                *holding = self.pinned(view.clone(), backend.size_in_use());
                drop(holding);
                self.views.push(slot);
            }
        }
    }

    /// Takes their views from all holds, and returns them. Waits for the reads in progress.
    pub(crate) fn release_all(&self) -> Vec<View> {
        let release = |slot: &Arc<Slot>| {
            let before = std::mem::replace(&mut *slot.holding.lock(), Holding::Released);
            match before {
                Holding::Pinned(pinned) => Some(pinned.view),
                Holding::Live | Holding::Released => None,
            }
        };
        self.views.all().iter().filter_map(release).collect()
    }

    /// Takes their views from the holds that `space` objects to, and returns them with the reasons.
    /// `space` is called only if there is a view.
    pub(crate) fn release(&self, space: impl FnOnce() -> Space) -> Vec<(View, &'static str)> {
        let slots = self.views.all();
        let Some(space) = (!slots.is_empty()).then(space) else {
            return Vec::new();
        };
        let release = |slot: &Arc<Slot>| {
            // A hold that is being read is checked the next time.
            let mut holding = slot.holding.try_lock()?;
            let Holding::Pinned(pinned) = &mut *holding else {
                return None;
            };
            let reads = slot.reads.load(Ordering::Relaxed);
            let unchanged = pinned.idle_since.filter(|(seen, _)| *seen == reads);
            pinned.idle_since = unchanged.or(Some((reads, space.now)));
            let released = (pinned.view.clone(), space.objects_to(pinned)?);
            *holding = Holding::Released;
            Some(released)
        };
        slots.iter().filter_map(release).collect()
    }
}

/// A hash can take minutes, which neither a stop nor the leader's snapshot must wait for.
fn wait_unless_stopped(marks: &Marks, mark: i64, queue: &Compaction) -> bool {
    while !marks.wait_below(mark, STOP_POLL_INTERVAL) {
        if !queue.pause(Duration::ZERO) {
            return false;
        }
    }
    true
}

fn is_out_of_memory(store: &Store) -> bool {
    let usage = store.config.responses.usage();
    usage.used > usage.limit.saturating_mul(MAX_POOL_MULTIPLE)
}
