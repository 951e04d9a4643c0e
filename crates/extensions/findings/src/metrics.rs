//! A reader for the Prometheus text format, as members write it.

use std::collections::HashMap;

/// The response to `/metrics`.
#[derive(Clone, Debug, Default)]
pub struct Metrics(HashMap<String, Vec<Series>>);

/// One line of [`Metrics`].
#[derive(Clone, Debug)]
pub(crate) struct Series {
    labels: String,
    pub value: f64,
}

impl Series {
    /// Returns the value of a label, which must not contain quotes or commas.
    pub fn label(&self, name: &str) -> &str {
        let mut labels = self.labels.split(',');
        let value = labels.find_map(|label| label.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_default().trim_matches('"')
    }

    /// Returns the member ID in a label.
    pub fn id(&self, name: &str) -> Option<u64> {
        u64::from_str_radix(self.label(name), 16).ok()
    }
}

impl Metrics {
    /// Parses the text, without the lines that are malformed or have no finite value.
    pub fn parse(text: &str) -> Self {
        let mut families = HashMap::<String, Vec<Series>>::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            if let Some((series, value)) = line.rsplit_once(' ')
                && let Ok(value) = value.parse::<f64>()
                && value.is_finite()
            {
                let (name, labels) = series.split_once('{').unwrap_or((series, ""));
                let labels = labels.trim_end_matches('}').to_owned();
                let family = families.entry(name.to_owned()).or_default();
                family.push(Series { labels, value });
            }
        }
        Self(families)
    }

    /// Returns whether these are the metrics of a member, and not those of a proxy.
    pub fn is_member(&self) -> bool {
        self.sum("etcd_server_has_leader").is_some()
    }

    pub(crate) fn series(&self, name: &str) -> impl Iterator<Item = &Series> + use<'_> {
        self.0.get(name).into_iter().flatten()
    }

    /// Returns the series of a gauge that are not 0.
    pub(crate) fn raised(&self, name: &str) -> impl Iterator<Item = &Series> + use<'_> {
        self.series(name).filter(|series| series.value != 0.0)
    }

    pub(crate) fn is_raised(&self, name: &str) -> bool {
        self.raised(name).next().is_some()
    }

    /// Returns the sum of all series, if there are any.
    pub(crate) fn sum(&self, name: &str) -> Option<f64> {
        let values = self.series(name).map(|series| series.value);
        values.reduce(|a, b| a + b)
    }

    /// Returns the sum of all series as a whole number.
    pub(crate) fn count(&self, name: &str) -> u64 {
        self.sum(name).unwrap_or(0.0) as u64
    }

    /// Returns the sum of the series whose `label` has `value`.
    pub(crate) fn count_where(&self, name: &str, label: &str, value: &str) -> u64 {
        let matching = self.series(name).filter(|it| it.label(label) == value);
        matching.map(|series| series.value).sum::<f64>() as u64
    }
}
