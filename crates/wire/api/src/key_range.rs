//! Key ranges in the notation of requests, and sets of such ranges.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

/// The keys that a request's `key` and `range_end` select. `K` holds borrowed or owned bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRange<K = Bytes> {
    /// The first key.
    pub key: K,
    /// Empty for `key` alone, one zero byte for no upper bound, and otherwise the exclusive end.
    pub end: K,
}

impl KeyRange {
    /// Returns the range of all keys.
    pub const fn everything() -> Self {
        Self {
            key: Bytes::new(),
            end: Bytes::from_static(b"\0"),
        }
    }
}

impl<K: AsRef<[u8]>> KeyRange<K> {
    /// Creates a range from a request's `key` and `range_end`.
    pub const fn new(key: K, end: K) -> Self {
        Self { key, end }
    }

    /// Borrows the key and the end.
    pub const fn as_ref(&self) -> KeyRange<&K> {
        KeyRange::new(&self.key, &self.end)
    }

    /// Returns the upper bound.
    pub fn upper(self) -> RangeEnd<K> {
        match self.end.as_ref() {
            [] => RangeEnd::Through(self.key),
            [0] => RangeEnd::Open,
            _ => RangeEnd::Before(self.end),
        }
    }

    /// Returns whether the range contains no key, because its end is not above its first key.
    pub fn is_empty(&self) -> bool {
        !self.as_ref().upper().is_after(self.key.as_ref())
    }

    /// Returns whether the range contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.key.as_ref() <= key && self.as_ref().upper().is_after(key)
    }

    /// Returns whether one range contains the `key` of the other. Unless one of them is empty, that
    /// means that they have a key in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.contains(other.key.as_ref()) || other.contains(self.key.as_ref())
    }
}

/// The upper bound of a range. Bounds compare by the keys that lie below them, so `Through("a")`
/// equals `Before("a\0")`.
#[derive(Clone, Copy, Debug)]
pub enum RangeEnd<K = Bytes> {
    /// An exclusive bound.
    Before(K),
    /// An inclusive bound.
    Through(K),
    /// No bound.
    Open,
}

impl<K> RangeEnd<K> {
    /// Borrows the bound's key.
    pub const fn as_ref(&self) -> RangeEnd<&K> {
        match self {
            Self::Before(key) => RangeEnd::Before(key),
            Self::Through(key) => RangeEnd::Through(key),
            Self::Open => RangeEnd::Open,
        }
    }

    /// Converts the bound's key.
    pub fn map<T>(self, convert: impl FnOnce(K) -> T) -> RangeEnd<T> {
        match self {
            Self::Before(key) => RangeEnd::Before(convert(key)),
            Self::Through(key) => RangeEnd::Through(convert(key)),
            Self::Open => RangeEnd::Open,
        }
    }
}

impl<K: AsRef<[u8]>> RangeEnd<K> {
    /// Returns whether `key` lies within this bound.
    pub fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < end.as_ref(),
            Self::Through(last) => key <= last.as_ref(),
            Self::Open => true,
        }
    }

    fn as_slice(&self) -> RangeEnd<&[u8]> {
        self.as_ref().map(K::as_ref)
    }
}

impl<K: AsRef<[u8]>> Ord for RangeEnd<K> {
    fn cmp(&self, other: &Self) -> Ordering {
        use RangeEnd::{Before, Open, Through};
        // The key that follows `last` is `last` with a zero byte appended.
        let successor_cmp = |last: &[u8], end: &[u8]| match end.strip_prefix(last) {
            Some(rest) => [0_u8].as_slice().cmp(rest),
            None => last.cmp(end),
        };
        match (self.as_slice(), other.as_slice()) {
            (Open, Open) => Ordering::Equal,
            (Open, _) => Ordering::Greater,
            (_, Open) => Ordering::Less,
            (Before(a), Before(b)) | (Through(a), Through(b)) => a.cmp(b),
            (Through(last), Before(end)) => successor_cmp(last, end),
            (Before(end), Through(last)) => successor_cmp(last, end).reverse(),
        }
    }
}

impl<K: AsRef<[u8]>> PartialOrd for RangeEnd<K> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<K: AsRef<[u8]>> PartialEq for RangeEnd<K> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<K: AsRef<[u8]>> Eq for RangeEnd<K> {}

/// A union of ranges, stored as intervals that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet<K: AsRef<[u8]> = Bytes>(BTreeMap<K, RangeEnd<K>>);

impl<K: AsRef<[u8]> + Borrow<[u8]> + Ord + Clone> KeySet<K> {
    /// Adds the keys of a range.
    pub fn insert(&mut self, range: KeyRange<K>) {
        if !range.is_empty() {
            self.insert_interval(range.key.clone(), range.upper());
        }
    }

    /// Adds the keys of another set.
    pub fn merge(&mut self, other: Self) {
        for (start, end) in other.0 {
            self.insert_interval(start, end);
        }
    }

    fn insert_interval(&mut self, mut start: K, mut end: RangeEnd<K>) {
        let reaches = |end: &RangeEnd<K>, key: &K| RangeEnd::Before(key.as_ref()) <= end.as_slice();
        if let Some((earlier, earlier_end)) = self.last_starting_by(start.as_ref())
            && reaches(earlier_end, &start)
        {
            start = earlier.clone();
        }
        while let Some((next, _)) = self.0.range::<K, _>(&start..).next()
            && reaches(&end, next)
            && let Some(absorbed) = self.0.remove::<K>(&next.clone())
        {
            end = end.max(absorbed);
        }
        self.0.insert(start, end);
    }

    fn last_starting_by(&self, key: &[u8]) -> Option<(&K, &RangeEnd<K>)> {
        let bounds = (Bound::Unbounded, Bound::Included(key));
        self.0.range::<[u8], _>(bounds).next_back()
    }

    /// Returns whether the set contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.covers(KeyRange::new(key, &[]))
    }

    /// Returns whether the set contains every key of `range`, as it does if `range` is empty.
    pub fn covers(&self, range: KeyRange<&[u8]>) -> bool {
        let interval = self.last_starting_by(range.key);
        interval.is_some_and(|(_, end)| range.upper() <= end.as_slice()) || range.is_empty()
    }

    /// Returns the first key and the upper bound of each interval, in ascending order.
    pub fn intervals(&self) -> impl Iterator<Item = (&K, &RangeEnd<K>)> {
        self.0.iter()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Range = KeyRange<Vec<u8>>;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(0..3_u8, 0..3)
    }

    fn range() -> impl Strategy<Value = Range> {
        (key(), key()).prop_map(|(key, end)| KeyRange { key, end })
    }

    /// Returns keys that distinguish all generated bounds: they are one byte longer.
    fn universe() -> Vec<Vec<u8>> {
        let digits = |n: u8| [n / 9, n / 3 % 3, n % 3];
        let prefixes = |n| (0..=3).map(move |len| digits(n)[..len].to_vec());
        (0..27).flat_map(prefixes).collect()
    }

    /// The definition in the documentation of `range_end`.
    fn selects(range: &Range, key: &[u8]) -> bool {
        match &range.end[..] {
            [] => range.key == key,
            [0] => *range.key <= *key,
            end => *range.key <= *key && key < end,
        }
    }

    #[test]
    fn only_a_single_zero_byte_means_no_upper_bound() {
        assert!(KeyRange::new("b", "\0").contains(b"\xff"));
        assert!(KeyRange::new("b", "\0\0").is_empty());
        assert!(KeyRange::everything().contains(b""));
    }

    proptest! {
        #[test]
        fn ranges_contain_the_keys_that_requests_select(a in range(), b in range()) {
            let keys = universe();
            prop_assert!(keys.iter().all(|key| a.contains(key) == selects(&a, key)));
            prop_assert_eq!(a.is_empty(), !keys.iter().any(|key| selects(&a, key)));
            if !a.is_empty() && !b.is_empty() {
                let is_shared = keys.iter().any(|key| selects(&a, key) && selects(&b, key));
                prop_assert_eq!(a.overlaps(&b), is_shared);
            }
        }

        #[test]
        fn ends_are_ordered_by_the_keys_below_them(a in range(), b in range()) {
            let a = a.upper();
            let b = b.upper();
            let keys = universe();
            let below = |end: &RangeEnd<Vec<u8>>| keys.iter().filter(|key| end.is_after(key)).count();
            prop_assert_eq!(a.cmp(&b), below(&a).cmp(&below(&b)));
        }

        #[test]
        fn sets_are_the_union_of_their_ranges(
            ranges in prop::collection::vec(range(), 0..8),
            asked in range(),
        ) {
            let mut halves = [KeySet::default(), KeySet::default()];
            for (number, range) in ranges.iter().enumerate() {
                halves[number % 2].insert(range.clone());
            }
            let [mut set, other] = halves;
            set.merge(other);
            let has = |key: &[u8]| ranges.iter().any(|range| selects(range, key));
            let keys = universe();
            prop_assert!(keys.iter().all(|key| set.contains(key) == has(key)));
            let is_covered = keys.iter().all(|key| !selects(&asked, key) || has(key));
            prop_assert_eq!(set.covers(KeyRange::new(&asked.key, &asked.end)), is_covered);
        }
    }
}
