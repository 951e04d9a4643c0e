//! Permission check for empty ranges, such as `[e, a)`.
//!
//! etcd keeps a user's permissions in a red-black interval tree, and its search assumes that a range
//! ends after it starts. For an empty range it skips some subtrees, so the outcome depends on the
//! shape of the tree. The outcome decides whether a transaction's other operations are applied, and
//! must be equal on all members. This module therefore builds a tree of the same shape.

use api::{KeyRange, RangeEnd};

use crate::rules::Rules;

const LEFT: usize = 0;
const RIGHT: usize = 1;

/// Permissions in a red-black tree, ordered by their start keys.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct GrantTree {
    root: Option<Box<Node>>,
}

#[derive(Debug, PartialEq, Eq)]
struct Node {
    /// An empty key, which only old releases store, sorts after all others.
    start: RangeEnd,
    end: RangeEnd,
    is_red: bool,
    children: [Option<Box<Node>>; 2],
}

impl GrantTree {
    /// Inserts ranges in the given order, which determines the shape. Ranges that
    /// cover nothing are part of it too.
    pub(crate) fn new(ranges: impl IntoIterator<Item = KeyRange>, rules: Rules) -> Self {
        let mut root = None;
        for range in ranges {
            let start = if range.key.is_empty() {
                RangeEnd::Open
            } else {
                RangeEnd::Before(range.key.clone())
            };
            let node = Node {
                start,
                end: range.upper(),
                is_red: true,
                children: [None, None],
            };
            insert(&mut root, Box::new(node), rules);
            if let Some(root) = &mut root {
                root.is_red = false;
            }
        }
        Self { root }
    }

    /// Returns whether an empty range is permitted: the search must reach a permission for `key`.
    pub(crate) fn permits(&self, key: &[u8], range_end: &[u8]) -> bool {
        reaches(self.root.as_deref(), key, range_end)
    }
}

fn reaches(node: Option<&Node>, key: &[u8], range_end: &[u8]) -> bool {
    let Some(node) = node else {
        return false;
    };
    let below = |side: usize| reaches(node.children[side].as_deref(), key, range_end);
    if node.start.is_after(key) {
        return below(LEFT);
    }
    // The search passes a permission that ends before the key only if it starts before `range_end`.
    let is_passable = matches!(&node.start, RangeEnd::Before(start) if start.as_ref() < range_end);
    node.end.is_after(key) || is_passable && (below(LEFT) || below(RIGHT))
}

fn insert(slot: &mut Option<Box<Node>>, new: Box<Node>, rules: Rules) {
    let Some(node) = slot else {
        *slot = Some(new);
        return;
    };
    let precedes = if new.start == node.start {
        rules.orders_grants_by_end() && new.end < node.end
    } else {
        new.start < node.start
    };
    let side = if precedes { LEFT } else { RIGHT };
    insert(&mut node.children[side], new, rules);
    rebalance(node, side);
}

impl Node {
    fn has_red_child(&self, side: usize) -> bool {
        self.children[side].as_ref().is_some_and(|c| c.is_red)
    }
}

/// Restores the red-black invariant if the child on `side` and one of its children are both red.
fn rebalance(node: &mut Box<Node>, side: usize) {
    let other = 1 - side;
    let is_sibling_red = node.has_red_child(other);
    let Some(child) = &mut node.children[side] else {
        return;
    };
    if !(child.is_red && (child.has_red_child(LEFT) || child.has_red_child(RIGHT))) {
        return;
    }
    if is_sibling_red {
        node.is_red = true;
        for child in node.children.iter_mut().flatten() {
            child.is_red = false;
        }
        return;
    }
    if child.has_red_child(other) {
        rotate(child, other);
    }
    node.is_red = true;
    rotate(node, side);
    node.is_red = false;
}

/// Moves the child on `side` into the place of `node`.
fn rotate(node: &mut Box<Node>, side: usize) {
    if let Some(mut child) = node.children[side].take() {
        node.children[side] = child.children[1 - side].take();
        let parent = std::mem::replace(node, child);
        node.children[1 - side] = Some(parent);
    }
}
