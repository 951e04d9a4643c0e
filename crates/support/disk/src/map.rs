//! The mapping of a file, and the requests that bring its pages into the page cache.
//!
//! The kernel's own read-ahead stores adjacent pages in one large folio, which is unreadable as a
//! whole if one of its sectors is. An access to any of those pages then kills the process. Explicit
//! requests fill single pages, so the kernel reads ahead only during [`Map::kernel_read_ahead`].

use std::io;
use std::mem::MaybeUninit;
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use primitives::Mutex;
use rustix::fs::{Advice, fadvise};

use crate::real::SharedFile;
use crate::recent::RecentRanges;
use crate::residency::{self, CachedWindow, Residency};

/// A shared read-only mapping of a file.
#[derive(Debug)]
pub struct Map {
    inner: memmap2::MmapRaw,
    /// Keeps the file in use while it is mapped, because an unlinked file is truncated once it is
    /// unused.
    pub(crate) file: Arc<SharedFile>,
    requested: RecentRanges,
    pub(crate) residency: Residency,
    /// Number of live [`KernelReadAhead`] values.
    kernel_users: Mutex<usize>,
    is_kernel_reading_ahead: AtomicBool,
}

/// See [`Map::kernel_read_ahead`].
#[derive(Debug)]
pub struct KernelReadAhead<'a>(&'a Map);

impl Drop for KernelReadAhead<'_> {
    fn drop(&mut self) {
        let mut users = self.0.kernel_users.lock();
        *users -= 1;
        if *users == 0 {
            self.0.set_kernel_read_ahead(false);
        }
    }
}

/// Number of mapped bytes released per system call. Other threads that allocate memory block during
/// each call.
const RELEASE_CHUNK_BYTES: usize = 32 << 20;

/// Maximum number of bytes in one request. The kernel may ignore any more.
const WINDOW_BYTES: u64 = 128 << 10;
/// Number of bytes that are requested beyond the position of a sequential reader.
const READ_AHEAD_BYTES: u64 = 4 * WINDOW_BYTES;
/// Number of bytes per system call of [`Map::load`].
const LOAD_CHUNK_BYTES: usize = 16 << 10;
/// Number of bytes that one thread of [`Map::prefetch`] reads sequentially.
const PREFETCH_CHUNK_BYTES: u64 = 32 << 20;
/// Number of concurrent sequential reads in [`Map::prefetch`].
const PREFETCH_THREADS: u64 = 8;

impl Drop for Map {
    fn drop(&mut self) {
        // Unmapping would otherwise release all pages in one long call.
        if self.len() > RELEASE_CHUNK_BYTES {
            self.release();
        }
    }
}

impl Map {
    pub(crate) fn new(inner: memmap2::MmapRaw, file: &Arc<SharedFile>) -> Self {
        let map = Self {
            inner,
            file: Arc::clone(file),
            requested: RecentRanges::new(),
            residency: Residency::new(file),
            kernel_users: Mutex::new(0),
            is_kernel_reading_ahead: AtomicBool::new(false),
        };
        map.set_kernel_read_ahead(false);
        map
    }

    /// Lets the kernel read ahead until the result is dropped. That loads a whole file about twice
    /// as fast, but an unreadable sector can then take its neighbours with it.
    pub fn kernel_read_ahead(&self) -> KernelReadAhead<'_> {
        let mut users = self.kernel_users.lock();
        *users += 1;
        self.set_kernel_read_ahead(true);
        KernelReadAhead(self)
    }

    /// This applies to the mapping and to reads of the open file. An error only changes the speed.
    fn set_kernel_read_ahead(&self, is_on: bool) {
        let (mapping, file) = if is_on {
            (memmap2::Advice::Normal, Advice::Normal)
        } else {
            (memmap2::Advice::Random, Advice::Random)
        };
        let _ = self.inner.advise(mapping);
        let _ = fadvise(&**self.file, 0, None, file);
        self.is_kernel_reading_ahead.store(is_on, Ordering::Relaxed);
    }

    /// From now on, tells the kernel which cached pages are requested, at the cost of a system call for
    /// each in every half second. Since Linux 6.4, reclaim ignores accesses through a mapping without
    /// read-ahead, and would evict the hot pages of a large file as readily as the cold ones.
    pub fn report_accesses(&self) {
        self.residency.report_accesses();
    }

    /// Returns a pointer to the start of the mapping.
    ///
    /// Reading a page beyond the end of the file kills the process, and writes to the file change
    /// the mapped bytes. Code that creates a slice from this pointer must prove that the range lies
    /// inside the file and is not written while the slice lives.
    pub fn as_ptr(&self) -> *const u8 {
        self.inner.as_ptr()
    }

    /// Returns the length of the mapping in bytes.
    pub fn len(&self) -> usize {
        self.inner.len()
    }

    /// Returns whether the mapping is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Releases the resident pages to the OS. They remain readable, and are faulted in again on
    /// access. Use this when reading a file that is larger than the available memory.
    pub fn release(&self) {
        self.release_range(0..u64::MAX);
    }

    /// Like [`Map::release`], for a range that starts at a page boundary.
    pub fn release_range(&self, offsets: Range<u64>) {
        let clamp = |offset: u64| offset.min(self.len() as u64) as usize;
        let end = clamp(offsets.end);
        for start in (clamp(offsets.start)..end).step_by(RELEASE_CHUNK_BYTES) {
            let len = RELEASE_CHUNK_BYTES.min(end - start);
            // SAFETY: the range lies inside the mapping, which lives as long as `self`. The mapping
            // is shared and read-only, so the file holds all of its bytes and later reads return
            // the same data.
            unsafe {
                // Errors are ignored: the pages just stay resident.
                let start = self.as_ptr().add(start);
                libc::madvise(start.cast_mut().cast(), len, libc::MADV_DONTNEED);
            }
        }
    }

    #[inline]
    fn is_known_to_be_cached(&self, offset: u64, len: u64) -> io::Result<bool> {
        if residency::may_wait() {
            return Ok(false);
        }
        match self.residency.require(self, offset, len) {
            Some(false) => Err(io::ErrorKind::WouldBlock.into()),
            known => Ok(known.is_some()),
        }
    }

    /// Starts reading exactly this range into the page cache. Inside [`crate::if_cached`], it fails
    /// instead if an access to the range would wait for the disk.
    pub fn request(&self, offset: u64, len: u64) -> io::Result<()> {
        if !self.is_known_to_be_cached(offset, len)? {
            self.advise(offset, len);
        }
        Ok(())
    }

    /// Like [`Map::request`], but also requests the surroundings if the range is not cached.
    #[inline]
    pub fn request_around(&self, offset: u64, len: u64) -> io::Result<()> {
        if !self.is_known_to_be_cached(offset, len)?
            && self.residency.has(self, offset, len) != Some(true)
        {
            self.read_ahead(offset, len);
        }
        Ok(())
    }

    /// Like [`Map::request`], for a range that may not be accessed. It never fails
    /// [`crate::if_cached`].
    pub fn advise(&self, offset: u64, len: u64) {
        if len > 0 && self.requested.insert(offset, len) {
            let end = offset.saturating_add(len).min(self.len() as u64);
            for start in (offset..end).step_by(WINDOW_BYTES as usize) {
                let len = NonZeroU64::new(WINDOW_BYTES.min(end - start));
                let _ = fadvise(&**self.file, start, len, Advice::WillNeed);
            }
        }
    }

    /// Starts reading a range and the bytes behind it, for a sequential reader. That takes about one
    /// system call per window, however often it is called.
    pub fn read_ahead(&self, offset: u64, len: u64) {
        if self.is_kernel_reading_ahead.load(Ordering::Relaxed) {
            return;
        }
        let end = offset.saturating_add(len).saturating_add(READ_AHEAD_BYTES);
        for window in offset / WINDOW_BYTES..end.min(self.len() as u64).div_ceil(WINDOW_BYTES) {
            self.advise(window * WINDOW_BYTES, WINDOW_BYTES);
        }
    }

    /// Reads a range into the page cache. An error means that the disk cannot read it, in which case
    /// an access to the mapping would kill the process.
    ///
    /// `MADV_POPULATE_READ` would save the copy, but Linux lacks it before 5.14, and 6.1 retries an
    /// unreadable sector forever.
    pub fn load(&self, offset: u64, len: u64) -> io::Result<()> {
        if len > LOAD_CHUNK_BYTES as u64 {
            self.advise(offset, len);
        }
        self.read(offset, len)
    }

    fn read(&self, offset: u64, len: u64) -> io::Result<()> {
        let mut scratch = [MaybeUninit::uninit(); LOAD_CHUNK_BYTES];
        let mut done = 0;
        while done < len {
            let part = &mut scratch[..(len - done).min(LOAD_CHUNK_BYTES as u64) as usize];
            match rustix::io::pread(&**self.file, part, offset + done) {
                Ok(([], _)) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok((read, _)) => done += read.len() as u64,
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Reads the first `len` bytes into the page cache, with enough concurrent requests to keep the
    /// disk busy. This is only an optimization, so errors are ignored.
    pub fn prefetch(&self, len: u64) {
        let _kernel = self.kernel_read_ahead();
        let next = AtomicU64::new(0);
        let read = || {
            let offsets = || next.fetch_add(PREFETCH_CHUNK_BYTES, Ordering::Relaxed);
            for offset in std::iter::repeat_with(offsets).take_while(|offset| *offset < len) {
                let bytes = PREFETCH_CHUNK_BYTES.min(len - offset);
                if !CachedWindow::default().has(self, offset, bytes) {
                    let _ = self.read(offset, bytes);
                }
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..PREFETCH_THREADS.min(len / PREFETCH_CHUNK_BYTES) {
                let _ = std::thread::Builder::new().spawn_scoped(scope, read);
            }
            read();
        });
    }

    /// Locks the first `len` bytes of the mapping in memory (`mlock`). Bytes beyond the end of the
    /// file cannot be locked.
    pub fn lock(&self, len: u64) -> io::Result<()> {
        let _kernel = self.kernel_read_ahead();
        let len = usize::try_from(len).unwrap_or(usize::MAX).min(self.len());
        // SAFETY: the range lies inside the mapping, which lives as long as `self`; locking changes
        // nothing that safe code can see.
        let rc = unsafe { libc::mlock(self.as_ptr().cast(), len) };
        if rc == 0 {
            Ok(())
        } else {
            Err(io::Error::last_os_error())
        }
    }
}
