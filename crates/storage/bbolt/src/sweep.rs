//! Sweeps: reads of many pages in a row, as by a cursor or a check.
//!
//! A checked read takes a system call for each page, which costs more than the page's use. A sweep
//! omits it for the pages that the page cache has. In a read-only database, a sweep also unmaps the
//! pages behind it, so that a tool's resident memory does not grow with the file. To map and unmap a
//! region for a single leaf takes seven times as long as a copy, so it copies scattered leaves.

use std::collections::VecDeque;
use std::ops::Range;

use disk::CachedWindow;

use crate::error::Error;
use crate::format::{FLAG_LEAF, PageId};
use crate::page::Page;
use crate::space::Space;

/// The unit in which pages are unmapped, in bytes. One page fault can map that much.
const REGION_BYTES: u64 = 2 << 20;
/// Number of regions that stay mapped. The regions of one large node count as one.
const MAX_MAPPED_REGIONS: usize = 8;
/// A region is mapped once this many leaves in a row have been copied from it.
const MAX_COPIES_IN_A_ROW: usize = 8;
/// Size of the largest leaf that is copied, in bytes.
const MAX_COPIED_BYTES: u64 = 64 << 10;

/// The state of one sweep.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sweep {
    cached: CachedWindow,
    /// Whether a page was not known to be cached. Until then, there is nothing to request.
    has_missed: bool,
    /// The file offsets of the mapped regions, oldest first.
    mapped: VecDeque<Range<u64>>,
    /// The number of the region of the last copies, and their count.
    copies: (u64, usize),
    /// Whether a copy has failed. The file is then cold, and needs the requests of a mapped read.
    has_copy_failed: bool,
}

impl Sweep {
    /// Returns page `id`, for a reader that moves forward in the file.
    pub(crate) fn page<'a>(&mut self, space: &Space<'a>, id: PageId) -> Result<Page<'a>, Error> {
        self.page_with(space, id, |space| space.page_reading_ahead(id))
    }

    /// Returns page `id`. If the disk may be needed, `read` must return it, and request the next ones.
    pub(crate) fn page_with<'a>(
        &mut self,
        space: &Space<'a>,
        id: PageId,
        read: impl FnOnce(&Space<'a>) -> Result<Page<'a>, Error>,
    ) -> Result<Page<'a>, Error> {
        let page = match space.cached_page(id, &mut self.cached) {
            Some(page) if !self.has_missed => page,
            // The requests of `read` have brought this page in, and must stay ahead.
            Some(_) => read(&space.with_checked_reads(false))?,
            None => {
                self.has_missed = true;
                read(space)?
            }
        };
        self.note_access(space, &page);
        Ok(page)
    }

    /// Copies page `id` into `buffer` if it is a valid leaf, and that is cheaper than mapping it.
    /// Otherwise the caller must use [`Sweep::page`] or [`Sweep::page_with`], which report errors.
    pub(crate) fn copy_of_leaf<'b>(
        &mut self,
        space: &Space<'_>,
        id: PageId,
        buffer: &'b mut Vec<u8>,
    ) -> Option<Page<'b>> {
        let page_size = space.page_size() as u64;
        let may_copy = space.releases_pages() && !self.has_copy_failed;
        if !may_copy || id >= space.high_water() || !self.is_copy_cheaper(id * page_size) {
            return None;
        }
        let mut copy = |buffer: &mut Vec<u8>, len: u64| {
            buffer.resize(len as usize, 0);
            self.has_copy_failed = !space.copy_if_cached(id, buffer);
            (!self.has_copy_failed).then_some(())
        };
        copy(buffer, page_size)?;
        let header = space.decode_header(id, buffer).ok()?;
        let len = (u64::from(header.overflow) + 1) * page_size;
        if header.flags != FLAG_LEAF || len > MAX_COPIED_BYTES {
            return None;
        }
        if len > page_size {
            copy(buffer, len)?;
        }
        Page::new(buffer, space.location(id), header).ok()
    }

    fn is_copy_cheaper(&mut self, offset: u64) -> bool {
        // A mapped page would take a system call too, as it does where `mincore` is forbidden.
        if self.has_missed {
            return true;
        }
        if self.mapped.iter().any(|region| region.contains(&offset)) {
            return false;
        }
        let region = offset / REGION_BYTES;
        let (last, count) = self.copies;
        let count = if region == last { count + 1 } else { 1 };
        self.copies = (region, count);
        count <= MAX_COPIES_IN_A_ROW
    }

    /// Notes that `page` is mapped. A reader that returns to a branch must note it again, because it
    /// may have been unmapped meanwhile.
    pub(crate) fn note_access(&mut self, space: &Space<'_>, page: &Page<'_>) {
        if !space.releases_pages() {
            return;
        }
        let start = page.id() * space.page_size() as u64;
        let end = start + page.len() as u64;
        let region = start - start % REGION_BYTES..end.next_multiple_of(REGION_BYTES);
        if self.mapped.contains(&region) {
            return;
        }
        if self.mapped.len() == MAX_MAPPED_REGIONS
            && let Some(oldest) = self.mapped.pop_front()
        {
            space.release(oldest);
        }
        self.mapped.push_back(region);
    }
}
