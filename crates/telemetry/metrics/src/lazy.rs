//! Lazily created series.

use std::sync::OnceLock;

use prometheus::core::{MetricVec, MetricVecBuilder};
use prometheus::{HistogramVec, IntCounterVec, IntGaugeVec};

/// One series of a labelled family. As in etcd, it is exposed only from its first use on; after
/// that it costs no more than a metric without labels.
pub struct Lazy<B: MetricVecBuilder> {
    family: MetricVec<B>,
    labels: Vec<String>,
    series: OnceLock<B::M>,
}

/// A counter that appears with its first use.
pub type LazyCounter = Lazy<<IntCounterVec as Family>::Builder>;
/// A gauge that appears with its first use.
pub type LazyGauge = Lazy<<IntGaugeVec as Family>::Builder>;
/// A histogram that appears with its first use.
pub type LazyHistogram = Lazy<<HistogramVec as Family>::Builder>;

/// Names the series builder of a metric family.
pub trait Family {
    /// The builder type.
    type Builder: MetricVecBuilder;
}

impl<B: MetricVecBuilder> Family for MetricVec<B> {
    type Builder = B;
}

impl<B: MetricVecBuilder> Lazy<B> {
    /// Creates a handle for the series of `family` with these label values, in the family's label
    /// order.
    pub fn new(family: &MetricVec<B>, labels: &[&str]) -> Self {
        Self {
            family: family.clone(),
            labels: labels.iter().map(|&label| label.to_owned()).collect(),
            series: OnceLock::new(),
        }
    }

    /// Returns the series, creating it on first use.
    pub fn get(&self) -> &B::M {
        self.series
            .get_or_init(|| self.family.with_label_values(&self.labels))
    }

    /// Returns whether the series is exposed yet.
    pub fn is_used(&self) -> bool {
        self.series.get().is_some()
    }
}

impl<B: MetricVecBuilder> std::fmt::Debug for Lazy<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Lazy").field(&self.labels).finish()
    }
}

/// Duration histograms by operation and success, with two series per operation.
#[derive(Debug)]
pub struct ByOperation {
    family: HistogramVec,
    /// The value of the `version` label, if the family has one.
    version: Option<&'static str>,
    known: Vec<(&'static str, [LazyHistogram; 2])>,
}

/// The most frequent operations, whose series are cached and searched in this order.
const FREQUENT_OPERATIONS: [&str; 8] = [
    "Put",
    "Range",
    "Txn",
    "DeleteRange",
    "ReadonlyTxn",
    "LeaseGrant",
    "LeaseRevoke",
    "Compaction",
];

impl ByOperation {
    /// Wraps `family`. `version` is the value of the label before the operation name, if the family
    /// has one.
    pub fn new(family: HistogramVec, version: Option<&'static str>) -> Self {
        let mut this = Self {
            family,
            version,
            known: Vec::new(),
        };
        for name in FREQUENT_OPERATIONS {
            let series =
                ["false", "true"].map(|ok| Lazy::new(&this.family, &this.labels(name, ok)));
            this.known.push((name, series));
        }
        this
    }

    fn labels<'a>(&self, name: &'a str, success: &'a str) -> Vec<&'a str> {
        self.version
            .into_iter()
            .chain([name, success])
            .collect::<Vec<_>>()
    }

    /// Records one request.
    pub fn observe(&self, name: &'static str, success: bool, seconds: f64) {
        if let Some((_, series)) = self.known.iter().find(|(known, _)| *known == name) {
            series[usize::from(success)].get().observe(seconds);
            return;
        }
        let success = if success { "true" } else { "false" };
        self.family
            .with_label_values(&self.labels(name, success))
            .observe(seconds);
    }
}
