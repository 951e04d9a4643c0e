//! Global allocator, and the thread that returns freed memory to the system.

use std::alloc::{GlobalAlloc, Layout};
use std::thread;
use std::time::Duration;

use libmimalloc_sys::mi_malloc;
use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// mimalloc, with its plain entry point for ordinary alignments. [`MiMalloc`] always calls the one
/// for large alignments, which is slower and pads many blocks.
struct Allocator;

// SAFETY: `mi_malloc` aligns every block to at least a word, and returns null on failure. mimalloc
// frees and reallocates blocks regardless of the entry point that has allocated them. All other
// calls pass the caller's guarantees on to `MiMalloc` unchanged, and none of them unwinds.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= size_of::<usize>() {
            // SAFETY: `mi_malloc` accepts any size.
            unsafe { mi_malloc(layout.size()).cast() }
        } else {
            // SAFETY: the caller has met the same requirements.
            unsafe { MiMalloc.alloc(layout) }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller has met the same requirements.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if layout.size() >= MIN_RELEASED_BYTES && in_flight::is_any_pool_busy() {
            // SAFETY: the caller passes a live block of this size, and no longer needs its content.
            unsafe { release_pages(block, layout.size()) };
        }
        // SAFETY: the caller passes a live block of this allocator, which is one of mimalloc's.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller passes a live block of this allocator, which is one of mimalloc's.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}

/// Size from which a freed block returns to the system at once while clients hold much memory.
const MIN_RELEASED_BYTES: usize = 16 << 10;

/// Returns the whole pages of a block to the system.
///
/// mimalloc keeps freed memory for a second, and for as long as a neighboring block is in use. In a
/// burst of large requests, that more than doubles what they take.
///
/// # Safety
/// The caller must own the `size` bytes at `block`, and must not depend on their content afterwards.
#[cold]
unsafe fn release_pages(block: *mut u8, size: usize) {
    // SAFETY: `sysconf` has no preconditions.
    let page = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(usize::MAX);
    // mimalloc links free blocks through their first word, which would map that page again.
    let offset = page - block.addr() % page;
    let length = size.saturating_sub(offset) / page * page;
    if length > 0 {
        // SAFETY: `offset + length <= size`, so the pages lie within the caller's block. They stay
        // mapped, and read as zeros afterwards. If the call fails, they only stay resident.
        unsafe { libc::madvise(block.add(offset).cast(), length, libc::MADV_DONTNEED) };
    }
}

/// Runs before mimalloc's constructor. By `main`, the heap would already have several huge pages.
// SAFETY: the section holds pointers to C functions, and this one needs nothing of Rust's runtime.
#[unsafe(link_section = ".init_array.00098")]
#[used]
static DISABLE_HUGE_PAGES: extern "C" fn() = disable_huge_pages;

/// Turns transparent huge pages off for the process. With the system setting `always`, one live
/// block keeps 2 MiB resident. mimalloc's `no_thp` only keeps it from requesting them.
extern "C" fn disable_huge_pages() {
    let disable: libc::c_ulong = 1;
    let unused: libc::c_ulong = 0;
    // SAFETY: the call takes only integers. If a sandbox rejects it, the heap is merely larger.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, disable, unused, unused, unused) };
}

/// Interval between calls to the allocator's collection.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);
/// How much more often it runs while clients hold much memory. It then also returns memory that has
/// only just been freed.
const BUSY_SPEEDUP: u32 = 20;

/// Starts a thread that periodically returns freed memory to the system. The allocator does that
/// only while it is in use, so an idle server would stay at its peak memory usage.
#[allow(clippy::disallowed_methods)] // the binary runs in real time
pub fn return_unused_memory() {
    let collect = || {
        // Allocate once: `mi_collect` does nothing on a thread that the allocator has not seen.
        drop(std::hint::black_box(Box::new(0_u8)));
        let mut is_busy = false;
        loop {
            thread::sleep(COLLECT_INTERVAL / if is_busy { BUSY_SPEEDUP } else { 1 });
            is_busy = in_flight::is_any_pool_busy();
            // SAFETY: any thread may call this at any time; no memory is passed, and none that is in use is touched.
            unsafe { libmimalloc_sys::mi_collect(is_busy) };
        }
    };
    // The server also works without this thread.
    let _ = thread::Builder::new()
        .name("allocator".into())
        .spawn(collect);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releasing_a_block_leaves_its_neighbors_intact() {
        for (start, size) in [(0, 1 << 18), (1, 200_000), (4095, 140_000), (8192, 1 << 17)] {
            let mut bytes = vec![1_u8; 1 << 19];
            // SAFETY: the range is a part of `bytes`.
            unsafe { release_pages(bytes[start..].as_mut_ptr(), size) };
            assert!(bytes[start..start + size].contains(&0));
            assert!(!bytes[..=start].contains(&0) && !bytes[start + size..].contains(&0));
        }
    }
}
