//! Aligned columns without borders, and names that are safe to print.

use std::iter::{once, repeat_n};

use super::Lines;

/// Returns `name` as it is if it consists of printable characters, and quoted with Go's escapes
/// otherwise. Keys and user names come from clients, and must not control the terminal.
pub(crate) fn printable(name: &[u8]) -> String {
    let mut quoted = go_compat::quote_bytes(name);
    // Every escape is longer than what it stands for.
    if quoted.len() == name.len() + 2 {
        quoted.pop();
        quoted.remove(0);
    }
    quoted
}

/// Adds a heading line and the rows. The first `numbers` columns are aligned to the right. It goes
/// through the rows twice, and holds none.
pub(crate) fn write<const N: usize>(
    lines: &mut Lines<'_>,
    headings: [&str; N],
    numbers: usize,
    rows: impl Iterator<Item = [String; N]> + Clone,
) {
    let rows = once(headings.map(str::to_uppercase)).chain(rows);
    let widths = rows.clone().fold([0; N], |widths, row| {
        std::array::from_fn(|column| row[column].chars().count().max(widths[column]))
    });
    let mut text = String::new();
    for row in rows {
        text.clear();
        for (column, (cell, width)) in row.iter().zip(widths).enumerate() {
            let padding = width - cell.chars().count();
            let (left, right) = match column {
                _ if column < numbers => (padding, 0),
                _ if column + 1 < N => (0, padding),
                _ => (0, 0),
            };
            text.extend(repeat_n(' ', left));
            text.push_str(cell);
            text.extend(repeat_n(' ', right));
            text.push_str(if column + 1 < N { "  " } else { "\n" });
        }
        lines.bytes(text.as_bytes());
    }
}
