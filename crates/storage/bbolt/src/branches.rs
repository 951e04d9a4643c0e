//! The search for branches with a single child. It skips the leaves, which are nearly all of a file.

use crate::error::{Error, corrupt};
use crate::format::{MAX_DEPTH, PageId};
use crate::read::ReadTx;
use crate::space::{NodeRef, Space};
use crate::sweep::Sweep;

impl ReadTx {
    /// Returns whether the tree of a top-level bucket, or that of their names, has a branch with a
    /// [single child](crate::Findings::single_child_branches). The result holds only for an intact file.
    pub fn has_single_child_branch(&self) -> Result<bool, Error> {
        let mut roots = vec![self.meta().root];
        for name in self.buckets() {
            if let Some(NodeRef::Page(root)) = self.bucket(name?)?.map(|it| it.root()) {
                roots.push(root);
            }
        }
        for root in roots {
            if search(&self.space(), root)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Searches one tree, a level at a time.
fn search(space: &Space<'_>, root: PageId) -> Result<bool, Error> {
    let mut sweep = Sweep::default();
    let mut level = vec![root];
    for levels_below in (0..branch_levels(space, root)?).rev() {
        let mut below = Vec::new();
        for id in level {
            let page = space.requested_page(id)?;
            sweep.note_access(space, &page);
            if page.is_leaf() {
                return Err(corrupt(id, "leaves at different depths"));
            }
            if page.count() == 1 {
                return Ok(true);
            }
            if levels_below > 0 {
                for index in 0..page.count() {
                    below.push(page.child(index)?);
                }
            }
            // Shared pages would otherwise multiply on every level.
            if below.len() as u64 > space.high_water() {
                return Err(corrupt(id, "multiple references"));
            }
        }
        level = below;
    }
    Ok(false)
}

/// Returns the number of branches above the first leaf of a tree.
fn branch_levels(space: &Space<'_>, root: PageId) -> Result<usize, Error> {
    let mut id = root;
    for levels in 0..MAX_DEPTH {
        let page = space.requested_page(id)?;
        if page.is_leaf() {
            return Ok(levels);
        }
        id = page.child(0)?;
    }
    Err(corrupt(root, "tree too deep"))
}
