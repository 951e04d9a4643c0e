//! The leaves of a bucket in file order, for readers that need all keys but not their order.
//!
//! A file that reuses its free pages has neighboring leaves far apart. Visiting them in key order
//! takes one disk request each, whereas file order reads the file sequentially, and only once even
//! if it exceeds the page cache.

use std::ops::Range;

use disk::KernelReadAhead;

use crate::cursor::{Cursor, Item};
use crate::error::{Error, corrupt};
use crate::format::{MAX_DEPTH, PageId};
use crate::page::Page;
use crate::space::{NodeRef, Space};
use crate::sweep::Sweep;

/// Number of branch pages that are requested together.
const BRANCHES_PER_REQUEST: usize = 128;

/// One level of a tree, in key order.
#[derive(Debug, Default)]
pub(crate) struct Level {
    pages: Vec<PageId>,
    /// The lower bounds of the pages in a row. They are copies, because the page cache may evict the
    /// branches before the last leaf is read.
    bounds: Vec<u8>,
    /// The offset in `bounds` at which each page's bound ends.
    ends: Vec<usize>,
}

impl Level {
    /// Returns the lowest level of the tree at `root`, and passes the branches above it to `visit`.
    /// Only the first leaf is read. In an uneven tree, the level also has branches.
    pub(crate) fn lowest<'a>(
        space: &Space<'a>,
        root: PageId,
        visit: &mut dyn FnMut(&Page<'a>) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        let mut level = Self::default();
        level.push(root, &[]);
        for _ in 0..MAX_DEPTH {
            if space.requested_page(level.pages[0])?.is_leaf() {
                return Ok(level);
            }
            level = level.children(space, visit)?;
        }
        Err(corrupt(root, "tree too deep"))
    }

    pub(crate) fn into_pages(self) -> Vec<PageId> {
        self.pages
    }

    fn children<'a>(
        &self,
        space: &Space<'a>,
        visit: &mut dyn FnMut(&Page<'a>) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        let mut below = Self::default();
        let mut sweep = Sweep::default();
        let file_bytes = space.high_water() * space.page_size() as u64;
        for (rank, id) in self.pages.iter().enumerate() {
            if rank.is_multiple_of(BRANCHES_PER_REQUEST) {
                let next = self.pages[rank..].iter().take(BRANCHES_PER_REQUEST);
                next.for_each(|id| space.request(*id, 1));
            }
            let page = space.page_with_overflow_requested(*id)?;
            sweep.note_access(space, &page);
            if page.is_leaf() {
                below.push(*id, self.bound(rank));
                continue;
            }
            if page.count() == 0 {
                return Err(corrupt(*id, "branch without children"));
            }
            visit(&page)?;
            below.push(page.child(0)?, self.bound(rank));
            for index in 1..page.count() {
                below.push(page.child(index)?, page.key(index)?.0);
                // Shared pages or keys would otherwise multiply on every level.
                if below.pages.len() as u64 > space.high_water()
                    || below.bounds.len() as u64 > file_bytes
                {
                    return Err(corrupt(*id, "multiple references"));
                }
            }
        }
        Ok(below)
    }

    fn push(&mut self, page: PageId, bound: &[u8]) {
        self.pages.push(page);
        self.bounds.extend_from_slice(bound);
        self.ends.push(self.bounds.len());
    }

    /// Returns the lowest key that the page of this rank may have.
    fn bound(&self, rank: usize) -> &[u8] {
        let start = rank.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bounds[start..self.ends[rank]]
    }
}

/// The leaves of a bucket, numbered in the order of their offsets in the file.
#[derive(Debug)]
pub struct Leaves<'a> {
    space: Space<'a>,
    root: NodeRef<'a>,
    /// Empty if the root is not a page of the file.
    level: Level,
    /// The ranks of the level's pages, in file order.
    ranks: Vec<usize>,
    _kernel: Option<KernelReadAhead<'a>>,
}

impl<'a> Leaves<'a> {
    pub(crate) fn new(space: Space<'a>, root: NodeRef<'a>) -> Result<Self, Error> {
        let level = match root {
            NodeRef::Page(root) => Level::lowest(&space, root, &mut |_| Ok(()))?,
            NodeRef::Node(_) | NodeRef::Inline(_) => Level::default(),
        };
        let mut ranks: Vec<usize> = (0..level.pages.len()).collect();
        ranks.sort_unstable_by_key(|rank| level.pages[*rank]);
        Ok(Self {
            space,
            root,
            level,
            ranks,
            _kernel: space.kernel_read_ahead(),
        })
    }

    /// Returns the number of leaves, which is at least 1.
    pub fn count(&self) -> usize {
        self.ranks.len().max(1)
    }

    /// Calls `visit` for each item of the leaves with these numbers, until it fails.
    ///
    /// Fails at a key that is out of order in the bucket, which the caller cannot detect. That also
    /// proves that the tree has each leaf only once.
    pub fn try_for_each<E: From<Error>>(
        &self,
        numbers: Range<usize>,
        mut visit: impl FnMut(Item<'a>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut sweep = Sweep::default();
        for number in numbers.start..numbers.end.min(self.count()) {
            match self.ranks.get(number) {
                Some(&rank) => {
                    let page = sweep.page(&self.space, self.level.pages[rank])?;
                    let is_last = rank + 1 == self.count();
                    let end = (!is_last).then(|| self.level.bound(rank + 1));
                    self.read(
                        NodeRef::Inline(page),
                        (self.level.bound(rank), end),
                        &mut visit,
                    )?;
                }
                None => self.read(self.root, (&[], None), &mut visit)?,
            }
        }
        Ok(())
    }

    /// Visits the items of one leaf, whose keys must ascend from `start` and stay below `end`.
    fn read<E: From<Error>>(
        &self,
        leaf: NodeRef<'a>,
        (start, end): (&[u8], Option<&[u8]>),
        visit: &mut impl FnMut(Item<'a>) -> Result<(), E>,
    ) -> Result<(), E> {
        let id = match leaf {
            NodeRef::Inline(page) => page.id(),
            NodeRef::Node(_) | NodeRef::Page(_) => 0,
        };
        let mut cursor = Cursor::new(self.space, leaf);
        let mut item = cursor.first()?;
        let mut last = None;
        while let Some((key, value)) = item {
            if last.map_or(key < start, |last| key <= last) {
                return Err(corrupt(id, "keys out of order").into());
            }
            last = Some(key);
            visit((key, value))?;
            item = cursor.next()?;
        }
        match (last, end) {
            (None, _) if self.count() > 1 => Err(corrupt(id, "empty page").into()),
            (Some(last), Some(end)) if last >= end => Err(corrupt(id, "keys out of order").into()),
            _ => Ok(()),
        }
    }
}
