//! Saved results of a part, and their medians and ranges.

use serde::{Deserialize, Serialize};

use crate::report::{BASE, OURS, Run, median};

/// What the pages need from the output of `bench --json`.
#[derive(Default, Deserialize, Serialize)]
pub struct Results {
    /// The builds and the machine.
    #[serde(default)]
    pub origin: String,
    tables: Vec<Table>,
}

#[derive(Deserialize, Serialize)]
struct Table {
    columns: Vec<Column>,
    runs: Vec<Run>,
    failures: Vec<String>,
    behind: Vec<(String, String)>,
    violations: Vec<String>,
}

#[derive(Deserialize, Serialize)]
struct Column {
    name: String,
}

/// The median and the range of a value over the repetitions.
#[derive(Clone, Copy)]
pub struct Spread {
    pub median: f64,
    pub low: f64,
    pub high: f64,
}

impl Spread {
    fn of(values: Vec<f64>) -> Option<Self> {
        Some(Self {
            low: values.iter().copied().reduce(f64::min)?,
            high: values.iter().copied().reduce(f64::max)?,
            median: median(values)?,
        })
    }
}

impl Results {
    /// Returns the index and the value of each repetition.
    fn values(&self, workload: &str, subject: &str, column: &str) -> Vec<(usize, f64)> {
        let mut values = Vec::new();
        for table in &self.tables {
            let index = table.columns.iter().position(|it| it.name == column);
            let is_wanted = |run: &&Run| run.workload == workload && run.subject == subject;
            let value = |run: &Run| Some((run.round, run.values.get(index?).copied()??));
            values.extend(table.runs.iter().filter(is_wanted).filter_map(value));
        }
        values
    }

    /// Returns one server's value.
    pub fn value(&self, workload: &str, subject: &str, column: &str) -> Option<Spread> {
        let values = self.values(workload, subject, column).into_iter();
        Spread::of(values.map(|(_, value)| value).collect())
    }

    /// Returns Stele's value divided by etcd's in the same repetition.
    pub fn ratio(&self, workload: &str, column: &str) -> Option<Spread> {
        let [ours, base] = [OURS, BASE].map(|subject| self.values(workload, subject, column));
        let ratios = ours.iter().filter_map(|(round, ours)| {
            let (_, base) = base.iter().find(|(other, _)| other == round)?;
            (*base > 0.0).then_some(ours / base)
        });
        Spread::of(ratios.collect())
    }

    fn failures(&self) -> impl Iterator<Item = &String> {
        self.tables.iter().flat_map(|table| &table.failures)
    }

    /// Returns whether a run failed, other than one on etcd.
    pub fn has_own_failures(&self) -> bool {
        let of_etcd = format!(" ({BASE}, round");
        self.failures().any(|failure| !failure.contains(&of_etcd))
    }

    /// Returns whether a run of this workload failed on etcd.
    pub fn has_etcd_failed(&self, workload: &str) -> bool {
        let start = format!("{workload} ({BASE}, round");
        self.failures().any(|failure| failure.starts_with(&start))
    }

    /// Describes the failed runs, the broken promises, and where Stele is behind etcd.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        self.tables.iter().flat_map(|table| {
            let behind = table.behind.iter();
            let behind = behind.map(|(cell, reasons)| format!("behind in {cell}: {reasons}"));
            behind.chain(table.failures.iter().chain(&table.violations).cloned())
        })
    }
}

#[cfg(test)]
impl Results {
    /// Adds one column of a workload, with Stele's and etcd's value in each repetition.
    pub fn add(&mut self, workload: &str, column: &str, values: [&[f64]; 2]) {
        let mut runs = Vec::new();
        for (subject, values) in [OURS, BASE].into_iter().zip(values) {
            runs.extend(values.iter().enumerate().map(|(round, value)| Run {
                workload: workload.to_owned(),
                subject: subject.to_owned(),
                round,
                values: vec![Some(*value)],
            }));
        }
        let name = column.to_owned();
        self.tables.push(Table {
            columns: vec![Column { name }],
            runs,
            failures: Vec::new(),
            behind: Vec::new(),
            violations: Vec::new(),
        });
    }
}
