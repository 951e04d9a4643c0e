//! Bulk loading of a tree from sorted entries.

use std::sync::Arc;

use crate::index::sorted::Sorted;
use crate::index::tree::{Child, Node};
use crate::index::{Entry, Tree};

/// Number of items per bulk-loaded node. The spare room keeps the first insertions from splitting
/// every node.
const BULK_NODE_LEN: usize = 48;

/// The leaves of one key range. Several threads can each build one.
#[derive(Debug)]
pub(crate) struct LeafRun(Vec<Child>);

impl LeafRun {
    /// Builds the leaves for entries in ascending key order without duplicates.
    pub fn new(entries: impl IntoIterator<Item = Entry>) -> Self {
        Self(in_nodes(entries, |entries| {
            let low = entries[0].key().into();
            Node::Leaf(Arc::new(Sorted::new(entries))).into_child(low)
        }))
    }
}

impl Tree {
    /// Builds a tree from runs whose key ranges ascend and do not overlap.
    pub fn from_runs(runs: impl IntoIterator<Item = LeafRun>) -> Self {
        let mut level: Vec<Child> = runs.into_iter().flat_map(|run| run.0).collect();
        if let Some(first) = level.first_mut() {
            // The first leaf also covers all keys below its first entry.
            first.low = Arc::default();
        }
        while level.len() > 1 {
            level = in_nodes(level, |children| {
                let low = children[0].low.clone();
                Node::inner(children).into_child(low)
            });
        }
        let root = level.pop();
        root.map_or_default(|root| Self::from_root(root.node))
    }

    /// Builds a tree from entries in ascending key order without duplicates.
    #[cfg(test)]
    pub fn from_sorted(entries: impl IntoIterator<Item = Entry>) -> Self {
        Self::from_runs([LeafRun::new(entries)])
    }
}

/// Groups items into nodes, none of which is empty.
fn in_nodes<T>(items: impl IntoIterator<Item = T>, node: impl Fn(Vec<T>) -> Child) -> Vec<Child> {
    let mut items = items.into_iter().peekable();
    let mut nodes = Vec::new();
    while items.peek().is_some() {
        let mut group = Vec::with_capacity(BULK_NODE_LEN);
        group.extend(items.by_ref().take(BULK_NODE_LEN));
        nodes.push(node(group));
    }
    nodes
}
