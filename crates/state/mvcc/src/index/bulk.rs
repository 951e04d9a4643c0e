//! Bulk loading of a tree from sorted entries.

use std::sync::Arc;

use crate::index::sorted::Sorted;
use crate::index::tree::{Child, Node};
use crate::index::{Entry, Tree};

/// Number of items per bulk-loaded node. The spare room keeps the first insertions from splitting
/// every node.
const BULK_NODE_LEN: usize = 48;

impl Tree {
    /// Builds a tree from entries in ascending key order without duplicates.
    pub fn from_sorted(entries: impl IntoIterator<Item = Entry>) -> Self {
        let mut leaves = Vec::new();
        let mut leaf = Vec::with_capacity(BULK_NODE_LEN);
        for entry in entries {
            if leaf.len() == BULK_NODE_LEN {
                leaves.push(leaf_of(std::mem::replace(
                    &mut leaf,
                    Vec::with_capacity(BULK_NODE_LEN),
                )));
            }
            leaf.push(entry);
        }
        leaves.push(leaf_of(leaf));
        // The first leaf also covers all keys below its first entry.
        leaves[0].low = Arc::default();
        let mut level = leaves;
        while level.len() > 1 {
            let mut upper = Vec::with_capacity(level.len().div_ceil(BULK_NODE_LEN));
            let mut rest = level.into_iter().peekable();
            while rest.peek().is_some() {
                let children: Vec<_> = rest.by_ref().take(BULK_NODE_LEN).collect();
                let low = children[0].low.clone();
                upper.push(Node::inner(children).into_child(low));
            }
            level = upper;
        }
        level
            .pop()
            .map(|root| Self::from_root(root.node))
            .unwrap_or_default()
    }
}

fn leaf_of(entries: Vec<Entry>) -> Child {
    let low = entries
        .first()
        .map(|entry| entry.key().into())
        .unwrap_or_default();
    Node::Leaf(Arc::new(Sorted::new(entries))).into_child(low)
}
