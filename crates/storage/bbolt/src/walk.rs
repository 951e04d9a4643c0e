//! Reachability scan: finds the pages in use, so that all others can be treated as free.

use crate::error::{Error, corrupt};
use crate::format::{
    BUCKET_HEADER_LEN, BucketHeader, ELEMENT_BUCKET, FLAG_FREELIST, Meta, NO_FREELIST, PageId,
};
use crate::freelist::{Freelist, Span};
use crate::leaves::Level;
use crate::page::Page;
use crate::space::Space;
use crate::sweep::Sweep;

/// A set of page IDs.
#[derive(Debug)]
pub(crate) struct PageSet {
    bits: Vec<u64>,
    len: PageId,
}

impl PageSet {
    /// Creates a set for IDs below `len`. The caller has checked that the file has that many pages.
    pub(crate) fn new(len: PageId) -> Self {
        Self {
            bits: vec![0; (len as usize).div_ceil(64)],
            len,
        }
    }

    pub(crate) fn contains(&self, id: PageId) -> bool {
        id < self.len && self.bits[(id / 64) as usize] >> (id % 64) & 1 == 1
    }

    /// Adds a page. Returns false if it is already present or out of bounds.
    pub(crate) fn insert(&mut self, id: PageId) -> bool {
        if id >= self.len || self.contains(id) {
            return false;
        }
        self.bits[(id / 64) as usize] |= 1 << (id % 64);
        true
    }

    /// Returns the pages at or after `from` that are not in the set.
    pub(crate) fn gaps(&self, from: PageId) -> Vec<Span> {
        let mut gaps: Vec<Span> = Vec::new();
        let mut id = from;
        while id < self.len {
            // Skip whole words of used pages.
            if id.is_multiple_of(64) && self.bits[(id / 64) as usize] == u64::MAX {
                id += 64;
                continue;
            }
            if !self.contains(id) {
                match gaps.last_mut() {
                    Some(last) if last.end() == id => last.len += 1,
                    _ => gaps.push(Span { start: id, len: 1 }),
                }
            }
            id += 1;
        }
        gaps
    }
}

/// Result of the scan that precedes the first write to a file.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    pub(crate) freelist: Freelist,
    /// The pages of the persisted freelist, which the next commit frees.
    pub(crate) freelist_page: Option<Span>,
}

/// Visits every reachable page and derives the free ones. A persisted freelist is not trusted:
/// writing to a page that it wrongly lists would destroy data.
///
/// Fails if a page is referenced twice, is out of bounds or has the wrong type.
pub(crate) fn inventory(space: Space<'_>, meta: &Meta) -> Result<Inventory, Error> {
    inventory_with(space, meta, |_| ())
}

/// Like [`inventory`], but also passes each branch and leaf to `visit`.
pub(crate) fn inventory_with(
    space: Space<'_>,
    meta: &Meta,
    mut visit: impl FnMut(&Page<'_>),
) -> Result<Inventory, Error> {
    let _kernel = space.kernel_read_ahead();
    let mut sweep = Sweep::default();
    let mut used = PageSet::new(space.high_water());
    let mut freelist_page = None;
    if meta.freelist != NO_FREELIST {
        let header = space.header(meta.freelist)?;
        if header.flags != FLAG_FREELIST {
            return Err(corrupt(meta.freelist, "invalid type: not a freelist"));
        }
        let span = Span {
            start: header.id,
            len: u64::from(header.overflow) + 1,
        };
        mark(&mut used, span)?;
        freelist_page = Some(span);
    }
    let mut roots = vec![meta.root];
    while let Some(root) = roots.pop() {
        let mut mark_page = |page: &Page<'_>| {
            visit(page);
            let start = page.id();
            let len = (page.len() / space.page_size()) as u64;
            mark(&mut used, Span { start, len })
        };
        let mut leaves = Level::lowest(&space, root, &mut mark_page)?.into_pages();
        // In file order, the disk is read sequentially.
        leaves.sort_unstable();
        for id in leaves {
            let page = sweep.page(&space, id)?;
            if page.is_leaf() {
                mark_page(&page)?;
                nested_roots(&page, &mut roots)?;
            } else {
                // The tree is uneven.
                roots.push(id);
            }
            // In a valid file, no page is pushed twice.
            if roots.len() as u64 > space.high_water() {
                return Err(corrupt(id, "multiple references"));
            }
        }
    }
    let mut freelist = Freelist::default();
    for gap in used.gaps(2) {
        freelist.insert(gap);
    }
    Ok(Inventory {
        freelist,
        freelist_page,
    })
}

fn mark(used: &mut PageSet, span: Span) -> Result<(), Error> {
    for id in span.start..span.end() {
        if !used.insert(id) {
            return Err(corrupt(id, "multiple references"));
        }
    }
    Ok(())
}

/// Collects the root pages of the buckets in a leaf.
fn nested_roots(page: &Page<'_>, roots: &mut Vec<PageId>) -> Result<(), Error> {
    for i in 0..page.count() {
        if page.flags(i)? & ELEMENT_BUCKET == 0 {
            continue;
        }
        let element = page.element(i)?;
        let header = BucketHeader::decode(element.value)
            .ok_or(corrupt(page.id(), "bucket value shorter than its header"))?;
        if header.root != 0 {
            roots.push(header.root);
            continue;
        }
        let inline = Page::inline(&element.value[BUCKET_HEADER_LEN..], element.location)?;
        for j in 0..inline.count() {
            if inline.flags(j)? & ELEMENT_BUCKET != 0 {
                return Err(corrupt(page.id(), "bucket inside of an inline bucket"));
            }
        }
    }
    Ok(())
}
