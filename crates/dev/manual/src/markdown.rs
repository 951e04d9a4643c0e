//! Markdown formatting helpers.

/// One table row, including its line break.
pub(crate) fn row(cells: &[&str]) -> String {
    let cells: Vec<String> = cells.iter().copied().map(escape_cell).collect();
    format!("| {} |\n", cells.join(" | "))
}

/// Outside code spans, a renderer would take `<key>` for an HTML tag and hide it.
fn escape_cell(text: &str) -> String {
    let escape = |(index, part): (usize, &str)| match index % 2 {
        0 => part.replace('<', "&lt;"),
        _ => part.to_owned(),
    };
    let parts: Vec<String> = text.split('`').enumerate().map(escape).collect();
    parts.join("`").replace('|', "\\|").replace('\n', " ")
}

/// An inline code span, or an empty string for empty input.
pub(crate) fn code(content: &str) -> String {
    match content {
        "" => String::new(),
        _ => format!("`{content}`"),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_placeholder_in_a_cell_stays_visible() {
        assert_eq!(
            super::row(&["<key> | `<key>`"]),
            "| &lt;key> \\| `<key>` |\n"
        );
    }
}
