//! Markdown command reference for `etcdctl` and `etcdutl`.
//!
//! The command tree is read through the interfaces that users see: shell completion lists the
//! subcommands, `--help` supplies descriptions and usage, and the parser supplies the flags.

use std::fmt::Write as _;

use cli::{DefaultValue, Layout, Output, Program, Spec};

use crate::markdown::{code, row};

/// The global flags, an index of commands, and one section per command.
pub(crate) fn tool_reference(mut program: Program) -> String {
    // Both tools get the same help layout: description first, no footer.
    program.layout = Layout {
        describes: true,
        ..Layout::default()
    };
    let tool = program.root.name();
    let commands = leaf_commands(&program, &[]);

    let mut out = String::from("\n### Global flags\n");
    push_flags(&mut out, program.root.shared_flags().to_vec());
    out.push_str("\n### Command index\n\n| Command | Description |\n|---|---|\n");
    for Leaf { path, summary } in &commands {
        let link = format!("[`{}`](#{tool}-{})", path.join(" "), path.join("-"));
        out.push_str(&row(&[&link, summary]));
    }
    for Leaf { path, .. } in &commands {
        // Writing to a string does not fail.
        let _ = writeln!(
            out,
            "\n### {tool} {}\n\n```text\n{}\n```",
            path.join(" "),
            help_without_flags(&program, path)
        );
        push_flags(&mut out, local_flags(&program, path));
    }
    out.push('\n');
    out
}

/// Returns the program with its global flags, and then each command with its own.
pub fn flags_by_command(program: &Program) -> Vec<(String, Vec<Spec>)> {
    let tool = program.root.name();
    let commands = leaf_commands(program, &[]).into_iter().map(|leaf| {
        let name = format!("{tool} {}", leaf.path.join(" "));
        (name, local_flags(program, &leaf.path))
    });
    let global = (tool.to_owned(), program.root.shared_flags().to_vec());
    std::iter::once(global).chain(commands).collect()
}

/// A command that does more than select a subcommand.
struct Leaf {
    /// The words that select the command, such as `member`, `add`.
    path: Vec<String>,
    summary: String,
}

/// All leaf commands below `parent`, in alphabetical order.
fn leaf_commands(program: &Program, parent: &[String]) -> Vec<Leaf> {
    let request = [&["__complete".to_owned()], parent, &[String::new()]].concat();
    let mut leaves = Vec::new();
    // Completions without a description are argument values, not subcommands.
    for (name, summary) in stdout(program, &request)
        .lines()
        .filter_map(|line| line.split_once('\t'))
    {
        let path = [parent, &[name.to_owned()]].concat();
        // `help` completes to the names of other commands, which are not its subcommands.
        let below = match name {
            "help" => Vec::new(),
            _ => leaf_commands(program, &path),
        };
        // `etcdutl backup` has subcommands, but also does something by itself.
        let requires_flags = || local_flags(program, &path).iter().any(|flag| flag.required);
        if below.is_empty() || requires_flags() {
            let summary = summary.to_owned();
            leaves.push(Leaf { path, summary });
        }
        leaves.extend(below);
    }
    leaves
}

/// The description, usage and examples of a command.
fn help_without_flags(program: &Program, path: &[String]) -> String {
    let help = stdout(program, &with_help_flag(path));
    let end = help.find("\nAvailable Commands:\n");
    let end = end.or(help.find("\nFlags:\n")).unwrap_or(help.len());
    let lines: Vec<&str> = help[..end].trim_end().lines().map(str::trim_end).collect();
    lines.join("\n")
}

/// The flags that a command accepts, except `--help` and the global flags.
fn local_flags(program: &Program, path: &[String]) -> Vec<Spec> {
    // With `--help`, the parser does not check arguments or required flags.
    let parsed = program
        .root
        .parse(&as_args(&with_help_flag(path)))
        .unwrap_or_else(|error| panic!("{} --help: {}", path.join(" "), error.message));
    // A command may define its own flag under the name of a global flag.
    let is_global = |spec: &Spec| {
        let mut globals = program.root.shared_flags().iter();
        globals.any(|global| (global.name, global.help) == (spec.name, spec.help))
    };
    let specs = parsed.flags.iter().map(|(spec, ..)| *spec);
    specs
        .filter(|spec| spec.name != "help" && !is_global(spec))
        .collect()
}

fn push_flags(out: &mut String, mut flags: Vec<Spec>) {
    if flags.is_empty() {
        return;
    }
    flags.sort_by_key(|flag| flag.name);
    out.push_str("\n| Flag | Type | Default | Description |\n|---|---|---|---|\n");
    for flag in flags {
        let name = match flag.short {
            Some(letter) => format!("`-{letter}`, `--{}`", flag.name),
            None => format!("`--{}`", flag.name),
        };
        let default = match flag.default {
            _ if flag.required => "required".to_owned(),
            DefaultValue::Text(string) => code(string),
            DefaultValue::List(items) => code(&items.join(",")),
            other => code(&other.to_string()),
        };
        out.push_str(&row(&[&name, type_name(flag.default), &default, flag.help]));
    }
}

fn type_name(default: DefaultValue) -> &'static str {
    match default {
        DefaultValue::Bool(_) => "boolean",
        DefaultValue::Int(_) | DefaultValue::Uint(_) | DefaultValue::Uint32(_) => "integer",
        DefaultValue::Text(_) => "string",
        DefaultValue::List(_) => "list",
        DefaultValue::Duration(_) => "duration",
    }
}

fn with_help_flag(path: &[String]) -> Vec<String> {
    [path, &["--help".to_owned()]].concat()
}

fn as_args(words: &[String]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

/// Runs the tool in this process and returns its standard output.
fn stdout(program: &Program, words: &[String]) -> String {
    let (out, err) = Output::memory();
    let exit_code = program.run(&as_args(words), out.clone(), err);
    assert_eq!(exit_code, 0, "{}", words.join(" "));
    cli::text(&out.written())
}
