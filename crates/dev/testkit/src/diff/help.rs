//! Help output normalization: drops the prose, and keeps the layout, the commands and each flag's
//! name, type and default.

/// The starts of the lines that list `check migration`, `auth apply` and `auth export`, which etcd does not have.
const OWN_COMMANDS: [&str; 3] = ["  migration ", "  apply ", "  export "];
/// The flags of `get` and `watch` that etcd does not have.
const OWN_FLAGS: [&str; 3] = ["--decode", "--emit-manifests", "--namespace"];

/// Reduces help or usage output to its structure, and returns any other output unchanged.
pub fn help_structure(text: &str) -> String {
    if text.lines().any(|line| line == "Usage:") {
        without_prose(text)
    } else {
        text.to_owned()
    }
}

/// Removes the description before the usage line, the examples, the descriptions of commands and
/// flags, and Stele's own commands and flags.
pub(super) fn without_prose(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let usage = lines.iter().position(|line| *line == "Usage:");
    let usage = usage.unwrap_or_default();
    let mut kept = Vec::new();
    // Shell completion prints `name<TAB>description` lines, then a directive such as `:4`.
    let directive = lines.last().and_then(|line| line.strip_prefix(':'));
    let is_completion = directive.is_some_and(|number| number.parse::<u8>().is_ok());
    let mut heading = "";
    for (at, line) in lines.iter().enumerate() {
        let is_error = line.starts_with("Error:") || line.starts_with("Unknown");
        if line.ends_with(':') && !line.starts_with(' ') {
            heading = line;
        }
        // `etcdctl options` introduces its list with a sentence.
        let is_prose = at < usage || heading == "Examples:" || line.ends_with(" command:");
        let is_own_command = OWN_COMMANDS.iter().any(|start| line.starts_with(start));
        if (is_prose || is_own_command || is_own_flag(line)) && !is_error {
            continue;
        }
        kept.push(if is_completion {
            before(line, '\t').to_owned()
        } else if let Some(hint) = line.strip_prefix("Use \"") {
            format!("Use \"{}\"", before(hint, '"'))
        } else if heading == "Available Commands:" && line.starts_with("  ") {
            format!("  {}", before(line.trim_start(), ' '))
        } else {
            flag(line)
        });
    }
    kept.join("\n")
}

fn is_own_flag(line: &str) -> bool {
    let name = line.split_whitespace().next().unwrap_or_default();
    // etcd's gRPC proxy has a `--namespace` too.
    OWN_FLAGS.contains(&name) && line.contains("Kubernetes")
}

fn before(text: &str, end: char) -> &str {
    text.split_once(end).map_or(text, |(start, _)| start)
}

/// Removes the description from a flag line such as `      --limit int   …  (default 5)`.
fn flag(line: &str) -> String {
    let body = line.trim_start();
    let is_flag = line.starts_with("  ") && body.starts_with('-');
    if !is_flag {
        return line.to_owned();
    }
    let Some(help) = body.find("   ") else {
        return line.to_owned();
    };
    // Some of etcd's descriptions mention a default in a sentence of their own.
    let default = body.rfind(" (default ").filter(|_| body.ends_with(')'));
    let default = default.map_or("", |at| &body[at..]);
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

    #[test]
    fn keeps_the_names_of_commands() {
        let help = "Usage:\n  x [command]\n\nAvailable Commands:\n  add   Adds it\n\nUse \"x -h\" for more.\n";
        let want = "Usage:\n  x [command]\n\nAvailable Commands:\n  add\n\nUse \"x -h\"";
        assert_eq!(without_prose(help), want);
        assert_eq!(without_prose("add\tAdds it\n:4\n"), "add\n:4");
        assert_eq!(without_prose("key\tvalue"), "key\tvalue");
    }
}
