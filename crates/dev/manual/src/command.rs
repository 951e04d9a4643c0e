//! The server's command line, described for the man page.

use std::io;

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, Command, ValueHint};
use config::{Flag, Kind, Section};

/// Builds a clap description of the server's command line. It is used only for documentation:
/// parsing follows Go's rules (`config::parse`).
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

/// Whether the flag appears in the help.
pub(crate) fn is_listed(flag: &Flag) -> bool {
    !matches!(flag.section, Section::Hidden | Section::FileOnly)
}

/// Returns a flag's help as one line.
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

/// Returns the name of a flag's type for the man page and the reference.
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
        // A boolean takes its value only after `=`, so the next word is not completed as one.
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

/// Whether the flag's value is a file path.
pub(crate) fn is_file(name: &str) -> bool {
    name.ends_with("-file")
        || matches!(
            name,
            "discovery-cert" | "discovery-key" | "discovery-cacert"
        )
}

/// Renders the man page in roff.
pub fn page() -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    let man = clap_mangen::Man::new(command()).section("8");
    man.render_title(&mut out)?;
    man.render_name_section(&mut out)?;
    // The default synopsis lists all flags and would fill the first page.
    out.extend_from_slice(b".SH SYNOPSIS\n\\fBetcd\\fR [\\fIflags\\fR]\n");
    man.render_description_section(&mut out)?;
    man.render_options_section(&mut out)?;
    Ok(out)
}
