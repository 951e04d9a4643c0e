//! Spans: the half-open intervals in which the index is searched.

use api::{KeyRange, RangeEnd};

/// The keys from `start` (inclusive) to `end` (exclusive, or unbounded if `None`). Unlike in a
/// request's [`KeyRange`], no value of `end` is special, so a span can be cut at any key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span<'a> {
    pub start: &'a [u8],
    pub end: Option<&'a [u8]>,
}

impl<'a> Span<'a> {
    /// Returns the span of a request's range, or `None` if that selects a single key.
    pub fn of(range: KeyRange<&'a [u8]>) -> Option<Self> {
        let end = match range.upper() {
            RangeEnd::Through(_) => return None,
            RangeEnd::Before(end) => Some(end),
            RangeEnd::Open => None,
        };
        Some(Self {
            start: range.key,
            end,
        })
    }

    /// Returns whether the span cannot contain any key.
    pub fn is_empty(&self) -> bool {
        self.end.is_some_and(|end| end <= self.start)
    }

    /// Returns whether `key` is below the span's end.
    pub fn before_end(&self, key: &[u8]) -> bool {
        self.end.is_none_or(|end| key < end)
    }
}

/// Calls `read` with the span that contains exactly the keys of `range`, even if that is only one.
pub(crate) fn with_span<T>(range: KeyRange<&[u8]>, read: impl FnOnce(Span<'_>) -> T) -> T {
    match Span::of(range) {
        Some(span) => read(span),
        None => read(Span {
            start: range.key,
            end: Some(&[range.key, &[0]].concat()),
        }),
    }
}
