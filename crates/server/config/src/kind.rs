//! Option types and values.

use std::collections::BTreeSet;

use go_compat::{
    NumberError, NumberErrorKind, Url, parse_bool, parse_duration, parse_int, parse_uint,
    parse_url_list, quote,
};

use crate::FeatureGates;

/// The type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any string.
    Text,
    /// A boolean; `--flag` without a value means true.
    Bool,
    /// A 64-bit unsigned integer.
    Unsigned,
    /// A 32-bit unsigned integer.
    Unsigned32,
    /// A 64-bit signed integer.
    Signed,
    /// Go duration; nanoseconds in a file.
    Duration,
    /// Comma-separated URLs; an empty value keeps the default.
    Urls,
    /// Allowed origins: `*`, or comma-separated URLs.
    Origins,
    /// Comma-separated strings, sorted and deduplicated.
    TextSet,
    /// Comma-separated strings, in the given order.
    TextList,
    /// One of these strings.
    Choice(&'static [&'static str]),
    /// One of these strings; the error message quotes the invalid value.
    VerboseChoice(&'static [&'static str]),
    /// `Name=bool,…`
    Gates,
    /// An obsolete option, whose value is ignored.
    Ignored,
}

/// A parsed value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A string.
    Text(String),
    /// A boolean.
    Bool(bool),
    /// An unsigned number.
    Unsigned(u64),
    /// A signed number.
    Signed(i64),
    /// Nanoseconds. Negative values are possible and mean the same as zero.
    Duration(i64),
    /// URLs, sorted.
    Urls(Vec<Url>),
    /// A list of strings.
    Texts(Vec<String>),
    /// Feature gates.
    Gates(FeatureGates),
    /// The value of an ignored option.
    Ignored,
}

/// The variant of [`Value`] that an option holds.
pub(crate) enum Type {
    Text,
    Bool,
    Unsigned,
    Signed,
    Duration,
    Urls,
    Texts,
    Gates,
    Ignored,
}

impl Kind {
    pub(crate) const fn value_type(self) -> Type {
        match self {
            Self::Text | Self::Choice(_) | Self::VerboseChoice(_) => Type::Text,
            Self::Bool => Type::Bool,
            Self::Unsigned | Self::Unsigned32 => Type::Unsigned,
            Self::Signed => Type::Signed,
            Self::Duration => Type::Duration,
            Self::Urls => Type::Urls,
            Self::Origins | Self::TextSet | Self::TextList => Type::Texts,
            Self::Gates => Type::Gates,
            Self::Ignored => Type::Ignored,
        }
    }

    /// Returns whether `--flag` may appear without a value.
    pub(crate) fn is_boolean(self) -> bool {
        matches!(self, Self::Bool | Self::Ignored)
    }

    /// Parses a value from the command line or the environment. `current` is the option's value so
    /// far. The error is the cause that etcd reports.
    pub(crate) fn parse(self, text: &str, current: &Value) -> Result<Value, String> {
        Ok(match self {
            Self::Bool => Value::Bool(parse_bool(text).ok_or("parse error")?),
            Self::Unsigned => {
                Value::Unsigned(parse_uint(text, 0, 64).map_err(|e| short_error(&e))?)
            }
            Self::Unsigned32 => {
                Value::Unsigned(parse_uint(text, 0, 32).map_err(|e| e.to_string())?)
            }
            Self::Signed => Value::Signed(parse_int(text, 0).map_err(|e| short_error(&e))?),
            Self::Duration => {
                Value::Duration(parse_duration(text).map_err(|_| "parse error".to_owned())?)
            }
            Self::Urls if text.is_empty() => current.clone(),
            Self::Urls => Value::Urls(parse_urls(text)?),
            Self::Origins if text == "*" => Value::Texts(vec!["*".to_owned()]),
            Self::Origins => {
                Value::Texts(parse_urls(text)?.iter().map(ToString::to_string).collect())
            }
            Self::TextSet => {
                let set: BTreeSet<&str> = text.split(',').collect();
                Value::Texts(set.into_iter().map(str::to_owned).collect())
            }
            Self::TextList => Value::Texts(text.split(',').map(str::to_owned).collect()),
            Self::Choice(choices) if !choices.contains(&text) => {
                return Err("invalid value".to_owned());
            }
            Self::VerboseChoice(choices) if !choices.contains(&text) => {
                return Err(format!("invalid value {}", quote(text)));
            }
            Self::Text | Self::Choice(_) | Self::VerboseChoice(_) => Value::Text(text.to_owned()),
            Self::Gates => {
                let mut gates = match current {
                    Value::Gates(gates) => gates.clone(),
                    _ => FeatureGates::default(),
                };
                gates.set(text)?;
                Value::Gates(gates)
            }
            Self::Ignored => Value::Ignored,
        })
    }

    /// Parses a default, which may be empty even where a user's value may not.
    pub(crate) fn default_value(self, text: &str) -> Value {
        match self {
            Self::Urls if text.is_empty() => Value::Urls(Vec::new()),
            Self::TextSet | Self::TextList if text.is_empty() => Value::Texts(Vec::new()),
            Self::Unsigned if text.is_empty() => Value::Unsigned(0),
            _ => self.parse(text, &Value::Ignored).unwrap_or(Value::Ignored),
        }
    }
}

/// Formats a number error without the number, as etcd's server flags do.
fn short_error(error: &NumberError) -> String {
    match error.fault {
        NumberErrorKind::Syntax => "parse error".to_owned(),
        NumberErrorKind::Range => error.fault.to_string(),
    }
}

fn parse_urls(text: &str) -> Result<Vec<Url>, String> {
    let parse = |text: &str| parse_url_list(text.split(',')).map_err(|e| e.to_string());
    let mut urls = logging::parse_hiding_userinfo(text, parse, std::convert::identity)?;
    urls.dedup_by_key(|url| url.to_string());
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_sorted_and_deduplicated_but_lists_are_not() {
        let none = Value::Ignored;
        let texts = |items: &[&str]| Value::Texts(items.iter().map(|&i| i.to_owned()).collect());
        assert_eq!(Kind::TextSet.parse("b,a,b", &none), Ok(texts(&["a", "b"])));
        assert_eq!(
            Kind::TextList.parse("b,a,b", &none),
            Ok(texts(&["b", "a", "b"]))
        );
        assert_eq!(Kind::TextSet.parse("", &none), Ok(texts(&[""])));
        assert_eq!(Kind::TextSet.default_value(""), texts(&[]));
        let Ok(Value::Urls(urls)) = Kind::Urls.parse("http://b:1, http://a:1,http://b:1", &none)
        else {
            panic!("URLs");
        };
        assert_eq!(urls.len(), 2);
        assert_eq!(
            Kind::Urls.parse("", &Value::Urls(urls.clone())),
            Ok(Value::Urls(urls))
        );
    }
}
