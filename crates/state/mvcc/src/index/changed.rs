//! Selections of leaves other than by key range: those that have changed, and those of given keys.

use std::ops::ControlFlow;

use crate::index::tree::{Child, Node, child_of};
use crate::index::{Leaves, Tree};
use crate::span::Span;

impl Tree {
    /// Returns the leaves of a span that may have changed after `revision`, or `None` if there are
    /// more than `max`.
    pub fn leaves_changed_after(
        &self,
        span: Span<'_>,
        revision: i64,
        max: usize,
    ) -> Option<Leaves> {
        let mut leaves = Leaves::default();
        let flow = collect_changed(&self.root, span, revision, max, &mut leaves);
        flow.is_continue().then_some(leaves)
    }

    /// Returns the leaves that contain ascending `keys`.
    pub fn leaves_of<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> Leaves {
        let mut found: Vec<_> = keys.map(|key| self.leaf(key)).collect();
        found.dedup_by(|a, b| std::sync::Arc::ptr_eq(a, b));
        let mut leaves = Leaves::default();
        for leaf in found {
            let _ = leaves.add(leaf, b"", usize::MAX);
        }
        leaves
    }
}

fn collect_changed(
    child: &Child,
    span: Span<'_>,
    revision: i64,
    max: usize,
    leaves: &mut Leaves,
) -> ControlFlow<()> {
    match &child.node {
        _ if child.newest <= revision => ControlFlow::Continue(()),
        Node::Leaf(leaf) => leaves.add(leaf, &child.low, max),
        Node::Inner(children) => {
            let last = span
                .end
                .map_or(children.len() - 1, |end| child_of(children, end));
            let overlapping = children.items().get(child_of(children, span.start)..=last);
            overlapping
                .into_iter()
                .flatten()
                .try_for_each(|child| collect_changed(child, span, revision, max, leaves))
        }
    }
}
