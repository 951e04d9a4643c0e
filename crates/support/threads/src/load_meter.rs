//! Load meter: detects that a thread handles many concurrent requests.
//!
//! Such a thread should yield the CPU before it starts its next batch. If the machine is saturated,
//! other threads then add to the batch, which costs less per request. If a core is idle, the yield
//! returns at once. At a lower load the saving is small, and a yield could delay a request by a
//! whole time slice.

// The result affects only OS scheduling, so the real clock cannot change a simulation.
#![allow(clippy::disallowed_methods)]

use std::time::{Duration, Instant};

/// Minimum time over which the load is averaged.
const WINDOW: Duration = Duration::from_millis(8);

/// The load above which a thread counts as busy. Both limits must be exceeded.
#[derive(Clone, Copy, Debug)]
pub struct BusyLoad {
    /// The rate of requests.
    pub requests_per_second: u32,
    /// The mean size of a batch. From 1 on, this excludes a single client that waits for each
    /// response.
    pub requests_per_batch: u32,
}

/// Compares the batches of one thread with a [`BusyLoad`].
#[derive(Debug)]
pub struct LoadMeter {
    limits: BusyLoad,
    window_start: Instant,
    requests: u64,
    batches: u64,
    was_busy: bool,
}

impl LoadMeter {
    /// Creates the meter of an idle thread.
    pub fn new(limits: BusyLoad) -> Self {
        Self {
            limits,
            window_start: Instant::now(),
            requests: 0,
            batches: 0,
            was_busy: false,
        }
    }

    /// Records a batch. Returns whether the thread was busy in the last window.
    pub fn record(&mut self, requests: usize) -> bool {
        self.record_at(requests, Instant::now())
    }

    fn record_at(&mut self, requests: usize, now: Instant) -> bool {
        self.requests += requests as u64;
        self.batches += 1;
        let elapsed = now.saturating_duration_since(self.window_start);
        if elapsed >= WINDOW {
            let rate = self.requests as f64 / elapsed.as_secs_f64();
            self.was_busy = rate > f64::from(self.limits.requests_per_second)
                && self.requests > self.batches * u64::from(self.limits.requests_per_batch);
            self.window_start = now;
            self.requests = 0;
            self.batches = 0;
        }
        self.was_busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: BusyLoad = BusyLoad {
        requests_per_second: 3000,
        requests_per_batch: 1,
    };

    /// Records a hundred equal batches, and returns the meter and the time of the last one.
    fn after(requests: usize, interval_micros: u64) -> (LoadMeter, Instant) {
        let mut meter = LoadMeter::new(LIMITS);
        let mut now = meter.window_start;
        for _ in 0..100 {
            now += Duration::from_micros(interval_micros);
            meter.record_at(requests, now);
        }
        (meter, now)
    }

    #[test]
    fn busy_needs_both_a_high_rate_and_concurrency() {
        assert!(after(2, 200).0.was_busy);
        assert!(!after(1, 100).0.was_busy, "one fast client");
        assert!(!after(10, 5000).0.was_busy, "large batches on a slow disk");
    }

    #[test]
    fn first_request_after_a_pause_is_not_delayed() {
        let (mut meter, last) = after(2, 200);
        assert!(!meter.record_at(1, last + Duration::from_secs(1)));
    }
}
