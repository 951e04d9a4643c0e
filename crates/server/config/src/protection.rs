//! Empty values of the options that protect data. The unset variable of a template leaves one, which
//! must not turn the protection off unnoticed.

use crate::{Origin, Settings, table};

/// The options that are turned off only by leaving them out.
pub(crate) const NEVER_EMPTY: [&str; 2] = [
    table::INITIAL_AUTH_FILE.name,
    table::PREFIX_LIMITS_FILE.name,
];

/// The options for which an empty string is the documented way to turn them off.
const OFF_IF_EMPTY: [&str; 2] = [table::AUDIT_LOG.name, table::BACKUP_URL.name];

pub(crate) fn is_protecting(name: &str) -> bool {
    NEVER_EMPTY.contains(&name) || OFF_IF_EMPTY.contains(&name)
}

/// Fails if one of [`NEVER_EMPTY`] is set to an empty string.
pub(crate) fn check(settings: &Settings) -> Result<(), String> {
    for flag in table::flags().filter(|flag| NEVER_EMPTY.contains(&flag.name)) {
        let name = flag.name;
        if !matches!(settings.value(name), crate::Value::Text(text) if text.is_empty()) {
            continue;
        }
        let (spelling, remedy) = match settings.origin(name) {
            Origin::Default | Origin::ReleaseFile => continue,
            Origin::CommandLine => (format!("--{name}"), "remove the flag"),
            Origin::Environment => (flag.variable(), "unset the variable"),
            Origin::File => (name.to_owned(), "remove the key"),
        };
        return Err(format!("{spelling} has no value; set one, or {remedy}"));
    }
    Ok(())
}
