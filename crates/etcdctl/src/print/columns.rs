//! Aligned columns without borders, and names that are safe to print.

use super::Lines;

/// Returns `name` as it is if it consists of printable characters, and quoted with Go's escapes
/// otherwise. Keys and user names come from clients, and must not control the terminal.
pub(crate) fn printable(name: &[u8]) -> String {
    let quoted = go_compat::quote_bytes(name);
    let inner = &quoted[1..quoted.len() - 1];
    if inner.as_bytes() == name {
        inner.to_owned()
    } else {
        quoted
    }
}

/// Adds a heading line and the rows. The first `numbers` columns are aligned to the right.
pub(crate) fn write<const N: usize>(
    lines: &mut Lines,
    headings: [&str; N],
    numbers: usize,
    rows: impl IntoIterator<Item = [String; N]>,
) {
    let rows: Vec<_> = [headings.map(str::to_uppercase)]
        .into_iter()
        .chain(rows)
        .collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: [usize; N] = std::array::from_fn(|column| width(column).unwrap_or(0));
    for row in &rows {
        let cells = row.iter().zip(widths).enumerate();
        let cells = cells.map(|(column, (cell, width))| {
            let padding = " ".repeat(width - cell.chars().count());
            match column {
                _ if column < numbers => padding + cell,
                _ if column + 1 < N => cell.clone() + &padding,
                _ => cell.clone(),
            }
        });
        lines.line(cells.collect::<Vec<_>>().join("  "));
    }
}
