//! Read transactions.

use std::io;
use std::sync::Arc;

use disk::Map;

use crate::bucket::{Bucket, BucketNames};
use crate::changes::Changes;
use crate::check::{self, CheckError, Findings};
use crate::db::DbInner;
use crate::error::Error;
use crate::format::{ELEMENT_BUCKET, Meta};
use crate::growth::{self, Demand};
use crate::lookups;
use crate::space::{NodeRef, Space};

/// A read transaction: a state of the database that later commits do not affect. Clones share the
/// state, and its pages stay pinned until the last clone is dropped.
#[derive(Clone, Debug)]
pub struct ReadTx {
    pin: Arc<Pin>,
    /// See [`ReadTx::with_checked_reads`].
    is_checked: bool,
}

/// Keeps a state's pages from being reused and its mapping alive.
#[derive(Debug)]
struct Pin {
    shared: Arc<DbInner>,
    map: Arc<Map>,
    meta: Meta,
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.shared.end_read(self.meta.txid);
    }
}

impl ReadTx {
    pub(crate) fn begin(shared: &Arc<DbInner>) -> Result<ReadTx, Error> {
        let (meta, map) = shared.begin_read()?;
        if meta.high_water * u64::from(meta.page_size) > shared.options.max_cached_bytes() {
            map.report_accesses();
        }
        Ok(ReadTx {
            pin: Arc::new(Pin {
                shared: shared.clone(),
                map,
                meta,
            }),
            is_checked: shared.options.read_only,
        })
    }

    /// Returns the same state for reading cold data: a page that cannot be read from disk causes an
    /// error instead of killing the process with `SIGBUS`. A read-only database always reads this way.
    #[must_use]
    pub fn with_checked_reads(&self) -> ReadTx {
        ReadTx {
            pin: Arc::clone(&self.pin),
            is_checked: true,
        }
    }

    pub(crate) fn meta(&self) -> &Meta {
        &self.pin.meta
    }

    pub(crate) fn space(&self) -> Space<'_> {
        let meta = &self.pin.meta;
        // SAFETY: the high-water mark of a committed state lies inside the file: opening checks
        // this, and the file is extended before a commit. The pin is registered as a reader for as
        // long as `self` lives, so no page of its state is written.
        let space = unsafe { Space::new(&self.pin.map, meta.page_size, meta.high_water, None) };
        space
            .with_cache_size(self.pin.shared.options.max_cached_bytes())
            .with_checked_reads(self.is_checked)
            .with_releases(self.pin.shared.options.read_only)
    }

    fn root(&self) -> Bucket<'_> {
        Bucket::new(
            self.space(),
            NodeRef::Page(self.pin.meta.root),
            self.pin.meta.sequence,
        )
    }

    /// Returns a top-level bucket.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket<'_>>, Error> {
        self.root().bucket(name)
    }

    /// Returns the value of `key` in a top-level bucket. Unlike [`Bucket::get`], this reads only the
    /// pages that it needs from the disk, at the cost of about one system call.
    pub fn get_without_read_ahead(
        &self,
        bucket: &[u8],
        key: &[u8],
    ) -> Result<Option<&[u8]>, Error> {
        let bucket = self.root().element_without_read_ahead(bucket)?;
        let Some(bucket) = bucket.filter(|it| it.flags & ELEMENT_BUCKET != 0) else {
            return Ok(None);
        };
        let element = Bucket::from_value(self.space(), bucket)?.element_without_read_ahead(key)?;
        let element = element.filter(|it| it.flags & ELEMENT_BUCKET == 0);
        Ok(element.map(|it| it.value))
    }

    /// Starts the disk reads for [`ReadTx::get_without_read_ahead`] of several keys at once. Each key
    /// comes with the expected length of its value. Errors are left to those calls. This waits for
    /// uncached branches, also inside [`disk::if_cached`].
    pub fn request<K: AsRef<[u8]>>(&self, bucket: &[u8], keys: &[(K, usize)]) {
        if let Ok(Some(bucket)) = self.bucket(bucket) {
            let _ = lookups::request(&bucket, keys);
        }
    }

    /// Returns exactly what a commit would allocate that deletes `keys` from a top-level bucket of this
    /// state, with this fill factor.
    pub fn demand_of_deletions<K: AsRef<[u8]>>(
        &self,
        bucket: &[u8],
        keys: &[K],
        fill_percent: f64,
    ) -> Result<Demand, Error> {
        let Pin { shared, map, meta } = &*self.pin;
        let changes = Changes::new(Arc::clone(map), meta, shared.options.fill_percent);
        growth::demand_of_deletions(changes, bucket, keys, fill_percent)
    }

    /// Returns whether a top-level bucket has all of the ascending `keys`, and reads their leaves into the
    /// page cache.
    pub fn has_all<K: AsRef<[u8]>>(&self, bucket: &[u8], keys: &[K]) -> Result<bool, Error> {
        match self.bucket(bucket)? {
            Some(bucket) => lookups::has_all(&bucket, keys),
            None => Ok(keys.is_empty()),
        }
    }

    /// Returns the first key after the leaf in which `key` belongs, or after the first page on the way
    /// to that leaf that cannot be read. A scan can resume there after an error.
    pub fn key_after_leaf(&self, bucket: &[u8], key: &[u8]) -> Option<&[u8]> {
        lookups::key_after_leaf(&self.bucket(bucket).ok()??, key)
    }

    /// Returns the names of the top-level buckets in ascending order.
    pub fn buckets(&self) -> BucketNames<'_> {
        self.root().buckets()
    }

    /// Returns the ID of the transaction that committed this state.
    pub fn id(&self) -> u64 {
        self.pin.meta.txid
    }

    /// Returns the size of this state in bytes, which is also the length of its copy.
    pub fn size(&self) -> u64 {
        self.pin.meta.high_water * u64::from(self.pin.meta.page_size)
    }

    /// Reads a chunk of a copy of this state. The copy is a standalone database of [`ReadTx::size`]
    /// bytes whose two meta pages both describe this state. Unreachable pages have arbitrary
    /// content. Returns the number of bytes read, which is 0 at the end.
    pub fn copy_chunk(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        let meta = &self.pin.meta;
        let page_size = u64::from(meta.page_size);
        if offset < 2 * page_size {
            let id = offset / page_size;
            // Page 1 gets a lower txid, which makes page 0 the current meta page.
            let txid = meta.txid.saturating_sub(id);
            let page = Meta { txid, ..*meta }.encode_page(id);
            let rest = &page[(offset % page_size) as usize..];
            let len = rest.len().min(buf.len());
            buf[..len].copy_from_slice(&rest[..len]);
            return Ok(len);
        }
        let left = self.size().saturating_sub(offset);
        let len = usize::try_from(left).unwrap_or(usize::MAX).min(buf.len());
        if len == 0 {
            return Ok(0);
        }
        self.pin.map.read_ahead(offset, len as u64);
        loop {
            match self.pin.shared.file.read_at(&mut buf[..len], offset) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                other => return other,
            }
        }
    }

    /// Writes the whole copy that [`ReadTx::copy_chunk`] reads, and returns its length.
    pub fn write_to(&self, out: &mut dyn io::Write) -> io::Result<u64> {
        let mut buf = vec![0; 256 << 10];
        let mut offset = 0;
        loop {
            let len = self.copy_chunk(offset, &mut buf)?;
            if len == 0 {
                return Ok(offset);
            }
            out.write_all(&buf[..len])?;
            offset += len as u64;
        }
    }

    /// Releases the mapped pages to the OS. See [`disk::Map::release`].
    pub fn release_memory(&self) {
        self.pin.map.release();
    }

    /// Finds the same faults as Go bbolt's check: pages that are referenced twice, out of bounds,
    /// of the wrong type, or both reachable and free, and keys that are out of order.
    pub fn check(&self) -> Vec<CheckError> {
        self.check_with_progress(false, &mut |_| true).errors
    }

    /// Like [`ReadTx::check`], but also checks the invariants that Go bbolt's writer relies on:
    /// each branch key equals the first key of its child, only root pages are empty, all leaves of
    /// a bucket have the same depth, and every branch has at least two children.
    pub fn check_strictly(&self) -> Vec<CheckError> {
        let found = self.check_with_progress(true, &mut |_| true);
        [found.errors, found.single_child_branches].concat()
    }

    /// Runs [`ReadTx::check`] or [`ReadTx::check_strictly`] with progress reports. Every few MiB,
    /// `on_progress` receives the number of bytes checked, and can return false to abort. Branches
    /// with a single child are listed apart from the errors, with or without `strictly`.
    pub fn check_with_progress(
        &self,
        strictly: bool,
        on_progress: &mut dyn FnMut(u64) -> bool,
    ) -> Findings {
        let rules = if strictly {
            check::Rules::Writers
        } else {
            check::Rules::Readers
        };
        check::check(self.space(), &self.pin.meta, rules, on_progress)
    }
}
