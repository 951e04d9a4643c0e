//! Interval tree over key ranges.
//!
//! It is a treap ordered by (begin, end). Each node stores the largest end in its subtree, so a
//! search skips subtrees that end too early. Equal intervals share a node. A search costs O(log n +
//! matches), and an update O(log n).

use std::cmp::Ordering;

use api::RangeEnd;
use bytes::Bytes;

const NIL: u32 = u32::MAX;

#[derive(Debug)]
struct Node<Id> {
    begin: Bytes,
    end: RangeEnd,
    /// Largest end in this subtree.
    max_end: RangeEnd,
    priority: u64,
    left: u32,
    right: u32,
    members: Vec<Id>,
}

/// A set of intervals, each with a list of watcher IDs, searchable by contained key.
#[derive(Debug)]
pub(crate) struct IntervalTree<Id> {
    nodes: Vec<Node<Id>>,
    free: Vec<u32>,
    root: u32,
    seed: u64,
}

impl<Id> Default for IntervalTree<Id> {
    fn default() -> Self {
        Self {
            nodes: Vec::new(),
            free: Vec::new(),
            root: NIL,
            seed: 0x9e37_79b9_7f4a_7c15,
        }
    }
}

impl<Id: Copy> IntervalTree<Id> {
    /// Returns the members of an interval, inserting the interval if it is missing.
    pub(crate) fn members_or_new(&mut self, begin: &Bytes, end: RangeEnd<&Bytes>) -> &mut Vec<Id> {
        let node = match self.find(begin, end) {
            NIL => {
                let node = self.new_node(begin.clone(), end.map(Bytes::clone));
                self.root = self.insert(self.root, node);
                node
            }
            node => node,
        };
        &mut self.nodes[node as usize].members
    }

    /// Returns the members of an interval, if it is in the tree.
    pub(crate) fn members(&mut self, begin: &Bytes, end: RangeEnd<&Bytes>) -> Option<&mut Vec<Id>> {
        match self.find(begin, end) {
            NIL => None,
            node => Some(&mut self.nodes[node as usize].members),
        }
    }

    /// Removes an interval's node.
    pub(crate) fn remove(&mut self, begin: &Bytes, end: RangeEnd<&Bytes>) {
        self.root = self.remove_below(self.root, begin, end);
    }

    /// Calls `found` with the members of each interval that contains the key.
    pub(crate) fn search(&self, key: &[u8], found: &mut impl FnMut(&[Id])) {
        self.search_below(self.root, key, found);
    }

    fn search_below(&self, at: u32, key: &[u8], found: &mut impl FnMut(&[Id])) {
        if at == NIL {
            return;
        }
        let node = &self.nodes[at as usize];
        if !node.max_end.is_after(key) {
            return;
        }
        self.search_below(node.left, key, found);
        if &node.begin[..] > key {
            return;
        }
        if node.end.is_after(key) {
            found(&node.members);
        }
        self.search_below(node.right, key, found);
    }

    fn new_node(&mut self, begin: Bytes, end: RangeEnd) -> u32 {
        debug_assert!(end.is_after(&begin));
        // xorshift suffices, since treap priorities only need to be independent of the keys.
        self.seed ^= self.seed << 13;
        self.seed ^= self.seed >> 7;
        self.seed ^= self.seed << 17;
        let node = Node {
            begin,
            max_end: end.clone(),
            end,
            priority: self.seed,
            left: NIL,
            right: NIL,
            members: Vec::new(),
        };
        match self.free.pop() {
            Some(at) => {
                self.nodes[at as usize] = node;
                at
            }
            None => {
                self.nodes.push(node);
                (self.nodes.len() - 1) as u32
            }
        }
    }

    fn order(&self, begin: &Bytes, end: RangeEnd<&Bytes>, at: u32) -> Ordering {
        let node = &self.nodes[at as usize];
        begin
            .cmp(&node.begin)
            .then_with(|| end.cmp(&node.end.as_ref()))
    }

    fn find(&self, begin: &Bytes, end: RangeEnd<&Bytes>) -> u32 {
        let mut at = self.root;
        while at != NIL {
            match self.order(begin, end, at) {
                Ordering::Less => at = self.nodes[at as usize].left,
                Ordering::Greater => at = self.nodes[at as usize].right,
                Ordering::Equal => break,
            }
        }
        at
    }

    /// Recomputes a node's `max_end` from its children.
    fn update(&mut self, at: u32) {
        let node = &self.nodes[at as usize];
        let mut max = node.end.as_ref();
        for child in [node.left, node.right] {
            if child != NIL {
                let end = self.nodes[child as usize].max_end.as_ref();
                max = max.max(end);
            }
        }
        let max = max.map(Bytes::clone);
        self.nodes[at as usize].max_end = max;
    }

    fn insert(&mut self, at: u32, new: u32) -> u32 {
        if at == NIL {
            return new;
        }
        let (begin, end) = {
            let node = &self.nodes[new as usize];
            (node.begin.clone(), node.end.clone())
        };
        if self.nodes[new as usize].priority > self.nodes[at as usize].priority {
            let (left, right) = self.split(at, &begin, end.as_ref());
            let node = &mut self.nodes[new as usize];
            node.left = left;
            node.right = right;
            self.update(new);
            return new;
        }
        if self.order(&begin, end.as_ref(), at) == Ordering::Less {
            let child = self.insert(self.nodes[at as usize].left, new);
            self.nodes[at as usize].left = child;
        } else {
            let child = self.insert(self.nodes[at as usize].right, new);
            self.nodes[at as usize].right = child;
        }
        self.update(at);
        at
    }

    /// Splits a subtree into the intervals below and above a given one, which must not be in it.
    fn split(&mut self, at: u32, begin: &Bytes, end: RangeEnd<&Bytes>) -> (u32, u32) {
        if at == NIL {
            return (NIL, NIL);
        }
        if self.order(begin, end, at) == Ordering::Less {
            let (left, right) = self.split(self.nodes[at as usize].left, begin, end);
            self.nodes[at as usize].left = right;
            self.update(at);
            (left, at)
        } else {
            let (left, right) = self.split(self.nodes[at as usize].right, begin, end);
            self.nodes[at as usize].right = left;
            self.update(at);
            (at, right)
        }
    }

    /// Joins two subtrees. All intervals in `left` must precede those in `right`.
    fn join(&mut self, left: u32, right: u32) -> u32 {
        if left == NIL {
            return right;
        }
        if right == NIL {
            return left;
        }
        if self.nodes[left as usize].priority > self.nodes[right as usize].priority {
            let child = self.join(self.nodes[left as usize].right, right);
            self.nodes[left as usize].right = child;
            self.update(left);
            left
        } else {
            let child = self.join(left, self.nodes[right as usize].left);
            self.nodes[right as usize].left = child;
            self.update(right);
            right
        }
    }

    fn remove_below(&mut self, at: u32, begin: &Bytes, end: RangeEnd<&Bytes>) -> u32 {
        if at == NIL {
            return NIL;
        }
        let (left, right) = {
            let node = &self.nodes[at as usize];
            (node.left, node.right)
        };
        match self.order(begin, end, at) {
            Ordering::Less => {
                let child = self.remove_below(left, begin, end);
                self.nodes[at as usize].left = child;
            }
            Ordering::Greater => {
                let child = self.remove_below(right, begin, end);
                self.nodes[at as usize].right = child;
            }
            Ordering::Equal => {
                let node = &mut self.nodes[at as usize];
                node.begin = Bytes::new();
                node.end = RangeEnd::Open;
                node.max_end = RangeEnd::Open;
                node.members = Vec::new();
                self.free.push(at);
                return self.join(left, right);
            }
        }
        self.update(at);
        at
    }
}
