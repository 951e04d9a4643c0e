//! Options that etcd 3.2 to 3.6 accept and 3.7 removed.
//!
//! The parsers of the command line, the environment and the file collect them as [`Occurrence`]s.
//! [`resolve`] then maps each to its replacement or ignores it, with one warning.
//!
//! etcd 3.7 starts whatever a removed variable or file key says, so one that is unsupported or invalid
//! causes only the warning. There are two exceptions: an option that decides which cluster a new
//! member joins, and a CA file, without which a port would be open.

mod resolve;
mod table;

pub(crate) use resolve::{beside_file, resolve};

use crate::flag::{file_path, variable_name};
use crate::{FileKey, Kind, Origin};

/// An option, or one value of an option, that etcd 3.7 no longer accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovedOption {
    /// Name on the command line, without dashes.
    pub name: &'static str,
    /// The removed value, if the option itself still exists.
    pub value: Option<&'static str>,
    /// How the option is treated.
    pub fate: Fate,
    file: FileKey,
}

/// How a removed option is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// This option receives its value.
    Renamed(&'static str),
    /// This feature gate receives its value.
    Gate(&'static str),
    /// Unless it is false, it sets this option to this value.
    Sets(&'static str, &'static str),
    /// It has no meaning, for this reason.
    Ignored(&'static str),
    /// Unless it is off, it asks for a missing feature. The string has the cause and the next step.
    Unsupported(&'static str),
    /// It is unsupported for a new member, and meaningless for one that has bootstrapped.
    V2Discovery,
    /// Unless it is off, it asks for a proxy in place of a member. A member that has bootstrapped
    /// ignores its variable and its file key.
    V2Proxy,
}

/// Returns all removed options.
pub fn removed_options() -> &'static [RemovedOption] {
    table::REMOVED
}

impl RemovedOption {
    /// Returns whether `text` is a removed value of this option.
    pub(crate) fn covers(&self, text: &str) -> bool {
        self.value.is_none_or(|value| value == text)
    }

    /// Returns the type of the option's value.
    pub(crate) fn kind(&self) -> Kind {
        match self.fate {
            Fate::Renamed(name) => crate::find(name).map_or(Kind::Text, |flag| flag.kind),
            Fate::Gate(_) => Kind::Bool,
            _ if matches!(
                self.name,
                "debug" | "enable-v2" | "next-cluster-version-compatible"
            ) =>
            {
                Kind::Bool
            }
            _ => Kind::Text,
        }
    }

    pub(crate) fn file_path(&self) -> Vec<&'static str> {
        file_path(self.name, self.file).unwrap_or_default()
    }
}

/// A removed option that the user has set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Occurrence {
    pub(crate) option: &'static RemovedOption,
    /// The value, in command-line syntax.
    pub(crate) text: String,
    pub(crate) origin: Origin,
}

impl Occurrence {
    /// Returns whether the value switches the option off.
    pub(crate) fn is_off(&self) -> bool {
        matches!(self.text.as_str(), "" | "off") || go_compat::parse_bool(&self.text) == Some(false)
    }

    /// Returns the error with the cause and the next step. For a flag, it begins with the line that
    /// etcd 3.7 prints.
    fn rejection(&self, advice: &str) -> String {
        if self.origin != Origin::CommandLine {
            return format!("Remove {}: {advice}.", self.spelling());
        }
        let name = self.option.name;
        let etcd_error = match self.option.value {
            None => format!("flag provided but not defined: -{name}"),
            Some(value) => {
                format!("invalid value \"{value}\" for flag -{name}: invalid value \"{value}\"")
            }
        };
        format!("{etcd_error}\nRemove --{name}: {advice}.")
    }

    /// Returns the option as the user wrote it. Values are left out unless they are the removed
    /// part, because a discovery URL is a secret.
    fn spelling(&self) -> String {
        let name = match self.origin {
            Origin::Environment => variable_name(self.option.name),
            Origin::File => self.option.file_path().join("."),
            Origin::CommandLine | Origin::Default | Origin::ReleaseFile => {
                format!("--{}", self.option.name)
            }
        };
        match self.option.value {
            Some(value) => format!("{name}={value}"),
            None => name,
        }
    }
}

/// Splits environment variables into the removed options and the rest. An empty variable is unset.
pub(crate) fn split_variables(
    variables: &[(String, String)],
) -> (Vec<Occurrence>, Vec<(String, String)>) {
    let mut removed = Vec::new();
    let mut rest = Vec::new();
    for (name, value) in variables {
        let text = crate::environment::strip_carriage_return(value);
        let found = table::REMOVED
            .iter()
            .find(|option| option.covers(text) && variable_name(option.name) == *name);
        match found {
            Some(option) if !text.is_empty() => removed.push(Occurrence {
                option,
                text: text.to_owned(),
                origin: Origin::Environment,
            }),
            _ => rest.push((name.clone(), value.clone())),
        }
    }
    (removed, rest)
}
