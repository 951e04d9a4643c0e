//! Snapshots of index leaves, which readers use without the lock.

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::index::Entry;
use crate::index::sorted::Sorted;
use crate::span::Span;

/// The entries of adjacent keys. A clone is an immutable snapshot, because the tree copies on
/// write.
pub(super) type Leaf = Arc<Sorted<Entry>>;

/// Leaves of a span, in key order.
///
/// A long read holds these instead of a clone of the whole tree, so that only writes to these
/// leaves have to copy.
#[derive(Debug, Default)]
pub(crate) struct Leaves {
    leaves: Vec<Leaf>,
    /// The key at which the span's remaining leaves start, or `None` if there are none.
    pub next: Option<Box<[u8]>>,
}

impl Leaves {
    /// Adds a leaf that starts at key `low`, or breaks if there are already `max` leaves.
    pub(super) fn add(&mut self, leaf: &Leaf, low: &[u8], max: usize) -> ControlFlow<()> {
        if self.leaves.len() >= max {
            self.next = Some(low.into());
            return ControlFlow::Break(());
        }
        self.leaves.push(Arc::clone(leaf));
        ControlFlow::Continue(())
    }

    /// Returns the number of leaves.
    pub fn len(&self) -> usize {
        self.leaves.len()
    }

    /// Returns the entries of the span for which the leaves were taken, in key order.
    pub fn entries<'t>(&'t self, span: Span<'_>) -> impl Iterator<Item = &'t Entry> {
        self.leaves.iter().flat_map(move |leaf| inside(leaf, span))
    }

    /// Visits the entries of a span in key order until `visit` breaks.
    pub fn visit<'t>(
        &'t self,
        span: Span<'_>,
        visit: &mut dyn FnMut(&'t Entry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.entries(span).try_for_each(visit)
    }
}

/// Returns the entries of a leaf that lie in a span. Searching for both ends avoids a cache miss
/// for the key of every entry.
pub(super) fn inside<'t>(leaf: &'t Leaf, span: Span<'_>) -> &'t [Entry] {
    let position = |key: &[u8]| leaf.search(key).unwrap_or_else(|i| i);
    let end = span.end.map_or(leaf.len(), position);
    let start = if span.start.is_empty() {
        0
    } else {
        position(span.start)
    };
    leaf.items().get(start..end).unwrap_or_default()
}
