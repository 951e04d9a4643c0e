//! Yield policy for frontend threads: a busy thread yields the CPU before it parks.
//!
//! On a loaded machine, clients or other server threads then run and deliver more requests. These
//! are handled in one batch, without a wake-up for each. A lightly loaded thread parks immediately:
//! yielding to a CPU-bound process could delay the next request by a whole time slice.

use std::cell::{Cell, RefCell};

use threads::{BusyLoad, LoadMeter};

/// Number of immediate responses since the last park at which a thread counts as busy.
const BUSY_THRESHOLD_RESPONSES: usize = 3;

/// The load of calls at which a thread counts as busy, even if other threads produce its responses.
const BUSY_CALLS: BusyLoad = BusyLoad {
    requests_per_second: 3000,
    requests_per_batch: 1,
};

thread_local! {
    static RESPONSE_COUNT: Cell<usize> = const { Cell::new(0) };
    static CALL_COUNT: Cell<usize> = const { Cell::new(0) };
    static CALL_LOAD: RefCell<LoadMeter> = RefCell::new(LoadMeter::new(BUSY_CALLS));
}

/// Records that this thread responded immediately to `count` requests or stream messages.
pub(super) fn record_responses(count: usize) {
    RESPONSE_COUNT.set(RESPONSE_COUNT.get().saturating_add(count));
}

/// Records that this thread started a call.
pub(super) fn record_call() {
    CALL_COUNT.set(CALL_COUNT.get().saturating_add(1));
}

/// Yields the CPU if the thread is busy. Called before each park.
pub(super) fn yield_if_busy() {
    let has_many_calls = CALL_LOAD.with_borrow_mut(|load| load.record(CALL_COUNT.take()));
    if RESPONSE_COUNT.take() >= BUSY_THRESHOLD_RESPONSES || has_many_calls {
        std::thread::yield_now();
    }
}
