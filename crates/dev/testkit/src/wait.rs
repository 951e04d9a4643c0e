//! Polling with a timeout.

use std::time::{Duration, Instant};

const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(50);

/// Calls `probe` until it returns a value. Returns `None` after `timeout`.
///
/// The pause between calls grows with the wait, because many probes start a program or search a
/// log, and would take the CPU time that the servers need.
pub fn until<T>(timeout: Duration, mut probe: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        if let Some(value) = probe() {
            return Some(value);
        }
        if start.elapsed() >= timeout {
            return None;
        }
        std::thread::sleep((start.elapsed() / 20).clamp(MIN_PAUSE, MAX_PAUSE));
    }
}

/// Default timeout for something that normally takes milliseconds. It is generous because test
/// machines are often busy.
pub const TIMEOUT: Duration = Duration::from_mins(1);

/// Polls `log` until its result contains `needle`, and returns that result.
pub(crate) fn for_log(log: impl Fn() -> String, needle: &str) -> String {
    let found = until(TIMEOUT, || Some(log()).filter(|log| log.contains(needle)));
    found.unwrap_or_else(|| panic!("{needle:?} is not in the log:\n{}", log()))
}
