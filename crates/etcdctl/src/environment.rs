//! `ETCDCTL_*` environment variables, which set the global flags.

use std::ffi::OsString;
use std::io::Write as _;
use std::os::unix::ffi::OsStringExt;

use cli::{Command, Failure, Invocation, exit};
use logging::{Format, Level, Record};

use crate::globals;

const PREFIX: &str = "ETCDCTL_";

/// Returns the names of the flags that have an environment variable.
pub fn names() -> Vec<&'static str> {
    let root = globals::add_to(Command::new("etcdctl", ""));
    root.shared_flags().iter().map(|spec| spec.name).collect()
}

/// Returns the name of a flag's environment variable.
pub fn variable(flag: &str) -> String {
    format!("{PREFIX}{}", flag.to_uppercase().replace('-', "_"))
}

/// Sets the flags that are missing from the command line from the environment.
///
/// Setting both a flag and its variable is fatal. An unrecognized `ETCDCTL_*` variable causes a
/// warning unless it is listed in `known`.
pub fn apply(call: &mut Invocation, known: &[&str]) -> Result<(), Failure> {
    let flags: Vec<(&str, String, bool)> = names()
        .into_iter()
        .map(|name| (name, variable(name), call.flags.is_set(name)))
        .collect();
    let mut used: Vec<&str> = known.to_vec();
    for (name, variable, given) in &flags {
        let value = std::env::var_os(variable).map(OsString::into_vec);
        if let (false, Some(value)) = (given, value.filter(|value| !value.is_empty())) {
            used.push(variable);
            // Sourcing a file with CRLF line endings leaves a carriage return after each value.
            let value = value.strip_suffix(b"\r").unwrap_or(&value);
            // An invalid value is ignored.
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
                let advice = "etcdctl supports only the v3 API: unset ETCDCTL_API and see `etcdctl help` for the commands";
                writeln!(call.err, "{advice}")?;
            }
        }
    }
    Ok(())
}

fn log(call: &mut Invocation, record: &Record) -> Result<(), Failure> {
    Ok(call
        .err
        .write_all(logging::line(record, Format::Json).as_bytes())?)
}
