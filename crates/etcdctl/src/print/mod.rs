//! Output formats, selected with `--write-out` and `--hex`.
//!
//! This module only converts responses to bytes and does no I/O. [`Printable`] is implemented
//! directly for an API message where that suffices, and otherwise for a wrapper that adds the
//! missing context.

mod auth;
mod columns;
mod decoded;
mod diff;
mod endpoint;
mod fields;
mod json;
mod kv;
mod lease;
mod lines;
mod maintenance;
mod member;
#[cfg(test)]
mod tests;
mod top;
mod usage;

use std::fmt;

pub use auth::{RoleInfo, UserInfo, permission_revoked};
pub(crate) use columns::{printable, write as write_columns};
pub use decoded::{Decoded, as_pair};
pub use diff::{DiffReport, DiffSummary, Difference, Holding};
pub use endpoint::{EndpointHash, EndpointHealth, EndpointStatus};
pub use fields::Fields;
pub use json::{Json, JsonFields, Object};
pub use kv::ValuesOnly;
pub use lease::{LeaseId, LeaseTimeToLive};
pub use lines::Lines;
pub use maintenance::{Acknowledged, Downgraded, LeaderMoved};
pub use member::MemberChanged;
pub use top::{EndpointTop, TopOrder};
pub use usage::{PrefixUsage, UsageLevel};

/// A value of `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Plain text, for people and for most scripts.
    Simple,
    /// One `"Name" : value` per line.
    Fields,
    /// One JSON object or array on a single line.
    Json,
    /// The raw protobuf encoding.
    Protobuf,
    /// A table with borders.
    Table,
}

impl Format {
    /// All formats with their names.
    pub const ALL: [(&'static str, Self); 5] = [
        ("fields", Self::Fields),
        ("json", Self::Json),
        ("protobuf", Self::Protobuf),
        ("simple", Self::Simple),
        ("table", Self::Table),
    ];

    /// Returns the format with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        let found = Self::ALL.iter().find(|(known, _)| *known == name);
        found.map(|(_, format)| *format)
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = Self::ALL.iter().find(|(_, format)| format == self);
        f.write_str(known.map_or("", |(name, _)| name))
    }
}

/// The error for a response that cannot be printed in the selected format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsupportedFormat(pub Format);

impl fmt::Display for UnsupportedFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} not supported as output format", self.0)
    }
}

impl std::error::Error for UnsupportedFormat {}

/// Output options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Style {
    /// `--write-out`
    pub format: Format,
    /// `--hex`
    pub hex: bool,
}

impl Style {
    /// Returns the bytes to write to standard output.
    pub fn print(self, response: &dyn Printable) -> Result<Vec<u8>, UnsupportedFormat> {
        let printed = match self.format {
            Format::Simple => {
                let mut lines = Lines::new(self.hex);
                response.simple(&mut lines);
                Some(lines.out)
            }
            Format::Fields => {
                let mut fields = Fields::new(self.hex);
                response.fields(&mut fields).then_some(fields.out)
            }
            Format::Json => {
                let mut text = String::new();
                response.json(self.hex, &mut text).then(|| {
                    text.push('\n');
                    text.into_bytes()
                })
            }
            Format::Protobuf => response.protobuf(),
            Format::Table => response.tables(),
        };
        printed.ok_or(UnsupportedFormat(self.format))
    }
}

/// A response that can be printed. A format whose method is not overridden is unsupported.
pub trait Printable {
    /// Appends the `simple` format.
    fn simple(&self, lines: &mut Lines);

    /// Appends the `fields` format. Returns `false` if it is unsupported.
    fn fields(&self, _fields: &mut Fields) -> bool {
        false
    }

    /// Appends the `json` format, without a newline. Returns `false` if it is unsupported.
    fn json(&self, _hex: bool, _out: &mut String) -> bool {
        false
    }

    /// Returns the `protobuf` format, if supported.
    fn protobuf(&self) -> Option<Vec<u8>> {
        None
    }

    /// Returns the `table` format, if supported.
    fn table(&self) -> Option<cli::Table> {
        None
    }

    /// Renders the `table` format. A response with several tables overrides this instead of
    /// [`Printable::table`].
    fn tables(&self) -> Option<Vec<u8>> {
        self.table().map(|table| table.render().into_bytes())
    }
}

/// Implements the `json` and `protobuf` formats for a type that is itself a protobuf message.
macro_rules! as_message {
    () => {
        fn json(&self, _hex: bool, out: &mut String) -> bool {
            $crate::print::json::Json::write(self, out);
            true
        }

        fn protobuf(&self) -> Option<Vec<u8>> {
            Some(prost::Message::encode_to_vec(self))
        }
    };
}
pub(crate) use as_message;
