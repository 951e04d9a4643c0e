//! The registry of a member's metrics, which can also describe them for the manual.

use primitives::Mutex;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;

/// What the manual says about a metric family.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Description {
    /// The name, without the suffixes of a histogram's series.
    pub name: String,
    /// The Prometheus type, such as `counter`.
    pub kind: String,
    /// The names of the labels, sorted.
    pub labels: Vec<String>,
    /// The help text.
    pub help: String,
}

/// A Prometheus registry that remembers its collectors, because gathering omits the families that
/// have no series yet.
#[derive(Default)]
pub(super) struct Registry {
    inner: prometheus::Registry,
    collectors: Mutex<Vec<Box<dyn Collector>>>,
}

impl Registry {
    pub fn register<C: Collector + Clone + 'static>(
        &self,
        collector: &C,
    ) -> prometheus::Result<()> {
        self.inner.register(Box::new(collector.clone()))?;
        self.collectors.lock().push(Box::new(collector.clone()));
        Ok(())
    }

    /// Returns the families that have series, sorted by name.
    pub fn gather(&self) -> Vec<MetricFamily> {
        self.inner.gather()
    }

    /// Describes all families.
    pub fn describe(&self) -> Vec<Description> {
        let mut all = Vec::new();
        for collector in self.collectors.lock().iter() {
            let families = collector.collect();
            all.extend(families.iter().map(|it| describe(collector.as_ref(), it)));
        }
        all
    }
}

fn describe(collector: &dyn Collector, family: &MetricFamily) -> Description {
    let declared = collector.desc().into_iter();
    let declared = declared.filter(|desc| desc.fq_name == family.name());
    let mut labels: Vec<String> = declared
        .flat_map(|desc| desc.variable_labels.clone())
        .collect();
    // A custom collector can set labels that it has not declared.
    for series in family.get_metric() {
        labels.extend(series.get_label().iter().map(|pair| pair.name().to_owned()));
    }
    labels.sort();
    labels.dedup();
    Description {
        name: family.name().to_owned(),
        kind: format!("{:?}", family.get_field_type()).to_lowercase(),
        labels,
        help: family.help().to_owned(),
    }
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(f)
    }
}
