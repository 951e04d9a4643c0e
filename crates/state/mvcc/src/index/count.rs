//! Counting the live keys of a span at a revision.
//!
//! Counting does not visit every key. A subtree inside the span contributes its stored count, unless a
//! key in it was created or deleted after the revision. If keys were only updated since, a count
//! descends just the two paths to the ends of the span.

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
    /// Adds the keys of a subtree. `span` must not be empty, and lacks the bounds that are known to lie
    /// outside the subtree.
    pub(super) fn add(&mut self, child: &Child, span: Span<'_>, at: i64) {
        if child.resized <= at && span.start.is_empty() && span.end.is_none() {
            self.keys += child.usage.keys as usize;
            return;
        }
        match &child.node {
            Node::Leaf(leaf) => {
                let entries = inside(leaf, span).iter();
                self.keys += if child.resized <= at {
                    entries.filter(|entry| entry.is_live()).count()
                } else {
                    entries.filter(|entry| entry.at(at).is_some()).count()
                };
                self.leaves += 1;
            }
            Node::Inner(children) => {
                let first = child_of(children, span.start);
                let last = span
                    .end
                    .map_or(children.len() - 1, |end| child_of(children, end));
                for i in first..=last {
                    let part = Span {
                        start: if i == first { span.start } else { b"" },
                        end: span.end.filter(|_| i == last),
                    };
                    self.add(&children.items()[i], part, at);
                }
            }
        }
    }
}
