//! Options from environment variables.

use std::collections::BTreeSet;
use std::path::Path;

use go_compat::quote;
use logging::{Level, Record, redact_variable};

use crate::secrets::loggable;
use crate::{Flag, Kind, Origin, Section, Settings, protection, table};

/// An error in the environment variables.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum EnvironmentError {
    /// A variable duplicates a command-line flag. The log record is fatal.
    Conflict(Record),
    /// A variable has an invalid value.
    Invalid(String),
}

/// Sets the options that are not on the command line from their environment variables.
pub(crate) fn apply(
    variables: &[(String, String)],
    settings: &mut Settings,
    records: &mut Vec<Record>,
) -> Result<(), EnvironmentError> {
    let mut variables = variables.to_vec();
    variables.retain(|(name, value)| {
        let special = matches!(name.as_str(), "ETCD_VERSION" | "ETCD_CHECK_CONFIG");
        if special {
            records.push(
                Record::new(Level::Warn, "cannot set special environment variable")
                    .field("key", name.clone())
                    .field("value", value.clone()),
            );
        }
        !special
    });
    let mut used = BTreeSet::new();
    let mut flags: Vec<&Flag> = table::flags()
        .filter(|f| f.section != Section::FileOnly)
        .collect();
    flags.sort_unstable_by_key(|flag| flag.name);
    for flag in flags {
        let name = flag.variable();
        let Some((_, value)) = variables.iter().find(|(n, _)| *n == name) else {
            continue;
        };
        let value = strip_carriage_return(value);
        if settings.is_set(flag.name) {
            return Err(EnvironmentError::Conflict(conflict(name)));
        }
        if value.is_empty() && !protection::NEVER_EMPTY.contains(&flag.name) {
            // etcd calls its own empty variables unrecognized.
            if flag.section == Section::Own {
                let message = "environment variable is empty, and counts as unset";
                records
                    .push(Record::new(Level::Warn, message).field("variable-name", name.clone()));
                used.insert(name);
            }
            continue;
        }
        used.insert(name.clone());
        records.extend(quotes_warning(flag, value));
        settings
            .parse(flag, value, Origin::Environment)
            .map_err(|cause| {
                let value = quote(value);
                EnvironmentError::Invalid(format!("invalid value {value} for {name}: {cause}"))
            })?;
        if flag.kind != Kind::Ignored || !value.is_empty() {
            records.push(
                Record::new(Level::Info, "recognized and used environment variable")
                    .field("variable-name", name)
                    .field("variable-value", loggable(flag.name, value)),
            );
        }
    }
    for (name, value) in &variables {
        if name.starts_with("ETCD_") && !used.contains(name) {
            records.push(
                Record::new(Level::Warn, "unrecognized environment variable")
                    .field("environment-variable", redact_variable(name, value)),
            );
        }
    }
    Ok(())
}

/// Strips the `\r` that a shell leaves on each value when it sources a file with CRLF line endings.
/// It is kept if a path of that name exists, because that directory is already in use.
pub(crate) fn strip_carriage_return(value: &str) -> &str {
    match value.strip_suffix('\r') {
        Some(rest) if !Path::new(value).exists() => rest,
        _ => value,
    }
}

/// `docker run --env-file` and Kubernetes pass quotes on as part of the value. The value is still
/// used unchanged, because a directory with such a name may already hold the member's data.
fn quotes_warning(flag: &Flag, value: &str) -> Option<Record> {
    let is_quoted = matches!(value.as_bytes(), [b'"', .., b'"'] | [b'\'', .., b'\'']);
    is_quoted.then(|| {
        Record::new(
            Level::Warn,
            "environment variable is enclosed in quotes; the quotes are part of its value",
        )
        .field("variable-name", flag.variable())
        .field("variable-value", loggable(flag.name, value))
    })
}

fn conflict(name: String) -> Record {
    // The double parenthesis is etcd's.
    Record::new(
        Level::Fatal,
        "conflicting environment variable is shadowed by corresponding command-line flag (either \
         unset environment variable or disable flag))",
    )
    .field("environment-variable", name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(
        variables: &[(&str, &str)],
        settings: &mut Settings,
    ) -> (Result<(), EnvironmentError>, Vec<Record>) {
        let own = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        let variables: Vec<_> = variables.iter().map(own).collect();
        let mut records = Vec::new();
        (apply(&variables, settings, &mut records), records)
    }

    fn messages(records: &[Record]) -> Vec<String> {
        let text = |record: &Record| {
            let fields: Vec<String> = record
                .fields()
                .map(|(_, value)| match value {
                    logging::Value::Text(text) => text.clone(),
                    other => format!("{other:?}"),
                })
                .collect();
            format!(
                "{} {}: {}",
                record.level(),
                record.message(),
                fields.join(" ")
            )
        };
        records.iter().map(text).collect()
    }

    #[test]
    fn variables_are_applied_and_logged() {
        let mut settings = Settings::defaults();
        let (result, records) = run(
            &[
                ("PATH", "/bin"),
                ("ETCD_NAME", "x"),
                ("ETCD_FOO", "1"),
                ("ETCD_VERSION", "5"),
                ("ETCD_DATA_DIR", ""),
                ("ETCD_MAX_WALS", "4"),
            ],
            &mut settings,
        );
        assert_eq!(result, Ok(()));
        assert_eq!(
            messages(&records),
            [
                "warn cannot set special environment variable: ETCD_VERSION 5",
                "info recognized and used environment variable: ETCD_MAX_WALS 4",
                "info recognized and used environment variable: ETCD_NAME x",
                "warn unrecognized environment variable: ETCD_FOO=1",
                "warn unrecognized environment variable: ETCD_DATA_DIR=",
            ]
        );
        assert_eq!(settings.text(table::NAME), "x");
        assert_eq!(settings.origin("max-wals"), Origin::Environment);
    }

    #[test]
    fn strips_carriage_return_unless_path_exists() {
        let dir = tempfile::tempdir().unwrap();
        let used = dir.path().join("used\r");
        std::fs::create_dir(&used).unwrap();
        let used = used.to_str().unwrap();
        let mut settings = Settings::defaults();
        let variables = [("ETCD_NAME", "m1\r"), ("ETCD_DATA_DIR", used)];
        assert_eq!(run(&variables, &mut settings).0, Ok(()));
        assert_eq!(settings.text(table::NAME), "m1");
        assert_eq!(settings.text(table::DATA_DIR), used);
    }

    #[test]
    fn variable_that_duplicates_a_flag_is_fatal_even_when_empty() {
        let mut settings = Settings::defaults();
        let name = table::find("name").unwrap();
        settings.parse(name, "y", Origin::CommandLine).unwrap();
        let (result, _) = run(&[("ETCD_NAME", "")], &mut settings);
        let Err(EnvironmentError::Conflict(record)) = result else {
            panic!("no conflict")
        };
        assert_eq!(record.level(), Level::Fatal);
    }

    #[test]
    fn bad_values_name_the_variable() {
        let (result, _) = run(&[("ETCD_MAX_WALS", "abc")], &mut Settings::defaults());
        let want = "invalid value \"abc\" for ETCD_MAX_WALS: parse error".to_owned();
        assert_eq!(result, Err(EnvironmentError::Invalid(want)));
    }

    #[test]
    fn passwords_in_variables_are_not_logged() {
        let variables = [
            ("ETCD_ROOT_PASSWORD", "swordfish"),
            ("ETCD_DISCOVERY_PASSWORD", "'swordfish'"),
            ("ETCD_DISCOVERY_USER", "root:swordfish"),
        ];
        let mut settings = Settings::defaults();
        let logged = messages(&run(&variables, &mut settings).1).join("\n");
        assert!(!logged.contains("swordfish"), "{logged}");
        assert!(logged.contains("ETCD_ROOT_PASSWORD=[redacted]"), "{logged}");
        assert_eq!(settings.text(table::DISCOVERY_USER), "root:swordfish");
    }

    #[test]
    fn a_quoted_value_is_used_with_a_warning() {
        for (value, warnings) in [("\"/data\"", 1), ("'/data'", 1), ("\"", 0), ("/it's", 0)] {
            let mut settings = Settings::defaults();
            let (_, records) = run(&[("ETCD_DATA_DIR", value)], &mut settings);
            let found = records.iter().filter(|line| line.level() == Level::Warn);
            assert_eq!(found.count(), warnings, "{value}");
            assert_eq!(settings.text(table::DATA_DIR), value);
        }
    }
}
