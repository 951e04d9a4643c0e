//! Manual pages in roff.

use std::fmt::Write as _;

use crate::flag::Spec;
use crate::help::names;
use crate::{Command, Program};

impl Program {
    /// Returns the man page in roff: the summary, the global flags, and every command with its
    /// flags.
    pub fn manual(&self) -> String {
        let name = self.root.name();
        let description = self.root.short.trim_end_matches('.');
        let mut out = format!(
            ".TH {name} 1\n.SH NAME\n{name} \\- {}\n.SH SYNOPSIS\n.B {name}\n[\\fIflags\\fR] \\fIcommand\\fR\n",
            escaped(description)
        );
        out.push_str(".SH OPTIONS\nAll commands take these.\n");
        push_flags(&mut out, &self.root.shared);
        out.push_str(".SH COMMANDS\n");
        push_commands(&mut out, &[&self.root]);
        out
    }
}

fn push_commands(out: &mut String, path: &[&Command]) {
    for command in path[path.len() - 1].sorted() {
        let path = [path, &[command]].concat();
        // A group's handler only rejects unknown subcommands, unless the group has flags of its own.
        let is_group = !command.commands.is_empty() && command.flags.is_empty();
        if command.handler.is_some() && !is_group {
            let above = names(&path[1..path.len() - 1]);
            let space = if above.is_empty() { "" } else { " " };
            let usage = escaped(&format!("{above}{space}{}", command.usage));
            let description = escaped(command.long.unwrap_or(command.short));
            // Writing to a string does not fail.
            let _ = writeln!(
                out,
                ".SS \"{}\"\n.nf\n{description}\n.fi",
                usage.replace('"', "\\(dq")
            );
        }
        push_flags(out, &command.flags);
        push_flags(out, &command.shared);
        push_commands(out, &path);
    }
}

fn push_flags(out: &mut String, flags: &[Spec]) {
    let mut flags: Vec<&Spec> = flags.iter().collect();
    flags.sort_by_key(|flag| flag.name);
    for flag in flags {
        let (value, help) = flag.placeholder();
        let default = match flag.default.to_string() {
            default if default.is_empty() => default,
            default => format!(" (default {default})"),
        };
        // Writing to a string does not fail.
        let _ = writeln!(
            out,
            ".TP\n\\fB{}\\fR \\fI{value}\\fR\n{}",
            escaped(&flag.spelling()),
            escaped(&(help + &default))
        );
    }
}

/// Escapes text for roff.
fn escaped(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    let lines = text.lines().map(|line| match line.chars().next() {
        Some('.' | '\'') => format!("\\&{line}"),
        _ => line.to_owned(),
    });
    lines.collect::<Vec<_>>().join("\n")
}
