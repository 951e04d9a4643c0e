//! `ETCDCTL_*`: flags of all commands from the environment.

use std::ffi::OsString;
use std::io::Write as _;
use std::os::unix::ffi::OsStringExt;

use cli::{Call, Command, Failure, exit};
use logging::{Format, Level, Record};

use crate::globals;

const PREFIX: &str = "ETCDCTL_";

/// Names of the flags that have a variable.
pub fn names() -> Vec<&'static str> {
    let root = globals::on(Command::new("etcdctl", ""));
    root.shared_flags().iter().map(|spec| spec.name).collect()
}

/// `ETCDCTL_` and the name of the flag.
pub fn variable(flag: &str) -> String {
    format!("{PREFIX}{}", flag.to_uppercase().replace('-', "_"))
}

/// Takes flags that the command line left out from the environment. A variable beside its flag ends the program, one that
/// nobody knows is told of; `known` lists others that are no mistake.
pub fn apply(call: &mut Call, known: &[&str]) -> Result<(), Failure> {
    let flags: Vec<(&str, String, bool)> = names()
        .into_iter()
        .map(|name| (name, variable(name), call.flags.is_set(name)))
        .collect();
    let mut used: Vec<&str> = known.to_vec();
    for (name, variable, given) in &flags {
        let value = std::env::var_os(variable).map(OsString::into_vec);
        if let (false, Some(value)) = (given, value.filter(|value| !value.is_empty())) {
            used.push(variable);
            // A shell that reads a file with Windows' line ends leaves half of one behind each value.
            let value = value.strip_suffix(b"\r").unwrap_or(&value);
            // A value that cannot be one is as good as none.
            let _ = call.flags.set(name, value);
        }
    }
    for (variable, value) in std::env::vars_os() {
        let variable = variable.to_string_lossy();
        if flags
            .iter()
            .any(|(_, known, given)| *given && *known == variable)
        {
            let record = Record::new(
                Level::Fatal,
                "conflicting environment variable is shadowed by corresponding command-line flag \
                 (either unset environment variable or disable flag))",
            );
            log(
                call,
                &record.field("environment-variable", variable.into_owned()),
            )?;
            return Err(Failure::silent(exit::ERROR));
        }
        if variable.starts_with(PREFIX) && !used.contains(&&*variable) {
            let entry = logging::redact_variable(&variable, &value.to_string_lossy());
            let record = Record::new(Level::Warn, "unrecognized environment variable");
            log(call, &record.field("environment-variable", entry))?;
            if variable == "ETCDCTL_API" && value == "2" {
                let advice = "etcdctl speaks version 3 of the API only: unset ETCDCTL_API, and see `etcdctl help` for the commands";
                writeln!(call.err, "{advice}")?;
            }
        }
    }
    Ok(())
}

fn log(call: &mut Call, record: &Record) -> Result<(), Failure> {
    Ok(call
        .err
        .write_all(logging::line(record, Format::Json).as_bytes())?)
}
