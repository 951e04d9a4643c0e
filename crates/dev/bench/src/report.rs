//! Benchmark report: tables of measurements and their ratios, as Markdown or JSON.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::args::Args;
use crate::pair::Binaries;

/// A table column.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Column {
    /// What is measured, with its unit.
    pub name: &'static str,
    /// Number of decimal places.
    pub digits: usize,
}

impl Column {
    /// Creates a column.
    pub const fn new(name: &'static str, digits: usize) -> Self {
        Self { name, digits }
    }
}

/// The measurements of one run of one workload on one server.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Run {
    /// The row name.
    pub workload: String,
    /// The server or cluster that was measured.
    pub subject: String,
    /// The index of the repetition.
    pub round: usize,
    /// One value per column; `None` if it was not measured.
    pub values: Vec<Option<f64>>,
}

/// The runs of one section.
#[derive(Clone, Debug, Serialize)]
pub struct Table {
    /// The heading.
    pub title: String,
    /// A description of the method.
    pub note: String,
    /// The columns.
    pub columns: Vec<Column>,
    /// The servers or clusters compared, in row order.
    pub subjects: Vec<String>,
    /// All runs.
    pub runs: Vec<Run>,
    /// Workloads that could not be measured, and why.
    pub failures: Vec<String>,
    /// Workloads in which Stele is behind the baseline, and why. Only the degraded section judges.
    pub behind: Vec<(String, String)>,
    /// The promises that Stele broke. Only the memory section and the failovers check any.
    pub violations: Vec<String>,
}

impl Table {
    /// Creates an empty table that compares Stele with the baseline.
    pub fn new(title: &str, note: String, columns: &[Column]) -> Self {
        Self::with_subjects(title, note, columns, &[OURS, BASE])
    }

    /// Creates an empty table for several servers or clusters, with ratios to [`BASE`] if it is one.
    pub fn with_subjects(title: &str, note: String, columns: &[Column], subjects: &[&str]) -> Self {
        Self {
            title: title.to_owned(),
            note,
            columns: columns.to_vec(),
            subjects: subjects.iter().map(ToString::to_string).collect(),
            runs: Vec::new(),
            failures: Vec::new(),
            behind: Vec::new(),
            violations: Vec::new(),
        }
    }

    /// Records a run or its failure, and prints it as progress.
    pub fn add(
        &mut self,
        workload: &str,
        subject: &str,
        round: usize,
        result: Result<Vec<Option<f64>>, crate::Error>,
    ) {
        match result {
            Ok(values) => {
                let shown: Vec<String> = self
                    .columns
                    .iter()
                    .zip(&values)
                    .filter_map(|(c, v)| Some(format!("{} {:.*}", c.name, c.digits, (*v)?)))
                    .collect();
                eprintln!("{workload}, {subject}: {}", shown.join(", "));
                self.runs.push(Run {
                    workload: workload.to_owned(),
                    subject: subject.to_owned(),
                    round,
                    values,
                });
            }
            Err(error) => {
                eprintln!("{workload}, {subject}: {error}");
                self.failures.push(format!(
                    "{workload} ({subject}, round {}): {error}",
                    round + 1
                ));
            }
        }
    }

    /// Returns the names of the rows, in the order of their first runs.
    pub fn workloads(&self) -> Vec<&str> {
        let mut names: Vec<&str> = Vec::new();
        for run in &self.runs {
            if !names.contains(&run.workload.as_str()) {
                names.push(&run.workload);
            }
        }
        names
    }

    /// Returns the index and the value of each repetition.
    pub fn values(&self, workload: &str, subject: &str, column: usize) -> Vec<(usize, f64)> {
        let wanted = |run: &&Run| run.workload == workload && run.subject == subject;
        let value = |run: &Run| Some((run.round, run.values.get(column).copied()??));
        self.runs.iter().filter(wanted).filter_map(value).collect()
    }

    /// Returns the median over all repetitions.
    pub fn median(&self, workload: &str, subject: &str, column: usize) -> Option<f64> {
        median(
            self.values(workload, subject, column)
                .into_iter()
                .map(|(_, v)| v)
                .collect(),
        )
    }

    /// Returns the median ratio of a subject's value to that of [`BASE`], over the repetitions that
    /// both have.
    pub fn ratio(&self, workload: &str, subject: &str, column: usize) -> Option<f64> {
        let go = self.values(workload, BASE, column);
        let of_round = |(round, ours): (usize, f64)| {
            let (_, go) = go.iter().find(|(other, _)| *other == round)?;
            (*go > 0.0).then_some(ours / go)
        };
        median(
            self.values(workload, subject, column)
                .into_iter()
                .filter_map(of_round)
                .collect(),
        )
    }

    fn markdown(&self, out: &mut String) {
        let heads: Vec<&str> = self.columns.iter().map(|c| c.name).collect();
        let _ = writeln!(out, "\n### {}\n\n{}\n", self.title, self.note);
        let _ = writeln!(out, "| workload | server | {} |", heads.join(" | "));
        let _ = writeln!(out, "|---|---|{}", "---:|".repeat(heads.len()));
        for workload in self.workloads() {
            if self.subjects.len() == 2 {
                self.pair_of_rows(out, workload);
            } else {
                self.rows_with_ratios(out, workload);
            }
        }
        if !self.behind.is_empty() {
            let _ = writeln!(out, "\nBehind `{BASE}`:\n");
            for (workload, reasons) in &self.behind {
                let _ = writeln!(out, "* {workload}: {reasons}");
            }
        }
        if !self.violations.is_empty() {
            let _ = writeln!(out, "\nViolations:\n");
            for violation in &self.violations {
                let _ = writeln!(out, "* {violation}");
            }
        }
        if !self.failures.is_empty() {
            let _ = writeln!(out, "\nNot measured:\n");
            for failure in &self.failures {
                let _ = writeln!(out, "* {failure}");
            }
        }
    }

    fn cells(&self, cell: impl Fn(usize) -> String) -> String {
        let cells: Vec<String> = (0..self.columns.len()).map(cell).collect();
        cells.join(" | ")
    }

    /// Writes one row for each of two subjects, and one with their ratios.
    fn pair_of_rows(&self, out: &mut String, workload: &str) {
        for (at, subject) in self.subjects.iter().enumerate() {
            let cells =
                self.cells(|i| show(self.median(workload, subject, i), self.columns[i].digits));
            let name = if at == 0 { workload } else { "" };
            let _ = writeln!(out, "| {name} | {subject} | {cells} |");
        }
        let cells = self.cells(|i| bold(self.ratio(workload, OURS, i)));
        let is_behind = self.behind.iter().any(|(name, _)| name == workload);
        let mark = if is_behind { "**behind** " } else { "" };
        let _ = writeln!(out, "| {mark}| **ratio** | {cells} |");
    }

    /// Writes one row per subject, with the ratio to [`BASE`] next to each value.
    fn rows_with_ratios(&self, out: &mut String, workload: &str) {
        for (at, subject) in self.subjects.iter().enumerate() {
            let cells = self.cells(|i| {
                let value = show(self.median(workload, subject, i), self.columns[i].digits);
                match bold(self.ratio(workload, subject, i)) {
                    ratio if ratio.is_empty() || subject == BASE => value,
                    ratio => format!("{value} ({ratio})"),
                }
            });
            let name = if at == 0 { workload } else { "" };
            let _ = writeln!(out, "| {name} | {subject} | {cells} |");
        }
    }
}

/// Converts bytes to MiB.
pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// The name of Stele in tables.
pub const OURS: &str = "ours";
/// The name of the baseline in tables.
pub const BASE: &str = "go";

/// Formats a value, or a dash for a missing one.
pub fn show(value: Option<f64>, digits: usize) -> String {
    value.map_or_else(|| "–".to_owned(), |v| format!("{v:.digits$}"))
}

/// Formats a ratio, or nothing for a missing one.
pub fn bold(ratio: Option<f64>) -> String {
    ratio.map_or_else(String::new, |r| format!("**{r:.2}**"))
}

/// Returns the median, unless there are no values.
pub fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let n = values.len();
    match n {
        0 => None,
        _ if n % 2 == 1 => Some(values[n / 2]),
        _ => Some(f64::midpoint(values[n / 2 - 1], values[n / 2])),
    }
}

/// All results of a benchmark invocation.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    machine: String,
    /// The number and the length of the runs.
    pub settings: String,
    ours: String,
    go: String,
    /// One or more tables per section.
    pub tables: Vec<Table>,
}

impl Report {
    /// Creates an empty report.
    pub fn new(args: &Args, binaries: &Binaries) -> Self {
        let settings = format!(
            "{} rounds, {:?} per closed-loop run, {:?} per open-loop run",
            args.rounds(),
            args.run_time(),
            args.tail_time()
        );
        Self {
            machine: machine(),
            settings,
            ours: binaries.ours.display().to_string(),
            go: binaries.go.display().to_string(),
            tables: Vec::new(),
        }
    }

    /// Renders the machine, the settings and the binaries as Markdown.
    pub fn heading(&self) -> String {
        let mut out = String::new();
        let _ = writeln!(out, "Machine: {}. {}.", self.machine, self.settings);
        let _ = writeln!(out, "ours = `{}`, go = `{}`.", self.ours, self.go);
        let _ = writeln!(
            out,
            "Rows are medians over the rounds; a ratio (ours / go) is the median of the rounds' ratios."
        );
        out
    }

    /// Renders the report as Markdown.
    pub fn markdown(&self) -> String {
        let mut out = self.heading();
        for table in &self.tables {
            table.markdown(&mut out);
        }
        out
    }

    /// Renders the report as JSON.
    pub fn json(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default()
    }
}

/// Describes the processor, core count, kernel and file system.
pub fn machine() -> String {
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info
        .lines()
        .find(|line| line.starts_with("model name"))
        .and_then(|line| line.split_once(": "))
        .map_or("unknown processor", |(_, name)| name);
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let kernel = rustix::system::uname();
    format!(
        "{model}, {cores} cores, Linux {}, {}",
        kernel.release().to_string_lossy(),
        crate::volume::describe(&std::env::temp_dir())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_computed_per_repetition() {
        let column = Column {
            name: "x",
            digits: 0,
        };
        let mut table = Table::new("t", String::new(), &[column]);
        for (round, ours, go) in [(0, 10.0, 20.0), (1, 100.0, 100.0), (2, 30.0, 10.0)] {
            table.add("w", OURS, round, Ok(vec![Some(ours)]));
            table.add("w", BASE, round, Ok(vec![Some(go)]));
        }
        table.add("w", OURS, 3, Ok(vec![Some(7.0)]));
        assert_eq!(table.ratio("w", OURS, 0), Some(1.0));
        assert_eq!(table.median("w", BASE, 0), Some(20.0));
        assert_eq!(table.median("w", OURS, 0), Some(20.0));
        assert_eq!(table.ratio("other", OURS, 0), None);
    }

    #[test]
    fn shows_inline_ratios_for_more_than_two_subjects() {
        let column = Column {
            name: "x",
            digits: 0,
        };
        let mut table = Table::with_subjects("t", String::new(), &[column], &[BASE, "3 ours"]);
        table.subjects.push("mixed".to_owned());
        for (subject, value) in [(BASE, 10.0), ("3 ours", 5.0), ("mixed", 7.0)] {
            table.add("w", subject, 0, Ok(vec![Some(value)]));
        }
        let mut out = String::new();
        table.markdown(&mut out);
        assert!(out.contains("| w | go | 10 |"), "{out}");
        assert!(out.contains("|  | 3 ours | 5 (**0.50**) |"), "{out}");
        assert!(out.contains("|  | mixed | 7 (**0.70**) |"), "{out}");
    }

    #[test]
    fn rows_without_a_value_show_a_dash() {
        let columns = [
            Column {
                name: "a",
                digits: 1,
            },
            Column {
                name: "b",
                digits: 0,
            },
        ];
        let mut table = Table::new("t", "n".into(), &columns);
        table.add("w", OURS, 0, Ok(vec![Some(1.25), None]));
        table.add("w", BASE, 0, Err(crate::Error::ServerExited));
        let mut out = String::new();
        table.markdown(&mut out);
        assert!(out.contains("| w | ours | 1.2 | – |"), "{out}");
        assert!(
            out.contains("* w (go, round 1): the server has exited"),
            "{out}"
        );
    }
}
