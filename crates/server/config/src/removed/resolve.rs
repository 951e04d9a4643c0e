//! Mapping of removed options to their replacements.

use std::path::Path;

use logging::{Level, Record};

use super::table::{NO_V2_DISCOVERY, NO_V2_PROXY, REMOVED};
use super::{Fate, Occurrence, split_variables};
use crate::flag::variable_name;
use crate::{Origin, Settings, Value, table};

const REPLACED: &str = "option was removed in etcd 3.7; using its replacement";
const IGNORED: &str = "option was removed in etcd 3.7; ignoring it";

/// Applies the occurrences to `settings` and returns one warning for each. `is_valid` says whether
/// a server would accept a set of settings. The error is a usage error.
pub(crate) fn resolve(
    occurrences: &[Occurrence],
    settings: &mut Settings,
    is_valid: impl Fn(&Settings) -> bool,
) -> Result<Vec<Record>, String> {
    let explicit = settings.clone();
    let mut warnings = Vec::new();
    for option in REMOVED {
        // If an option is given more than once, the last occurrence wins.
        let mut of_option = occurrences.iter();
        let Some(occurrence) = of_option.rfind(|found| found.option == option) else {
            continue;
        };
        check_supported(occurrence, settings)?;
        warnings.push(match option.fate {
            Fate::Renamed(name) => {
                let replacement = Replacement::new(name, &occurrence.text, None);
                replacement.apply(occurrence, &explicit, settings, &is_valid)
            }
            Fate::Gate(gate) => {
                let text = format!("{gate}={}", occurrence.text);
                let replacement = Replacement::new(table::FEATURE_GATES.name, &text, Some(gate));
                replacement.apply(occurrence, &explicit, settings, &is_valid)
            }
            Fate::Sets(name, value) => {
                let replacement = Replacement::new(name, value, None);
                replacement.apply(occurrence, &explicit, settings, &is_valid)
            }
            Fate::V2Discovery => ignored(occurrence, NO_V2_DISCOVERY),
            Fate::V2Proxy => ignored(occurrence, NO_V2_PROXY),
            Fate::Ignored(reason) | Fate::Unsupported(reason) => ignored(occurrence, reason),
        });
    }
    Ok(warnings)
}

/// Checks the removed flags and variables that a file with these `settings` displaces, and returns
/// one warning for each. The error is a usage error.
pub(crate) fn beside_file(
    flags: &[Occurrence],
    variables: &[(String, String)],
    settings: &Settings,
) -> Result<Vec<Record>, String> {
    // The release that such a member replaces has ignored its flags too.
    let is_migrating = settings.is_set(table::ACT_AS_RELEASE.name) && has_wal(settings);
    let (variables, _) = split_variables(variables);
    let mut warnings = Vec::new();
    for option in REMOVED {
        for (occurrences, is_harmless) in [
            (flags, is_migrating),
            (&variables[..], names_cluster(settings)),
        ] {
            let Some(occurrence) = occurrences.iter().rfind(|found| found.option == option) else {
                continue;
            };
            if !is_harmless {
                check_supported(occurrence, settings)?;
            }
            warnings.push(ignored(
                occurrence,
                "etcd's options come only from the configuration file",
            ));
        }
    }
    Ok(warnings)
}

/// Returns whether the settings say which cluster a new member joins.
fn names_cluster(settings: &Settings) -> bool {
    let mut sources = [table::INITIAL_CLUSTER, table::DISCOVERY_SRV].into_iter();
    sources.any(|key| settings.is_set(key.name) && !settings.text(key).is_empty())
        || !settings.texts(table::DISCOVERY_ENDPOINTS).is_empty()
}

/// Fails if the member must not start with this option.
fn check_supported(occurrence: &Occurrence, settings: &Settings) -> Result<(), String> {
    let is_flag = occurrence.origin == Origin::CommandLine;
    let advice = match occurrence.option.fate {
        _ if occurrence.is_off() => return Ok(()),
        // A new member that ignored either of these two would form a cluster of its own.
        Fate::V2Discovery if !has_wal(settings) => NO_V2_DISCOVERY,
        Fate::V2Proxy if is_flag || !has_wal(settings) => NO_V2_PROXY,
        Fate::Unsupported(advice) if is_flag => advice,
        _ => return Ok(()),
    };
    Err(occurrence.rejection(advice))
}

/// The current option that stands in for a removed one.
struct Replacement<'a> {
    name: &'static str,
    text: &'a str,
    /// The feature gate that `text` sets, if any.
    gate: Option<&'static str>,
}

impl<'a> Replacement<'a> {
    fn new(name: &'static str, text: &'a str, gate: Option<&'static str>) -> Self {
        Self { name, text, gate }
    }

    /// Sets the replacement unless there is a reason not to, and returns the warning. `explicit`
    /// holds what the user set through current options.
    fn apply(
        &self,
        occurrence: &Occurrence,
        explicit: &Settings,
        settings: &mut Settings,
        is_valid: impl Fn(&Settings) -> bool,
    ) -> Record {
        let warning = match self.mapped(occurrence, explicit, settings, is_valid) {
            Ok(mapped) => {
                *settings = mapped;
                Record::new(Level::Warn, REPLACED).field("option", occurrence.spelling())
            }
            Err(reason) => ignored(occurrence, reason),
        };
        let flag = match occurrence.option.fate {
            Fate::Renamed(_) => format!("--{}", self.name),
            _ => format!("--{}={}", self.name, self.text),
        };
        let warning = warning.field("replacement", flag);
        match occurrence.origin {
            Origin::Environment => warning.field("replacement-variable", variable_name(self.name)),
            _ => warning,
        }
    }

    /// Returns the settings with the replacement set, or the reason to leave them unchanged.
    fn mapped(
        &self,
        occurrence: &Occurrence,
        explicit: &Settings,
        settings: &Settings,
        is_valid: impl Fn(&Settings) -> bool,
    ) -> Result<Settings, &'static str> {
        const INVALID: &str = "its value is invalid";
        let is_explicit = match (self.gate, explicit.value(self.name)) {
            (Some(gate), Value::Gates(gates)) => gates.is_set(gate),
            // An empty replacement must not win: it would drop a CA, and with it client verification.
            (_, Value::Text(text)) if text.is_empty() => false,
            _ => explicit.is_set(self.name),
        };
        if is_explicit {
            return Err("its replacement is set");
        }
        let kind = occurrence.option.kind();
        kind.parse(&occurrence.text, &Value::Ignored)
            .map_err(|_| INVALID)?;
        let is_switch = matches!(occurrence.option.fate, Fate::Sets(..));
        if occurrence.text.is_empty() || (is_switch && occurrence.is_off()) {
            return Err("it is empty or false");
        }
        let mut mapped = settings.clone();
        let flag = crate::find(self.name).ok_or(INVALID)?;
        mapped
            .parse(flag, self.text, occurrence.origin)
            .map_err(|_| INVALID)?;
        if occurrence.origin != Origin::CommandLine {
            if is_valid(settings) && !is_valid(&mapped) {
                return Err("the configuration would be invalid with it");
            }
            if !self.log_directories_exist() {
                return Err("it names a path that does not exist");
            }
        }
        Ok(mapped)
    }

    /// Returns false if the option names a log file in a directory that does not exist.
    fn log_directories_exist(&self) -> bool {
        let outputs = self.text.split(',');
        let mut dirs = outputs.filter_map(|output| Path::new(output).parent());
        self.name != table::LOG_OUTPUTS.name
            || dirs.all(|dir| dir.as_os_str().is_empty() || dir.is_dir())
    }
}

fn ignored(occurrence: &Occurrence, reason: &str) -> Record {
    Record::new(Level::Warn, IGNORED)
        .field("option", occurrence.spelling())
        .field("reason", reason.to_owned())
}

/// Returns whether the member has bootstrapped, after which it never uses discovery again.
fn has_wal(settings: &Settings) -> bool {
    let dir = match settings.text(table::WAL_DIR).as_str() {
        "" => crate::build::data_dir(settings).join("member/wal"),
        dir => dir.into(),
    };
    let mut files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|end| end == "wal"))
}
