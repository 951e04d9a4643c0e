//! The server's command line, as manual pages and completions describe it.

use std::io;

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, Command, ValueHint};
use config::{Flag, Kind, Section};

/// The command line as clap describes one. It is never parsed with: etcd's rules are Go's (`config::parse`).
pub fn command() -> Command {
    let mut command = Command::new("etcd")
        .about("Distributed key-value store, compatible with etcd 3.7")
        .disable_version_flag(true)
        .disable_help_flag(true)
        .arg(switch("help", "Print the help and exit."))
        .arg(switch("version", "Print the version and exit."))
        .arg(
            Arg::new("config-file")
                .long("config-file")
                .value_name("PATH")
                .value_hint(ValueHint::FilePath)
                .help("Read the configuration from this YAML or JSON file; other flags and environment variables are ignored."),
        );
    for flag in config::flags().filter(|flag| is_listed(flag)) {
        command = command.arg(argument(flag));
    }
    command
}

/// Whether the help lists it.
pub(crate) fn is_listed(flag: &Flag) -> bool {
    !matches!(flag.section, Section::Hidden | Section::FileOnly)
}

/// What an option does, in one line.
pub(crate) fn help_of(flag: &Flag) -> String {
    let mut help = flag.help.replace('\n', " ");
    if flag.kind == Kind::Gates {
        let gates = config::FEATURES
            .iter()
            .map(|(_, name, stage, default)| format!("{name} ({}, {default})", stage.name()));
        help = format!("{help} {}.", gates.collect::<Vec<_>>().join(", "));
    }
    help
}

/// The name of a flag's type in the manual page and the reference.
pub(crate) fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Text | Kind::Ignored => "string",
        Kind::Bool => "boolean",
        Kind::Unsigned | Kind::Unsigned32 | Kind::Signed => "integer",
        Kind::Duration => "duration",
        Kind::Urls => "URLs",
        Kind::Origins | Kind::TextSet | Kind::TextList | Kind::Gates => "list",
        Kind::Choice(_) | Kind::VerboseChoice(_) => "enum",
    }
}

fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .action(ArgAction::SetTrue)
        .help(help)
}

fn argument(flag: &'static Flag) -> Arg {
    let deprecated = flag
        .deprecated
        .map(|warning| format!(" Deprecated: {warning}"));
    let help = format!(
        "{} Environment variable: {}.{}",
        help_of(flag),
        flag.variable(),
        deprecated.unwrap_or_default()
    );
    let arg = Arg::new(flag.name)
        .long(flag.name)
        .help_heading(flag.section.title())
        .value_name(type_name(flag.kind))
        .help(help);
    let arg = match flag.kind {
        // The value follows after `=` only, so that none is completed for the next word.
        Kind::Bool => arg
            .num_args(0..=1)
            .require_equals(true)
            .value_parser(["true", "false"]),
        Kind::Choice(values) | Kind::VerboseChoice(values) => {
            arg.value_parser(PossibleValuesParser::new(values.iter().copied()))
        }
        _ if flag.name.ends_with("-dir") => arg.value_hint(ValueHint::DirPath),
        _ if is_file(flag.name) => arg.value_hint(ValueHint::FilePath),
        _ => arg,
    };
    match flag.default {
        "" => arg,
        default => arg.default_value(default),
    }
}

/// The value is the path of a file.
pub(crate) fn is_file(name: &str) -> bool {
    name.ends_with("-file")
        || matches!(
            name,
            "discovery-cert" | "discovery-key" | "discovery-cacert"
        )
}

/// The manual page, in roff.
pub fn page() -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    let man = clap_mangen::Man::new(command()).section("8");
    man.render_title(&mut out)?;
    man.render_name_section(&mut out)?;
    // A list of all flags would fill the first page.
    out.extend_from_slice(b".SH SYNOPSIS\n\\fBetcd\\fR [\\fIflags\\fR]\n");
    man.render_description_section(&mut out)?;
    man.render_options_section(&mut out)?;
    Ok(out)
}
