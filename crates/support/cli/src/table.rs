//! Tables with borders.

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
        let heading = |heading: &str| heading.replace('_', " ").to_uppercase();
        Self {
            headings: headings.map(heading).into(),
            rows: rows.into_iter().map(Vec::from).collect(),
        }
    }

    /// Renders the table with its borders.
    pub fn render(&self) -> String {
        let width = |column: usize| {
            let cells = self.rows.iter().map(|row| &row[column]);
            let cells = cells.chain([&self.headings[column]]);
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..self.headings.len()).map(width).collect();
        let rule = |left, middle: &str, right| {
            let bars: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
            format!("{left}{}{right}\n", bars.join(middle))
        };
        // `format!` would panic on a width above 65,535.
        let line = |cells: &[String], left_of: fn(usize) -> usize| {
            let pad = |(cell, width): (&String, &usize)| {
                let spaces = width - cell.chars().count();
                let left = left_of(spaces);
                [&" ".repeat(left), cell, &" ".repeat(spaces - left)]
                    .map(String::as_str)
                    .concat()
            };
            let cells: Vec<String> = cells.iter().zip(&widths).map(pad).collect();
            format!("│ {} │\n", cells.join(" │ "))
        };
        let mut out = rule('┌', "┬", '┐');
        out.push_str(&line(&self.headings, |spaces| spaces / 2));
        if !self.rows.is_empty() {
            out.push_str(&rule('├', "┼", '┤'));
        }
        for row in &self.rows {
            out.push_str(&line(row, |spaces| spaces));
        }
        out + &rule('└', "┴", '┘')
    }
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
