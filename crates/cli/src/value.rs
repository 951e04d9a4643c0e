//! Types of flags and their values.

use std::fmt;
use std::time::Duration;

use gotext::{format_nanos, parse_bool, parse_duration, parse_int, parse_uint, quote};

use crate::csv;
use crate::flag::Preset;

/// A parsed value of a flag. `Display` is how Go prints it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Yes or no.
    Bool(bool),
    /// A signed number.
    Int(i64),
    /// An unsigned number.
    Uint(u64),
    /// A text; any bytes.
    Text(Vec<u8>),
    /// Texts.
    List(Vec<String>),
    /// Nanoseconds; a user can give less than none.
    Duration(i64),
}

impl Value {
    /// Takes `text` as the value; a list grows when it was `given` before. The error is the cause alone.
    pub(crate) fn take(&mut self, preset: Preset, text: &[u8], given: bool) -> Result<(), String> {
        let words = String::from_utf8_lossy(text);
        let new = match preset {
            Preset::Bool(_) => Self::Bool(parse_bool(&words).ok_or_else(|| {
                format!(
                    "strconv.ParseBool: parsing {}: invalid syntax",
                    quote(&words)
                )
            })?),
            Preset::Int(_) => Self::Int(parse_int(&words, 0).map_err(|e| e.to_string())?),
            Preset::Uint(_) => Self::Uint(parse_uint(&words, 0, 64).map_err(|e| e.to_string())?),
            Preset::Uint32(_) => Self::Uint(parse_uint(&words, 0, 32).map_err(|e| e.to_string())?),
            Preset::Text(_) => Self::Text(text.to_vec()),
            Preset::List(_) => Self::List(csv::list(&words)?),
            Preset::Duration(_) => {
                Self::Duration(parse_duration(&words).map_err(|e| e.to_string())?)
            }
        };
        match (self, new) {
            (Self::List(items), Self::List(more)) if given => items.extend(more),
            (value, new) => *value = new,
        }
        Ok(())
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(on) => write!(f, "{on}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Uint(number) => write!(f, "{number}"),
            Self::Text(text) => f.write_str(&String::from_utf8_lossy(text)),
            Self::List(items) => write!(f, "[{}]", csv::line(items)),
            Self::Duration(nanos) => f.write_str(&format_nanos(*nanos)),
        }
    }
}

/// What a [`crate::Flag`] can be of.
pub trait FlagType: Sized {
    #[doc(hidden)]
    fn of(value: &Value) -> Option<Self>;
}

impl FlagType for bool {
    fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Bool(on) => Some(*on),
            _ => None,
        }
    }
}

impl FlagType for i64 {
    fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Int(number) => Some(*number),
            _ => None,
        }
    }
}

impl FlagType for u64 {
    fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Uint(number) => Some(*number),
            _ => None,
        }
    }
}

impl FlagType for u32 {
    fn of(value: &Value) -> Option<Self> {
        u64::of(value).and_then(|number| number.try_into().ok())
    }
}

impl FlagType for String {
    fn of(value: &Value) -> Option<Self> {
        Vec::of(value).map(|bytes| crate::text(&bytes))
    }
}

impl FlagType for Vec<u8> {
    fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Text(text) => Some(text.clone()),
            _ => None,
        }
    }
}

impl FlagType for Vec<String> {
    fn of(value: &Value) -> Option<Self> {
        match value {
            Value::List(items) => Some(items.clone()),
            _ => None,
        }
    }
}

impl FlagType for Duration {
    fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Duration(nanos) => Some(Self::from_nanos((*nanos).max(0).unsigned_abs())),
            _ => None,
        }
    }
}
