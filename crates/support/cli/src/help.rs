//! Help and usage output.

use std::fmt::Write as _;

use crate::Command;
use crate::flag::Spec;
use crate::parse::HELP;

/// Help settings that apply to all commands of a program.
#[derive(Clone, Copy, Debug, Default)]
pub struct Layout {
    /// The headings under which commands are listed, in order ([`Command::group`]).
    pub groups: &'static [&'static str],
    /// Omit the root command's flags from all help.
    pub hides_program_flags: bool,
    /// Start the help with the command's description.
    pub describes: bool,
    /// Printed at the end of every help.
    pub footer: &'static str,
}

impl Layout {
    /// Returns the output of `--help`.
    pub(crate) fn help(&self, path: &[&Command]) -> String {
        let command = path[path.len() - 1];
        let description = command.long.unwrap_or(command.short).trim_end();
        let mut out = String::new();
        if self.describes && !description.is_empty() {
            out = format!("{description}\n\n");
        }
        out.push_str(&self.usage(path, true));
        out.push_str(self.footer);
        out
    }

    /// Returns a command's usage, subcommands and flags. `has_help` lists `--help`, which cobra
    /// adds only once a command parses its flags.
    pub fn usage(&self, path: &[&Command], has_help: bool) -> String {
        let command = path[path.len() - 1];
        let name = names(path);
        let own = self.own_flags(path, has_help);
        let mut out = "Usage:\n".to_owned();
        // Writing to a string does not fail.
        if command.handler.is_some() {
            let _ = write!(out, "  {}", names(&path[..path.len() - 1]));
            let space = if path.len() > 1 { " " } else { "" };
            let flags = if command.bare_usage { "" } else { " [flags]" };
            let _ = writeln!(out, "{space}{}{flags}", command.usage);
        }
        if !command.commands.is_empty() {
            let _ = writeln!(out, "  {name} [command]");
        }
        if let Some(examples) = command.examples {
            let _ = writeln!(out, "\nExamples:\n{}", examples.trim_end());
        }
        self.push_commands(&mut out, command);
        if !own.is_empty() {
            let _ = write!(out, "\nFlags:\n{}", flag_lines(&own, command.name()));
        }
        let inherited = self.inherited_flags(path);
        if !inherited.is_empty() {
            let _ = write!(out, "\nGlobal Flags:\n{}", flag_lines(&inherited, ""));
        }
        if !command.commands.is_empty() {
            let _ = writeln!(
                out,
                "\nUse \"{name} [command] --help\" to see the arguments and flags of a command."
            );
        }
        out
    }

    fn push_commands(&self, out: &mut String, command: &Command) {
        let commands = command.sorted();
        let width = commands.iter().map(|c| c.name().len()).fold(11, usize::max);
        let mut push = |title: &str, listed: &dyn Fn(&Command) -> bool| {
            let listed: Vec<_> = commands.iter().filter(|c| listed(c)).collect();
            if listed.is_empty() {
                return;
            }
            let _ = writeln!(out, "\n{title}");
            for command in listed {
                let _ = writeln!(out, "  {:width$} {}", command.name(), command.short);
            }
        };
        for title in self.groups {
            push(title, &|command| command.group == Some(title));
        }
        push("Available Commands:", &|command| command.group.is_none());
    }

    fn own_flags(&self, path: &[&Command], has_help: bool) -> Vec<Spec> {
        if path.len() == 1 && self.hides_program_flags {
            return Vec::new();
        }
        let command = path[path.len() - 1];
        let mut flags = command.flags.clone();
        flags.extend(&command.shared);
        flags.extend(has_help.then_some(HELP.spec));
        flags
    }

    fn inherited_flags(&self, path: &[&Command]) -> Vec<Spec> {
        let from = usize::from(self.hides_program_flags);
        let above = path[..path.len() - 1].iter().skip(from);
        above.flat_map(|command| &command.shared).copied().collect()
    }
}

/// Returns the full name of a command, such as `etcdctl member add`.
pub(crate) fn names(path: &[&Command]) -> String {
    let names: Vec<&str> = path.iter().map(|command| command.name()).collect();
    names.join(" ")
}

/// Formats one line per flag, sorted by name: shorthand, name, type, help and default. `command` is
/// the name used in the line for `--help`.
pub fn flag_lines(specs: &[Spec], command: &str) -> String {
    let mut specs = specs.to_vec();
    specs.sort_by_key(|spec| spec.name);
    let rows: Vec<(String, String)> = specs.iter().map(|spec| row(spec, command)).collect();
    let width = rows.iter().map(|(head, _)| head.len()).max().unwrap_or(0) + 3;
    let indent = format!("\n{}", " ".repeat(width));
    rows.iter().fold(String::new(), |mut out, (head, help)| {
        // Writing to a string does not fail.
        let _ = writeln!(out, "{head:width$}{}", help.replace('\n', &indent));
        out
    })
}

/// Returns a flag's help. `command` is the name used for `--help`.
pub(crate) fn row_help(spec: &Spec, command: &str) -> String {
    if spec.name == HELP.spec.name {
        return format!("help for {command}");
    }
    spec.placeholder().1
}

fn row(spec: &Spec, command: &str) -> (String, String) {
    let (placeholder, _) = spec.placeholder();
    let mut help = row_help(spec, command);
    let letter = match spec.short {
        Some(letter) => format!("-{letter}, "),
        None => "    ".to_owned(),
    };
    let space = if placeholder.is_empty() { "" } else { " " };
    let default = spec.default.to_string();
    if !default.is_empty() {
        help = format!("{help} (default {default})");
    }
    (
        format!("  {letter}--{}{space}{placeholder}", spec.name),
        help,
    )
}
