//! Output of `--help` and `--version`.

use std::fmt::Write as _;

use crate::gates::FEATURES;
use crate::{Flag, Kind, Section, Version, table};

/// Returns the usage summary, which is also printed after a command-line error.
pub(crate) fn usage_text() -> String {
    "\
Usage:

  etcd [flags]
    Run a member.

  etcd --check-config [flags]
    Check the flags, the configuration file and the files that they name, and exit. The member may be
    running.

  etcd --version
    Print the version.

  etcd -h | --help
    Print this help.

  etcd --config-file
    Read the configuration from this YAML or JSON file. Other flags and environment variables are
    ignored. In the file, durations are integers in nanoseconds (600000000000 for 10m), but
    heartbeat-interval and election-timeout are in milliseconds, as on the command line.

"
    .to_owned()
}

const SECTIONS: [Section; 10] = [
    Section::Member,
    Section::Clustering,
    Section::Security,
    Section::Auth,
    Section::Monitoring,
    Section::Logging,
    Section::Tracing,
    Section::Features,
    Section::Own,
    Section::Unsafe,
];

/// Returns the list of all flags.
pub(crate) fn flags_text() -> String {
    let mut out = String::new();
    for section in SECTIONS {
        let _ = writeln!(out, "\n{}:", section.title());
        for flag in table::flags().filter(|flag| flag.section == section) {
            push_flag(&mut out, flag);
        }
    }
    out.push_str(
        "\nCAUTION: the unsafe flags can break the guarantees of the consensus protocol.\n",
    );
    out
}

fn push_flag(out: &mut String, flag: &Flag) {
    let default = match flag.name {
        "data-dir" => "${name}.etcd",
        _ => flag.default,
    };
    let _ = writeln!(out, "  --{} '{default}'", flag.name);
    for line in flag.help.lines() {
        let _ = writeln!(out, "    {line}");
    }
    if flag.kind == Kind::Gates {
        for (name, stage) in [("AllAlpha", "ALPHA"), ("AllBeta", "BETA")] {
            let _ = writeln!(out, "    {name}=true|false ({stage} - default=false)");
        }
        for (_, name, stage, default) in FEATURES {
            let _ = writeln!(
                out,
                "    {name}=true|false ({} - default={default})",
                stage.name()
            );
        }
    }
}

/// Stele's own version, which all crates of the workspace share.
pub(crate) const STELE_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns the text of `--version`: etcd's four lines, which scripts parse, and then Stele's two.
pub(crate) fn version_text(version: &Version<'_>) -> String {
    format!(
        "etcd Version: {}\nGit SHA: {}\nGo Version: {}\nGo OS/Arch: {}/{}\nStele Version: {STELE_VERSION}\nStele Commit: {}\n",
        version.release,
        version.commit,
        version.compiler,
        std::env::consts::OS,
        go_arch(),
        version.commit
    )
}

/// Returns Go's name for the CPU architecture.
pub(crate) fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "powerpc64" => "ppc64le",
        other => other,
    }
}
