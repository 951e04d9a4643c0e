//! Table normalization: borders, headings and padding are compared exactly, except in masked
//! columns.

const FRAME: [char; 10] = ['┌', '┬', '┐', '├', '┼', '┤', '└', '┴', '┘', '│'];

/// Returns whether `line` is the top border of a table.
pub(super) fn is_top_border(line: &str) -> bool {
    line.starts_with('┌')
}

/// Returns whether `line` is the bottom border of a table.
pub(super) fn is_bottom_border(line: &str) -> bool {
    line.starts_with('└')
}

/// Replaces the columns of sizes, times and Raft positions with placeholders. `replace_known` masks
/// addresses and IDs in the other cells.
pub(super) fn masked(
    lines: &[&str],
    mask_hash: bool,
    replace_known: impl Fn(&str) -> String,
) -> Vec<String> {
    let headings = lines.get(1).map_or("", |line| *line);
    let columns: Vec<Option<&str>> = parts(headings)
        .map(|(heading, _)| mask(heading.trim(), mask_hash))
        .collect();
    let line = |(at, line): (usize, &&str)| {
        let cells = parts(line).zip(&columns).map(|((cell, frame), mask)| {
            let cell = match mask {
                Some(_) if cell.starts_with('─') => "─".to_owned(),
                Some(_) if at == 1 => cell.trim().to_owned(),
                Some(name) => (*name).to_owned(),
                None => replace_known(cell),
            };
            cell + frame
        });
        cells.collect()
    };
    lines.iter().enumerate().map(line).collect()
}

/// Splits a line into cells, each with the border character on its right.
fn parts(line: &str) -> impl Iterator<Item = (&str, &str)> {
    line.split_inclusive(FRAME)
        .map(|part| part.split_at(part.find(FRAME).unwrap_or(part.len())))
}

/// Returns the placeholder for a column, or `None` if its values are compared.
fn mask(heading: &str, mask_hash: bool) -> Option<&'static str> {
    match heading {
        "DB SIZE" | "IN USE" | "PERCENTAGE NOT IN USE" | "TOTAL SIZE" => Some("<size>"),
        "RAFT TERM" | "RAFT INDEX" | "RAFT APPLIED INDEX" => Some("<raft>"),
        "TOOK" => Some("<time>"),
        "HASH" if mask_hash => Some("<hash>"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::masked;

    #[test]
    fn keeps_widths_of_unmasked_columns() {
        let table = "\
┌─────┬───────────┐
│ ID  │ RAFT TERM │
├─────┼───────────┤
│ abc │        12 │
└─────┴───────────┘";
        let lines: Vec<&str> = table.lines().collect();
        let want = "\
┌─────┬─┐
│ ID  │RAFT TERM│
├─────┼─┤
│ <X> │<raft>│
└─────┴─┘";
        let shown = masked(&lines, false, |cell| cell.replace("abc", "<X>"));
        assert_eq!(shown.join("\n"), want);
    }
}
