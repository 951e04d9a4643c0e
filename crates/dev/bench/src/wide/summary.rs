//! The wide benchmark's table, with the worst rows first.

use std::fmt::Write as _;
use std::time::Duration;

use super::fixture::Size;
use super::worker::Cost;
use crate::report::{BASE, Column, OURS, Table, bold, mib, show};

/// The name of the floor in tables.
pub const FLOOR: &str = "floor";

const COLUMNS: [Column; 5] = [
    Column::new("ms", 3),
    Column::new("server CPU ms", 3),
    Column::new("tool CPU ms", 3),
    Column::new("server heap MiB", 0),
    Column::new("tool RSS MiB", 0),
];
/// The index of the wall time among the columns.
const TIME: usize = 0;

const NOTE: &str = "Times are for one operation, and memory is the peak. A cell has ours / go, and the ratio. The \
    server includes all members and the proxy. For a call, the tool is the benchmark's client.";

/// Creates the table for a size.
pub fn table(size: Size) -> Table {
    let subjects = [OURS, BASE, FLOOR];
    Table::with_subjects(&size.to_string(), NOTE.to_owned(), &COLUMNS, &subjects)
}

/// Returns the values of the columns.
pub fn values(cost: Cost) -> Vec<Option<f64>> {
    vec![
        Some(millis(cost.wall)),
        cost.servers.map(|it| millis(it.cpu)),
        Some(millis(cost.tool.cpu)),
        cost.servers.map(|it| mib(it.memory)),
        Some(mib(cost.tool.memory)),
    ]
}

/// Returns the values of the columns for a floor, which has only a time.
pub fn floor_values(time: Duration) -> Vec<Option<f64>> {
    vec![Some(millis(time))]
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// Renders the failures, and then the rows of all sizes by their ratio of wall time.
pub fn markdown(tables: &[Table]) -> String {
    let mut out = format!("{NOTE}\n\n");
    let mut lines = Vec::new();
    for table in tables {
        for failure in &table.failures {
            let _ = writeln!(out, "* **Failed** at {}: {failure}\n", table.title);
        }
        lines.extend(table.workloads().into_iter().map(|row| line(table, row)));
    }
    lines.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    let heads = COLUMNS.map(|column| column.name).join(" | ");
    let _ = writeln!(out, "| row | size | {heads} | floor ms, ours / floor |");
    let _ = writeln!(out, "|---|---|{}", "---:|".repeat(COLUMNS.len() + 1));
    out.extend(lines.into_iter().map(|(_, line)| line));
    out
}

/// Returns a row's ratio of wall time, which is infinite if a side failed, and its line.
fn line(table: &Table, row: &str) -> (f64, String) {
    let mut line = format!("| {row} | {} |", table.title);
    for (at, column) in COLUMNS.iter().enumerate() {
        let [ours, go] = [OURS, BASE].map(|it| show(table.median(row, it, at), column.digits));
        let _ = write!(
            line,
            " {ours} / {go} {} |",
            bold(table.ratio(row, OURS, at))
        );
    }
    let floor = table.median(row, FLOOR, TIME);
    let ours = table.median(row, OURS, TIME);
    let ratio = bold(ours.zip(floor).map(|(ours, floor)| ours / floor));
    let _ = writeln!(line, " {} {ratio} |", show(floor, COLUMNS[TIME].digits));
    (table.ratio(row, OURS, TIME).unwrap_or(f64::INFINITY), line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_and_slow_rows_come_first() {
        let mut table = table("1000x100".parse().unwrap());
        let time = |millis| Ok(vec![Some(millis)]);
        let failure = Err(crate::Error::ServerExited);
        for (row, ours) in [("fast", time(1.0)), ("slow", time(3.0)), ("bad", failure)] {
            table.add(row, OURS, 0, ours);
            table.add(row, BASE, 0, time(2.0));
        }
        let text = markdown(&[table]);
        let rows = [
            "**Failed** at 1000x100: bad",
            "| bad | 1000x100 | – / 2.000",
            "| slow | 1000x100 | 3.000 / 2.000 **1.50**",
            "| fast | 1000x100 | 1.000 / 2.000 **0.50**",
        ];
        let places = rows.map(|row| text.find(row).expect(row));
        assert!(places.is_sorted(), "{text}");
    }
}
