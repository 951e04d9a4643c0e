//! Snapshots of index leaves, which readers use without the lock.

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::index::Entry;
use crate::index::sorted::Sorted;
use crate::span::Span;

/// The entries of adjacent keys. A clone is an immutable snapshot, because the tree copies on
/// write.
pub(super) type Leaf = Arc<Sorted<Entry>>;

/// Consecutive leaves of a span, in key order.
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

    /// Visits the entries of a span in key order until `visit` breaks.
    pub fn visit<'t>(
        &'t self,
        span: Span<'_>,
        visit: &mut dyn FnMut(&'t Entry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        for leaf in &self.leaves {
            let first = leaf.search(span.start).unwrap_or_else(|i| i);
            for entry in &leaf.items()[first..] {
                if !span.before_end(entry.key()) {
                    return ControlFlow::Continue(());
                }
                visit(entry)?;
            }
        }
        ControlFlow::Continue(())
    }
}
