//! Bounds-checked access to branch and leaf pages.

use crate::error::{Error, corrupt};
use crate::format::{ELEMENT_LEN, FLAG_BRANCH, FLAG_LEAF, Header, PAGE_HEADER_LEN, PageId, u64_at};

/// Location of bytes: an offset in the mapping (chunk 0) or in a chunk of a write transaction's
/// arena.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Location {
    pub(crate) chunk: u32,
    pub(crate) offset: u64,
}

impl Location {
    pub(crate) fn plus(self, bytes: usize) -> Location {
        Location {
            offset: self.offset + bytes as u64,
            ..self
        }
    }
}

/// A branch or leaf page with its overflow, or the image of an inline page. The content is
/// untrusted: every access either stays inside `data` or fails.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Page<'a> {
    data: &'a [u8],
    location: Location,
    id: PageId,
    count: usize,
    leaf: bool,
}

/// One element of a leaf.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Element<'a> {
    pub(crate) flags: u32,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    /// Location of the key. The value directly follows it.
    pub(crate) location: Location,
}

impl<'a> Page<'a> {
    /// Creates a view of a page and its overflow. `header` must be the decoded start of `data`.
    pub(crate) fn new(
        data: &'a [u8],
        location: Location,
        header: Header,
    ) -> Result<Page<'a>, Error> {
        let leaf = match header.flags {
            FLAG_LEAF => true,
            FLAG_BRANCH => false,
            _ => return Err(corrupt(header.id, "invalid type")),
        };
        let count = usize::from(header.count);
        if PAGE_HEADER_LEN + count * ELEMENT_LEN > data.len() {
            return Err(corrupt(header.id, "element table longer than the page"));
        }
        Ok(Page {
            data,
            location,
            id: header.id,
            count,
            leaf,
        })
    }

    /// Creates a view of the page image that follows the header in an inline bucket's value.
    pub(crate) fn inline(data: &'a [u8], location: Location) -> Result<Page<'a>, Error> {
        let header = Header::decode(data).ok_or(corrupt(0, "inline bucket shorter than a page"))?;
        if header.flags != FLAG_LEAF {
            return Err(corrupt(0, "inline bucket is not a leaf"));
        }
        Page::new(data, location, Header { id: 0, ..header })
    }

    pub(crate) fn id(&self) -> PageId {
        self.id
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn is_leaf(&self) -> bool {
        self.leaf
    }

    /// Returns the length of the page and its overflow in bytes.
    pub(crate) fn len(&self) -> usize {
        self.data.len()
    }

    #[inline]
    fn element_bytes(&self, index: usize) -> Result<(usize, &'a [u8; ELEMENT_LEN]), Error> {
        let at = PAGE_HEADER_LEN + index * ELEMENT_LEN;
        match self.data.get(at..).and_then(<[u8]>::first_chunk) {
            Some(bytes) => Ok((at, bytes)),
            None => Err(corrupt(self.id, "element outside of the page")),
        }
    }

    #[inline]
    fn bytes(&self, start: usize, len: usize) -> Result<&'a [u8], Error> {
        self.data
            .get(start..start + len)
            .ok_or_else(|| corrupt(self.id, "element data outside of the page"))
    }

    /// Returns the key of element `index` and its location.
    #[inline]
    pub(crate) fn key(&self, index: usize) -> Result<(&'a [u8], Location), Error> {
        let (at, element) = self.element_bytes(index)?;
        let (pos_at, len_at) = if self.leaf { (4, 8) } else { (0, 4) };
        let pos = field(element, pos_at) as usize;
        let len = field(element, len_at) as usize;
        Ok((self.bytes(at + pos, len)?, self.location.plus(at + pos)))
    }

    /// Returns the child page of branch element `index`.
    pub(crate) fn child(&self, index: usize) -> Result<PageId, Error> {
        let (_, element) = self.element_bytes(index)?;
        Ok(u64_at(element, 8).unwrap_or(0))
    }

    /// Returns the flags of leaf element `index`.
    #[inline]
    pub(crate) fn flags(&self, index: usize) -> Result<u32, Error> {
        let (_, element) = self.element_bytes(index)?;
        Ok(field(element, 0))
    }

    /// Returns leaf element `index`.
    #[inline]
    pub(crate) fn element(&self, index: usize) -> Result<Element<'a>, Error> {
        let (at, element) = self.element_bytes(index)?;
        let start = at + field(element, 4) as usize;
        let key_len = field(element, 8) as usize;
        let value_len = field(element, 12) as usize;
        Ok(Element {
            flags: field(element, 0),
            key: self.bytes(start, key_len)?,
            value: self.bytes(start + key_len, value_len)?,
            location: self.location.plus(start),
        })
    }
}

/// Returns the 32-bit field at byte `at` of an element.
#[inline]
fn field(element: &[u8; ELEMENT_LEN], at: usize) -> u32 {
    u32::from_le_bytes(element.as_chunks::<4>().0[at / 4])
}
