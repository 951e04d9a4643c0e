//! Access as a set: what a user may read, write and administer.

use std::ops::Range;

/// A kind of access.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Read,
    Write,
    Admin,
}

/// A position between two keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Bound<'a> {
    Key { key: &'a [u8], is_after: bool },
    End,
}

/// A key range with its kind of access. The kinds follow each other on one axis.
pub(crate) type Span<'a> = Range<(Kind, Bound<'a>)>;

/// The access of the root role.
pub(crate) const EVERYTHING: Span<'_> = (Kind::Read, before(b""))..(Kind::Admin, Bound::End);

const fn before(key: &[u8]) -> Bound<'_> {
    let is_after = false;
    Bound::Key { key, is_after }
}

/// Returns the span of a range in etcd's notation.
pub(crate) fn span<'a>(kind: Kind, key: &'a [u8], range_end: &'a [u8]) -> Span<'a> {
    let end = match range_end {
        [] => Bound::Key {
            key,
            is_after: true,
        },
        [0] => Bound::End,
        end => before(end),
    };
    (kind, before(key))..(kind, end)
}

/// Ascending spans that do not touch.
#[derive(Clone, Default)]
pub(crate) struct Access<'a>(Vec<Span<'a>>);

impl<'a> Access<'a> {
    pub(crate) fn new(mut spans: Vec<Span<'a>>) -> Self {
        spans.sort_by_key(|span| span.start);
        spans.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        Self(spans)
    }

    pub(crate) fn union(&self, other: &Self) -> Self {
        Self::new([&self.0[..], &other.0[..]].concat())
    }

    pub(crate) fn intersection(&self, other: &Self) -> Self {
        Self(other.0.iter().flat_map(|span| self.within(span)).collect())
    }

    pub(crate) fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|span| self.covers(span))
    }

    pub(crate) fn covers(&self, span: &Span<'a>) -> bool {
        self.within(span).next().as_ref() == Some(span)
    }

    pub(crate) fn overlaps(&self, span: &Span<'a>) -> bool {
        self.within(span).next().is_some()
    }

    fn within(&self, span: &Span<'a>) -> impl Iterator<Item = Span<'a>> {
        let first = self.0.partition_point(|it| it.end <= span.start);
        let overlapping = self.0[first..].iter().take_while(|it| it.start < span.end);
        overlapping.map(|it| it.start.max(span.start)..it.end.min(span.end))
    }
}
