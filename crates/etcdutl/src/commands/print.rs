//! Output formats of `--write-out`.

use std::io::Write as _;

use cli::{Failure, Flag, Invocation, Table, exit};

const FORMATS: &[&str] = &["fields", "json", "protobuf", "simple", "table"];

pub(super) const WRITE_OUT: Flag<String> = Flag::text(
    "write-out",
    "simple",
    "Result format: simple, table, json, fields or protobuf",
)
.short('w')
.values(FORMATS);

/// A value of `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Fields,
    Json,
    Protobuf,
    Simple,
    Table,
}

/// One value of a result, with its name and representation in each format.
pub(super) struct OutputValue {
    /// Column heading in the `table` format.
    pub column: &'static str,
    /// Name in the `fields` format.
    pub field: &'static str,
    /// Key in the `json` format.
    pub key: &'static str,
    /// Value in the `simple` and `table` formats.
    pub text: String,
    /// Value in the `json` and `fields` formats. Strings are quoted only in JSON.
    pub value: serde_json::Value,
}

impl OutputValue {
    /// Creates a value whose text is its `Display` output.
    pub fn new(
        column: &'static str,
        field: &'static str,
        key: &'static str,
        value: impl ToString + Into<serde_json::Value>,
    ) -> Self {
        Self {
            column,
            field,
            key,
            text: value.to_string(),
            value: value.into(),
        }
    }
}

impl Format {
    pub fn from_flags(call: &Invocation) -> Result<Self, Failure> {
        match call.flags.get(&WRITE_OUT).as_str() {
            "fields" => Ok(Self::Fields),
            "json" => Ok(Self::Json),
            "protobuf" => Ok(Self::Protobuf),
            "simple" => Ok(Self::Simple),
            "table" => Ok(Self::Table),
            _ => Err(Failure::new(exit::BAD_FEATURE, "unsupported output format")),
        }
    }

    /// Prints a result.
    pub fn print<const N: usize>(
        self,
        call: &mut Invocation,
        values: [OutputValue; N],
    ) -> Result<(), Failure> {
        match self {
            Self::Fields => {
                for item in values {
                    let value = match &item.value {
                        serde_json::Value::String(text) => text.clone(),
                        other => other.to_string(),
                    };
                    writeln!(call.out, "\"{}\" : {value}", item.field)?;
                }
            }
            Self::Json => {
                let pairs = values.map(|f| format!("\"{}\":{}", f.key, f.value));
                writeln!(call.out, "{{{}}}", pairs.join(","))?;
            }
            Self::Simple => writeln!(call.out, "{}", values.map(|f| f.text).join(", "))?,
            Self::Table => {
                let headings = values.each_ref().map(|f| f.column);
                let table = Table::new(headings, [values.map(|f| f.text)]);
                call.out.write_all(table.render().as_bytes())?;
            }
            Self::Protobuf => {
                return Err(Failure::new(
                    exit::BAD_FEATURE,
                    "protobuf not supported as output format",
                ));
            }
        }
        Ok(())
    }
}
