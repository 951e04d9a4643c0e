//! Page cache residency: whether an access to a mapped page would wait for the disk.
//!
//! A page fault blocks its thread. A thread that serves many clients therefore reads inside
//! [`if_cached`], and leaves the read to another thread if that fails.

use std::cell::Cell;
use std::io::IoSliceMut;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::{ReadWriteFlags, preadv2};
use rustix::thread::{SecureComputingMode, secure_computing_mode};

use crate::Map;
use crate::recent::RecentRanges;

/// Number of pages in a window, which one system call examines.
const WINDOW_PAGES: u64 = 32;
/// Number of windows that are remembered: 1 GiB with pages of 4 KiB.
const SLOT_COUNT: u64 = 8192;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    MayWait,
    CachedOnly,
    Missed,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::MayWait) };
}

/// Restores the thread's mode, also after a panic.
struct Restore(Mode);

impl Drop for Restore {
    fn drop(&mut self) {
        MODE.set(self.0);
    }
}

/// Runs `read`, during which [`Map::request`] and [`Map::request_around`] fail for pages that are not
/// in the page cache. Returns `None` if one did, so `read` must be repeatable after such an error.
#[inline]
pub fn if_cached<T>(read: impl FnOnce() -> T) -> Option<T> {
    let _restore = Restore(MODE.replace(Mode::CachedOnly));
    let result = read();
    (MODE.get() != Mode::Missed).then_some(result)
}

/// Returns whether the calling thread is outside [`if_cached`].
#[inline]
pub fn may_wait() -> bool {
    MODE.get() == Mode::MayWait
}

/// The pages of a mapping that were found cached in the current period, so that a hot page costs no
/// system call. An eviction can therefore go unnoticed for up to half a second.
pub(crate) struct Residency {
    /// Direct-mapped by window: a tag in the upper half, and a bit for each page in the lower.
    slots: Box<[AtomicU64]>,
    page_shift: u32,
    may_call_mincore: bool,
    /// Whether this process owns the file, or is privileged. Otherwise `mincore` may report every page
    /// as cached.
    is_owner: bool,
    /// Whether a read can probe a page. It must not update the access time, which waits for ext4's
    /// journal.
    may_read: AtomicBool,
    /// The pages whose access was reported in this period, once [`Map::report_accesses`] was called.
    reported: OnceLock<RecentRanges>,
}

impl Residency {
    pub fn new(file: &std::fs::File) -> Self {
        // SAFETY: the call takes no pointer.
        let page_size = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
        let is_filtered = secure_computing_mode() == Ok(SecureComputingMode::Filter);
        let disable_atime = || fcntl_setfl(file, fcntl_getfl(file)? | OFlags::NOATIME);
        // Only an owner may do that.
        let is_owner = disable_atime().is_ok();
        Self {
            slots: (0..SLOT_COUNT).map(|_| AtomicU64::new(0)).collect(),
            page_shift: page_size.trailing_zeros(),
            // systemd's usual filter, `@system-service`, kills a process that calls `mincore`.
            may_call_mincore: !is_filtered,
            is_owner,
            may_read: AtomicBool::new(is_owner),
            reported: OnceLock::new(),
        }
    }

    /// Implements [`Map::report_accesses`]. Without `mincore`, each probe is a read already.
    pub fn report_accesses(&self) {
        if self.may_call_mincore {
            self.reported.get_or_init(RecentRanges::new);
        }
    }

    /// Reads a byte of a cached page, which the kernel counts as an access.
    fn report_access(&self, map: &Map, page: u64) {
        let is_new = self.reported.get().is_some_and(|it| it.insert(page, 1));
        if is_new {
            self.probe_page(map, page);
        }
    }

    /// Like [`Residency::has`], but an uncached range fails the enclosing [`if_cached`].
    pub fn require(&self, map: &Map, offset: u64, len: u64) -> Option<bool> {
        let is_cached = self.has(map, offset, len)?;
        if !is_cached {
            MODE.set(Mode::Missed);
        }
        Some(is_cached)
    }

    /// Returns whether a range of `map` is cached, or `None` if the system cannot report that.
    pub fn has(&self, map: &Map, offset: u64, len: u64) -> Option<bool> {
        let end = offset.saturating_add(len).min(map.len() as u64);
        if offset >= end {
            return Some(true);
        }
        let period = crate::recent::period();
        for page in (offset >> self.page_shift)..=((end - 1) >> self.page_shift) {
            if !self.is_cached(map, page, period)? {
                return Some(false);
            }
            self.report_access(map, page);
        }
        Some(true)
    }

    fn is_cached(&self, map: &Map, page: u64, period: u64) -> Option<bool> {
        let window = page / WINDOW_PAGES;
        let bit = 1 << (page % WINDOW_PAGES);
        let slot = &self.slots[(window % SLOT_COUNT) as usize];
        let tag = ((period << 10) ^ (window / SLOT_COUNT)) << WINDOW_PAGES;
        let known = Some(slot.load(Ordering::Relaxed) ^ tag);
        let known = known.filter(|bits| bits >> WINDOW_PAGES == 0).unwrap_or(0);
        if known & bit != 0 {
            return Some(true);
        }
        let found = match self.probe_window(map, window) {
            Some(found) => found,
            None if self.probe_page(map, page)? => known | bit,
            None => known,
        };
        slot.store(tag | found, Ordering::Relaxed);
        Some(found & bit != 0)
    }

    /// Returns a bit for each cached page of a window that begins inside the mapping.
    fn probe_window(&self, map: &Map, window: u64) -> Option<u64> {
        if !self.may_call_mincore {
            return None;
        }
        let window_bytes = (WINDOW_PAGES as usize) << self.page_shift;
        let start = window as usize * window_bytes;
        let address = map.as_ptr().wrapping_add(start).cast_mut();
        let len = window_bytes.min(map.len() - start);
        let mut pages = [0_u8; WINDOW_PAGES as usize];
        // SAFETY: the kernel writes one byte for each page of the range, and `pages` has that many.
        let result = unsafe { libc::mincore(address.cast(), len, pages.as_mut_ptr()) };
        let push = |bits: u64, page: &u8| (bits << 1) | u64::from(page & 1);
        (result == 0).then(|| pages.iter().rfold(0, push))
    }

    /// Returns whether a page is cached, or `None` if the file system cannot report that.
    fn probe_page(&self, map: &Map, page: u64) -> Option<bool> {
        if !self.may_read.load(Ordering::Relaxed) {
            return None;
        }
        let is_cached = was_cached(map.read_without_waiting(&mut [0], page << self.page_shift));
        if is_cached.is_none() {
            self.may_read.store(false, Ordering::Relaxed);
        }
        is_cached
    }
}

impl Map {
    /// Copies a range of the file into `buffer`, provided that all of it is in the page cache and the
    /// file system can report that. Returns whether it did.
    pub fn copy_if_cached(&self, buffer: &mut [u8], offset: u64) -> bool {
        self.read_without_waiting(buffer, offset) == Ok(buffer.len())
    }

    fn read_without_waiting(&self, buffer: &mut [u8], offset: u64) -> rustix::io::Result<usize> {
        let buffers = &mut [IoSliceMut::new(buffer)];
        preadv2(&**self.file, buffers, offset, ReadWriteFlags::NOWAIT)
    }
}

/// The cached pages of the one window that a scan is in. A cached page is readable, so the scan needs
/// no [`Map::load`] for it. `Residency` remembers pages for too long to prove that.
#[derive(Clone, Debug, Default)]
pub struct CachedWindow {
    number: Option<u64>,
    /// A bit for each cached page.
    pages: u64,
}

impl CachedWindow {
    /// Moves to a range of `map`, and returns whether all of it is known to be cached.
    pub fn has(&mut self, map: &Map, offset: u64, len: u64) -> bool {
        let residency = &map.residency;
        let end = offset.saturating_add(len);
        if !residency.is_owner || end > map.len() as u64 {
            return false;
        }
        let shift = residency.page_shift;
        (offset >> shift..end.div_ceil(1 << shift)).all(|page| {
            let number = page / WINDOW_PAGES;
            if self.number != Some(number) {
                self.number = Some(number);
                self.pages = residency.probe_window(map, number).unwrap_or(0);
            }
            self.pages & (1 << (page % WINDOW_PAGES)) != 0
        })
    }
}

/// Returns whether a read with `RWF_NOWAIT` found its page cached, or `None` if the file system does
/// not support that flag.
fn was_cached(result: rustix::io::Result<usize>) -> Option<bool> {
    match result {
        // Linux 5.9 and 5.10 can return 0 instead of `EAGAIN` for a page that is not cached.
        Ok(len) => Some(len > 0),
        Err(errno) if crate::real::is_unavailable(errno) => None,
        Err(_) => Some(false),
    }
}

impl std::fmt::Debug for Residency {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Residency").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::was_cached;

    #[test]
    fn only_a_read_that_returns_data_proves_that_a_page_is_cached() {
        assert_eq!(was_cached(Ok(1)), Some(true));
        assert_eq!(was_cached(Ok(0)), Some(false));
        assert_eq!(was_cached(Err(Errno::AGAIN)), Some(false));
        assert_eq!(was_cached(Err(Errno::OPNOTSUPP)), None);
    }
}
