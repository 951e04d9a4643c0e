//! The reader of the YAML files that Stele defines: the auth file and the prefix limits.
//!
//! People write these files in any editor, or render them from templates. The reader therefore
//! accepts every encoding that a byte order mark announces, and lets its callers tell a field that
//! was left out from one whose value is missing. The server's configuration file follows etcd's
//! rules instead, and is not read here.

use std::io::{self, Read};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
pub use serde_saphyr::Spanned;
use serde_saphyr::UserMessageFormatter;

/// A problem at one line of a file. It quotes no more of the file than a name, because a password
/// may have been written there by mistake.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct Error {
    /// The number of the line, from 1.
    pub line: u64,
    /// What is wrong there.
    pub problem: String,
}

/// Reads all of `input`, and fails with [`io::ErrorKind::FileTooLarge`] beyond `max_bytes`.
pub fn read(input: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if input.take(max_bytes + 1).read_to_end(&mut content)? as u64 > max_bytes {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(content)
}

/// The content of a text file, without its byte order mark.
#[derive(Clone, PartialEq, Eq)]
pub struct Text(String);

impl Text {
    /// Decodes UTF-8, or UTF-16 that begins with a byte order mark.
    pub fn decode(content: &[u8]) -> Result<Self, Error> {
        let decoded = go_compat::decode_bom(content);
        let text = str::from_utf8(&decoded).map_err(|error| {
            let lines = decoded[..error.valid_up_to()].split(|byte| *byte == b'\n');
            Error {
                line: lines.count() as u64,
                problem: "invalid UTF-8".to_owned(),
            }
        })?;
        Ok(Self(text.to_owned()))
    }

    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Parses the text as one YAML or JSON document.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let options = serde_saphyr::options! {
            with_snippet: false,
            reject_unsupported_tags: true,
            // Many entries may share one anchor. The absolute limits on aliases still apply.
            budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        };
        serde_saphyr::from_str_with_options(&self.0, options).map_err(|error| {
            let message = error.render_with_formatter(&UserMessageFormatter);
            let problem = message
                .rsplit_once(" at line ")
                .map_or(&*message, |it| it.0);
            // Without a space after its colon, a value is part of the field's name.
            let problem = match problem.split_once(':') {
                Some((start, _)) if start.starts_with("unknown field") => {
                    format!("{start}:...`; a colon needs a space after it")
                }
                _ => problem.to_owned(),
            };
            let line = error.location().map_or(1, |at| at.line());
            Error { line, problem }
        })
    }

    /// Returns whether a value of this text is written as `""` or `''`. A bare `!`, `|` or `>` is
    /// an empty string too, but its author did not mean the prefix of all keys.
    pub fn is_empty_quotes(&self, value: &Spanned<String>) -> bool {
        let offset = value.defined.span().byte_offset();
        let rest = offset.and_then(|offset| self.0.get(usize::try_from(offset).ok()?..));
        rest.is_some_and(|rest| rest.starts_with("\"\"") || rest.starts_with("''"))
    }
}

/// An optional field, which needs `#[serde(default)]`.
///
/// `Option` takes `name:` without a value for a field that is left out. That is usually a mistake,
/// such as a template's unset variable, and must not silently change what the file means.
#[derive(Default)]
pub enum Field<T> {
    /// The field is left out.
    #[default]
    Absent,
    /// The field has no value, or `null`.
    Blank,
    /// The field has this value.
    Set(T),
}

impl<T> Field<T> {
    /// Returns the value, if there is one.
    pub const fn value(&self) -> Option<&T> {
        match self {
            Self::Set(value) => Some(value),
            Self::Absent | Self::Blank => None,
        }
    }

    /// Returns whether the field is present without a value.
    pub const fn is_blank(&self) -> bool {
        matches!(self, Self::Blank)
    }
}

/// Fails if a field has no value. Each pair is the name of a field and its [`Field::is_blank`].
pub fn reject_blanks(fields: &[(&str, bool)]) -> Result<(), String> {
    match fields.iter().find(|(_, is_blank)| *is_blank) {
        Some((name, _)) => Err(format!(
            "{name} has no value; set one, or leave the field out"
        )),
        None => Ok(()),
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Field<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Option::deserialize(deserializer)?.map_or(Self::Blank, Self::Set))
    }
}
