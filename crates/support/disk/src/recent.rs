//! Recently requested file ranges, so that a hot page costs no system call.

use std::sync::atomic::{AtomicU64, Ordering};

use rustix::time::{ClockId, clock_gettime};

/// Binary logarithm of the number of ranges that are remembered.
const SLOT_BITS: u32 = 12;

/// Returns the number of the current half second. For that long, a page is trusted to stay cached.
pub(crate) fn period() -> u64 {
    let now = clock_gettime(ClockId::MonotonicCoarse);
    2 * now.tv_sec.cast_unsigned() + u64::from(now.tv_nsec >= 500_000_000)
}

/// A direct-mapped cache of hashed ranges. It forgets them in each [`period`], because the kernel can
/// evict their pages. A wrong result costs only a system call or a read-ahead.
pub(crate) struct RecentRanges(Box<[AtomicU64]>);

impl RecentRanges {
    pub fn new() -> Self {
        Self((0..1 << SLOT_BITS).map(|_| AtomicU64::new(0)).collect())
    }

    /// Adds a range, and returns whether it was absent.
    pub fn insert(&self, offset: u64, len: u64) -> bool {
        // Fibonacci hashing.
        let hash = (offset ^ len.rotate_left(40)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let slot = &self.0[(hash >> (u64::BITS - SLOT_BITS)) as usize];
        let tag = hash ^ period();
        let is_absent = slot.load(Ordering::Relaxed) != tag;
        if is_absent {
            slot.store(tag, Ordering::Relaxed);
        }
        is_absent
    }
}

impl std::fmt::Debug for RecentRanges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecentRanges").finish_non_exhaustive()
    }
}
