//! Markdown of the generated regions.

use super::parts::{
    CAPACITY, CPU_PER_WRITE, Cell, GO_CLIENT_ROWS, KUBERNETES, ONE_MEMBER, Part, STEADY_HEAP,
};
use super::results::{Results, Spread};
use crate::report::{BASE, OURS};
use crate::workload;

/// Stands for a value that was not measured.
pub const MISSING: &str = "–";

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
        Cell::Ratio => match results.ratio(workload, column) {
            Some(Spread { median, low, high }) => format!("{median:.2} ({low:.2} to {high:.2})"),
            None => MISSING.to_owned(),
        },
    }
}

/// Renders the README's figures.
pub fn headline(
    capacity: &Results,
    kubernetes: &Results,
    heap: &Results,
    throughput: &Results,
) -> String {
    // etcd's p99 varies a hundredfold between runs, so it would mislead without its explanation.
    let summary = Part {
        rows: &GO_CLIENT_ROWS,
        columns: &[(
            "CPU per write, relative to etcd",
            CPU_PER_WRITE,
            Cell::Ratio,
        )],
        ..KUBERNETES
    };
    let [ours, base] = [OURS, BASE].map(|it| median(heap.value(ONE_MEMBER.1, it, STEADY_HEAP), 0));
    let [reads, puts] = [workload::LINEARIZABLE, workload::PUT]
        .map(|load| median(throughput.ratio(load.name, "op/s"), 1));
    format!(
        "{}\n\n{}\n\n\
         At 5,000 nodes, one member has a steady heap of {ours} MiB, against etcd's {base} MiB.\n\
         When etcd's `benchmark` tool saturates one member with 256-byte values,\n\
         Stele serves {reads} times the reads and {puts} times the puts per second.",
        table(&CAPACITY, capacity),
        table(&summary, kubernetes)
    )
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_numbers_have_separators_and_no_decimals() {
        let shown = [0.26, 123.4, 999.9, 123_456.0, 1_234_567.0].map(|value| number(value, 1));
        assert_eq!(shown, ["0.3", "123", "1,000", "123,456", "1,234,567"]);
    }
}
