//! Page access. This is the only module that creates slices from the memory mapping.

use std::ops::Range;

use disk::{CachedWindow, KernelReadAhead, Map};

use crate::error::{Error, corrupt};
use crate::format::{Header, PAGE_HEADER_LEN, PageId};
use crate::nodes::{Child, Entries, NodeId, Nodes};
use crate::page::{Element, Location, Page};

/// Size of the largest node that a point read requests as a whole. Of a larger one, it requests the
/// keys and one value.
const MAX_REQUESTED_NODE_BYTES: usize = 32 << 10;
/// Maximum number of keys requested from a larger node. bbolt splits a node that has more.
const MAX_REQUESTED_KEYS: usize = 4;

/// Everything a transaction can see: the pages of its state of the file and, in a write transaction,
/// the nodes it has changed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space<'a> {
    map: &'a Map,
    page_size: u64,
    high_water: PageId,
    nodes: Option<&'a Nodes>,
    /// See [`Space::with_checked_reads`].
    is_checked: bool,
    /// See [`Space::with_cache_size`].
    exceeds_cache: bool,
    /// See [`Space::with_releases`].
    releases_pages: bool,
}

/// Whether a lookup also reads the surroundings of the uncached pages that it needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadAhead {
    On,
    Off,
}

/// Reference to a node of the tree.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NodeRef<'a> {
    /// A page of the file.
    Page(PageId),
    /// A changed node.
    Node(NodeId),
    /// The page image inside an inline bucket's value, or a page that has been read already.
    Inline(Page<'a>),
}

impl From<Child> for NodeRef<'_> {
    fn from(child: Child) -> Self {
        match child {
            Child::Page(id) => NodeRef::Page(id),
            Child::Node(id) => NodeRef::Node(id),
        }
    }
}

impl<'a> Space<'a> {
    /// Creates a view of the state whose pages lie below `high_water`.
    ///
    /// # Safety
    ///
    /// For the whole lifetime `'a`:
    ///
    /// * the file must be at least `high_water * page_size` bytes long, and
    /// * no page reachable from the roots used with this space may be written. This holds for a
    ///   transaction while it is registered (read) or open (write). A commit writes only pages
    ///   outside the states of all open transactions, and a walk of the tree precedes the first
    ///   commit, so no page can be both reachable and free.
    pub(crate) unsafe fn new(
        map: &'a Map,
        page_size: u32,
        high_water: PageId,
        nodes: Option<&'a Nodes>,
    ) -> Space<'a> {
        Space {
            map,
            page_size: u64::from(page_size),
            high_water,
            nodes,
            is_checked: false,
            exceeds_cache: false,
            releases_pages: false,
        }
    }

    /// Returns a space whose scans [prefetch](crate::prefetch) if it is larger than `bytes`.
    pub(crate) fn with_cache_size(self, bytes: u64) -> Self {
        Self {
            exceeds_cache: self.high_water.saturating_mul(self.page_size) > bytes,
            ..self
        }
    }

    pub(crate) fn exceeds_cache(&self) -> bool {
        self.exceeds_cache
    }

    /// Returns a space whose [sweeps](crate::sweep) unmap the pages behind them.
    pub(crate) fn with_releases(self, releases_pages: bool) -> Self {
        Self {
            releases_pages,
            ..self
        }
    }

    pub(crate) fn releases_pages(&self) -> bool {
        self.releases_pages
    }

    /// Unmaps a range of the file. It remains readable.
    pub(crate) fn release(&self, offsets: Range<u64>) {
        self.map.release_range(offsets);
    }

    /// Returns a space that reads each page with a system call before accessing it, so that read
    /// errors can be reported.
    pub(crate) fn with_checked_reads(self, is_checked: bool) -> Self {
        Self { is_checked, ..self }
    }

    /// If checked reads are enabled, fails unless the disk can read `pages` pages from page `id` on.
    #[inline]
    fn load(&self, id: PageId, pages: u64) -> Result<(), Error> {
        if !self.is_checked || pages == 0 {
            return Ok(());
        }
        let offset = id * self.page_size;
        self.map
            .load(offset, pages * self.page_size)
            .map_err(Error::io("read a page"))
    }

    pub(crate) fn page_size(&self) -> usize {
        self.page_size as usize
    }

    pub(crate) fn high_water(&self) -> PageId {
        self.high_water
    }

    /// Returns a range of the file, or `None` if it exceeds the mapping or the high-water mark.
    fn mapped(&self, offset: u64, len: u64) -> Option<&'a [u8]> {
        let end = offset.checked_add(len)?;
        let limit = self
            .high_water
            .checked_mul(self.page_size)?
            .min(self.map.len() as u64);
        if end > limit {
            return None;
        }
        // SAFETY: the range lies inside the mapping and, being below the high-water mark, inside the
        // file, so reading it cannot fault. It belongs to a page reached from this space's root, which
        // by the contract of `new` is not written during `'a`.
        Some(unsafe {
            std::slice::from_raw_parts(self.map.as_ptr().add(offset as usize), len as usize)
        })
    }

    /// Returns the header of page `id`, and checks that it contains that ID.
    pub(crate) fn header(&self, id: PageId) -> Result<Header, Error> {
        if id < 2 || id >= self.high_water {
            return Err(corrupt(id, "out of bounds"));
        }
        self.load(id, 1)?;
        let bytes = self.mapped(id * self.page_size, PAGE_HEADER_LEN as u64);
        self.decode_header(id, bytes.unwrap_or_default())
    }

    /// Decodes and checks the header at the start of `bytes`, which are those of the existing page `id`.
    pub(crate) fn decode_header(&self, id: PageId, bytes: &[u8]) -> Result<Header, Error> {
        let header = Header::decode(bytes).ok_or_else(|| corrupt(id, "out of bounds"))?;
        if header.id != id {
            return Err(corrupt(id, "page identifies itself as another one"));
        }
        if u64::from(header.overflow) >= self.high_water - id {
            return Err(corrupt(id, "overflow out of bounds"));
        }
        Ok(header)
    }

    /// Returns the bytes of the page with this header, including its overflow.
    pub(crate) fn page_bytes(&self, header: Header) -> Result<&'a [u8], Error> {
        let pages = u64::from(header.overflow) + 1;
        self.load(header.id + 1, pages - 1)?;
        self.mapped(header.id * self.page_size, pages * self.page_size)
            .ok_or_else(|| corrupt(header.id, "out of bounds"))
    }

    /// Returns branch or leaf page `id`. Unless it has been requested, each access to an uncached part
    /// of it waits for the disk.
    pub(crate) fn page(&self, id: PageId) -> Result<Page<'a>, Error> {
        self.page_with(self.header(id)?)
    }

    /// If reads are checked, returns page `id` without a read, provided that it is cached and valid.
    pub(crate) fn cached_page(&self, id: PageId, window: &mut CachedWindow) -> Option<Page<'a>> {
        if !self.is_checked || id >= self.high_water {
            return None;
        }
        let mut has =
            |pages: u64| window.has(self.map, id * self.page_size, pages * self.page_size);
        if !has(1) {
            return None;
        }
        let unchecked = self.with_checked_reads(false);
        let header = unchecked.header(id).ok()?;
        if header.overflow > 0 && !has(u64::from(header.overflow) + 1) {
            return None;
        }
        unchecked.page_with(header).ok()
    }

    fn page_with(&self, header: Header) -> Result<Page<'a>, Error> {
        Page::new(self.page_bytes(header)?, self.location(header.id), header)
    }

    /// Returns the location of the existing page `id`.
    pub(crate) fn location(&self, id: PageId) -> Location {
        Location {
            chunk: 0,
            offset: id * self.page_size,
        }
    }

    /// Fills `buffer` from the existing page `id` on, unless that needs the disk. Returns whether it did.
    pub(crate) fn copy_if_cached(&self, id: PageId, buffer: &mut [u8]) -> bool {
        self.map.copy_if_cached(buffer, id * self.page_size)
    }

    /// Starts reading `pages` pages from page `id` on into the page cache, as far as they exist.
    pub(crate) fn request(&self, id: PageId, pages: u64) {
        if id < self.high_water {
            let pages = pages.min(self.high_water - id);
            self.map.advise(id * self.page_size, pages * self.page_size);
        }
    }

    /// Lets the kernel read ahead for a reader of the whole file. Checked reads do without that,
    /// because they must fail only for the pages that are unreadable.
    pub(crate) fn kernel_read_ahead(&self) -> Option<KernelReadAhead<'a>> {
        (!self.is_checked).then(|| self.map.kernel_read_ahead())
    }

    /// Like [`Space::page`], but first requests the page and the following ones.
    pub(crate) fn page_reading_ahead(&self, id: PageId) -> Result<Page<'a>, Error> {
        self.map
            .read_ahead(id.saturating_mul(self.page_size), self.page_size);
        let header = self.header(id)?;
        if header.overflow > 0 {
            let pages = u64::from(header.overflow) + 1;
            self.map
                .read_ahead(id * self.page_size, pages * self.page_size);
        }
        self.page_with(header)
    }

    /// Like [`Space::page`], but first requests the page.
    pub(crate) fn requested_page(&self, id: PageId) -> Result<Page<'a>, Error> {
        self.request(id, 1);
        self.page_with_overflow_requested(id)
    }

    /// Like [`Space::requested_page`], if page `id` itself has been requested already.
    pub(crate) fn page_with_overflow_requested(&self, id: PageId) -> Result<Page<'a>, Error> {
        let header = self.header(id)?;
        self.request(id + 1, header.overflow.into());
        self.page_with(header)
    }

    /// Returns the bytes at a location that was obtained from this space.
    pub(crate) fn bytes(&self, location: Location, len: usize) -> &'a [u8] {
        match (location.chunk, self.nodes) {
            (0, _) => self.mapped(location.offset, len as u64).unwrap_or(&[]),
            (_, Some(nodes)) => nodes.arena.get(location, len),
            (_, None) => &[],
        }
    }

    /// Returns the first `len` bytes of page `id` without validating it, unless that needs a read.
    pub(crate) fn peek(&self, id: PageId, len: usize) -> Option<&'a [u8]> {
        if self.is_checked || id < 2 || id >= self.high_water {
            return None;
        }
        let offset = id * self.page_size;
        let len = self.page_size.min(len as u64);
        disk::if_cached(|| self.map.request(offset, len))?.ok()?;
        self.mapped(offset, len)
    }

    /// Announces an access to a range of the file. Fails only inside [`disk::if_cached`].
    fn announce(&self, offset: u64, len: usize, read_ahead: ReadAhead) -> Result<(), Error> {
        match read_ahead {
            ReadAhead::On => self.map.request_around(offset, len as u64),
            ReadAhead::Off => self.map.request(offset, len as u64),
        }
        .map_err(Error::io("read a page"))
    }

    /// Like [`Space::view`], but first announces what a search of the node reads.
    pub(crate) fn view_for_search(
        &self,
        node: NodeRef<'a>,
        read_ahead: ReadAhead,
    ) -> Result<View<'a>, Error> {
        let NodeRef::Page(id) = node else {
            return self.view(node);
        };
        let offset = id.saturating_mul(self.page_size);
        self.announce(offset, self.page_size(), read_ahead)?;
        let page = self.page(id)?;
        if is_requested_in_parts(&page) {
            for index in 0..page.count().min(MAX_REQUESTED_KEYS) {
                let (key, location) = page.key(index)?;
                self.announce(location.offset, key.len(), read_ahead)?;
            }
        } else if page.len() > self.page_size() {
            self.announce(offset, page.len(), read_ahead)?;
        }
        Ok(View::Page(page))
    }

    /// Announces an element of `leaf`, unless [`Space::view_for_search`] has done so.
    pub(crate) fn announce_element(
        &self,
        leaf: &View<'a>,
        element: Option<&Element<'a>>,
        read_ahead: ReadAhead,
    ) -> Result<(), Error> {
        if let Some(element) = element
            && matches!(leaf, View::Page(page) if is_requested_in_parts(page))
        {
            let len = element.key.len() + element.value.len();
            self.announce(element.location.offset, len, read_ahead)?;
        }
        Ok(())
    }

    pub(crate) fn view(&self, node: NodeRef<'a>) -> Result<View<'a>, Error> {
        match (node, self.nodes) {
            (NodeRef::Page(id), _) => Ok(View::Page(self.page(id)?)),
            (NodeRef::Inline(page), _) => Ok(View::Page(page)),
            (NodeRef::Node(id), Some(nodes)) => Ok(View::Node(*self, &nodes.get(id).entries)),
            (NodeRef::Node(_), None) => Err(corrupt(0, "changed node in a read transaction")),
        }
    }
}

/// Returns whether a search requests only the keys of a node.
fn is_requested_in_parts(page: &Page<'_>) -> bool {
    page.len() > MAX_REQUESTED_NODE_BYTES
}

/// A node of the tree, either in the file or in memory.
#[derive(Clone, Copy, Debug)]
pub(crate) enum View<'a> {
    Page(Page<'a>),
    Node(Space<'a>, &'a Entries),
}

impl<'a> View<'a> {
    #[inline]
    pub(crate) fn count(&self) -> usize {
        match self {
            View::Page(page) => page.count(),
            View::Node(_, Entries::Leaf(entries)) => entries.len(),
            View::Node(_, Entries::Branch(entries)) => entries.len(),
        }
    }

    pub(crate) fn is_leaf(&self) -> bool {
        match self {
            View::Page(page) => page.is_leaf(),
            View::Node(_, entries) => matches!(entries, Entries::Leaf(_)),
        }
    }

    /// Returns the page ID, or 0 for an in-memory node.
    pub(crate) fn page_id(&self) -> PageId {
        match self {
            View::Page(page) => page.id(),
            View::Node(..) => 0,
        }
    }

    pub(crate) fn key(&self, index: usize) -> Result<&'a [u8], Error> {
        let (space, location, len) = match self {
            View::Page(page) => return Ok(page.key(index)?.0),
            View::Node(space, Entries::Leaf(entries)) => {
                (space, entries[index].location, entries[index].key_len)
            }
            View::Node(space, Entries::Branch(entries)) => {
                (space, entries[index].location, entries[index].key_len)
            }
        };
        Ok(space.bytes(location, len as usize))
    }

    pub(crate) fn child(&self, index: usize) -> Result<NodeRef<'a>, Error> {
        match self {
            View::Page(page) => Ok(NodeRef::Page(page.child(index)?)),
            View::Node(_, Entries::Branch(entries)) => Ok(entries[index].child.into()),
            View::Node(_, Entries::Leaf(_)) => Err(corrupt(0, "leaf in the place of a branch")),
        }
    }

    #[inline]
    pub(crate) fn element(&self, index: usize) -> Result<Element<'a>, Error> {
        match self {
            View::Page(page) => page.element(index),
            View::Node(space, Entries::Leaf(entries)) => {
                let entry = &entries[index];
                let key_len = entry.key_len as usize;
                let value_len = entry.value_len as usize;
                Ok(Element {
                    flags: entry.flags,
                    key: space.bytes(entry.location, key_len),
                    value: space.bytes(entry.location.plus(key_len), value_len),
                    location: entry.location,
                })
            }
            View::Node(_, Entries::Branch(_)) => Err(corrupt(0, "branch in the place of a leaf")),
        }
    }

    /// Returns the index of the first key that is not less than `key`, and whether it is equal.
    pub(crate) fn search(&self, key: &[u8]) -> Result<(usize, bool), Error> {
        let mut low = 0;
        let mut high = self.count();
        while low < high {
            let mid = usize::midpoint(low, high);
            match self.key(mid)?.cmp(key) {
                std::cmp::Ordering::Less => low = mid + 1,
                std::cmp::Ordering::Equal => return Ok((mid, true)),
                std::cmp::Ordering::Greater => high = mid,
            }
        }
        Ok((low, false))
    }

    /// Returns the index of the child whose subtree covers `key`: the last one whose key is not
    /// greater.
    pub(crate) fn search_child(&self, key: &[u8]) -> Result<usize, Error> {
        let (index, exact) = self.search(key)?;
        Ok(if exact {
            index
        } else {
            index.saturating_sub(1)
        })
    }
}
