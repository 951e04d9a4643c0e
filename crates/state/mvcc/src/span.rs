//! Key ranges in the notation of etcd's requests.

/// A key range from `start` (inclusive) to `end` (exclusive, or unbounded if `None`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span<'a> {
    pub start: &'a [u8],
    pub end: Option<&'a [u8]>,
}

/// The keys selected by a request's `key` and `range_end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keys<'a> {
    /// One key.
    One(&'a [u8]),
    /// All keys of a span.
    Span(Span<'a>),
}

impl<'a> Keys<'a> {
    /// Interprets a range: an empty `end` selects `key` alone, and a single zero byte selects all
    /// keys from `key` on.
    pub fn new(key: &'a [u8], end: &'a [u8]) -> Self {
        match end {
            b"" => Self::One(key),
            b"\0" => Self::Span(Span {
                start: key,
                end: None,
            }),
            _ => Self::Span(Span {
                start: key,
                end: Some(end),
            }),
        }
    }

    /// Calls `read` with the span that contains exactly these keys.
    pub fn with_span<T>(self, read: impl FnOnce(Span<'_>) -> T) -> T {
        match self {
            Self::One(start) => read(Span {
                start,
                end: Some(&[start, &[0][..]].concat()),
            }),
            Self::Span(span) => read(span),
        }
    }
}

impl Span<'_> {
    /// Returns whether the span cannot contain any key.
    pub fn is_empty(&self) -> bool {
        self.end.is_some_and(|end| end <= self.start)
    }

    /// Returns whether `key` is below the span's end.
    pub fn before_end(&self, key: &[u8]) -> bool {
        self.end.is_none_or(|end| key < end)
    }
}
