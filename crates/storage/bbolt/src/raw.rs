//! Raw access to single pages, whether reachable or not, for inspecting corrupt files and repairing
//! copies of them.

use disk::File;

use crate::error::{Error, corrupt};
use crate::format::{
    BucketHeader, ELEMENT_BUCKET, ELEMENT_LEN, FLAG_BRANCH, FLAG_FREELIST, FLAG_LEAF, FLAG_META,
    Header, META_BODY_LEN, PAGE_HEADER_LEN, fnv1a, u32_at, u64_at,
};
use crate::inspect::PageKind;
use crate::open;
use crate::page::{Location, Page};

/// Header count of a freelist whose real length precedes the page IDs.
const LONG_FREELIST_MARKER: u16 = 0xFFFF;

/// A page and its overflow pages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawPage {
    header: Header,
    bytes: Vec<u8>,
    page_size: u32,
}

/// One element of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RawItem<'a> {
    /// A key and its value.
    Value {
        /// The key.
        key: &'a [u8],
        /// The value.
        value: &'a [u8],
    },
    /// A bucket.
    Bucket {
        /// The bucket name.
        key: &'a [u8],
        /// The encoded bucket value.
        value: &'a [u8],
        /// The root page, or 0 for an inline bucket.
        root: u64,
        /// The bucket's sequence number.
        sequence: u64,
    },
    /// A branch element.
    Child {
        /// The first key of the child.
        key: &'a [u8],
        /// The child's page ID.
        page: u64,
    },
}

/// The fields of a meta page, without validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetaFields {
    /// Format version.
    pub version: u32,
    /// Page size in bytes.
    pub page_size: u32,
    /// Unused.
    pub flags: u32,
    /// Root page of the root bucket.
    pub root: u64,
    /// ID of the freelist page, or `u64::MAX` if the freelist is not persisted.
    pub freelist: u64,
    /// The first page ID that has never been used.
    pub high_water: u64,
    /// Transaction ID.
    pub txid: u64,
    /// The stored checksum.
    pub checksum: u64,
}

/// Returns the page size of a file in bytes.
pub fn page_size(file: &dyn File) -> Result<u32, Error> {
    Ok(open::read_meta(file)?.meta.page_size)
}

impl RawPage {
    /// Reads page `id`, even if its header has a different ID. `page_size` is the file's page size.
    pub fn read(file: &dyn File, id: u64, page_size: u32) -> Result<Self, Error> {
        let len = file.len().map_err(Error::io("read length of database"))?;
        let size = u64::from(page_size);
        let left = id
            .checked_mul(size)
            .and_then(|start| len.checked_sub(start));
        let Some(left) = left.filter(|left| *left >= size) else {
            return Err(corrupt(id, "beyond the end of the file"));
        };
        let mut bytes = vec![0; page_size as usize];
        file.read_exact_at(&mut bytes, id * size)
            .map_err(Error::io("read page"))?;
        let header = Header::decode(&bytes).ok_or(corrupt(id, "shorter than a header"))?;
        // If the header has a different ID, this may be an overflow page of another page.
        if header.id == id && header.flags != FLAG_META && header.overflow > 0 {
            let total_len = (u64::from(header.overflow) + 1) * size;
            if total_len > left {
                return Err(corrupt(id, "overflow out of bounds"));
            }
            bytes.resize(total_len as usize, 0);
            file.read_exact_at(&mut bytes, id * size)
                .map_err(Error::io("read page"))?;
        }
        Ok(Self {
            header,
            bytes,
            page_size,
        })
    }

    /// Returns the page ID stored in the header.
    pub fn id(&self) -> u64 {
        self.header.id
    }

    /// Returns the page type, or `None` if the flags are invalid.
    pub fn kind(&self) -> Option<PageKind> {
        match self.header.flags {
            FLAG_BRANCH => Some(PageKind::Branch),
            FLAG_LEAF => Some(PageKind::Leaf),
            FLAG_META => Some(PageKind::Meta),
            FLAG_FREELIST => Some(PageKind::Freelist),
            _ => None,
        }
    }

    /// Returns the raw type flags.
    pub fn flags(&self) -> u16 {
        self.header.flags
    }

    /// Returns the number of overflow pages.
    pub fn overflow(&self) -> u32 {
        self.header.overflow
    }

    /// Returns the number of elements.
    pub fn count(&self) -> u64 {
        match (self.kind(), self.header.count) {
            (Some(PageKind::Freelist), LONG_FREELIST_MARKER) => {
                u64_at(&self.bytes, PAGE_HEADER_LEN).unwrap_or(0)
            }
            (_, count) => count.into(),
        }
    }

    fn page(&self) -> Result<Page<'_>, Error> {
        let location = Location {
            chunk: 0,
            offset: 0,
        };
        Page::new(&self.bytes, location, self.header)
    }

    /// Returns an element of a branch or leaf page.
    pub fn item(&self, index: usize) -> Result<RawItem<'_>, Error> {
        let page = self.page()?;
        if !page.is_leaf() {
            return Ok(RawItem::Child {
                key: page.key(index)?.0,
                page: page.child(index)?,
            });
        }
        let element = page.element(index)?;
        let key = element.key;
        let value = element.value;
        if element.flags & ELEMENT_BUCKET == 0 {
            return Ok(RawItem::Value { key, value });
        }
        let header = BucketHeader::decode(value);
        let header = header.ok_or(corrupt(self.id(), "bucket value shorter than its header"))?;
        Ok(RawItem::Bucket {
            key,
            value,
            root: header.root,
            sequence: header.sequence,
        })
    }

    /// Returns the page IDs in a freelist page, stopping early if the page is too short for its
    /// count.
    pub fn free_pages(&self) -> impl Iterator<Item = u64> {
        let start = match self.header.count {
            LONG_FREELIST_MARKER => PAGE_HEADER_LEN + 8,
            _ => PAGE_HEADER_LEN,
        };
        let count = usize::try_from(self.count()).unwrap_or(usize::MAX);
        let ids = self.bytes.get(start..).unwrap_or_default();
        let (ids, _) = ids.as_chunks();
        ids.iter().take(count).map(|id| u64::from_le_bytes(*id))
    }

    /// Returns the fields of a meta page.
    pub fn meta(&self) -> Option<MetaFields> {
        let body = self
            .bytes
            .get(PAGE_HEADER_LEN..PAGE_HEADER_LEN + META_BODY_LEN)?;
        Some(MetaFields {
            version: u32_at(body, 4)?,
            page_size: u32_at(body, 8)?,
            flags: u32_at(body, 12)?,
            root: u64_at(body, 16)?,
            freelist: u64_at(body, 32)?,
            high_water: u64_at(body, 40)?,
            txid: u64_at(body, 48)?,
            checksum: u64_at(body, 56)?,
        })
    }

    /// Validates a meta page.
    pub fn check_meta(&self) -> Result<(), Error> {
        let body = self.bytes.get(PAGE_HEADER_LEN..).unwrap_or_default();
        crate::format::Meta::decode(body).map(drop)
    }

    /// Overwrites the fields of a meta page and recomputes its checksum.
    pub fn set_meta(&mut self, fields: &MetaFields) {
        let Some(body) = self
            .bytes
            .get_mut(PAGE_HEADER_LEN..PAGE_HEADER_LEN + META_BODY_LEN)
        else {
            return;
        };
        body[4..8].copy_from_slice(&fields.version.to_le_bytes());
        body[8..12].copy_from_slice(&fields.page_size.to_le_bytes());
        body[12..16].copy_from_slice(&fields.flags.to_le_bytes());
        body[16..24].copy_from_slice(&fields.root.to_le_bytes());
        body[32..40].copy_from_slice(&fields.freelist.to_le_bytes());
        body[40..48].copy_from_slice(&fields.high_water.to_le_bytes());
        body[48..56].copy_from_slice(&fields.txid.to_le_bytes());
        let sum = fnv1a(&body[..56]);
        body[56..64].copy_from_slice(&sum.to_le_bytes());
    }

    /// Removes the elements `from..to` from a branch or leaf page. Overflow pages that are no
    /// longer needed become unreferenced.
    pub fn remove_items(&mut self, from: usize, to: usize) -> Result<(), Error> {
        let page = self.page()?;
        let kept: Vec<usize> = (0..from.min(to)).chain(to..page.count()).collect();
        let mut table = Vec::with_capacity(kept.len() * ELEMENT_LEN);
        let mut data = Vec::new();
        for (at, index) in kept.iter().enumerate() {
            let old = PAGE_HEADER_LEN + index * ELEMENT_LEN;
            let mut element = self.bytes[old..old + ELEMENT_LEN].to_vec();
            // Offset from the element to its key.
            let distance = ((kept.len() - at) * ELEMENT_LEN + data.len()) as u32;
            let distance_at = if page.is_leaf() { 4 } else { 0 };
            element[distance_at..distance_at + 4].copy_from_slice(&distance.to_le_bytes());
            table.extend(element);
            data.extend_from_slice(page.key(*index)?.0);
            if page.is_leaf() {
                data.extend_from_slice(page.element(*index)?.value);
            }
        }
        let needed = PAGE_HEADER_LEN + table.len() + data.len();
        let size = self.page_size as usize;
        let pages = needed.div_ceil(size);
        if pages * size > self.bytes.len() {
            // Only possible if elements share their data.
            return Err(corrupt(self.id(), "elements overlap"));
        }
        self.header.count = kept.len() as u16;
        self.header.overflow = pages as u32 - 1;
        self.bytes.clear();
        self.bytes.resize(PAGE_HEADER_LEN, 0);
        self.header.encode(&mut self.bytes);
        self.bytes.extend(table);
        self.bytes.extend(data);
        self.bytes.resize(pages * size, 0);
        Ok(())
    }

    /// Writes this page at page `id` and updates the ID in its header.
    pub fn write(&mut self, file: &dyn File, id: u64) -> Result<(), Error> {
        self.header.id = id;
        self.header.encode(&mut self.bytes);
        let len = file.len().map_err(Error::io("read length of database"))?;
        let start = id.checked_mul(self.page_size.into());
        let start = start.filter(|start| start.saturating_add(self.bytes.len() as u64) <= len);
        let start = start.ok_or(corrupt(id, "out of bounds"))?;
        file.write_all_at(&self.bytes, start)
            .map_err(Error::io("write page"))?;
        file.sync_all().map_err(Error::io("sync database"))
    }
}
