//! Counting the live keys of a span at a revision.
//!
//! Counting does not visit every key. A subtree that lies inside the span and has not changed since
//! the revision contributes its stored count, and only the others are descended into. At the
//! current revision these are just the two paths to the ends of the span.

use crate::index::leaves::inside;
use crate::index::tree::{Child, Node, child_of};
use crate::span::Span;

/// The result of a count.
#[derive(Debug, Default)]
pub(crate) struct Count {
    /// Number of live keys.
    pub keys: usize,
    /// Number of leaves that were scanned.
    pub leaves: usize,
}

impl Count {
    /// Adds the keys of a subtree, which are all lower than `upper`.
    pub(super) fn add(&mut self, child: &Child, upper: Option<&[u8]>, span: Span<'_>, at: i64) {
        let ends_inside = match (upper, span.end) {
            (_, None) => true,
            (Some(upper), Some(end)) => upper <= end,
            (None, Some(_)) => false,
        };
        if child.newest <= at && span.start <= &*child.low && ends_inside {
            self.keys += child.usage.keys as usize;
            return;
        }
        match &child.node {
            Node::Leaf(leaf) => {
                let entries = inside(leaf, span).iter();
                self.keys += entries.filter(|entry| entry.at(at).is_some()).count();
                self.leaves += 1;
            }
            Node::Inner(children) => {
                let first = child_of(children, span.start);
                let rest = children.items().iter().enumerate().skip(first);
                for (i, child) in rest.take_while(|(_, child)| span.before_end(&child.low)) {
                    let upper = children.get(i + 1).map(|next| &*next.low).or(upper);
                    self.add(child, upper, span, at);
                }
            }
        }
    }
}
