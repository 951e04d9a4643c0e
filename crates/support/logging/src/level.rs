//! Log levels.

use std::fmt;
use std::str::FromStr;

/// The severity of a log line. A filter passes its own level and all higher ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Level {
    /// Detail for developers.
    Debug,
    /// Normal operation.
    Info,
    /// A problem that needs attention, but not urgently.
    Warn,
    /// An operation failed.
    Error,
    /// A condition that should never occur.
    DPanic,
    /// The process exits with code 2.
    Panic,
    /// The process exits with code 1.
    Fatal,
}

impl Level {
    pub(crate) const ALL: [Self; 7] = [
        Self::Debug,
        Self::Info,
        Self::Warn,
        Self::Error,
        Self::DPanic,
        Self::Panic,
        Self::Fatal,
    ];

    /// Returns the name used in flags and log lines.
    pub fn name(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
            Self::DPanic => "dpanic",
            Self::Panic => "panic",
            Self::Fatal => "fatal",
        }
    }

    /// Returns the level with this discriminant, or `Info` if it is out of range.
    pub(crate) fn from_index(index: u8) -> Self {
        Self::ALL
            .get(usize::from(index))
            .copied()
            .unwrap_or(Self::Info)
    }

    /// Converts a `tracing` level. `TRACE` has no equivalent and is never logged.
    pub(crate) fn from_tracing(level: tracing::Level) -> Option<Self> {
        match level {
            tracing::Level::ERROR => Some(Self::Error),
            tracing::Level::WARN => Some(Self::Warn),
            tracing::Level::INFO => Some(Self::Info),
            tracing::Level::DEBUG => Some(Self::Debug),
            _ => None,
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The string is not a level name. `Display` gives etcd's message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unrecognized level: {}", go_compat::quote(.0))]
pub struct UnknownLevel(pub(crate) String);

impl FromStr for Level {
    type Err = UnknownLevel;

    /// Parses a name in all lower or all upper case. An empty string means `info`.
    fn from_str(text: &str) -> Result<Self, UnknownLevel> {
        if text.is_empty() {
            return Ok(Self::Info);
        }
        let same = |level: &Self| text == level.name() || text == level.name().to_uppercase();
        Self::ALL
            .into_iter()
            .find(same)
            .ok_or_else(|| UnknownLevel(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_in_both_cases() {
        for level in Level::ALL {
            assert_eq!(level.name().parse(), Ok(level));
            assert_eq!(level.name().to_uppercase().parse(), Ok(level));
            assert_eq!(Level::from_index(level as u8), level);
        }
        assert_eq!("".parse(), Ok(Level::Info));
        let error = "Foo".parse::<Level>().unwrap_err();
        assert_eq!(error.to_string(), "unrecognized level: \"Foo\"");
        assert!(Level::Warn > Level::Info && Level::Fatal > Level::Panic);
    }
}
