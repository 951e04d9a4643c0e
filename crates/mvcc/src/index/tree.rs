//! A B+tree of entries that knows, for each subtree, how many of its keys live and when it last changed.

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::index::Entry;
use crate::index::count::Count;
use crate::index::leaves::{Leaf, Leaves};
use crate::index::sorted::{Keyed, Sorted};
use crate::span::Span;

/// Entries of a leaf, and children of an inner node.
pub(super) const MAX: usize = 64;

/// Shared with copies of the tree and with readers; a change copies what somebody else has.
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

/// The first child takes everything below the second.
impl Keyed for Child {
    const SKIP: usize = 1;

    fn key(&self) -> &[u8] {
        &self.low
    }
}

/// A subtree.
#[derive(Clone, Debug)]
pub(super) struct Child {
    /// No key of the subtree is lower, and all keys of the subtree before it are.
    pub low: Arc<[u8]>,
    /// How many keys of the subtree live.
    pub live: usize,
    /// No change in the subtree is newer. May be too high after keys have gone.
    pub newest: i64,
    pub node: Node,
}

impl Node {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(entries) => entries.len(),
            Self::Inner(children) => children.len(),
        }
    }

    /// Recomputes the two numbers from what is directly below.
    pub(super) fn summary(&self) -> (usize, i64) {
        match self {
            Self::Leaf(entries) => {
                let entries = entries.items();
                let live = entries.iter().filter(|entry| entry.is_live()).count();
                (
                    live,
                    entries
                        .iter()
                        .map(|entry| entry.head().main)
                        .max()
                        .unwrap_or(0),
                )
            }
            Self::Inner(children) => {
                let children = children.items();
                let live = children.iter().map(|child| child.live).sum();
                (
                    live,
                    children.iter().map(|child| child.newest).max().unwrap_or(0),
                )
            }
        }
    }

    pub(super) fn inner(children: Vec<Child>) -> Self {
        Self::Inner(Arc::new(Sorted::new(children)))
    }

    pub(super) fn into_child(self, low: Arc<[u8]>) -> Child {
        let (live, newest) = self.summary();
        Child {
            low,
            live,
            newest,
            node: self,
        }
    }
}

/// The child in whose part of the key space `key` lies.
pub(super) fn child_of(children: &Sorted<Child>, key: &[u8]) -> usize {
    match children.search(key) {
        Ok(i) => i,
        Err(i) => i.saturating_sub(1),
    }
}

/// Changes the entry of a key, or makes it (from `None`) if there is none.
type Change<'c> = &'c mut dyn FnMut(Option<&mut Entry>) -> Option<Entry>;

/// What an insertion did to a subtree.
struct Effect {
    live: isize,
    newest: i64,
    split: Option<Child>,
}

/// All keys with their histories, in key order.
///
/// A copy takes no longer than to count two references, and stays as it is. As long as it lives, a change of the tree copies
/// the nodes on its way, so it should not live long.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    root: Child,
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

    /// How many keys live.
    pub fn live(&self) -> usize {
        self.root.live
    }

    pub fn get(&self, key: &[u8]) -> Option<&Entry> {
        let mut node = &self.root.node;
        loop {
            match node {
                Node::Inner(children) => node = &children.items()[child_of(children, key)].node,
                Node::Leaf(entries) => {
                    return entries.search(key).ok().and_then(|i| entries.get(i));
                }
            }
        }
    }

    /// Changes the entry of a key in ways that leave its life and its newest change alone.
    pub fn get_mut(&mut self, key: &[u8]) -> Option<&mut Entry> {
        let entries = self.leaf_mut(key);
        let i = entries.search(key).ok()?;
        Some(Arc::make_mut(entries).at_mut(i))
    }

    /// Moves the leaf of a key to new memory; returns the old one. Its parts were allocated between its values, and keep their
    /// pages from going back to the system when those have gone.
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

    /// Changes or makes the entry of a key.
    pub fn upsert(&mut self, key: &[u8], change: Change<'_>) {
        let effect = upsert(&mut self.root.node, key, change);
        note(&mut self.root, &effect);
        if let Some(right) = effect.split {
            let mut left = self.root.clone();
            left.live -= right.live;
            let mut children = Vec::with_capacity(MAX);
            children.extend([left, right]);
            *self = Self::from_root(Node::inner(children));
        }
    }

    /// The first leaves that hold a span, at most `max`.
    pub fn leaves(&self, span: Span<'_>, max: usize) -> Leaves {
        let mut leaves = Leaves::default();
        if !span.is_empty() {
            let _ = collect(&self.root, span, max, &mut leaves);
        }
        leaves
    }

    /// Hands the leaf in whose part of the key space `from` lies to `sweep`, entries before `from` included, and
    /// removes the entries it does not keep. Returns where the next leaf begins.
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

    /// The keys of a span that live at revision `at`.
    pub fn count(&self, span: Span<'_>, at: i64) -> Count {
        let mut count = Count::default();
        if !span.is_empty() {
            count.add(&self.root, None, span, at);
        }
        count
    }
}

fn note(child: &mut Child, effect: &Effect) {
    child.live = child.live.saturating_add_signed(effect.live);
    child.newest = child.newest.max(effect.newest);
}

fn upsert(node: &mut Node, key: &[u8], change: Change<'_>) -> Effect {
    match node {
        Node::Leaf(entries) => upsert_leaf(entries, key, change),
        Node::Inner(children) => {
            let i = child_of(children, key);
            let children = Arc::make_mut(children);
            let child = children.at_mut(i);
            let effect = upsert(&mut child.node, key, change);
            note(child, &effect);
            let Effect {
                live,
                newest,
                split,
            } = effect;
            let Some(right) = split else {
                return Effect {
                    live,
                    newest,
                    split: None,
                };
            };
            child.live -= right.live;
            children.insert(i + 1, right);
            let split = (children.len() > MAX).then(|| {
                let right = children.split_off(split_point(children.len(), i + 1));
                let low = right.items()[0].low.clone();
                Node::Inner(Arc::new(right)).into_child(low)
            });
            Effect {
                live,
                newest,
                split,
            }
        }
    }
}

fn upsert_leaf(leaf: &mut Leaf, key: &[u8], change: Change<'_>) -> Effect {
    match leaf.search(key) {
        Ok(i) => {
            let entry = Arc::make_mut(leaf).at_mut(i);
            let before = isize::from(entry.is_live());
            let made = change(Some(entry));
            debug_assert!(made.is_none(), "there is an entry already");
            let live = isize::from(entry.is_live()) - before;
            Effect {
                live,
                newest: entry.head().main,
                split: None,
            }
        }
        Err(i) => {
            let Some(entry) = change(None) else {
                return Effect {
                    live: 0,
                    newest: 0,
                    split: None,
                };
            };
            let (live, newest) = (isize::from(entry.is_live()), entry.head().main);
            let entries = Arc::make_mut(leaf);
            entries.insert(i, entry);
            let split = (entries.len() > MAX).then(|| {
                let right = entries.split_off(split_point(entries.len(), i));
                let low = right.items()[0].key().into();
                Node::Leaf(Arc::new(right)).into_child(low)
            });
            Effect {
                live,
                newest,
                split,
            }
        }
    }
}

/// In the middle; but keys that come in order fill the left node and go on in the right one.
fn split_point(len: usize, inserted: usize) -> usize {
    if inserted + 1 == len {
        len - 1
    } else {
        len / 2
    }
}

fn collect(child: &Child, span: Span<'_>, max: usize, leaves: &mut Leaves) -> ControlFlow<()> {
    match &child.node {
        Node::Leaf(leaf) => leaves.add(leaf, &child.low, max),
        Node::Inner(children) => {
            for child in &children.items()[child_of(children, span.start)..] {
                if !span.before_end(&child.low) {
                    return ControlFlow::Break(());
                }
                collect(child, span, max, leaves)?;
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
            tidy(children, i);
            next
        }
    };
    (child.live, child.newest) = child.node.summary();
    next
}

/// Removes child `i` if it is empty and merges it with a neighbour if the two are small.
fn tidy(children: &mut Sorted<Child>, i: usize) {
    let len = |i: usize| children.get(i).map_or(MAX, |child| child.node.len());
    if children.len() > 1 && len(i) == 0 {
        if i == 0 {
            // What lies below the second child is now its own.
            let gone = children.remove(0);
            children.at_mut(0).low = gone.low;
        } else {
            // Goes to the child before.
            children.remove(i);
        }
        return;
    }
    for left in [i.checked_sub(1), Some(i)].into_iter().flatten() {
        if len(left) + len(left + 1) <= MAX / 2 {
            let right = children.remove(left + 1);
            merge(children.at_mut(left), right);
            return;
        }
    }
}

fn merge(left: &mut Child, right: Child) {
    left.live += right.live;
    left.newest = left.newest.max(right.newest);
    match (&mut left.node, right.node) {
        (Node::Leaf(entries), Node::Leaf(more)) => {
            Arc::make_mut(entries).append(Arc::unwrap_or_clone(more));
        }
        (Node::Inner(children), Node::Inner(more)) => {
            Arc::make_mut(children).append(Arc::unwrap_or_clone(more));
        }
        _ => debug_assert!(false, "neighbours are of one height"),
    }
}
