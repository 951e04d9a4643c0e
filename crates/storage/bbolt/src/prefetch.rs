//! Prefetching: requests the leaves that a scan will visit.
//!
//! A scan usually reads ahead, which means that it requests the part of the file behind each leaf.
//! But a file that reuses its free pages has neighboring leaves far apart. If it exceeds the page
//! cache, those parts are evicted before the scan needs them, and the scan would read the file many
//! times over. It then requests only the leaves.

use crate::error::Error;
use crate::format::PageId;
use crate::page::Page;
use crate::space::Space;

/// Maximum number of bytes that are requested ahead of a scan.
const MAX_WINDOW_BYTES: usize = 4 << 20;
/// Number of recent leaves whose lengths predict those of the next ones.
const SAMPLE_LEAVES: usize = 8;
/// A scan reads ahead in a branch whose runs of adjacent leaves are this long on average. That takes
/// less CPU time than requests for the leaves.
const MIN_SEQUENTIAL_RUN_LEAVES: usize = 16;

/// The prefetching state of one forward scan.
#[derive(Clone, Debug, Default)]
pub(crate) struct Prefetcher {
    /// The parent of the last visited leaf.
    branch: PageId,
    /// Whether the scan reads ahead in `branch`.
    is_sequential: bool,
    /// The children of `branch` below this index have been requested.
    requested: usize,
    /// Number of visited leaves. It limits the window, so that a short scan requests little.
    visited: usize,
    /// The lengths of the last leaves in pages. A leaf's own length is unknown until it is read.
    lengths: [u32; SAMPLE_LEAVES],
}

impl Prefetcher {
    /// Returns child `index` of `branch`. If that is a leaf, also requests the following ones.
    pub(crate) fn child<'a>(
        &mut self,
        space: &Space<'a>,
        branch: &Page<'a>,
        index: usize,
    ) -> Result<Page<'a>, Error> {
        let id = branch.child(index)?;
        let is_same_branch = self.branch == branch.id();
        if is_same_branch && self.is_sequential {
            return space.page_reading_ahead(id);
        }
        let page = if is_same_branch && index < self.requested {
            space.page_with_overflow_requested(id)?
        } else {
            space.requested_page(id)?
        };
        if page.is_leaf() {
            self.lengths[self.visited % SAMPLE_LEAVES] = (page.len() / space.page_size()) as u32;
            self.visited += 1;
            if !is_same_branch {
                self.branch = branch.id();
                self.requested = 0;
                let runs = || self.runs(branch, 0..branch.count()).count();
                self.is_sequential =
                    !space.exceeds_cache() || runs() * MIN_SEQUENTIAL_RUN_LEAVES <= branch.count();
            }
            if !self.is_sequential {
                self.request_from(space, branch, index + 1);
            }
        }
        Ok(page)
    }

    /// Returns the number of pages to request for a leaf.
    fn leaf_pages(&self) -> u64 {
        self.lengths.into_iter().fold(1, u32::max).into()
    }

    /// Fills the window that begins at child `next`, once half of it has been visited.
    fn request_from(&mut self, space: &Space<'_>, branch: &Page<'_>, next: usize) {
        let leaf_bytes = self.leaf_pages() as usize * space.page_size();
        let window = (self.visited - 1).min((MAX_WINDOW_BYTES / leaf_bytes).max(1));
        if self.requested > next + window / 2 {
            return;
        }
        let end = (next + window).min(branch.count());
        for (start, pages) in self.runs(branch, self.requested.max(next)..end) {
            space.request(start, pages);
        }
        self.requested = self.requested.max(end);
    }

    /// Returns the first page and the length of each run of children that seem to be adjacent.
    fn runs<'b>(
        &self,
        branch: &'b Page<'_>,
        children: std::ops::Range<usize>,
    ) -> impl Iterator<Item = (PageId, u64)> + use<'b> {
        let leaf_pages: u64 = self.leaf_pages();
        let branch: &'b Page<'b> = branch;
        let mut ids = children.map_while(|i| branch.child(i).ok()).peekable();
        std::iter::from_fn(move || {
            let start = ids.next()?;
            let mut last = start;
            while let Some(id) = ids.next_if(|id| *id > last && *id - last <= leaf_pages) {
                last = id;
            }
            Some((start, last - start + leaf_pages))
        })
    }
}
