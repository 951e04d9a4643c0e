//! Output formats, selected with `--write-out` and `--hex`.
//!
//! This module converts responses to bytes, which a [`Buffer`] passes on as it fills. [`Printable`]
//! is implemented directly for an API message where that suffices, and otherwise for a wrapper that
//! adds the missing context.

mod auth;
mod buffer;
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
pub use buffer::Buffer;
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

impl From<UnsupportedFormat> for cli::Failure {
    fn from(error: UnsupportedFormat) -> Self {
        Self::new(cli::exit::BAD_FEATURE, error)
    }
}

/// Output options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Style {
    /// `--write-out`
    pub format: Format,
    /// `--hex`
    pub hex: bool,
}

impl Style {
    /// Adds a response to `out`. It adds nothing if the format is unsupported.
    pub fn write(
        self,
        response: &dyn Printable,
        out: &mut Buffer,
    ) -> Result<(), UnsupportedFormat> {
        let is_supported = match self.format {
            Format::Simple => {
                response.simple(&mut Lines::new(out, self.hex));
                true
            }
            Format::Fields => response.fields(&mut Fields::new(out, self.hex)),
            Format::Json => response.json(self.hex, out),
            Format::Protobuf => response.protobuf(out),
            Format::Table => response.tables(&mut Lines::new(out, false)),
        };
        if !is_supported {
            return Err(UnsupportedFormat(self.format));
        }
        if self.format == Format::Json {
            out.push("\n");
        }
        Ok(())
    }

    /// Returns the whole output for a small response.
    pub fn print(self, response: &dyn Printable) -> Result<Vec<u8>, UnsupportedFormat> {
        let mut result = Ok(());
        let printed = Buffer::collect(|out| result = self.write(response, out));
        result.map(|()| printed)
    }
}

/// A response that can be printed. A format whose method is not overridden is unsupported.
pub trait Printable {
    /// Appends the `simple` format.
    fn simple(&self, lines: &mut Lines<'_>);

    /// Appends the `fields` format. Returns `false` if it is unsupported.
    fn fields(&self, _fields: &mut Fields<'_>) -> bool {
        false
    }

    /// Appends the `json` format, without a newline. Returns `false` if it is unsupported.
    fn json(&self, _hex: bool, _out: &mut Buffer) -> bool {
        false
    }

    /// Appends the `protobuf` format. Returns `false` if it is unsupported.
    fn protobuf(&self, _out: &mut Buffer) -> bool {
        false
    }

    /// Returns the `table` format, if supported.
    fn table(&self) -> Option<cli::Table> {
        None
    }

    /// Appends the `table` format. Returns `false` if it is unsupported. A response with several
    /// tables, or with a long one, overrides this instead of [`Printable::table`].
    fn tables(&self, lines: &mut Lines<'_>) -> bool {
        let Some(table) = self.table() else {
            return false;
        };
        lines.bytes(table.render().as_bytes());
        true
    }
}

/// Implements the `json` and `protobuf` formats for a type that is itself a protobuf message.
macro_rules! as_message {
    () => {
        fn json(&self, _hex: bool, out: &mut $crate::print::Buffer) -> bool {
            $crate::print::json::Json::write(self, out);
            true
        }

        fn protobuf(&self, out: &mut $crate::print::Buffer) -> bool {
            out.message(self);
            true
        }
    };
}
pub(crate) use as_message;
