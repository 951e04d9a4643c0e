//! Cache of range counts at past revisions, which keeps the cost of a paginated list linear.
//!
//! Each page reports the number of keys from its start to the end of the list. That is the count of
//! the previous page minus the keys between the two starts. A descending list moves its end.
//!
//! The keys of a visible revision never change, whatever is written or compacted later, so an entry
//! cannot become stale. Only a replaced database can differ, and it has another epoch.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;

use primitives::Mutex;

use crate::index::{Count, Tree};
use crate::span::Span;

/// Maximum number of entries. Each list in progress needs one.
const MAX_ENTRIES: usize = 256;
/// Maximum total length of the two keys of an entry, in bytes.
const MAX_KEY_BYTES: usize = 8 << 10;
/// A count that scans fewer index leaves than this is not worth an entry.
const MIN_SCANNED_LEAVES: usize = 4;

/// The number of keys from `start` to `end` at revision `at`.
#[derive(Debug)]
struct Counted {
    epoch: u64,
    at: i64,
    start: Box<[u8]>,
    end: Option<Box<[u8]>>,
    keys: usize,
}

impl Counted {
    /// Returns whether `span` is this range, shortened at one end at most.
    fn precedes(&self, span: Span<'_>) -> bool {
        let end = self.end.as_deref();
        let ends_later = span
            .end
            .is_some_and(|page| end.is_none_or(|end| page < end));
        (end == span.end && *self.start <= *span.start)
            || (ends_later && *self.start == *span.start)
    }

    /// Returns the part of this range that lies outside a span that it precedes.
    fn outside<'k>(&'k self, span: Span<'k>) -> Span<'k> {
        let end = self.end.as_deref();
        match span.end {
            Some(start) if span.end != end => Span { start, end },
            _ => Span {
                start: &self.start,
                end: Some(span.start),
            },
        }
    }
}

/// Recent counts, oldest first.
#[derive(Debug, Default)]
pub(crate) struct CountCache(Mutex<VecDeque<Arc<Counted>>>);

impl CountCache {
    /// Counts the keys of a span like [`Tree::count`]. `index` must have been cloned at `epoch`,
    /// while revision `at` was readable.
    pub fn count(&self, index: &Tree, epoch: u64, span: Span<'_>, at: i64) -> Count {
        let key_bytes = span.start.len() + span.end.map_or(0, <[u8]>::len);
        if !index.resized_after(at) || span.is_empty() || key_bytes > MAX_KEY_BYTES {
            return index.count(span, at);
        }
        let previous = self.previous_page(epoch, span, at);
        let count = if let Some(previous) = &previous {
            let passed = index.count(previous.outside(span), at);
            Count {
                keys: previous.keys - passed.keys,
                ..passed
            }
        } else {
            index.count(span, at)
        };
        if previous.is_some() || count.leaves >= MIN_SCANNED_LEAVES {
            let counted = Counted {
                epoch,
                at,
                start: span.start.into(),
                end: span.end.map(Into::into),
                keys: count.keys,
            };
            self.replace(previous.as_ref(), Arc::new(counted));
        }
        count
    }

    /// Returns the entry with the smallest range that contains the span and shares an end with it.
    fn previous_page(&self, epoch: u64, span: Span<'_>, at: i64) -> Option<Arc<Counted>> {
        self.0
            .lock()
            .iter()
            .filter(|entry| entry.at == at && entry.epoch == epoch && entry.precedes(span))
            .max_by_key(|entry| (entry.end.as_ref().map(Reverse), &entry.start))
            .cloned()
    }

    /// Adds an entry in place of the previous page's, so that a long list evicts no other list.
    fn replace(&self, previous: Option<&Arc<Counted>>, counted: Arc<Counted>) {
        let mut entries = self.0.lock();
        if let Some(previous) = previous {
            entries.retain(|entry| !Arc::ptr_eq(entry, previous));
        }
        if entries.len() >= MAX_ENTRIES {
            entries.pop_front();
        }
        entries.push_back(counted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Revision;
    use crate::index::{Entry, Stamp};

    /// Returns an index with `keys` keys at revision 2, a tenth of which are deleted at revision 3.
    fn index(keys: u32) -> Tree {
        let stamp = |main| Stamp::new(Revision::new(main, 0), 0);
        Tree::from_sorted((0..keys).map(|key| {
            let mut entry = Entry::new(&key.to_be_bytes(), stamp(2));
            if key % 10 == 0 {
                entry.tombstone(stamp(3));
            }
            entry
        }))
    }

    fn from(start: &[u8]) -> Span<'_> {
        Span { start, end: None }
    }

    /// Returns the number of leaves that three interleaved lists of the same range scan.
    fn leaves_for_lists(keys: u32) -> usize {
        let index = index(keys);
        let cache = CountCache::default();
        let mut leaves = 0;
        for page in 0..keys / 500 {
            for first in [page * 500, page * 300, page * 100] {
                let count = cache.count(&index, 0, from(&first.to_be_bytes()), 2);
                assert_eq!(count.keys, (keys - first) as usize);
                leaves += count.leaves;
            }
        }
        assert!(cache.0.lock().len() <= 3);
        leaves
    }

    #[test]
    fn the_cost_of_paging_is_linear() {
        assert!(leaves_for_lists(100_000) <= 12 * leaves_for_lists(10_000));
    }

    #[test]
    fn the_cost_of_paging_backwards_is_linear() {
        let leaves_for_list = |keys: u32| {
            let index = index(keys);
            let cache = CountCache::default();
            let mut leaves = cache.count(&index, 0, from(b""), 2).leaves;
            for left in (500..keys).step_by(500).rev() {
                let end = left.to_be_bytes();
                let page = Span {
                    start: b"",
                    end: Some(&end),
                };
                let count = cache.count(&index, 0, page, 2);
                assert_eq!(count.keys, left as usize);
                leaves += count.leaves;
            }
            leaves
        };
        assert!(leaves_for_list(100_000) <= 12 * leaves_for_list(10_000));
    }

    proptest::proptest! {
        #[test]
        fn cached_counts_are_exact(spans in proptest::collection::vec((0..5_u32, 0..7_u32), 0..30)) {
            let index = index(1500);
            let cache = CountCache::default();
            for (start, end) in spans {
                let keys = [start, end].map(|key| (key * 300).to_be_bytes());
                let span = Span { start: &keys[0], end: (end > 0).then_some(&keys[1]) };
                assert_eq!(cache.count(&index, 0, span, 2).keys, index.count(span, 2).keys);
            }
        }
    }

    #[test]
    fn a_replaced_database_is_counted_again() {
        let cache = CountCache::default();
        assert_eq!(cache.count(&index(1000), 0, from(b""), 2).keys, 1000);
        assert_eq!(cache.count(&index(2000), 1, from(b""), 2).keys, 2000);
    }

    #[test]
    fn the_cache_is_bounded() {
        let index = index(1000);
        let cache = CountCache::default();
        cache.count(&index, 0, from(&[0; MAX_KEY_BYTES + 1]), 2);
        assert!(cache.0.lock().is_empty());
        for epoch in 0..2 * MAX_ENTRIES as u64 {
            cache.count(&index, epoch, from(b""), 2);
        }
        assert_eq!(cache.0.lock().len(), MAX_ENTRIES);
    }
}
