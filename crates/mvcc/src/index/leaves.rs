//! Parts of the index that readers take with them.

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::index::Entry;
use crate::index::sorted::Sorted;
use crate::span::Span;

/// Entries of neighbouring keys. Whoever holds one sees them as they were when it was taken.
pub(super) type Leaf = Arc<Sorted<Entry>>;

/// Some leaves of a span, in key order.
///
/// A long read holds these and not the copy of the tree that they are from, so that only changes of these keys have something
/// to copy.
#[derive(Debug, Default)]
pub(crate) struct Leaves {
    leaves: Vec<Leaf>,
    /// Where the leaves begin that were not taken; `None` if these were the last.
    pub next: Option<Box<[u8]>>,
}

impl Leaves {
    /// Takes a leaf, which begins at `low`, unless there are `max` already.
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
