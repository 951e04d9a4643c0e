//! Appends that leave the last leaf of a bucket in place.
//!
//! An ordinary append rewrites that leaf, and so frees its pages. But a leaf of several pages with
//! two elements is *full*: the [split](crate::split) would give it no further one. With large values
//! and few of them in each commit, rewriting it would more than double the written bytes.

use crate::changes::{BucketId, Changes, Root};
use crate::error::{Error, corrupt};
use crate::format::MAX_DEPTH;
use crate::nodes::{BranchEntry, Child, Entries, Node, NodeId, Value};
use crate::space::View;
use crate::spill;

impl Changes {
    /// Adds a leaf for the keys from `key` on, if they would be appended to a full, unchanged leaf.
    /// The commit removes the new leaf if it stays empty.
    pub(crate) fn begin_leaf(&mut self, id: BucketId, key: &[u8]) -> Result<(), Error> {
        let Some(last) = self.full_leaf_before(id, key)? else {
            return Ok(());
        };
        let parent = self.parent_of_last_leaf(id, last)?;
        let entry = BranchEntry {
            location: self.nodes.arena.add(key, Value::Borrowed(&[])),
            key_len: key.len() as u32,
            child: Child::Node(self.nodes.add(Node::leaf())),
        };
        self.nodes.branch_mut(parent)?.push(entry);
        self.clear_hint(id);
        Ok(())
    }

    /// Returns whether the leaf with `key` would be split so that its last part has a single element.
    pub(crate) fn ends_unpaired(&mut self, id: BucketId, key: &[u8]) -> Result<bool, Error> {
        let leaf = self.leaf_for(id, key)?;
        let fill = self.buckets[id].fill_percent;
        let parts = spill::split(self.nodes.get(leaf), self.space().page_size(), fill);
        let mut last = 0..0;
        for (end, _) in parts {
            last = last.end..end;
        }
        Ok(last.len() == 1)
    }

    /// Returns a branch's entry for the last leaf, if that is unchanged, full, and ends before `key`.
    fn full_leaf_before(&self, id: BucketId, key: &[u8]) -> Result<Option<BranchEntry>, Error> {
        if matches!(self.buckets[id].root, Root::Inline(..)) {
            return Ok(None);
        }
        let space = self.space();
        let mut view = space.view(self.view(id)?.root())?;
        for _ in 0..MAX_DEPTH {
            let Some(last) = view.count().checked_sub(1) else {
                return Ok(None);
            };
            if !view.is_leaf() {
                view = space.view(view.child(last)?)?;
                continue;
            }
            let View::Page(page) = view else {
                return Ok(None);
            };
            let is_full = page.len() > space.page_size() && page.count() >= 2;
            if !is_full || page.element(last)?.key >= key {
                return Ok(None);
            }
            let first = page.element(0)?;
            return Ok(Some(BranchEntry {
                location: first.location,
                key_len: first.key.len() as u32,
                child: Child::Page(page.id()),
            }));
        }
        Err(corrupt(0, "tree too deep"))
    }

    /// Materializes the branches above the last `leaf`, and returns the lowest. A leaf that is the
    /// root gets a new branch above it.
    fn parent_of_last_leaf(&mut self, id: BucketId, leaf: BranchEntry) -> Result<NodeId, Error> {
        if matches!(self.buckets[id].root, Root::Page(page) if Child::Page(page) == leaf.child) {
            let root = self.nodes.add(Node {
                entries: Entries::Branch(vec![leaf]),
                shrunk: false,
            });
            self.buckets[id].root = Root::Node(root);
            self.buckets[id].dirty = true;
            return Ok(root);
        }
        let mut node = self.materialize_root(id)?;
        for _ in 0..MAX_DEPTH {
            let entries = self.nodes.branch_mut(node)?;
            if entries.last().is_some_and(|last| last.child == leaf.child) {
                return Ok(node);
            }
            let last = entries.len().saturating_sub(1);
            node = self.materialize_child(node, last)?;
        }
        Err(corrupt(0, "tree too deep"))
    }
}
