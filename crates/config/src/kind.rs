//! Types of options and their values.

use std::collections::BTreeSet;

use gotext::{
    NumberError, NumberFault, Url, parse_bool, parse_duration, parse_int, parse_uint,
    parse_url_list, quote,
};

use crate::FeatureGates;

/// Which values a flag takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// Yes or no; `--flag` alone means yes.
    Bool,
    /// Unsigned number of 64 bits.
    Unsigned,
    /// Unsigned number of 32 bits.
    Unsigned32,
    /// Signed number of 64 bits.
    Signed,
    /// Go duration; nanoseconds in a file.
    Duration,
    /// URLs separated by commas; an empty value leaves the default.
    Urls,
    /// `*`, or URLs separated by commas: allowed origins.
    Origins,
    /// Texts separated by commas; sorted, duplicates dropped.
    TextSet,
    /// Texts separated by commas, in their order.
    TextList,
    /// One of these texts.
    Choice(&'static [&'static str]),
    /// One of these texts; the error repeats the value.
    LoudChoice(&'static [&'static str]),
    /// `Name=bool,…`
    Gates,
    /// Anything: an option of the past.
    Ignored,
}

/// A parsed value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A text.
    Text(String),
    /// Yes or no.
    Bool(bool),
    /// An unsigned number.
    Unsigned(u64),
    /// A signed number.
    Signed(i64),
    /// Nanoseconds; negative values are possible and mean what zero means.
    Duration(i64),
    /// URLs, sorted.
    Urls(Vec<Url>),
    /// Texts.
    Texts(Vec<String>),
    /// Feature gates.
    Gates(FeatureGates),
    /// Nothing worth keeping.
    Ignored,
}

impl Kind {
    /// Reads a value as the command line and the environment write it. `current` is the value so
    /// far. The error is the cause etcd gives.
    pub(crate) fn parse(self, text: &str, current: &Value) -> Result<Value, String> {
        Ok(match self {
            Self::Bool => Value::Bool(parse_bool(text).ok_or("parse error")?),
            Self::Unsigned => Value::Unsigned(parse_uint(text, 0, 64).map_err(|e| short(&e))?),
            Self::Unsigned32 => {
                Value::Unsigned(parse_uint(text, 0, 32).map_err(|e| e.to_string())?)
            }
            Self::Signed => Value::Signed(parse_int(text, 0).map_err(|e| short(&e))?),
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
            Self::LoudChoice(choices) if !choices.contains(&text) => {
                return Err(format!("invalid value {}", quote(text)));
            }
            Self::Text | Self::Choice(_) | Self::LoudChoice(_) => Value::Text(text.to_owned()),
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

    /// The value of a default, which may be empty where a value given by a user may not.
    pub(crate) fn default_value(self, text: &str) -> Value {
        match self {
            Self::Urls if text.is_empty() => Value::Urls(Vec::new()),
            Self::TextSet | Self::TextList if text.is_empty() => Value::Texts(Vec::new()),
            Self::Unsigned if text.is_empty() => Value::Unsigned(0),
            _ => self.parse(text, &Value::Ignored).unwrap_or(Value::Ignored),
        }
    }
}

/// The flags of the server do not repeat the number.
fn short(error: &NumberError) -> String {
    match error.fault {
        NumberFault::Syntax => "parse error".to_owned(),
        NumberFault::Range => error.fault.to_string(),
    }
}

fn parse_urls(text: &str) -> Result<Vec<Url>, String> {
    let mut urls = parse_url_list(text.split(',')).map_err(|e| e.to_string())?;
    urls.dedup_by_key(|url| url.to_string());
    Ok(urls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_keep_or_lose_order_and_duplicates() {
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
