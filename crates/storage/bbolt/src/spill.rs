//! Rebalancing and spilling: merges underfull nodes, [splits](crate::split) oversized ones and allocates pages for
//! each part. This module writes nothing. The bounds in [`crate::growth`] depend on its rules.
//!
//! Deleting nearly all keys of a subtree can reduce it to a chain of branches with one child each.
//! Merging the top of the chain with its sibling is not enough, because the next branch keeps its
//! single child. A merge of two branches therefore continues downwards, with the children that have
//! become neighbors.

use crate::changes::{BucketId, Changes, ROOT_BUCKET, Root};
use crate::encode;
use crate::error::{Error, corrupt};
use crate::format::{
    BUCKET_HEADER_LEN, BucketHeader, ELEMENT_BUCKET, ELEMENT_LEN, MAX_DEPTH, MAX_ELEMENTS,
    PAGE_HEADER_LEN, PageId,
};
use crate::freelist::{Freelist, Span};
use crate::nodes::{BranchEntry, Child, Entries, LeafEntry, Node, NodeId, Value};
use crate::page::{Location, Page};
use crate::split::{Part, Splitter};

/// The part of a node that becomes one page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) span: Span,
    pub(crate) node: NodeId,
    pub(crate) start: usize,
    pub(crate) end: usize,
}

/// Allocates pages from the freelist, or else at the high-water mark.
#[derive(Debug)]
pub(crate) struct Allocator<'f> {
    pub(crate) freelist: &'f mut Freelist,
    pub(crate) high_water: PageId,
    pub(crate) allocated: Vec<Span>,
}

impl Allocator<'_> {
    pub(crate) fn allocate(&mut self, len: u64) -> Span {
        let start = self.freelist.allocate(len).unwrap_or_else(|| {
            let start = self.high_water;
            self.high_water += len;
            start
        });
        let span = Span { start, len };
        debug_assert!(len > 0 && start >= 2 && span.end() <= self.high_water);
        self.allocated.push(span);
        span
    }
}

/// Merges underfull nodes in all changed buckets. Runs before [`spill`].
pub(crate) fn rebalance(changes: &mut Changes, page_size: usize) -> Result<(), Error> {
    for id in changes.live_buckets() {
        // Merging may remove the leaf that the hint points to.
        changes.clear_hint(id);
        let Root::Node(mut root) = changes.buckets[id].root else {
            continue;
        };
        let fill = changes.buckets[id].fill_percent.clamp(0.1, 1.0);
        let mut merger = Merger {
            changes,
            page_size,
            underfull_bytes: (page_size as f64 * fill) as usize / 2,
        };
        merger.rebalance(root, 0)?;
        // Collapse a root that has a single child.
        while let Entries::Branch(entries) = &changes.nodes.get(root).entries {
            match entries.as_slice() {
                [] => changes.nodes.get_mut(root).entries = Entries::Leaf(Vec::new()),
                [only] => match only.child {
                    Child::Node(node) => {
                        root = node;
                        changes.buckets[id].root = Root::Node(node);
                    }
                    Child::Page(page) => {
                        changes.buckets[id].root = Root::Page(page);
                        break;
                    }
                },
                _ => break,
            }
        }
    }
    Ok(())
}

struct Merger<'t> {
    changes: &'t mut Changes,
    page_size: usize,
    /// The size up to which a node is underfull. As in Go's bbolt, that is half of its fill target.
    underfull_bytes: usize,
}

impl Merger<'_> {
    /// Removes the empty nodes below `node` and merges underfull ones with a sibling.
    ///
    /// Afterwards, a node below `node` is underfull only if it has no sibling, and neither has any
    /// node between the two. Such a chain ends when `node` is merged or collapsed in its turn.
    fn rebalance(&mut self, node: NodeId, depth: usize) -> Result<(), Error> {
        if self.changes.nodes.get(node).is_leaf() {
            return Ok(());
        }
        check_depth(depth)?;
        let entries = std::mem::take(self.changes.nodes.branch_mut(node)?);
        let before = entries.len();
        let mut kept: Vec<BranchEntry> = Vec::with_capacity(before);
        let mut follows_a_gap = false;
        for mut entry in entries {
            if let Child::Node(child) = entry.child {
                self.rebalance(child, depth + 1)?;
                if self.changes.nodes.get(child).len() == 0 {
                    follows_a_gap = true;
                    continue;
                }
            }
            if std::mem::take(&mut follows_a_gap) {
                entry = self.close_gap(&mut kept, entry, depth)?;
            }
            self.append(&mut kept, entry, depth)?;
        }
        let shrunk = kept.len() < before;
        let node = self.changes.nodes.get_mut(node);
        node.entries = Entries::Branch(kept);
        node.shrunk |= shrunk;
        Ok(())
    }

    /// Merges the leaves on both sides of a removed one, if they fit into one page. A removal shrinks
    /// no other leaf, so small values between deleted large ones would otherwise keep a page each.
    /// Returns the entry that is to be appended to `children` in place of `next`.
    fn close_gap(
        &mut self,
        children: &mut Vec<BranchEntry>,
        next: BranchEntry,
        depth: usize,
    ) -> Result<BranchEntry, Error> {
        let Some(mut previous) = children.last().copied() else {
            return Ok(next);
        };
        let Some(left) = self.size_of_short_leaf(previous.child)? else {
            return Ok(next);
        };
        let right = self.size_of_short_leaf(next.child)?;
        if right.is_none_or(|right| left + right - PAGE_HEADER_LEN > self.page_size) {
            return Ok(next);
        }
        children.pop();
        previous.child = Child::Node(self.merge(previous.child, next.child, depth + 1)?);
        Ok(previous)
    }

    /// Returns the size of a child in bytes, if it is a leaf of one page.
    fn size_of_short_leaf(&self, child: Child) -> Result<Option<usize>, Error> {
        let size = match child {
            Child::Node(node) => {
                let node = self.changes.nodes.get(node);
                node.is_leaf()
                    .then(|| size_of(&node.entries, self.page_size))
            }
            Child::Page(id) => {
                let space = self.changes.space();
                space.request(id, 1);
                let page = space.page(id)?;
                let is_short_leaf = page.is_leaf() && page.len() == self.page_size;
                is_short_leaf.then(|| used_bytes(&page)).transpose()?
            }
        };
        Ok(size.filter(|size| *size <= self.page_size))
    }

    /// Returns whether a child should be merged with a sibling.
    fn is_underfull(&self, child: Child) -> bool {
        let Child::Node(node) = child else {
            return false;
        };
        let node = self.changes.nodes.get(node);
        let limit = self.underfull_bytes;
        match (node.len(), node.is_leaf()) {
            (2.., _) => node.shrunk && size_of(&node.entries, limit) <= limit,
            (_, true) => node.shrunk,
            // Go's bbolt panics on a branch with one child, so it is merged even if the file had it.
            (_, false) => true,
        }
    }

    /// Appends a child to the `children` of a branch at `depth`, and merges the last two for as long
    /// as one of them is underfull.
    fn append(
        &mut self,
        children: &mut Vec<BranchEntry>,
        entry: BranchEntry,
        depth: usize,
    ) -> Result<(), Error> {
        children.push(entry);
        while let [.., left, right] = children.as_mut_slice()
            && (self.is_underfull(left.child) || self.is_underfull(right.child))
        {
            left.child = Child::Node(self.merge(left.child, right.child, depth + 1)?);
            children.pop();
        }
        Ok(())
    }

    /// Moves the elements of `right` to the end of its sibling `left`, and returns the merged node.
    fn merge(&mut self, left: Child, right: Child, depth: usize) -> Result<NodeId, Error> {
        check_depth(depth)?;
        let left = self.materialize(left)?;
        let right = self.materialize(right)?;
        let merged = match (self.take_entries(left), self.take_entries(right)) {
            (Entries::Leaf(mut entries), Entries::Leaf(moved)) => {
                entries.extend(moved);
                Entries::Leaf(entries)
            }
            (Entries::Branch(mut children), Entries::Branch(moved)) => {
                // An underfull child that had no sibling has one now.
                for entry in moved {
                    self.append(&mut children, entry, depth)?;
                }
                Entries::Branch(children)
            }
            _ => return Err(corrupt(0, "children of different kinds")),
        };
        *self.changes.nodes.get_mut(left) = Node {
            entries: merged,
            shrunk: true,
        };
        Ok(left)
    }

    fn take_entries(&mut self, node: NodeId) -> Entries {
        std::mem::replace(self.changes.nodes.get_mut(node), Node::leaf()).entries
    }

    fn materialize(&mut self, child: Child) -> Result<NodeId, Error> {
        match child {
            Child::Node(node) => Ok(node),
            Child::Page(page) => {
                // Unlike the pages that the transaction has changed, a sibling may not be cached.
                self.changes.space().requested_page(page)?;
                self.changes.materialize_page(page)
            }
        }
    }
}

/// Returns the bytes that a leaf uses of its pages.
fn used_bytes(leaf: &Page<'_>) -> Result<usize, Error> {
    let mut bytes = PAGE_HEADER_LEN;
    for index in 0..leaf.count() {
        let element = leaf.element(index)?;
        bytes += ELEMENT_LEN + element.key.len() + element.value.len();
    }
    Ok(bytes)
}

fn check_depth(depth: usize) -> Result<(), Error> {
    if depth >= MAX_DEPTH {
        return Err(corrupt(0, "tree too deep"));
    }
    Ok(())
}

/// Returns the size of a page with these elements. Stops counting once `limit` is exceeded.
fn size_of(entries: &Entries, limit: usize) -> usize {
    let mut size = PAGE_HEADER_LEN;
    match entries {
        Entries::Leaf(entries) => {
            for entry in entries {
                size += leaf_element_len(entry);
                if size > limit {
                    break;
                }
            }
        }
        Entries::Branch(entries) => {
            for entry in entries {
                size += ELEMENT_LEN + entry.key_len as usize;
                if size > limit {
                    break;
                }
            }
        }
    }
    size
}

/// Plans the pages of all changed nodes. Runs after [`rebalance`]. Returns false if nothing has
/// changed.
pub(crate) fn spill(
    changes: &mut Changes,
    allocator: &mut Allocator<'_>,
    page_size: usize,
    plans: &mut Vec<Plan>,
) -> Result<bool, Error> {
    Spiller {
        changes,
        allocator,
        page_size,
        plans,
    }
    .bucket(ROOT_BUCKET)
}

struct Spiller<'t, 'f> {
    changes: &'t mut Changes,
    allocator: &'t mut Allocator<'f>,
    page_size: usize,
    plans: &'t mut Vec<Plan>,
}

impl Spiller<'_, '_> {
    /// Plans a bucket after its nested buckets, whose values it contains.
    fn bucket(&mut self, id: BucketId) -> Result<bool, Error> {
        let children = std::mem::take(&mut self.changes.buckets[id].children);
        for (name, child) in &children {
            if self.bucket(*child)? {
                let image = self.bucket_value(*child)?;
                let value = Value::Borrowed(&image);
                self.changes.put_element(id, name, value, ELEMENT_BUCKET)?;
            }
        }
        self.changes.buckets[id].children = children;
        let state = &self.changes.buckets[id];
        if !state.dirty {
            return Ok(false);
        }
        if let Root::Node(root) = state.root
            && (id == ROOT_BUCKET || !self.fits_inline(root))
        {
            let fill = state.fill_percent;
            let page = self.root(root, fill)?;
            self.changes.buckets[id].root = Root::Page(page);
        }
        Ok(true)
    }

    /// Returns whether a bucket consists of one small leaf without nested buckets.
    fn fits_inline(&self, root: NodeId) -> bool {
        let limit = self.page_size / 4;
        let node = self.changes.nodes.get(root);
        match &node.entries {
            Entries::Leaf(entries) => {
                size_of(&node.entries, limit) <= limit
                    && entries.len() <= MAX_ELEMENTS
                    && entries.iter().all(|e| e.flags & ELEMENT_BUCKET == 0)
            }
            Entries::Branch(_) => false,
        }
    }

    /// Returns the value that represents a bucket in its parent.
    fn bucket_value(&self, id: BucketId) -> Result<Vec<u8>, Error> {
        let state = &self.changes.buckets[id];
        let page = if let Root::Page(page) = state.root {
            page
        } else {
            0
        };
        let mut value = BucketHeader {
            root: page,
            sequence: state.sequence,
        }
        .encode()
        .to_vec();
        match state.root {
            Root::Page(_) => {}
            Root::Inline(location, len) => {
                value.extend_from_slice(self.changes.space().bytes(location, len));
            }
            Root::Node(node) => {
                let entries = &self.changes.nodes.get(node).entries;
                let Entries::Leaf(leaf) = entries else {
                    return Err(corrupt(0, "branch in an inline bucket"));
                };
                value.resize(BUCKET_HEADER_LEN + size_of(entries, usize::MAX), 0);
                encode::inline(&self.changes.space(), leaf, &mut value[BUCKET_HEADER_LEN..])?;
            }
        }
        Ok(value)
    }

    /// Plans a tree and returns its root page. If the root splits, a new root is added above its
    /// parts.
    fn root(&mut self, mut node: NodeId, fill: f64) -> Result<PageId, Error> {
        loop {
            let parts = self.node(node, fill)?;
            match parts.as_slice() {
                [] => return Err(corrupt(0, "node without pages")),
                [
                    BranchEntry {
                        child: Child::Page(page),
                        ..
                    },
                ] => return Ok(*page),
                _ => {}
            }
            node = self.changes.nodes.add(Node {
                entries: Entries::Branch(parts),
                shrunk: false,
            });
        }
    }

    /// Plans a node after its children, and returns the entries that replace it in its parent. Each
    /// entry's key must equal the first key of its page byte for byte, because Go's bbolt finds the
    /// parent element by that key.
    fn node(&mut self, node: NodeId, fill: f64) -> Result<Vec<BranchEntry>, Error> {
        if !self.changes.nodes.get(node).is_leaf() {
            let entries = std::mem::take(self.changes.nodes.branch_mut(node)?);
            let mut planned = Vec::with_capacity(entries.len());
            for entry in entries {
                match entry.child {
                    Child::Page(_) => planned.push(entry),
                    Child::Node(child) => planned.extend(self.node(child, fill)?),
                }
            }
            *self.changes.nodes.branch_mut(node)? = planned;
        }
        let whole = self.changes.nodes.get(node);
        let mut parts = Vec::new();
        let mut start = 0;
        for (end, size) in split(whole, self.page_size, fill) {
            let (location, key_len) = first_key(&whole.entries, start);
            let span = self
                .allocator
                .allocate(size.div_ceil(self.page_size) as u64);
            self.plans.push(Plan {
                span,
                node,
                start,
                end,
            });
            parts.push(BranchEntry {
                location,
                key_len,
                child: Child::Page(span.start),
            });
            start = end;
        }
        Ok(parts)
    }
}

/// Returns the key of element `start`, or a placeholder for an empty root, which has no parent to
/// store it in.
fn first_key(entries: &Entries, start: usize) -> (Location, u32) {
    let none = (
        Location {
            chunk: 0,
            offset: 0,
        },
        0,
    );
    match entries {
        Entries::Leaf(entries) => entries.get(start).map_or(none, |e| (e.location, e.key_len)),
        Entries::Branch(entries) => entries.get(start).map_or(none, |e| (e.location, e.key_len)),
    }
}

pub(crate) fn split(node: &Node, page_size: usize, fill: f64) -> Vec<Part> {
    match &node.entries {
        Entries::Leaf(entries) if node.shrunk => split_shrunk_leaf(entries, page_size, fill),
        Entries::Leaf(entries) => leaf_splitter(entries, page_size).grown_leaf(fill),
        Entries::Branch(entries) => {
            let sizes = entries.iter().map(|it| ELEMENT_LEN + it.key_len as usize);
            Splitter::new(sizes, page_size).branch(fill)
        }
    }
}

/// Splits the elements that the transaction has appended separately, so that the bounds of
/// [`crate::growth`] hold for them, whatever it has deleted before them.
fn split_shrunk_leaf(entries: &[LeafEntry], page_size: usize, fill: f64) -> Vec<Part> {
    let whole = leaf_splitter(entries, page_size);
    let is_new = |entry: &&LeafEntry| entry.location.chunk != 0;
    let kept = entries.len() - entries.iter().rev().take_while(is_new).count();
    if kept == 0 || whole.fits_a_page() {
        return whole.grown_leaf(fill);
    }
    let (old, appended) = entries.split_at(kept);
    let mut parts = leaf_splitter(old, page_size).shrunk_leaf();
    if !appended.is_empty() {
        let more = leaf_splitter(appended, page_size).grown_leaf(fill);
        parts.extend(more.into_iter().map(|(end, bytes)| (kept + end, bytes)));
    }
    parts
}

fn leaf_splitter(entries: &[LeafEntry], page_size: usize) -> Splitter {
    Splitter::new(entries.iter().map(leaf_element_len), page_size)
}

fn leaf_element_len(entry: &LeafEntry) -> usize {
    ELEMENT_LEN + entry.key_len as usize + entry.value_len as usize
}
