//! Latency histogram of all calls, for graphs.

use std::time::Duration;

/// Number of buckets for each doubling of the latency.
const BUCKETS_PER_DOUBLING: f64 = 4.0;
/// Number of buckets. They cover 1 µs to about a minute.
const BUCKET_COUNT: usize = 104;

/// The estimated number of calls by latency.
#[derive(Clone, Debug, PartialEq)]
pub struct Latencies([f64; BUCKET_COUNT]);

impl Default for Latencies {
    fn default() -> Self {
        Self([0.0; BUCKET_COUNT])
    }
}

impl Latencies {
    pub(crate) fn add(&mut self, took: Duration, weight: f64) {
        let bucket = (took.as_secs_f64() * 1e6).log2() * BUCKETS_PER_DOUBLING;
        self.0[(bucket as usize).min(BUCKET_COUNT - 1)] += weight;
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.0
            .iter_mut()
            .zip(other.0)
            .for_each(|(sum, count)| *sum += count);
    }

    /// Returns the number of calls.
    pub fn count(&self) -> f64 {
        self.0.iter().sum()
    }

    /// Returns the latency, within 10%, that a `share` of the calls stayed below. Returns `None` if
    /// there were no calls.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let wanted = self.count() * share;
        let mut sum = 0.0;
        let bucket = self.0.iter().position(|count| {
            sum += count;
            sum > wanted
        })?;
        let micros = ((bucket as f64 + 0.5) / BUCKETS_PER_DOUBLING).exp2();
        Some(Duration::from_secs_f64(micros / 1e6))
    }
}
