//! A copy-on-write B+tree that tracks each subtree's keys, bytes and latest revision.

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::index::count::Count;
use crate::index::leaves::{Leaf, Leaves};
use crate::index::sorted::{Keyed, Sorted};
use crate::index::{Entry, Usage};
use crate::span::Span;

/// Maximum number of entries in a leaf, and of children in an inner node.
pub(super) const MAX_NODE_LEN: usize = 64;

/// A tree node. It is shared with clones of the tree and with readers, and copied on write.
#[derive(Clone, Debug)]
pub(super) enum Node {
    Leaf(Leaf),
    Inner(Arc<Sorted<Child>>),
}

impl Keyed for Entry {
    const SKIP: usize = 0;

    fn key(&self) -> &[u8] {
        Entry::key(self)
    }
}

/// The first child covers all keys below the second.
impl Keyed for Child {
    const SKIP: usize = 1;

    fn key(&self) -> &[u8] {
        &self.low
    }
}

/// A subtree.
#[derive(Clone, Debug)]
pub(super) struct Child {
    /// The inclusive lower bound of this subtree's keys, and the exclusive upper bound of the
    /// previous subtree's.
    pub low: Arc<[u8]>,
    /// The keys and bytes in the subtree.
    pub usage: Usage,
    /// An upper bound on the revisions in the subtree. It may be too high after keys were removed.
    pub newest: i64,
    /// An upper bound on the revisions that have created or deleted a key in the subtree. From there
    /// on, it has had the same live keys.
    pub resized: i64,
    pub node: Node,
}

impl Node {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(entries) => entries.len(),
            Self::Inner(children) => children.len(),
        }
    }

    /// Computes the usage and the latest revision from the node's direct contents.
    pub(super) fn summary(&self) -> (Usage, i64) {
        match self {
            Self::Leaf(entries) => {
                let entries = entries.items();
                (
                    Usage::of_entries(entries),
                    entries
                        .iter()
                        .map(|entry| entry.head().main)
                        .max()
                        .unwrap_or(0),
                )
            }
            Self::Inner(children) => {
                let children = children.items();
                (
                    Usage::of_children(children),
                    children.iter().map(|child| child.newest).max().unwrap_or(0),
                )
            }
        }
    }

    pub(super) fn inner(children: Vec<Child>) -> Self {
        Self::Inner(Arc::new(Sorted::new(children)))
    }

    pub(super) fn into_child(self, low: Arc<[u8]>) -> Child {
        let (usage, newest) = self.summary();
        Child {
            low,
            usage,
            newest,
            resized: newest,
            node: self,
        }
    }
}

/// Returns the index of the child whose key range contains `key`.
pub(super) fn child_of(children: &Sorted<Child>, key: &[u8]) -> usize {
    match children.search(key) {
        Ok(i) => i,
        Err(i) => i.saturating_sub(1),
    }
}

/// Modifies a key's existing entry, or receives `None` and returns the entry to insert.
type UpsertFn<'c> = &'c mut dyn FnMut(Option<&mut Entry>) -> Option<Entry>;

/// The effect of an upsert on a subtree.
struct UpsertEffect {
    usage: Usage,
    newest: i64,
    split: Option<Child>,
}

/// All keys with their histories, in key order.
///
/// Cloning only increments two reference counts and yields an immutable snapshot. While a clone
/// exists, each write copies the nodes on its path, so clones should be short-lived.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    pub(super) root: Child,
}

impl Default for Tree {
    fn default() -> Self {
        Self::from_root(Node::Leaf(Arc::new(Sorted::new(Vec::new()))))
    }
}

impl Tree {
    pub(super) fn from_root(node: Node) -> Self {
        Self {
            root: node.into_child(Arc::default()),
        }
    }

    /// Returns the number of live keys.
    pub fn live(&self) -> usize {
        self.root.usage.keys as usize
    }

    /// Returns what the keys of a span store, including changes that readers do not see yet.
    pub fn usage(&self, span: Span<'_>) -> Usage {
        if span.is_empty() {
            return Usage::default();
        }
        let below = |key| Usage::below(&self.root.node, key);
        span.end.map_or(self.root.usage, below) - below(span.start)
    }

    pub fn get(&self, key: &[u8]) -> Option<&Entry> {
        let leaf = self.leaf(key);
        leaf.get(leaf.search(key).ok()?)
    }

    /// Returns the leaf whose key range contains `key`.
    pub(super) fn leaf(&self, key: &[u8]) -> &Leaf {
        let mut node = &self.root.node;
        loop {
            match node {
                Node::Inner(children) => node = &children.items()[child_of(children, key)].node,
                Node::Leaf(entries) => return entries,
            }
        }
    }

    /// Returns a key's entry for modification. The caller must not change its liveness or its
    /// latest revision.
    pub fn get_mut(&mut self, key: &[u8]) -> Option<&mut Entry> {
        let entries = self.leaf_mut(key);
        let i = entries.search(key).ok()?;
        Some(Arc::make_mut(entries).at_mut(i))
    }

    /// Reallocates the leaf that contains `key` and returns the old one. The old leaf's allocations
    /// are interleaved with its values, and would keep their pages from being released after the
    /// values are evicted.
    pub fn relocate(&mut self, key: &[u8]) -> impl Sized + use<> {
        let leaf = self.leaf_mut(key);
        std::mem::replace(leaf, Arc::new(Sorted::clone(leaf)))
    }

    fn leaf_mut(&mut self, key: &[u8]) -> &mut Leaf {
        let mut node = &mut self.root.node;
        loop {
            match node {
                Node::Inner(children) => {
                    let i = child_of(children, key);
                    node = &mut Arc::make_mut(children).at_mut(i).node;
                }
                Node::Leaf(entries) => return entries,
            }
        }
    }

    /// Modifies or inserts the entry of a key.
    pub fn upsert(&mut self, key: &[u8], change: UpsertFn<'_>) {
        let effect = upsert(&mut self.root.node, key, change);
        update_summary(&mut self.root, &effect);
        if let Some(right) = effect.split {
            let mut left = self.root.clone();
            left.usage -= right.usage;
            let mut children = Vec::with_capacity(MAX_NODE_LEN);
            children.extend([left, right]);
            *self = Self::from_root(Node::inner(children));
        }
    }

    /// Returns whether any key may have been created or deleted after revision `at`.
    pub fn resized_after(&self, at: i64) -> bool {
        self.root.resized > at
    }

    /// Returns the first `max` leaves that overlap a span.
    pub fn leaves(&self, span: Span<'_>, max: usize) -> Leaves {
        // Every subtree has changed after this revision, so none is skipped.
        self.leaves_at(span, i64::MIN, max)
    }

    /// Like [`Tree::leaves`], but skips the subtrees whose keys were all deleted by revision `at`
    /// and have not changed since.
    pub fn leaves_at(&self, span: Span<'_>, at: i64, max: usize) -> Leaves {
        let mut leaves = Leaves::default();
        if !span.is_empty() {
            let _ = collect(&self.root, span, at, max, &mut leaves);
        }
        leaves
    }

    /// Calls `sweep` for every entry of the leaf that covers `from`, including those before `from`,
    /// and removes the entries for which it returns `false`. Returns the key at which the next leaf
    /// starts.
    pub fn sweep_leaf(
        &mut self,
        from: &[u8],
        sweep: &mut dyn FnMut(&mut Entry) -> bool,
    ) -> Option<Box<[u8]>> {
        let next = sweep_leaf(&mut self.root, from, None, sweep);
        while let Node::Inner(children) = &self.root.node
            && let [only] = children.items()
        {
            self.root = only.clone();
        }
        next
    }

    /// Like [`Tree::sweep_leaf`], for a `visit` that changes only cached values. It is cheaper,
    /// because no summary has to be recomputed.
    pub fn visit_leaf(
        &mut self,
        from: &[u8],
        visit: &mut dyn FnMut(&mut Entry),
    ) -> Option<Box<[u8]>> {
        let mut node = &mut self.root.node;
        let mut next = None;
        loop {
            match node {
                Node::Inner(children) => {
                    let i = child_of(children, from);
                    next = children
                        .get(i + 1)
                        .map(|after| Arc::clone(&after.low))
                        .or(next);
                    node = &mut Arc::make_mut(children).at_mut(i).node;
                }
                Node::Leaf(entries) => {
                    let entries = Arc::make_mut(entries);
                    (0..entries.len()).for_each(|i| visit(entries.at_mut(i)));
                    return next.as_deref().map(Into::into);
                }
            }
        }
    }

    /// Counts the keys of a span that are live at revision `at`.
    pub fn count(&self, span: Span<'_>, at: i64) -> Count {
        let mut count = Count::default();
        if !span.is_empty() {
            count.add(&self.root, span, at);
        }
        count
    }
}

fn update_summary(child: &mut Child, effect: &UpsertEffect) {
    child.usage += effect.usage;
    child.newest = child.newest.max(effect.newest);
    if effect.usage.keys != 0 {
        child.resized = child.resized.max(effect.newest);
    }
}

fn upsert(node: &mut Node, key: &[u8], change: UpsertFn<'_>) -> UpsertEffect {
    match node {
        Node::Leaf(entries) => upsert_leaf(entries, key, change),
        Node::Inner(children) => {
            let i = child_of(children, key);
            let children = Arc::make_mut(children);
            let child = children.at_mut(i);
            let effect = upsert(&mut child.node, key, change);
            update_summary(child, &effect);
            let UpsertEffect {
                usage,
                newest,
                split,
            } = effect;
            let Some(right) = split else {
                return UpsertEffect {
                    usage,
                    newest,
                    split: None,
                };
            };
            child.usage -= right.usage;
            children.insert(i + 1, right);
            let split = (children.len() > MAX_NODE_LEN).then(|| {
                let right = children.split_off(split_point(children.len(), i + 1));
                let low = right.items()[0].low.clone();
                Node::Inner(Arc::new(right)).into_child(low)
            });
            UpsertEffect {
                usage,
                newest,
                split,
            }
        }
    }
}

fn upsert_leaf(leaf: &mut Leaf, key: &[u8], change: UpsertFn<'_>) -> UpsertEffect {
    match leaf.search(key) {
        Ok(i) => {
            let entry = Arc::make_mut(leaf).at_mut(i);
            let usage = Usage::of_change(entry, |entry| {
                let created = change(Some(entry));
                debug_assert!(created.is_none(), "there is an entry already");
            });
            UpsertEffect {
                usage,
                newest: entry.head().main,
                split: None,
            }
        }
        Err(i) => {
            let Some(entry) = change(None) else {
                return UpsertEffect {
                    usage: Usage::default(),
                    newest: 0,
                    split: None,
                };
            };
            let usage = entry.usage();
            let newest = entry.head().main;
            let entries = Arc::make_mut(leaf);
            entries.insert(i, entry);
            let split = (entries.len() > MAX_NODE_LEN).then(|| {
                let right = entries.split_off(split_point(entries.len(), i));
                let low = right.items()[0].key().into();
                Node::Leaf(Arc::new(right)).into_child(low)
            });
            UpsertEffect {
                usage,
                newest,
                split,
            }
        }
    }
}

/// Returns the index at which to split a node: the middle, or the end after an append, so that
/// ascending insertions leave full nodes.
fn split_point(len: usize, inserted: usize) -> usize {
    if inserted + 1 == len {
        len - 1
    } else {
        len / 2
    }
}

fn collect(
    child: &Child,
    span: Span<'_>,
    at: i64,
    max: usize,
    leaves: &mut Leaves,
) -> ControlFlow<()> {
    if child.usage.keys == 0 && child.newest <= at {
        return ControlFlow::Continue(());
    }
    match &child.node {
        Node::Leaf(leaf) => leaves.add(leaf, &child.low, max),
        Node::Inner(children) => {
            for child in &children.items()[child_of(children, span.start)..] {
                if !span.before_end(&child.low) {
                    return ControlFlow::Break(());
                }
                collect(child, span, at, max, leaves)?;
            }
            ControlFlow::Continue(())
        }
    }
}

fn sweep_leaf(
    child: &mut Child,
    from: &[u8],
    upper: Option<&[u8]>,
    sweep: &mut dyn FnMut(&mut Entry) -> bool,
) -> Option<Box<[u8]>> {
    let next = match &mut child.node {
        Node::Leaf(entries) => {
            Arc::make_mut(entries).retain(sweep);
            upper.map(Into::into)
        }
        Node::Inner(children) => {
            let i = child_of(children, from);
            let children = Arc::make_mut(children);
            let after = children.get(i + 1).map(|next| next.low.clone());
            let upper = after.as_deref().or(upper);
            let next = sweep_leaf(children.at_mut(i), from, upper, sweep);
            rebalance(children, i);
            next
        }
    };
    (child.usage, child.newest) = child.node.summary();
    next
}

/// Removes child `i` if it is empty and merges it with a neighbour if the two are small.
fn rebalance(children: &mut Sorted<Child>, i: usize) {
    let len = |i: usize| {
        children
            .get(i)
            .map_or(MAX_NODE_LEN, |child| child.node.len())
    };
    if children.len() > 1 && len(i) == 0 {
        if i == 0 {
            // The second child takes over the first child's key range.
            let removed = children.remove(0);
            children.at_mut(0).low = removed.low;
        } else {
            // The previous child takes over its key range.
            children.remove(i);
        }
        return;
    }
    for left in [i.checked_sub(1), Some(i)].into_iter().flatten() {
        if len(left) + len(left + 1) <= MAX_NODE_LEN / 2 {
            let right = children.remove(left + 1);
            merge(children.at_mut(left), right);
            return;
        }
    }
}

fn merge(left: &mut Child, right: Child) {
    left.usage += right.usage;
    left.newest = left.newest.max(right.newest);
    left.resized = left.resized.max(right.resized);
    match (&mut left.node, right.node) {
        (Node::Leaf(entries), Node::Leaf(more)) => {
            Arc::make_mut(entries).append(Arc::unwrap_or_clone(more));
        }
        (Node::Inner(children), Node::Inner(more)) => {
            Arc::make_mut(children).append(Arc::unwrap_or_clone(more));
        }
        _ => debug_assert!(false, "siblings have the same height"),
    }
}
