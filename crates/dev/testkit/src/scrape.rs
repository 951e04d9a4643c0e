//! Scraper and parser for the Prometheus text format.

use std::collections::{BTreeMap, BTreeSet};

use crate::web;

/// Label values by name.
pub type Labels = BTreeMap<String, String>;

/// A metric family.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Family {
    /// The `# TYPE` value.
    pub kind: String,
    /// Values by the full name of the sample (with `_bucket`, `_sum`, `_count`) and its labels.
    pub samples: BTreeMap<(String, Labels), f64>,
}

impl Family {
    /// Returns the family's label sets without `le`, with each value replaced by
    /// `mask(name, value)`.
    pub fn labels(&self, mask: impl Fn(&str, &str) -> String) -> BTreeSet<Labels> {
        let series = self.samples.keys().map(|(_, labels)| {
            let named = labels.iter().filter(|(name, _)| *name != "le");
            named
                .map(|(name, value)| (name.clone(), mask(name, value)))
                .collect()
        });
        series.collect()
    }

    /// Returns the upper bounds of the histogram buckets, as written.
    pub fn bounds(&self) -> BTreeSet<String> {
        let bounds = self
            .samples
            .keys()
            .filter_map(|(_, labels)| labels.get("le"));
        bounds.cloned().collect()
    }
}

/// Fetches `/metrics` and returns the families by name.
///
/// # Panics
/// If the request fails or the response is malformed.
pub fn scrape(endpoint: &str) -> BTreeMap<String, Family> {
    let response = web::get(endpoint, "/metrics");
    assert_eq!(response.status, 200, "{}", response.text());
    parse(&response.text())
}

/// Parses the Prometheus text format.
///
/// # Panics
/// If `text` is malformed.
pub fn parse(text: &str) -> BTreeMap<String, Family> {
    let mut families: BTreeMap<String, Family> = BTreeMap::new();
    let mut current = String::new();
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').expect("a type has a name");
            name.clone_into(&mut current);
            kind.clone_into(&mut families.entry(current.clone()).or_default().kind);
        } else if !line.is_empty() && !line.starts_with("# HELP ") {
            let (series, value) = line.rsplit_once(' ').expect("a sample has a value");
            let value = value.parse().expect("a value is a number");
            let (name, labels) = match series.split_once('{') {
                Some((name, rest)) => (name, labels(rest.trim_end_matches('}'))),
                None => (series, Labels::new()),
            };
            assert!(
                name.starts_with(&current),
                "{line} does not belong to {current}"
            );
            let family = families.entry(current.clone()).or_default();
            family.samples.insert((name.to_owned(), labels), value);
        }
    }
    families
}

/// Parses `a="x",b="y"`. Escaped quotes are not supported; no label that the tests check has any.
fn labels(text: &str) -> Labels {
    let pairs = text.split("\",").filter_map(|pair| pair.split_once("=\""));
    pairs
        .map(|(name, value)| (name.to_owned(), value.trim_end_matches('"').to_owned()))
        .collect()
}
