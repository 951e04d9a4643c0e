//! Where memory comes from, and when it goes back.

use std::thread;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How often the allocator is reminded.
const PERIOD: Duration = Duration::from_secs(1);

/// Starts a thread that has memory which was freed a while ago returned to the system. The allocator sees to that only
/// while it is busy, so a server at rest would keep all that it has ever needed.
#[allow(clippy::disallowed_methods)] // the program lives in real time
pub fn return_unused_memory() {
    let remind = || {
        // The allocator does nothing for a thread that it does not know.
        drop(std::hint::black_box(Box::new(0_u8)));
        loop {
            thread::sleep(PERIOD);
            // SAFETY: any thread may call this at any time; no memory is passed, and none that is in use is touched.
            unsafe { libmimalloc_sys::mi_collect(false) };
        }
    };
    // Without it the server works all the same.
    let _ = thread::Builder::new()
        .name("allocator".into())
        .spawn(remind);
}
