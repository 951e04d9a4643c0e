//! Statistics of WAL syncs over a period, from two readings of the member's histogram.

use std::time::Duration;

use member::extension::MemberView;
use prometheus::core::Metric as _;

/// The syncs since the member started, or in a period.
#[derive(Clone, Debug, Default)]
pub(crate) struct Syncs {
    pub count: u64,
    pub seconds: f64,
    /// Upper bounds in seconds, each with the number of syncs that took at most that long.
    buckets: Vec<(f64, u64)>,
}

impl Syncs {
    /// Reads the syncs since the member started.
    pub fn read(view: &MemberView) -> Self {
        let metric = view.metrics.disk.wal_fsync_duration.metric();
        let histogram = metric.get_histogram();
        let buckets = histogram.get_bucket().iter();
        Self {
            count: histogram.get_sample_count(),
            seconds: histogram.get_sample_sum(),
            buckets: buckets
                .map(|bucket| (bucket.upper_bound(), bucket.cumulative_count()))
                .collect(),
        }
    }

    /// Returns the syncs that came after an `earlier` reading.
    pub fn since(mut self, earlier: &Self) -> Self {
        self.count = self.count.saturating_sub(earlier.count);
        self.seconds -= earlier.seconds;
        for ((_, count), (_, before)) in self.buckets.iter_mut().zip(&earlier.buckets) {
            *count = count.saturating_sub(*before);
        }
        self
    }

    /// Returns the number of syncs that are known to have taken longer than `limit`.
    pub fn slower_than(&self, limit: Duration) -> u64 {
        let mut buckets = self.buckets.iter();
        let bucket = buckets.find(|(bound, _)| *bound >= limit.as_secs_f64());
        bucket.map_or(0, |(_, faster)| self.count.saturating_sub(*faster))
    }

    /// Returns the mean in microseconds, if there were syncs.
    pub fn mean_micros(&self) -> Option<u64> {
        (self.count > 0).then(|| (self.seconds * 1e6 / self.count as f64) as u64)
    }

    /// Returns the bound of the bucket with the 99th percentile in microseconds, if there were
    /// syncs. Beyond the last bound, the total time is the only limit known.
    pub fn p99_micros(&self) -> Option<u64> {
        let wanted = self.count - self.count / 100;
        let bucket = self.buckets.iter().find(|(_, count)| *count >= wanted);
        let seconds = bucket.map_or(self.seconds, |(bound, _)| bound.min(self.seconds));
        (self.count > 0).then_some((seconds * 1e6) as u64)
    }
}
