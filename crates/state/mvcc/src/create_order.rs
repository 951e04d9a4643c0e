//! Cache of ranges in the order of their keys' create revisions, which keeps lock queues linear.
//!
//! Every waiter of a lock or an election asks for the oldest key of a prefix, or for the newest one
//! below its own. A scan would visit all waiters each time. Writes do not maintain this cache: a read
//! brings its range up to date from the leaves that have changed since the previous read.

use std::collections::{BTreeSet, HashMap, VecDeque};

use primitives::Mutex;

use crate::index::{Entry, Leaves, Tree};
use crate::shortlist::Shortlist;
use crate::span::Span;
use crate::{RangeOptions, SortOrder, SortTarget, Store};

/// A range with fewer records is scanned.
const MIN_RECORDS: u64 = 128;
/// Maximum size of the cache, which is enough for about 50,000 waiters.
const MAX_BYTES: usize = 4 << 20;
/// The memory of a cached key in addition to its bytes.
const KEY_OVERHEAD_BYTES: usize = 48;
/// The memory of a cached range in addition to its keys.
const RANGE_OVERHEAD_BYTES: usize = 1024;
/// Maximum number of keys that a read takes from the cache.
const MAX_SELECTED_KEYS: usize = 16;
/// Maximum number of leaves that an update visits under the lock. Beyond it, the range is rebuilt.
const MAX_CHANGED_LEAVES: usize = 128;
/// Number of recently changed keys that a range remembers for readers that an update has overtaken.
const MAX_RECENT_KEYS: usize = 32;
/// A range that has not been read for this many revisions makes room for others.
const MAX_IDLE_REVISIONS: i64 = 10_000;

type Key = Box<[u8]>;

fn cost(key: &[u8]) -> usize {
    key.len() + KEY_OVERHEAD_BYTES
}

/// The keys of one range.
#[derive(Debug)]
struct Order {
    epoch: u64,
    at: i64,
    /// The keys that are live at revision `at`, with their create revisions.
    keys: BTreeSet<(i64, Key)>,
    /// Keys that may have been live before `at` although they are not in `keys`, each with a
    /// revision after which it has not changed. The list is complete from `valid_from` on.
    recent: VecDeque<(i64, Key)>,
    valid_from: i64,
    bytes: usize,
}

impl Order {
    /// Returns `None` if the range needs more than `room` bytes.
    fn build(index: &Tree, epoch: u64, span: Span<'_>, at: i64, room: usize) -> Option<Self> {
        let mut bytes = RANGE_OVERHEAD_BYTES + span.start.len() + span.end.map_or(0, <[u8]>::len);
        if index.usage(span).keys as usize * KEY_OVERHEAD_BYTES + bytes > room {
            return None;
        }
        let leaves = index.leaves_at(span, at, usize::MAX);
        let live = || {
            leaves
                .entries(span)
                .filter_map(|it| Some((it.at(at)?.create, it.key())))
        };
        bytes += live().map(|(_, key)| cost(key)).sum::<usize>();
        (bytes <= room).then(|| Self {
            epoch,
            at,
            keys: live().map(|(create, key)| (create, key.into())).collect(),
            recent: VecDeque::new(),
            valid_from: at,
            bytes,
        })
    }

    /// Advances to revision `at`, if that is later. Returns `false` if too much has changed.
    fn update(&mut self, index: &Tree, span: Span<'_>, at: i64) -> bool {
        let before = self.at;
        if at <= before {
            return true;
        }
        let Some(leaves) = index.leaves_changed_after(span, before, MAX_CHANGED_LEAVES) else {
            return false;
        };
        for entry in leaves.entries(span).filter(|it| it.head().main > before) {
            self.update_key(entry, at);
        }
        self.at = at;
        true
    }

    fn update_key(&mut self, entry: &Entry, at: i64) {
        let key = entry.key();
        let bytes = cost(entry.key());
        let [old, new] = [self.at, at].map(|at| entry.at(at).map(|meta| meta.create));
        if old == new && old.is_some() {
            return;
        }
        if old.is_some_and(|create| self.keys.remove(&(create, key.into()))) {
            self.bytes -= bytes;
        }
        if new.is_some_and(|create| self.keys.insert((create, key.into()))) {
            self.bytes += bytes;
        }
        if entry.usage().records > 1 {
            self.recent.push_back((at, key.into()));
            self.bytes += bytes;
        }
        if self.recent.len() > MAX_RECENT_KEYS
            && let Some((changed, key)) = self.recent.pop_front()
        {
            self.valid_from = changed;
            self.bytes -= cost(&key);
        }
    }

    /// Returns keys among which are the first `len` of a read at revision `at`, in key order.
    fn select(&self, at: i64, options: &RangeOptions, len: usize) -> Option<BTreeSet<&[u8]>> {
        let newest = match options.max_create_revision {
            0 => at,
            bound => bound.min(at),
        };
        let oldest = options.min_create_revision.min(newest + 1);
        let passing = self
            .keys
            .range((oldest, Key::default())..(newest + 1, Key::default()));
        let mut selected = BTreeSet::new();
        if options.sort_order == SortOrder::Descend {
            // The keys of one transaction stay in key order, so all of them are needed.
            let mut last = 0;
            for (create, key) in passing.rev().take(MAX_SELECTED_KEYS + 1) {
                if selected.len() >= len && *create != last {
                    break;
                }
                selected.insert(&key[..]);
                last = *create;
            }
        } else {
            selected.extend(passing.take(len).map(|(_, key)| &key[..]));
        }
        if selected.len() > MAX_SELECTED_KEYS || at < self.valid_from {
            return None;
        }
        let recent = self.recent.iter().rev();
        let overtaken = recent.take_while(|(changed, _)| *changed > at);
        selected.extend(overtaken.map(|(_, key)| &key[..]));
        Some(selected)
    }
}

/// The start and the end of a range.
type Bounds = (Key, Option<Key>);

fn bounds(span: Span<'_>) -> Bounds {
    (span.start.into(), span.end.map(Into::into))
}

#[derive(Debug, Default)]
pub(crate) struct Orders {
    by_range: HashMap<Bounds, Order>,
    bytes: usize,
}

impl Orders {
    fn take(&mut self, range: &Bounds) -> Option<Order> {
        let order = self.by_range.remove(range)?;
        self.bytes -= order.bytes;
        Some(order)
    }

    /// Adds a range if there is room. Returns the one that is left over, to be freed outside the lock.
    fn put(&mut self, range: Bounds, order: Order) -> Option<Order> {
        if self.bytes + order.bytes > MAX_BYTES {
            return Some(order);
        }
        let replaced = self.take(&range);
        self.bytes += order.bytes;
        self.by_range.insert(range, order);
        replaced
    }

    /// Removes the ranges of another epoch, and those that were last read before `revision`.
    fn take_stale(&mut self, epoch: u64, revision: i64) -> Vec<Order> {
        let is_stale = |_: &Bounds, order: &mut Order| order.epoch != epoch || order.at < revision;
        let stale = self.by_range.extract_if(is_stale).map(|(_, order)| order);
        let stale: Vec<_> = stale.collect();
        self.bytes -= stale.iter().map(|order| order.bytes).sum::<usize>();
        stale
    }
}

/// The ranges that are being read by create revision.
#[derive(Debug, Default)]
pub(crate) struct CreateOrders(Mutex<Orders>);

/// Returns the number of keys that a read needs, if their create revisions alone decide which.
fn keys_needed(shortlist: Shortlist<'_>) -> Option<(&RangeOptions, usize)> {
    let Shortlist::Best { options, len } = shortlist else {
        return None;
    };
    let is_served = options.sort_target == SortTarget::Create
        && (options.min_mod_revision, options.max_mod_revision) == (0, 0)
        && options.revision <= 0
        && len <= MAX_SELECTED_KEYS;
    is_served.then_some((options, len))
}

impl CreateOrders {
    /// Returns whether a read will find its keys by their create revisions, without a scan.
    pub fn serves(&self, span: Span<'_>, options: &RangeOptions) -> bool {
        keys_needed(Shortlist::new(options, || 0)).is_some()
            && self.0.lock().by_range.contains_key(&bounds(span))
    }

    /// Returns the few leaves that contain the shortlist of a read, or `None` if the span must be
    /// scanned. `index` must have been cloned at `epoch`, while revision `at` was readable.
    pub fn leaves(
        &self,
        store: &Store,
        index: &Tree,
        epoch: u64,
        span: Span<'_>,
        at: i64,
        shortlist: Shortlist<'_>,
    ) -> Option<Leaves> {
        let (options, len) = keys_needed(shortlist)?;
        if index.usage(span).records < MIN_RECORDS {
            return None;
        }
        let select =
            |order: &Order| Some(index.leaves_of(order.select(at, options, len)?.into_iter()));
        // A compaction removes the changes that an update would need.
        let range = bounds(span);
        let compacted = store.compact_revision();
        let mut orders = self.0.lock();
        let mut cached = orders.take(&range);
        let is_usable = |order: &mut Order| {
            order.epoch == epoch && order.at >= compacted && order.update(index, span, at)
        };
        if let Some(order) = cached.take_if(is_usable) {
            let leaves = select(&order);
            let left_over = orders.put(range, order);
            drop((orders, left_over));
            return leaves;
        }
        let stale = orders.take_stale(epoch, compacted.max(at - MAX_IDLE_REVISIONS));
        let room = MAX_BYTES - orders.bytes;
        drop((orders, cached, stale));
        let order = Order::build(index, epoch, span, at, room)?;
        let leaves = select(&order);
        let left_over = self.0.lock().put(range, order);
        drop(left_over);
        leaves
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Revision;
    use crate::index::Stamp;

    const ALL: Span<'static> = Span {
        start: b"",
        end: None,
    };

    /// Puts a missing key, and deletes or updates an existing one.
    fn change(index: &mut Tree, key: u32, revision: Revision, is_delete: bool) {
        let key = key.to_be_bytes();
        let stamp = Stamp::new(revision, 0);
        index.upsert(&key, &mut |entry| match entry {
            None => Some(Entry::new(&key, stamp)),
            Some(entry) => {
                if !(is_delete && entry.tombstone(stamp)) {
                    entry.put(stamp);
                }
                None
            }
        });
    }

    fn options(is_descending: bool, min: i64, max: i64) -> RangeOptions {
        RangeOptions {
            limit: 1,
            sort_order: [SortOrder::Ascend, SortOrder::Descend][usize::from(is_descending)],
            sort_target: SortTarget::Create,
            min_create_revision: min,
            max_create_revision: max,
            ..RangeOptions::default()
        }
    }

    fn shortlisted(leaves: &Leaves, at: i64, options: &RangeOptions) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let _ =
            Shortlist::new(options, || 0).visit(leaves, ALL, Revision::end_of(at), &mut |entry| {
                keys.push(entry.key().to_vec());
                std::ops::ControlFlow::Continue(())
            });
        keys
    }

    #[test]
    fn a_waiter_visits_few_leaves_however_long_its_queue_is() {
        let mut index = Tree::default();
        let mut order = Order::build(&index, 0, ALL, 1, MAX_BYTES).unwrap();
        for at in 2..10_000 {
            // Lease IDs are in no particular order.
            let key = (at as u32).wrapping_mul(0x9e37_79b9);
            change(&mut index, key, Revision::new(at, 0), false);
            assert!(index.leaves_changed_after(ALL, at - 1, 2).is_some());
            assert!(order.update(&index, ALL, at));
            let selected = order.select(at, &options(true, 0, at / 2), 2).unwrap();
            assert!(index.leaves_of(selected.into_iter()).len() <= 2);
        }
        assert!(Order::build(&index, 0, ALL, 10_000, order.bytes - 1).is_none());
        assert!(Order::build(&index, 0, ALL, 10_000, order.bytes).is_some());
    }

    #[test]
    fn only_idle_ranges_and_those_of_another_epoch_are_evicted() {
        let mut orders = Orders::default();
        for (name, epoch, at) in [("current", 2, 10), ("idle", 2, 9), ("earlier", 1, 10)] {
            let order = Order::build(&Tree::default(), epoch, ALL, at, MAX_BYTES).unwrap();
            assert!(orders.put((name.as_bytes().into(), None), order).is_none());
        }
        assert_eq!(orders.take_stale(2, 10).len(), 2);
        let current = (b"current".as_slice().into(), None);
        assert!(orders.take(&current).is_some());
        assert_eq!(orders.bytes, 0);
    }

    proptest! {
        /// A read may be at an earlier revision than the cache, as when another one has overtaken it.
        #[test]
        fn selects_what_a_scan_selects(
            steps in prop::collection::vec(
                (
                    prop::collection::vec((0..400_u32, any::<bool>()), 1..4),
                    prop::option::of((0..6_i64, any::<bool>(), -1..40_i64, -1..300_i64)),
                ),
                1..300,
            ),
        ) {
            let mut snapshots = vec![Tree::default()];
            let mut order = Order::build(&snapshots[0], 0, ALL, 1, MAX_BYTES).unwrap();
            for ((changes, read), current) in steps.into_iter().zip(2..) {
                let mut index = snapshots[snapshots.len() - 1].clone();
                for ((key, is_delete), sub) in changes.into_iter().zip(0..) {
                    change(&mut index, key, Revision::new(current, sub), is_delete);
                }
                snapshots.push(index);
                let Some((lag, is_descending, min, max)) = read else { continue };
                let at = (current - lag).max(1);
                // The index of a read may have a later transaction that is not visible yet.
                let index = &snapshots[(at - 1 + lag % 2).min(current - 1) as usize];
                prop_assert!(order.update(index, ALL, at));
                let options = options(is_descending, min, max);
                if let Some(keys) = order.select(at, &options, 2) {
                    let few = index.leaves_of(keys.into_iter());
                    let all = index.leaves(ALL, usize::MAX);
                    prop_assert_eq!(shortlisted(&few, at, &options), shortlisted(&all, at, &options));
                } else {
                    prop_assert!(at < order.at);
                }
            }
        }
    }
}
