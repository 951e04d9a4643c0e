//! The metrics of the degraded section, and the rule that decides whether Stele is behind etcd.

use crate::report::{BASE, Column, Table};

/// A column, and how to compare it.
pub struct Metric {
    /// The column.
    pub column: Column,
    higher_is_better: bool,
    /// The largest difference that is ignored even if the baseline's runs agree exactly.
    pub tolerance: f64,
    /// A median up to this value is accepted whatever the baseline's is.
    pub allowance: Option<f64>,
}

/// Creates a metric.
pub const fn metric(
    name: &'static str,
    digits: usize,
    higher_is_better: bool,
    tolerance: f64,
) -> Metric {
    Metric {
        column: Column::new(name, digits),
        higher_is_better,
        tolerance,
        allowance: None,
    }
}

/// The tolerances cover one random election timeout, which is a second or 3% of a run, and the one
/// term that moves leadership away from a slow member.
pub const METRICS: [Metric; 8] = [
    metric("puts %", 1, true, 3.0),
    metric("reads %", 1, true, 3.0),
    metric("renewals %", 1, true, 3.0),
    metric("bulk MB/s", 1, true, 0.5),
    metric("new terms", 0, false, 1.0),
    metric("leases lost", 0, false, 0.0),
    metric("leases overdue", 0, false, 0.0),
    metric("catch-up s", 1, false, 1.0),
];

/// Returns why `subject` is behind in a cell; empty if it is not.
///
/// Its median must be worse than the baseline's by more than the range of the baseline's runs plus
/// the tolerance. Its own range is no excuse: that would hide a failure in two runs of three.
pub fn reasons(table: &Table, metrics: &[Metric], cell: &str, subject: &str) -> Vec<String> {
    let mut reasons = Vec::new();
    let completed = |subject: &str| {
        let runs = table.runs.iter();
        runs.filter(|run| run.workload == cell && run.subject == subject)
            .count()
    };
    let (ours, base) = (completed(subject), completed(BASE));
    if ours < base {
        reasons.push(format!("{ours} runs completed, against {base}"));
    }
    for (column, metric) in metrics.iter().enumerate() {
        let median = |subject| table.median(cell, subject, column);
        let (Some(ours), Some(base)) = (median(subject), median(BASE)) else {
            continue;
        };
        let runs = table.values(cell, BASE, column);
        let runs = runs.iter().map(|(_, value)| *value);
        let (low, high) = (runs.clone().fold(base, f64::min), runs.fold(base, f64::max));
        let deficit = if metric.higher_is_better {
            base - ours
        } else {
            ours - base
        };
        let is_allowed = metric.allowance.is_some_and(|limit| ours <= limit);
        if deficit > high - low + metric.tolerance && !is_allowed {
            let Column { name, digits } = metric.column;
            reasons.push(format!(
                "{name} {ours:.digits$}, against {low:.digits$} to {high:.digits$}"
            ));
        }
    }
    reasons
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::OURS;

    /// Returns the reasons for runs that have values in one column only.
    fn judge(name: &str, ours: &[f64], base: &[f64]) -> Vec<String> {
        let columns = METRICS.map(|metric| metric.column);
        let mut table = Table::new("", String::new(), &columns);
        for (subject, values) in [(OURS, ours), (BASE, base)] {
            for (round, value) in values.iter().enumerate() {
                let row = columns.map(|column| (column.name == name).then_some(*value));
                table.add("cell", subject, round, Ok(row.to_vec()));
            }
        }
        reasons(&table, &METRICS, "cell", OURS)
    }

    #[test]
    fn deficit_counts_only_beyond_the_spread_of_the_baseline() {
        let ours = [69.0, 70.0, 71.0];
        assert!(judge("puts %", &ours, &[75.0, 90.0, 95.0]).is_empty());
        assert_eq!(
            judge("puts %", &ours, &[89.0, 90.0, 95.0]),
            ["puts % 70.0, against 89.0 to 95.0"]
        );
    }

    #[test]
    fn advantage_is_never_a_deficit() {
        assert!(judge("reads %", &[100.0], &[10.0]).is_empty());
        assert!(judge("catch-up s", &[1.0], &[30.0]).is_empty());
        assert_eq!(judge("catch-up s", &[30.0], &[1.0]).len(), 1);
    }

    #[test]
    fn one_more_term_is_tolerated_but_no_lost_lease() {
        assert!(judge("new terms", &[1.0; 3], &[0.0; 3]).is_empty());
        assert_eq!(judge("new terms", &[2.0; 3], &[0.0; 3]).len(), 1);
        assert_eq!(judge("leases lost", &[1.0; 3], &[0.0; 3]).len(), 1);
    }

    #[test]
    fn one_good_run_does_not_hide_two_bad_ones() {
        assert_eq!(judge("puts %", &[0.0, 10.0, 100.0], &[100.0; 3]).len(), 1);
        assert!(judge("puts %", &[0.0, 100.0, 100.0], &[100.0; 3]).is_empty());
    }

    #[test]
    fn failed_run_counts_as_behind() {
        assert_eq!(
            judge("puts %", &[], &[100.0]),
            ["0 runs completed, against 1"]
        );
        assert!(judge("puts %", &[100.0], &[]).is_empty());
    }
}
