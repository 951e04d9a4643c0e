//! Bulk loader: writes a new database sequentially, without transactions or a memory mapping.
//!
//! The pages of a tree may lie anywhere in the file. A bucket can therefore be loaded as sorted
//! runs in any order, and only the first key of each leaf stays in memory.

use std::sync::Arc;

use disk::File;

use crate::error::{Error, corrupt};
use crate::format::{
    BucketHeader, ELEMENT_BUCKET, ELEMENT_LEN, FLAG_BRANCH, FLAG_LEAF, Header, MAX_KEY_LEN,
    MAX_VALUE_LEN, Meta, NO_FREELIST, PAGE_HEADER_LEN, PageId,
};

/// Page size of the new file in bytes.
const PAGE_BYTES: usize = 4096;
/// Pages are written in chunks of at least this many bytes.
const WRITE_CHUNK_BYTES: usize = 1 << 20;
/// Minimum number of children of a branch page. Go's bbolt panics on fewer.
const MIN_CHILDREN: usize = 2;

/// Builds a database file from sorted data.
#[derive(Debug)]
pub struct BulkLoader {
    file: Arc<dyn File>,
    /// Pages that are not written yet.
    buffer: Vec<u8>,
    /// File offset of the first byte of `buffer`.
    written: u64,
    /// The leaves of the current bucket.
    leaves: Level,
    /// The name and root page of each finished bucket.
    buckets: Vec<(Vec<u8>, PageId)>,
}

/// The pages of one tree level, with their first keys.
#[derive(Debug, Default)]
struct Level {
    keys: Vec<u8>,
    /// The key's start and end in `keys`, and the page.
    pages: Vec<(usize, usize, PageId)>,
}

impl Level {
    fn push(&mut self, key: &[u8], page: PageId) {
        let start = self.keys.len();
        self.keys.extend_from_slice(key);
        self.pages.push((start, self.keys.len(), page));
    }
}

impl BulkLoader {
    /// Starts a database in `file`, which must be empty.
    pub fn new(file: Arc<dyn File>) -> Self {
        Self {
            file,
            buffer: Vec::new(),
            // The two meta pages are written last.
            written: 2 * PAGE_BYTES as u64,
            leaves: Level::default(),
            buckets: Vec::new(),
        }
    }

    /// Returns the number of bytes written to the file so far.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Adds pairs to the current bucket. They must be sorted by key, and the caller must ensure
    /// that the key ranges of two runs do not overlap.
    pub fn add_run<K: AsRef<[u8]>>(&mut self, pairs: &[(K, &[u8])]) -> Result<(), Error> {
        let is_valid = |(key, value): &(K, &[u8])| {
            (1..=MAX_KEY_LEN).contains(&key.as_ref().len()) && value.len() <= MAX_VALUE_LEN
        };
        let is_sorted = pairs.is_sorted_by(|a, b| a.0.as_ref() < b.0.as_ref());
        if !is_sorted || !pairs.iter().all(is_valid) {
            return Err(corrupt(0, "invalid or unsorted keys in a bulk load"));
        }
        let mut rest = pairs;
        while let Some((first, _)) = rest.first() {
            let sizes = rest.iter().map(|(k, v)| k.as_ref().len() + v.len());
            let (leaf, after) = rest.split_at(page_count(sizes));
            let page = self.write_leaf(leaf, 0)?;
            self.leaves.push(first.as_ref(), page);
            rest = after;
        }
        Ok(())
    }

    /// Makes the runs added since the last call the content of the top-level bucket `name`.
    pub fn finish_bucket(&mut self, name: &[u8]) -> Result<(), Error> {
        let mut level = std::mem::take(&mut self.leaves);
        let keys = &level.keys;
        level
            .pages
            .sort_unstable_by_key(|(start, end, _)| &keys[*start..*end]);
        while level.pages.len() > 1 {
            level = self.write_branches(&level)?;
        }
        let root = match level.pages.first() {
            Some((_, _, page)) => *page,
            None => self.write_leaf::<&[u8]>(&[], 0)?,
        };
        self.buckets.push((name.to_vec(), root));
        Ok(())
    }

    /// Writes the root bucket and the meta pages, and returns the length of the file. The caller
    /// must sync it.
    pub fn finish(mut self) -> Result<u64, Error> {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort_unstable();
        let header = |(_, root): &(_, PageId)| BucketHeader {
            root: *root,
            sequence: 0,
        };
        let headers: Vec<_> = buckets.iter().map(|b| header(b).encode()).collect();
        let pairs = buckets.iter().zip(&headers);
        let pairs: Vec<_> = pairs.map(|((name, _), value)| (name, &value[..])).collect();
        let root = self.write_leaf(&pairs, ELEMENT_BUCKET)?;
        self.flush()?;
        for id in 0..2 {
            let meta = Meta {
                page_size: PAGE_BYTES as u32,
                root,
                sequence: 0,
                freelist: NO_FREELIST,
                high_water: self.written / PAGE_BYTES as u64,
                txid: id,
            };
            let page = meta.encode_page(id);
            let written = self.file.write_all_at(&page, id * PAGE_BYTES as u64);
            written.map_err(Error::io("write"))?;
        }
        Ok(self.written)
    }

    /// Writes the parents of the pages in `level`.
    fn write_branches(&mut self, level: &Level) -> Result<Level, Error> {
        let mut parents = Level::default();
        let key = |(start, end, _): &(usize, usize, PageId)| &level.keys[*start..*end];
        let mut rest = &level.pages[..];
        while let Some(first) = rest.first() {
            let mut count = page_count(rest.iter().map(|child| key(child).len()));
            if rest.len() - count < MIN_CHILDREN {
                count = rest.len();
            }
            let (children, after) = rest.split_at(count);
            let page = self.begin_page();
            let mut position = count * ELEMENT_LEN;
            for child in children {
                self.buffer.extend((position as u32).to_le_bytes());
                self.buffer.extend((key(child).len() as u32).to_le_bytes());
                self.buffer.extend(child.2.to_le_bytes());
                position = position + key(child).len() - ELEMENT_LEN;
            }
            for child in children {
                self.buffer.extend_from_slice(key(child));
            }
            parents.push(key(first), self.end_page(page, FLAG_BRANCH, count)?);
            rest = after;
        }
        Ok(parents)
    }

    fn write_leaf<K: AsRef<[u8]>>(
        &mut self,
        pairs: &[(K, &[u8])],
        flags: u32,
    ) -> Result<PageId, Error> {
        let page = self.begin_page();
        let mut position = pairs.len() * ELEMENT_LEN;
        for (key, value) in pairs {
            let key = key.as_ref();
            for field in [flags, position as u32, key.len() as u32, value.len() as u32] {
                self.buffer.extend_from_slice(&field.to_le_bytes());
            }
            position = position + key.len() + value.len() - ELEMENT_LEN;
        }
        for (key, value) in pairs {
            self.buffer.extend_from_slice(key.as_ref());
            self.buffer.extend_from_slice(value);
        }
        self.end_page(page, FLAG_LEAF, pairs.len())
    }

    /// Reserves a page header in the buffer and returns its offset.
    fn begin_page(&mut self) -> usize {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(&[0; PAGE_HEADER_LEN]);
        start
    }

    /// Pads the page that begins at `start` and fills in its header.
    fn end_page(&mut self, start: usize, flags: u16, count: usize) -> Result<PageId, Error> {
        let end = self.buffer.len().next_multiple_of(PAGE_BYTES);
        self.buffer.resize(end, 0);
        let header = Header {
            id: (self.written + start as u64) / PAGE_BYTES as u64,
            flags,
            count: count as u16,
            overflow: ((end - start) / PAGE_BYTES - 1) as u32,
        };
        header.encode(&mut self.buffer[start..]);
        if end >= WRITE_CHUNK_BYTES {
            self.flush()?;
        }
        Ok(header.id)
    }

    fn flush(&mut self) -> Result<(), Error> {
        let written = self.file.write_all_at(&self.buffer, self.written);
        written.map_err(Error::io("write"))?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

/// Returns how many elements of these sizes go into the next page: two, as in Go's bbolt, and then
/// as many as need no further overflow page.
fn page_count(sizes: impl Iterator<Item = usize>) -> usize {
    let mut count = 0;
    let mut used = PAGE_HEADER_LEN;
    for size in sizes {
        let next = used + ELEMENT_LEN + size;
        if count >= MIN_CHILDREN && next > used.next_multiple_of(PAGE_BYTES) {
            break;
        }
        count += 1;
        used = next;
    }
    count
}
