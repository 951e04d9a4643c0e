//! Help output normalization: drops the prose, and keeps the layout, the commands and each flag's
//! name, type and default.

/// The start of the line that lists `check migration`, which etcd does not have.
const OWN_COMMAND: &str = "  migration ";

/// Removes the description before the usage line, the examples, the flag descriptions and Stele's
/// own commands.
pub(super) fn without_prose(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let usage = lines.iter().position(|line| *line == "Usage:");
    let usage = usage.unwrap_or_default();
    let mut kept = Vec::new();
    let mut is_example = false;
    for (at, line) in lines.iter().enumerate() {
        let is_error = line.starts_with("Error:") || line.starts_with("Unknown");
        let is_heading = line.ends_with(':') && !line.starts_with(' ');
        if is_heading {
            is_example = *line == "Examples:";
        }
        if (at >= usage && !is_example && !line.starts_with(OWN_COMMAND)) || is_error {
            kept.push(flag(line));
        }
    }
    kept.join("\n")
}

/// Removes the description from a flag line such as `      --limit int   …  (default 5)`.
fn flag(line: &str) -> String {
    // Shell completion output has the form `name<TAB>description`.
    if let Some((name, _)) = line.split_once('\t').filter(|_| line.starts_with('-')) {
        return name.to_owned();
    }
    let body = line.trim_start();
    let is_flag = line.starts_with("  ") && body.starts_with('-');
    let Some(help) = body.find("   ").filter(|_| is_flag) else {
        return line.to_owned();
    };
    let default = body.rfind(" (default ").map_or("", |at| &body[at..]);
    format!("{}{default}", &line[..line.len() - body.len() + help])
}

#[cfg(test)]
mod tests {
    use super::without_prose;

    #[test]
    fn keeps_flag_names_types_and_defaults() {
        let help = "Does it\n\nUsage:\n  x [flags]\n\nExamples:\n  x 1\n\nFlags:\n  -l, --limit int   how much (default 5)\n      --on          on\n";
        let want = "Usage:\n  x [flags]\n\nFlags:\n  -l, --limit int (default 5)\n      --on";
        assert_eq!(without_prose(help), want);
        assert_eq!(without_prose("Error: x"), "Error: x");
    }
}
