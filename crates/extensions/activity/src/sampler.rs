//! Adaptive sampling of requests, per thread.
//!
//! A request is selected with a probability proportional to its cost, so that a rare large or slow
//! request is never missed among many small ones. The weight of a selected request is the inverse
//! of that probability, which makes all sums unbiased.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// Sustained number of selected requests per second.
const SAMPLES_PER_SEC: f64 = 200.0;
/// Number of requests that are all recorded in a burst before sampling starts.
const BURST_SAMPLES: u32 = 2000;
/// Once the burst is used up, the sampling rate halves after this many selected requests.
const SAMPLES_PER_HALVING: u32 = 64;
/// Maximum number of slow requests recorded per period.
const MAX_SLOW_PER_PERIOD: u32 = 20;
/// Interval at which the sampling rate is raised again.
const PERIOD: Duration = Duration::from_secs(1);
/// A request costs one unit, plus one for each this many bytes.
const BYTES_PER_UNIT: u64 = 1 << 10;
/// A request also costs one unit for each this many nanoseconds.
const NANOS_PER_UNIT: u64 = 1 << 18;

struct Sampler {
    period_end: Cell<Option<Instant>>,
    /// The cost at and above which a request is always selected.
    threshold: Cell<u32>,
    random: Cell<u64>,
    /// Number of requests that may be selected before the threshold doubles.
    credit: Cell<u32>,
    /// Requests selected, and slow requests admitted, in this period.
    selected: Cell<u32>,
    slow: Cell<u32>,
}

thread_local! {
    static SAMPLER: Sampler = const { Sampler::new() };
}

/// Decides whether to record a request that transferred `bytes`, took `took` and finished at `now`.
/// Returns the number of similar requests that it stands for.
#[inline]
pub fn sample(now: Instant, bytes: usize, took: Duration) -> Option<f64> {
    SAMPLER.with(|sampler| sampler.sample(now, bytes, took))
}

/// Returns whether another slow request may be recorded. Under overload all requests are slow.
pub fn admit_slow() -> bool {
    SAMPLER.with(|sampler| {
        sampler.slow.replace(sampler.slow.get().saturating_add(1)) < MAX_SLOW_PER_PERIOD
    })
}

impl Sampler {
    const fn new() -> Self {
        Self {
            period_end: Cell::new(None),
            threshold: Cell::new(1),
            random: Cell::new(0),
            credit: Cell::new(BURST_SAMPLES),
            selected: Cell::new(0),
            slow: Cell::new(0),
        }
    }

    #[inline]
    fn sample(&self, now: Instant, bytes: usize, took: Duration) -> Option<f64> {
        if self.period_end.get().is_none_or(|end| now >= end) {
            self.start_period(now);
        }
        let cost = 1 + bytes as u64 / BYTES_PER_UNIT + took.as_nanos() as u64 / NANOS_PER_UNIT;
        // Knuth's 64-bit linear congruential generator, whose high bits are good enough here.
        let random = self
            .random
            .get()
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1);
        self.random.set(random);
        let draw = ((random >> 32) * u64::from(self.threshold.get())) >> 32;
        (draw < cost).then(|| self.select(cost))
    }

    #[cold]
    fn select(&self, cost: u64) -> f64 {
        let threshold = self.threshold.get();
        self.selected.set(self.selected.get().saturating_add(1));
        match self.credit.get().checked_sub(1) {
            Some(credit) => self.credit.set(credit),
            None => {
                self.threshold.set(threshold.saturating_mul(2));
                self.credit.set(SAMPLES_PER_HALVING);
            }
        }
        (f64::from(threshold) / cost as f64).max(1.0)
    }

    #[cold]
    fn start_period(&self, now: Instant) {
        let end = self.period_end.replace(Some(now + PERIOD)).unwrap_or(now);
        let allowed = (PERIOD + now.saturating_duration_since(end)).as_secs_f64() * SAMPLES_PER_SEC;
        let used = (f64::from(self.selected.take()) / allowed).min(1.0);
        // After a pause the old load says nothing about the new one.
        let factor = if now >= end + PERIOD { 0.0 } else { used };
        self.threshold
            .set(((f64::from(self.threshold.get()) * factor) as u32).max(1));
        self.credit.set(
            self.credit
                .get()
                .saturating_add(allowed as u32)
                .min(BURST_SAMPLES),
        );
        self.slow.set(0);
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods)] // only as the origin of simulated time
mod tests {
    use super::*;

    #[test]
    fn estimates_a_heavy_load_from_few_samples_and_keeps_large_requests() {
        let sampler = Sampler::new();
        let start = Instant::now();
        let took = Duration::from_micros(20);
        let mut estimate = 0.0;
        let mut samples = 0;
        for number in 0..2_000_000_u32 {
            let now = start + Duration::from_micros(10) * number;
            if let Some(weight) = sampler.sample(now, 300, took) {
                estimate += weight;
                samples += 1;
            }
            if number % 100_000 == 0 {
                assert_eq!(sampler.sample(now, 16 << 20, took), Some(1.0));
            }
        }
        assert!((1.9e6..2.1e6).contains(&estimate), "{estimate}");
        assert!(samples < 8000, "{samples} in 20 seconds");
        let later = start + Duration::from_secs(30);
        assert!((0..1000).all(|_| sampler.sample(later, 300, took) == Some(1.0)));
    }
}
