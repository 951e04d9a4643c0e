//! Flag value types.

use std::fmt;
use std::time::Duration;

use go_compat::{
    format_nanos, parse_bool, parse_duration, parse_int, parse_long_duration, parse_uint, quote,
};

use crate::csv;
use crate::flag::{DefaultValue, Spec};

/// A parsed flag value. `Display` matches Go's formatting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A boolean.
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// An unsigned integer.
    Uint(u64),
    /// A string, as raw bytes.
    Text(Vec<u8>),
    /// A list of strings.
    List(Vec<String>),
    /// A duration in nanoseconds, which can be negative.
    Duration(i64),
}

impl Value {
    /// Parses `text` into this value. A list is appended to if the flag was `given` before. The
    /// error is the bare cause.
    pub(crate) fn assign(&mut self, spec: &Spec, text: &[u8], given: bool) -> Result<(), String> {
        let string = String::from_utf8_lossy(text);
        let new = match spec.default {
            DefaultValue::Bool(_) => Self::Bool(parse_bool(&string).ok_or_else(|| {
                format!(
                    "strconv.ParseBool: parsing {}: invalid syntax",
                    quote(&string)
                )
            })?),
            DefaultValue::Int(_) => Self::Int(parse_int(&string, 0).map_err(|e| e.to_string())?),
            DefaultValue::Uint(_) => {
                Self::Uint(parse_uint(&string, 0, 64).map_err(|e| e.to_string())?)
            }
            DefaultValue::Uint32(_) => {
                Self::Uint(parse_uint(&string, 0, 32).map_err(|e| e.to_string())?)
            }
            DefaultValue::Text(_) => Self::Text(text.to_vec()),
            DefaultValue::List(_) => Self::List(csv::list(&string)?),
            DefaultValue::Duration(_) if spec.accepts_days => {
                Self::Duration(parse_long_duration(&string)?)
            }
            DefaultValue::Duration(_) => {
                Self::Duration(parse_duration(&string).map_err(|e| e.to_string())?)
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

/// A type that a [`crate::Flag`] can have.
pub trait FlagType: Sized {
    #[doc(hidden)]
    fn from_value(value: &Value) -> Option<Self>;
}

impl FlagType for bool {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Bool(on) => Some(*on),
            _ => None,
        }
    }
}

impl FlagType for i64 {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Int(number) => Some(*number),
            _ => None,
        }
    }
}

impl FlagType for u64 {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Uint(number) => Some(*number),
            _ => None,
        }
    }
}

impl FlagType for u32 {
    fn from_value(value: &Value) -> Option<Self> {
        u64::from_value(value).and_then(|number| number.try_into().ok())
    }
}

impl FlagType for String {
    fn from_value(value: &Value) -> Option<Self> {
        Vec::from_value(value).map(|bytes| crate::text(&bytes))
    }
}

impl FlagType for Vec<u8> {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Text(text) => Some(text.clone()),
            _ => None,
        }
    }
}

impl FlagType for Vec<String> {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::List(items) => Some(items.clone()),
            _ => None,
        }
    }
}

impl FlagType for Duration {
    fn from_value(value: &Value) -> Option<Self> {
        match value {
            Value::Duration(nanos) => Some(Self::from_nanos((*nanos).max(0).unsigned_abs())),
            _ => None,
        }
    }
}
