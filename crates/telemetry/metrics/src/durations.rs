//! Duration histograms that scale to many concurrent writers.

use std::sync::Arc;
use std::time::Duration;

use prometheus::core::{Collector, Desc};
use prometheus::proto::{Bucket, Histogram, Metric, MetricFamily, MetricType};

use super::factory::{MetricFactory, family};
use super::sharded::ShardedCounters;

/// A sharded histogram of durations, exposed in seconds.
#[derive(Clone, Debug)]
pub(crate) struct DurationHistogram(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    name: String,
    help: &'static str,
    description: Desc,
    bounds: &'static [f64],
    /// One counter per bound, one for the overflow bucket, and one for the sum in nanoseconds.
    counters: ShardedCounters,
}

impl DurationHistogram {
    /// Creates and registers a histogram with these upper bounds.
    pub fn new(
        factory: &MetricFactory<'_>,
        name: String,
        help: &'static str,
        bounds: &'static [f64],
    ) -> Self {
        let description = MetricFactory::describe(&name, help);
        factory.collector(Self(Arc::new(Inner {
            name,
            help,
            description,
            bounds,
            counters: ShardedCounters::new(bounds.len() + 2),
        })))
    }

    /// Records one duration.
    pub fn observe(&self, took: Duration) {
        let Inner {
            bounds, counters, ..
        } = &*self.0;
        let nanos = took.as_nanos() as u64;
        let seconds = nanos as f64 / 1e9;
        let bucket = bounds.iter().position(|bound| seconds <= *bound);
        counters.add(bucket.unwrap_or(bounds.len()), 1);
        counters.add(bounds.len() + 1, nanos);
    }
}

impl Collector for DurationHistogram {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.0.description]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let Inner {
            name,
            help,
            bounds,
            counters,
            ..
        } = &*self.0;
        let mut count = 0;
        let mut up_to = |number| {
            count += counters.sum(number);
            count
        };
        let buckets = bounds.iter().enumerate().map(|(number, bound)| {
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(up_to(number));
            bucket
        });
        let mut histogram = Histogram::default();
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(up_to(bounds.len()));
        let sum = Duration::from_nanos(counters.sum(bounds.len() + 1));
        histogram.set_sample_sum(sum.as_secs_f64());
        let mut metric = Metric::default();
        metric.set_histogram(histogram);
        vec![family(name, help, MetricType::HISTOGRAM, metric)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_counts_in_the_bucket_of_its_bound_and_all_above() {
        let registry = crate::registry::Registry::default();
        let durations = DurationHistogram::new(
            &MetricFactory(&registry),
            "took".into(),
            "How long.",
            &[0.5, 1.0],
        );
        for millis in [1, 500, 501, 1000, 1001] {
            durations.observe(Duration::from_millis(millis));
        }
        let text = crate::text::render(&registry.gather());
        let expected = "# HELP took How long.\n# TYPE took histogram\n\
            took_bucket{le=\"0.5\"} 2\ntook_bucket{le=\"1\"} 4\ntook_bucket{le=\"+Inf\"} 5\n\
            took_sum 3.003\ntook_count 5\n";
        assert_eq!(text, expected);
    }
}
