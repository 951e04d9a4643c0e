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
// calls pass the caller's guarantees on to `MiMalloc` unchanged.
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
        // SAFETY: the caller passes a live block of this allocator, which is one of mimalloc's.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller passes a live block of this allocator, which is one of mimalloc's.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}

/// Interval between calls to the allocator's collection.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);

/// Starts a thread that periodically returns freed memory to the system. The allocator does that
/// only while it is in use, so an idle server would stay at its peak memory usage.
#[allow(clippy::disallowed_methods)] // the binary runs in real time
pub fn return_unused_memory() {
    let collect = || {
        // Allocate once: `mi_collect` does nothing on a thread that the allocator has not seen.
        drop(std::hint::black_box(Box::new(0_u8)));
        loop {
            thread::sleep(COLLECT_INTERVAL);
            // SAFETY: any thread may call this at any time; no memory is passed, and none that is in use is touched.
            unsafe { libmimalloc_sys::mi_collect(false) };
        }
    };
    // The server also works without this thread.
    let _ = thread::Builder::new()
        .name("allocator".into())
        .spawn(collect);
}
