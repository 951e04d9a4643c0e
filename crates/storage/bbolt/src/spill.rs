//! Rebalancing and spilling: merges underfull nodes, splits oversized ones and allocates pages for
//! each part. This module writes nothing. The bounds in [`crate::growth`] depend on its rules.

use crate::changes::{BucketId, Changes, ROOT_BUCKET, Root};
use crate::encode;
use crate::error::{Error, corrupt};
use crate::format::{
    BUCKET_HEADER_LEN, BucketHeader, ELEMENT_BUCKET, ELEMENT_LEN, MAX_DEPTH, MAX_ELEMENTS,
    PAGE_HEADER_LEN, PageId,
};
use crate::freelist::{Freelist, Span};
use crate::nodes::{BranchEntry, Child, Entries, Node, NodeId};
use crate::page::Location;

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
        Merger { changes, page_size }.rebalance(root, 0)?;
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
        for entry in entries {
            if let Child::Node(child) = entry.child {
                self.rebalance(child, depth + 1)?;
                if self.changes.nodes.get(child).len() == 0 {
                    continue;
                }
            }
            self.append(&mut kept, entry, depth)?;
        }
        let shrunk = kept.len() < before;
        let node = self.changes.nodes.get_mut(node);
        node.entries = Entries::Branch(kept);
        node.shrunk |= shrunk;
        Ok(())
    }

    /// Returns whether a child should be merged with a sibling.
    fn is_underfull(&self, child: Child) -> bool {
        let Child::Node(node) = child else {
            return false;
        };
        let node = self.changes.nodes.get(node);
        let limit = self.page_size / 4;
        match (node.len(), node.is_leaf()) {
            (2.., _) => node.shrunk && size_of(&node.entries, limit) <= limit,
            // An element that stands alone would only be split off again.
            (_, true) => {
                let bytes = size_of(&node.entries, usize::MAX);
                node.shrunk
                    && bytes < LARGE_LEAF_PAGES * self.page_size
                    && !stands_alone(bytes, self.page_size)
            }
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
                size += ELEMENT_LEN + entry.key_len as usize + entry.value_len as usize;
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
                let value = self.bucket_value(*child)?;
                self.changes.put_element(id, name, &value, ELEMENT_BUCKET)?;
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
        let entries = &self.changes.nodes.get(node).entries;
        let mut parts = Vec::new();
        let mut start = 0;
        for (end, size) in split(entries, self.page_size, fill) {
            let (location, key_len) = first_key(entries, start);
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

/// Splits a node and returns the end index and the size in bytes of each part.
fn split(entries: &Entries, page_size: usize, fill: f64) -> Vec<(usize, usize)> {
    match entries {
        Entries::Leaf(entries) => {
            let size = |i: usize| {
                ELEMENT_LEN + entries[i].key_len as usize + entries[i].value_len as usize
            };
            split_by(entries.len(), size, page_size, fill, 1)
        }
        Entries::Branch(entries) => split_by(
            entries.len(),
            |i| ELEMENT_LEN + entries[i].key_len as usize,
            page_size,
            fill,
            2,
        ),
    }
}

/// Minimum number of pages of a leaf that is too costly to rewrite just for a merge.
const LARGE_LEAF_PAGES: usize = 4;
/// The unused end of a leaf is negligible below the leaf's size divided by this number.
const NEGLIGIBLE_WASTE_DIVISOR: usize = 128;

/// Returns whether an element gets a leaf of `bytes` to itself, so that deleting it rewrites no
/// neighbor.
///
/// Go's bbolt stores large elements in pairs. One stands alone only if a pair would save no page, or
/// a negligible part of its size. Otherwise the file would reach its quota sooner than etcd's.
pub(crate) fn stands_alone(bytes: usize, page_size: usize) -> bool {
    let waste = bytes.next_multiple_of(page_size) - bytes;
    bytes > page_size && waste < (page_size / 2).max(bytes / NEGLIGIBLE_WASTE_DIVISOR)
}

/// Splits `count` elements into parts that fill the fraction `fill` of a page, until the remainder
/// fits into one page. Each part has at least `min_elements` elements if there are that many. The
/// minimum is 1 or 2; 2 makes each level of a tree narrower than the one below.
fn split_by(
    count: usize,
    size: impl Fn(usize) -> usize,
    page_size: usize,
    fill: f64,
    min_elements: usize,
) -> Vec<(usize, usize)> {
    let limit = (page_size as f64 * fill.clamp(0.1, 1.0)) as usize;
    let mut rest: usize = PAGE_HEADER_LEN + (0..count).map(&size).sum::<usize>();
    let mut parts = Vec::new();
    let mut start = 0;
    while start + min_elements < count && (rest > page_size || count - start > MAX_ELEMENTS) {
        let mut end = start + 1;
        let mut used = PAGE_HEADER_LEN + size(start);
        let pages = used.div_ceil(page_size);
        if pages <= LARGE_LEAF_PAGES && rest <= pages * page_size && count <= MAX_ELEMENTS {
            // A split would undo the merge of an underfull leaf, and need another page.
            break;
        }
        while end < count && end - start < MAX_ELEMENTS {
            let full = if end - start == 1 {
                min_elements == 1 && stands_alone(used, page_size)
            } else {
                used + size(end) > limit
            };
            if full {
                break;
            }
            used += size(end);
            end += 1;
        }
        if end < count && count - end < min_elements {
            if end - start > min_elements {
                end -= 1;
                used -= size(end);
            } else {
                break;
            }
        }
        if end == count {
            break;
        }
        parts.push((end, used));
        rest -= used - PAGE_HEADER_LEN;
        start = end;
    }
    parts.push((count, rest));
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lens(sizes: &[usize], fill: f64, min_elements: usize) -> Vec<usize> {
        let parts = split_by(sizes.len(), |i| sizes[i], 4096, fill, min_elements);
        let mut start = 0;
        let mut out = Vec::new();
        for (end, size) in parts {
            assert_eq!(
                size,
                PAGE_HEADER_LEN + sizes[start..end].iter().sum::<usize>()
            );
            out.push(end - start);
            start = end;
        }
        assert_eq!(start, sizes.len());
        out
    }

    #[test]
    fn node_that_fits_a_page_is_not_split() {
        assert_eq!(lens(&[], 0.5, 1), [0]);
        assert_eq!(lens(&[1020; 4], 0.1, 1), [4]);
    }

    #[test]
    fn split_respects_fill_percent_until_remainder_fits() {
        assert_eq!(lens(&[102; 41], 0.5, 1), [19, 22]);
        assert_eq!(lens(&[102; 100], 0.9, 1), [35, 35, 30]);
        assert_eq!(lens(&[102; 100], 1.0, 2), [40, 40, 20]);
    }

    #[test]
    fn elements_that_fill_their_pages_are_stored_singly_and_others_in_pairs() {
        for size in [7_000, 15_000, 20_000, 1_000_000] {
            assert_eq!(lens(&[size; 3], 0.5, 1), [1, 1, 1]);
        }
        assert_eq!(lens(&[13_500; 4], 0.5, 1), [2, 2]);
        assert_eq!(lens(&[15_000, 300, 300], 0.5, 1), [3]);
        assert_eq!(lens(&[15_000, 300, 15_000], 0.5, 1), [1, 2]);
        assert_eq!(lens(&[5_000; 5], 0.5, 1), [2, 2, 1]);
        assert_eq!(lens(&[100_000], 0.5, 1), [1]);
    }

    #[test]
    fn large_elements_need_no_more_pages_than_in_the_pairs_of_etcd() {
        for size in (4_100..1_500_000).step_by(97) {
            let parts = split_by(2, |_| size, 4096, 0.9, 1);
            let pages: usize = parts.iter().map(|(_, bytes)| bytes.div_ceil(4096)).sum();
            let paired = (2 * (PAGE_HEADER_LEN + size)).div_ceil(4096);
            assert!(pages <= paired + paired / 128, "{size}");
        }
    }

    #[test]
    fn no_branch_is_left_with_one_child() {
        assert_eq!(lens(&[2_000; 5], 0.5, 2), [2, 3]);
        assert_eq!(lens(&[1_000; 7], 1.0, 2), [4, 3]);
        assert_eq!(lens(&[1_360; 4], 1.0, 2), [2, 2]);
        assert_eq!(lens(&[30_000; 3], 0.5, 2), [3]);
        assert_eq!(lens(&[30_000; 2], 0.5, 2), [2]);
    }
}
