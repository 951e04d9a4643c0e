//! Yield policy for frontend threads: a busy thread yields the CPU before it parks.
//!
//! On a loaded machine, clients or other server threads then run and deliver more requests. These
//! are handled in one batch, without a wake-up for each. A thread that is lightly loaded, or that
//! is waiting for other threads to produce its responses, parks immediately: yielding to a
//! CPU-bound process could delay the next request by a whole time slice.

use std::cell::Cell;

/// Number of requests since the last park at which a thread counts as busy.
const BUSY_THRESHOLD_REQUESTS: usize = 3;

thread_local! {
    static RESPONSE_COUNT: Cell<usize> = const { Cell::new(0) };
}

/// Records that this thread responded immediately to `count` requests or stream messages.
pub(super) fn record_responses(count: usize) {
    RESPONSE_COUNT.set(RESPONSE_COUNT.get().saturating_add(count));
}

/// Yields the CPU if the thread has been busy since it last parked.
pub(super) fn yield_if_busy() {
    if RESPONSE_COUNT.take() >= BUSY_THRESHOLD_REQUESTS {
        std::thread::yield_now();
    }
}
