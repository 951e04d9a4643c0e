//! Markdown of the generated regions.

use super::parts::{Cell, Part, WRITE_RATE};
use super::results::{Results, Spread};
use crate::kubernetes;
use crate::report::{BASE, OURS};

/// Stands for a value that was not measured.
pub const MISSING: &str = "–";
/// The share of the offered writes per second that a server must reach to sustain a load. The rest
/// allows for the latency of a run's last requests.
const SUSTAINED_SHARE: f64 = 0.99;

/// Renders the table of a part.
pub fn table(part: &Part, results: &Results) -> String {
    let headings: Vec<&str> = part.columns.iter().map(|(heading, ..)| *heading).collect();
    let mut lines = vec![
        format!("| {} | {} |", part.heading, headings.join(" | ")),
        format!("|---|{}", "---:|".repeat(headings.len())),
    ];
    for (label, workload) in part.rows {
        let columns = part.columns.iter();
        let cells = columns.map(|(_, column, kind)| cell(results, workload, column, *kind));
        lines.push(format!(
            "| {label} | {} |",
            cells.collect::<Vec<_>>().join(" | ")
        ));
    }
    lines.join("\n")
}

fn cell(results: &Results, workload: &str, column: &str, kind: Cell) -> String {
    let value = |subject, digits| median(results.value(workload, subject, column), digits);
    match kind {
        Cell::Ours(digits) => value(OURS, digits),
        Cell::OursIfAny(digits) => value(OURS, digits).replace(MISSING, ""),
        Cell::Pair(digits) => format!("{} / {}", value(OURS, digits), value(BASE, digits)),
        Cell::Ranges(digits) => [OURS, BASE]
            .map(|subject| range(results.value(workload, subject, column), digits))
            .join(" / "),
        Cell::Ratio => match results.ratio(workload, column) {
            Some(Spread { median, low, high }) => format!("{median:.2} ({low:.2} to {high:.2})"),
            None => MISSING.to_owned(),
        },
        Cell::SustainedRatio => match servers_behind(results, workload).as_deref() {
            Some([]) => cell(results, workload, column, Cell::Ratio),
            Some(servers) => format!("{} fell behind", servers.join(" and ")),
            None => MISSING.to_owned(),
        },
        Cell::OursLowest => whole(results.value(workload, OURS, column).map(|it| it.low)),
        Cell::BaseHighest => whole(results.value(workload, BASE, column).map(|it| it.high)),
    }
}

fn whole(value: Option<f64>) -> String {
    value.map_or_else(|| MISSING.to_owned(), |it| number(it, 0))
}

/// Names the servers whose median rate, as a table shows it, stayed below the offered one. Returns
/// `None` if a rate is unknown.
pub fn servers_behind(results: &Results, workload: &str) -> Option<Vec<&'static str>> {
    let needed = kubernetes::offered_rate(workload)? * SUSTAINED_SHARE;
    let mut behind = Vec::new();
    for (subject, server) in [(OURS, "Stele"), (BASE, "etcd")] {
        let served = results.value(workload, subject, WRITE_RATE)?.median;
        if served.round() < needed {
            behind.push(server);
        }
    }
    Some(behind)
}

fn range(spread: Option<Spread>, digits: usize) -> String {
    let Some(Spread { median, low, high }) = spread else {
        return MISSING.to_owned();
    };
    let [median, low, high] = [median, low, high].map(|value| number(value, digits));
    if low == high {
        return median;
    }
    format!("{median} ({low} to {high})")
}

fn median(spread: Option<Spread>, digits: usize) -> String {
    spread.map_or_else(|| MISSING.to_owned(), |it| number(it.median, digits))
}

/// Formats a non-negative value with thousands separators, and without decimals from 100 on.
pub fn number(value: f64, digits: usize) -> String {
    if value < 100.0 {
        return format!("{value:.digits$}");
    }
    let mut out = format!("{value:.0}");
    for at in (1..out.len() - 2).rev().step_by(3) {
        out.insert(at, ',');
    }
    out
}

/// Says on which builds and machines the parts were measured, given the name and the origin of each.
pub fn origins<'a>(parts: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut groups: Vec<(&str, Vec<String>)> = Vec::new();
    for (name, origin) in parts {
        let name = format!("`{name}`");
        match groups.iter_mut().find(|(known, _)| *known == origin) {
            Some((_, names)) => names.push(name),
            None => groups.push((origin, vec![name])),
        }
    }
    groups.sort_by_key(|(_, names)| std::cmp::Reverse(names.len()));
    let paragraphs = groups.iter().enumerate().map(|(at, (origin, names))| {
        if at == 0 {
            return (*origin).to_owned();
        }
        format!("Exception for {}: {origin}", names.join(" and "))
    });
    paragraphs.collect::<Vec<_>>().join("\n\n")
}

/// Returns the origin that the page states for a part. This reverses [`origins`].
pub fn published_origin<'a>(page: &'a str, part: &str) -> &'a str {
    let region = page
        .split_once("do not edit: origin -->")
        .unwrap_or_default()
        .1;
    let region = region.split_once("<!--").unwrap_or_default().0;
    let mut lines = region.lines().filter(|line| !line.is_empty());
    let usual = lines.next().unwrap_or_default();
    let mut exceptions = lines.filter_map(|line| line.split_once(": "));
    let own = exceptions.find(|(names, _)| names.contains(&format!("`{part}`")));
    own.map_or(usual, |(_, origin)| origin)
}

#[cfg(test)]
mod tests {
    use super::super::parts::{CPU_PER_WRITE, THREE_TLS};
    use super::*;

    /// Renders the CPU ratio at 255 offered writes per second, given the rates that were served.
    fn cpu_cell(ours: &[f64], base: &[f64]) -> String {
        let mut results = Results::default();
        let row = THREE_TLS.1;
        results.add(row, WRITE_RATE, [ours, base]);
        results.add(row, CPU_PER_WRITE, [&[3.0, 4.0, 5.0], &[10.0; 3]]);
        cell(&results, row, CPU_PER_WRITE, Cell::SustainedRatio)
    }

    #[test]
    fn cpu_is_compared_only_at_a_load_that_both_servers_sustain() {
        let full = [255.0, 254.0, 253.0];
        let behind = [255.0, 252.0, 230.0];
        assert_eq!(cpu_cell(&full, &full), "0.40 (0.30 to 0.50)");
        assert_eq!(cpu_cell(&full, &behind), "etcd fell behind");
        assert_eq!(cpu_cell(&behind, &full), "Stele fell behind");
        assert_eq!(cpu_cell(&behind, &behind), "Stele and etcd fell behind");
        assert_eq!(cpu_cell(&full, &[]), MISSING);
    }

    #[test]
    fn capacity_compares_our_worst_run_with_etcds_best() {
        let mut results = Results::default();
        let ours = [5000.0, 2000.0, 5000.0];
        let base = [500.0, 500.0, 1000.0];
        results.add("3", "nodes", [&ours, &base]);
        assert_eq!(cell(&results, "3", "nodes", Cell::OursLowest), "2,000");
        assert_eq!(cell(&results, "3", "nodes", Cell::BaseHighest), "1,000");
    }

    #[test]
    fn a_range_shows_the_run_that_the_median_hides() {
        let mut results = Results::default();
        results.add("crash", "lost", [&[0.0, 6.0, 0.0], &[1.0, 1.2, 0.9]]);
        let shown = cell(&results, "crash", "lost", Cell::Ranges(0));
        assert_eq!(shown, "0 (0 to 6) / 1");
    }

    #[test]
    fn large_numbers_have_separators_and_no_decimals() {
        let shown = [0.26, 123.4, 999.9, 123_456.0, 1_234_567.0].map(|value| number(value, 1));
        assert_eq!(shown, ["0.3", "123", "1,000", "123,456", "1,234,567"]);
    }
}
