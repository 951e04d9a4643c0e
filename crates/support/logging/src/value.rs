//! Log field values.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

pub use go_compat::Hex;

/// Prefix that marks a formatted [`Json`] value, so that the subscriber emits it as raw JSON. It is
/// a control character that no other logged string starts with.
pub(crate) const JSON_PREFIX: char = '\u{1}';

/// A structured log field: a list, map or struct.
///
/// `tracing` fields can carry only primitives and strings. A value wrapped in `Json` and recorded
/// with `%` or `?` appears as real JSON in the log line:
///
/// ```
/// let urls = ["http://a:1", "http://b:2"];
/// tracing::info!("listen-peer-urls" = %logging::Json(&urls), "configuring peer listeners");
/// // … "msg":"configuring peer listeners","listen-peer-urls":["http://a:1","http://b:2"]}
/// ```
///
/// A value that cannot be serialized, such as a map with non-string keys, is logged as `null`.
#[derive(Clone, Copy)]
pub struct Json<T>(pub T);

impl<T: Serialize> fmt::Display for Json<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = serde_json::to_string(&self.0).unwrap_or_else(|_| "null".to_owned());
        // Only this crate's subscriber knows the prefix.
        if crate::is_installed() {
            write!(f, "{JSON_PREFIX}")?;
        }
        f.write_str(&text)
    }
}

impl<T: Serialize> fmt::Debug for Json<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The value of a field of a [`crate::Record`].
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A string. Durations and IDs are also logged as strings.
    Text(String),
    /// An unsigned number.
    Unsigned(u64),
    /// A signed number.
    Signed(i64),
    /// A floating-point number.
    Float(f64),
    /// A boolean.
    Bool(bool),
    /// Already serialized JSON.
    Json(String),
}

impl Value {
    /// Serializes a list, map or struct.
    pub fn json(value: &impl Serialize) -> Self {
        Self::Json(serde_json::to_string(value).unwrap_or_else(|_| "null".to_owned()))
    }

    /// Converts the `Display` or `Debug` output of a `tracing` field.
    pub(crate) fn from_recorded(text: String) -> Self {
        match text.strip_prefix(JSON_PREFIX) {
            Some(json) => Self::Json(json.to_owned()),
            None => Self::Text(text),
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::Unsigned(number)
    }
}

impl From<u32> for Value {
    fn from(number: u32) -> Self {
        Self::Unsigned(number.into())
    }
}

impl From<usize> for Value {
    fn from(number: usize) -> Self {
        Self::Unsigned(number as u64)
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Signed(number)
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Self {
        Self::Bool(flag)
    }
}

impl From<Duration> for Value {
    fn from(duration: Duration) -> Self {
        Self::Text(go_compat::GoDuration(duration).to_string())
    }
}

impl From<Hex> for Value {
    fn from(id: Hex) -> Self {
        Self::Text(id.to_string())
    }
}
