//! Page listing for inspection tools.

use crate::error::Error;
use crate::format::{FLAG_BRANCH, FLAG_FREELIST, FLAG_LEAF, NO_FREELIST};
use crate::read::ReadTx;
use crate::walk;

/// The type of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageKind {
    /// The root of a committed state.
    Meta,
    /// Keys and child page IDs.
    Branch,
    /// Keys and values.
    Leaf,
    /// The list of free pages.
    Freelist,
    /// Not in use.
    Free,
}

/// Summary of one page and its overflow pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageInfo {
    /// The page ID.
    pub id: u64,
    /// The page type.
    pub kind: PageKind,
    /// Number of elements.
    pub items: u64,
    /// Number of overflow pages that follow it.
    pub overflow: u64,
}

impl ReadTx {
    /// Returns all pages of this state in file order. Fails if a page is corrupt.
    pub fn pages(&self) -> Result<Vec<PageInfo>, Error> {
        let space = self.space();
        let meta = self.meta();
        let mut free = walk::inventory(space, meta)?.freelist.all();
        free.sort_unstable();
        let mut pages = Vec::new();
        let mut id = 0;
        while id < space.high_water() {
            let info = |kind, items, overflow| PageInfo {
                id,
                kind,
                items,
                overflow,
            };
            let page = if id < 2 {
                info(PageKind::Meta, 0, 0)
            } else if free.binary_search(&id).is_ok() {
                info(PageKind::Free, 0, 0)
            } else {
                space.read_ahead(id);
                let header = space.header(id)?;
                let kind = match header.flags {
                    FLAG_BRANCH => PageKind::Branch,
                    FLAG_LEAF => PageKind::Leaf,
                    FLAG_FREELIST => PageKind::Freelist,
                    _ => PageKind::Free,
                };
                info(kind, header.count.into(), header.overflow.into())
            };
            id += 1 + page.overflow;
            pages.push(page);
        }
        Ok(pages)
    }

    /// Returns whether the freelist is persisted. etcd does not persist it.
    pub fn has_freelist(&self) -> bool {
        self.meta().freelist != NO_FREELIST
    }
}
