//! Markdown formatting helpers.

/// One table row, including its line break.
pub(crate) fn row(cells: &[&str]) -> String {
    let cells: Vec<String> = cells
        .iter()
        .map(|cell| cell.replace('|', "\\|").replace('\n', " "))
        .collect();
    format!("| {} |\n", cells.join(" | "))
}

/// An inline code span, or an empty string for empty input.
pub(crate) fn code(content: &str) -> String {
    match content {
        "" => String::new(),
        _ => format!("`{content}`"),
    }
}
