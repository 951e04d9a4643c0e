//! The README's figures. They come only from parts with repeated runs, and each has its range.

use super::parts::{
    CAPACITY, CPU_PER_WRITE, Cell, GO_CLIENT_ROWS, KUBERNETES, ONE_SMALL, Part, THROUGHPUT,
    WRITE_RATE,
};
use super::regions::{MISSING, servers_behind, table};
use super::results::Results;
use crate::{Error, workload};

/// The README's first screen says that Stele's CPU ratio at [`ONE_SMALL`] is below this.
const CLAIMED_CPU_RATIO: f64 = 0.5;

const CPU: Part = Part {
    rows: &GO_CLIENT_ROWS,
    columns: &[
        ("Writes/s, Stele / etcd", WRITE_RATE, Cell::Pair(0)),
        (
            "CPU per write, relative to etcd",
            CPU_PER_WRITE,
            Cell::SustainedRatio,
        ),
    ],
    ..KUBERNETES
};

const RATES: Part = Part {
    heading: "Request",
    rows: &[
        ("Read", workload::LINEARIZABLE.name),
        ("Put", workload::PUT.name),
    ],
    columns: &[("Requests/s, relative to etcd", "op/s", Cell::Ratio)],
    ..THROUGHPUT
};

/// Returns the name and the text of the region that shows a part, if there is one.
pub fn region(part: &Part, results: &Results) -> Option<(&'static str, String)> {
    let regions = [
        ("capacity", &CAPACITY),
        ("cpu", &CPU),
        ("throughput", &RATES),
    ];
    let (name, shown) = regions
        .into_iter()
        .find(|(_, shown)| shown.name == part.name)?;
    Some((name, measured(shown, results)))
}

/// Renders the rows that have results. A run that lacks one fails, and the performance page shows it.
fn measured(part: &Part, results: &Results) -> String {
    let table = table(part, results);
    let lines = table.lines().filter(|line| !line.contains(MISSING));
    lines.collect::<Vec<_>>().join("\n")
}

/// Fails unless the results support the claim on the first screen, which is not generated.
pub fn check_claim(kubernetes: &Results) -> Result<(), Error> {
    let (label, row) = ONE_SMALL;
    let is_sustained = servers_behind(kubernetes, row).is_some_and(|it| it.is_empty());
    let ratio = kubernetes.ratio(row, CPU_PER_WRITE);
    if is_sustained && ratio.is_some_and(|it| it.median < CLAIMED_CPU_RATIO) {
        return Ok(());
    }
    Err(Error::Figures(format!(
        "the row `{label}` does not support the README's claim of less than half of etcd's CPU"
    )))
}

#[cfg(test)]
mod tests {
    use super::super::replace_region;
    use super::super::tests::PAGE;
    use super::*;

    const README: &str = include_str!("../../../../../README.md");

    fn region_text<'a>(page: &'a str, part: &Part) -> &'a str {
        let marker = format!("do not edit: {} -->", part.name);
        let rest = page.split_once(&marker).unwrap().1;
        rest.split_once("<!--").unwrap().0
    }

    /// Reads rates and ratios back from a table of the performance page.
    fn published(part: &Part) -> Results {
        let region = region_text(PAGE, part);
        let mut results = Results::default();
        for (label, row) in part.rows {
            let start = format!("| {label} |");
            let line = region.lines().find_map(|line| line.strip_prefix(&start));
            let cells = line.unwrap_or_default().split('|');
            for (cell, (_, column, kind)) in cells.zip(part.columns) {
                let cell = cell.replace([',', '(', ')'], "");
                let numbers: Vec<f64> = cell.split(' ').filter_map(|it| it.parse().ok()).collect();
                match (kind, &numbers[..]) {
                    (Cell::Pair(_), &[ours, base]) if *column == WRITE_RATE => {
                        results.add(row, column, [&[ours], &[base]]);
                    }
                    (Cell::Ratio | Cell::SustainedRatio, ratios) => {
                        results.add(row, column, [ratios, &[1.0; 3]]);
                    }
                    _ => {}
                }
            }
        }
        results
    }

    #[test]
    fn readme_has_the_figures_of_the_performance_page() {
        for part in [KUBERNETES, THROUGHPUT] {
            let (name, text) = region(&part, &published(&part)).unwrap();
            let is_current = replace_region(README, name, &text).unwrap() == README;
            assert!(is_current, "the region `{name}` should be:\n{text}");
        }
        check_claim(&published(&KUBERNETES)).unwrap();
        let capacity = region_text(PAGE, &CAPACITY);
        assert_eq!(region_text(README, &CAPACITY), capacity);
    }

    #[test]
    fn claim_needs_a_sustained_load_and_a_ratio_below_a_half() {
        let holds = |base_rate: f64, ratio: f64| {
            let mut results = Results::default();
            results.add(ONE_SMALL.1, WRITE_RATE, [&[255.0], &[base_rate]]);
            results.add(ONE_SMALL.1, CPU_PER_WRITE, [&[ratio], &[1.0]]);
            check_claim(&results).is_ok()
        };
        assert!(holds(255.0, 0.49));
        assert!(!holds(255.0, 0.5));
        assert!(!holds(235.0, 0.39));
        assert!(check_claim(&Results::default()).is_err());
    }
}
