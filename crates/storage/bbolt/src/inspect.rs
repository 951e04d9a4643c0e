//! Page listing for inspection tools.

use crate::error::Error;
use crate::format::NO_FREELIST;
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
        let without_items = |id, kind| PageInfo {
            id,
            kind,
            items: 0,
            overflow: 0,
        };
        let mut pages = Vec::from([0, 1].map(|id| without_items(id, PageKind::Meta)));
        let inventory = walk::inventory_with(space, self.meta(), |page| {
            let kind = if page.is_leaf() {
                PageKind::Leaf
            } else {
                PageKind::Branch
            };
            pages.push(PageInfo {
                id: page.id(),
                kind,
                items: page.count() as u64,
                overflow: (page.len() / space.page_size() - 1) as u64,
            });
        })?;
        if let Some(span) = inventory.freelist_page {
            pages.push(PageInfo {
                id: span.start,
                kind: PageKind::Freelist,
                items: space.header(span.start)?.count.into(),
                overflow: span.len - 1,
            });
        }
        let free = inventory.freelist.all().into_iter();
        pages.extend(free.map(|id| without_items(id, PageKind::Free)));
        pages.sort_unstable_by_key(|page| page.id);
        Ok(pages)
    }

    /// Returns whether the freelist is persisted. etcd does not persist it.
    pub fn has_freelist(&self) -> bool {
        self.meta().freelist != NO_FREELIST
    }
}
