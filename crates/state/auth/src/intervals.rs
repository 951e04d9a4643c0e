//! Key sets, represented as intervals.

use bytes::Bytes;

/// The end of an interval of keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum End {
    /// The exclusive upper bound.
    Before(Bytes),
    /// The interval has no upper bound.
    Open,
}

impl End {
    /// Returns whether `key` is below this bound.
    pub(crate) fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < end.as_ref(),
            Self::Open => true,
        }
    }
}

/// Returns whether a `range_end` means "no upper bound".
pub(crate) fn is_open(range_end: &[u8]) -> bool {
    range_end == [0]
}

/// Returns whether a range contains no key because its end is not above its start.
pub fn is_empty_range(key: &[u8], range_end: &[u8]) -> bool {
    !range_end.is_empty() && !is_open(range_end) && range_end <= key
}

/// A set of keys, stored as sorted intervals that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IntervalSet {
    intervals: Vec<(Bytes, End)>,
}

impl IntervalSet {
    /// Returns the union of (key, range end) pairs. A pair with an empty key, or with an end that
    /// is not above its key, covers nothing; only databases of old releases contain those.
    pub(crate) fn union<'a>(ranges: impl IntoIterator<Item = (&'a Bytes, &'a Bytes)>) -> Self {
        let mut all: Vec<(Bytes, End)> = ranges
            .into_iter()
            .map(|(key, range_end)| (key.clone(), end_of(key, range_end)))
            .filter(|(start, end)| !start.is_empty() && end.is_after(start))
            .collect();
        all.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let mut intervals: Vec<(Bytes, End)> = Vec::with_capacity(all.len());
        for (start, end) in all {
            match intervals.last_mut() {
                Some((_, last)) if touches(last, &start) => {
                    *last = std::mem::replace(last, End::Open).max(end);
                }
                _ => intervals.push((start, end)),
            }
        }
        intervals.shrink_to_fit();
        Self { intervals }
    }

    /// Returns the start and the exclusive end of each interval, in order.
    pub(crate) fn ranges(&self) -> Vec<(Bytes, Option<Bytes>)> {
        let range = |(start, end): &(Bytes, End)| match end {
            End::Before(end) => (start.clone(), Some(end.clone())),
            End::Open => (start.clone(), None),
        };
        self.intervals.iter().map(range).collect()
    }

    /// Returns whether the set contains the requested key or the whole requested range, which must
    /// not be empty.
    pub(crate) fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        let after = self
            .intervals
            .partition_point(|(start, _)| start.as_ref() <= key);
        let Some((_, end)) = after.checked_sub(1).and_then(|at| self.intervals.get(at)) else {
            return false;
        };
        if is_open(range_end) {
            return *end == End::Open;
        }
        let within = match end {
            End::Before(end) => range_end <= end.as_ref(),
            End::Open => true,
        };
        within && end.is_after(key)
    }
}

/// Returns the end of the interval that a key and a range end denote.
pub(crate) fn end_of(key: &Bytes, range_end: &Bytes) -> End {
    if is_open(range_end) {
        End::Open
    } else if range_end.is_empty() {
        End::Before([key.as_ref(), &[0]].concat().into())
    } else {
        End::Before(range_end.clone())
    }
}

/// Returns whether an interval that begins at `start` overlaps or adjoins one that ends at `end`.
fn touches(end: &End, start: &[u8]) -> bool {
    match end {
        End::Before(end) => start <= end.as_ref(),
        End::Open => true,
    }
}
