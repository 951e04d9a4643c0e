//! Tables with borders.

use std::iter::repeat_n;

/// A table in the style of etcd 3.7's tools: cells right-aligned, headings uppercase and centered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    headings: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table. Each cell must be a single line.
    pub fn new<const N: usize>(
        headings: [&str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) -> Self {
        Self {
            headings: headings.map(heading).into(),
            rows: rows.into_iter().map(Vec::from).collect(),
        }
    }

    /// Renders the table with its borders.
    pub fn render(&self) -> String {
        let mut out = String::new();
        draw(&self.headings, self.rows.iter(), |line| out.push_str(line));
        out
    }

    /// Passes each line of a table to `write`. It goes through the rows twice, and holds none.
    pub fn stream<const N: usize>(
        headings: [&str; N],
        rows: impl Iterator<Item = [String; N]> + Clone,
        write: impl FnMut(&str),
    ) {
        draw(&headings.map(heading), rows, write);
    }
}

fn heading(name: &str) -> String {
    name.replace('_', " ").to_uppercase()
}

fn draw(
    headings: &[String],
    rows: impl Iterator<Item: AsRef<[String]>> + Clone,
    mut write: impl FnMut(&str),
) {
    let mut widths: Vec<usize> = headings.iter().map(|it| it.chars().count()).collect();
    for row in rows.clone() {
        for (width, cell) in widths.iter_mut().zip(row.as_ref()) {
            *width = cell.chars().count().max(*width);
        }
    }
    let rule = |left, middle: &str, right| {
        let bars: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", bars.join(middle))
    };
    // `format!` would panic on a width above 65,535.
    let line = |cells: &[String], left_of: fn(usize) -> usize| {
        let mut text = "│".to_owned();
        for (cell, width) in cells.iter().zip(&widths) {
            let spaces = width - cell.chars().count();
            text.extend(repeat_n(' ', 1 + left_of(spaces)));
            text.push_str(cell);
            text.extend(repeat_n(' ', 1 + spaces - left_of(spaces)));
            text.push('│');
        }
        text + "\n"
    };
    write(&rule('┌', "┬", '┐'));
    write(&line(headings, |spaces| spaces / 2));
    for (at, row) in rows.enumerate() {
        if at == 0 {
            write(&rule('├', "┼", '┤'));
        }
        write(&line(row.as_ref(), |spaces| spaces));
    }
    write(&rule('└', "┴", '┘'));
}

#[cfg(test)]
mod tests {
    use super::Table;

    #[test]
    fn right_aligns_cells_and_centers_headings() {
        let table = Table::new(
            ["short", "hash_kv"],
            [["a".to_owned(), "1234567890".to_owned()]],
        );
        let want = "\
┌───────┬────────────┐
│ SHORT │  HASH KV   │
├───────┼────────────┤
│     a │ 1234567890 │
└───────┴────────────┘
";
        assert_eq!(table.render(), want);
        let empty = Table::new(["a"], []);
        assert_eq!(empty.render(), "┌───┐\n│ A │\n└───┘\n");
    }
}
