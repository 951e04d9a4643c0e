//! Global allocator, and the thread that returns freed memory to the system.

use std::thread;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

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
