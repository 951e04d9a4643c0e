//! Lossless JSON parser that preserves field order and the spelling of values.

use std::fmt;

/// A compact JSON document (no whitespace between tokens), as Go writes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Document {
    /// An object's fields, in their original order.
    Object(Vec<(String, Self)>),
    /// An array.
    Array(Vec<Self>),
    /// A string with its quotes, a number, a boolean or `null`.
    Scalar(String),
}

impl Document {
    /// Parses `text`, which must consist of exactly one object or array.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (document, rest) = value(text)?;
        (rest.is_empty() && !matches!(document, Self::Scalar(_))).then_some(document)
    }

    /// Creates a JSON string from text that needs no escaping.
    pub(super) fn string(string: &str) -> Self {
        Self::Scalar(format!("\"{string}\""))
    }
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |at| if at == 0 { "" } else { "," };
        match self {
            Self::Object(members) => {
                f.write_str("{")?;
                for (at, (name, value)) in members.iter().enumerate() {
                    write!(f, "{}\"{name}\":{value}", comma(at))?;
                }
                f.write_str("}")
            }
            Self::Array(items) => {
                f.write_str("[")?;
                for (at, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", comma(at))?;
                }
                f.write_str("]")
            }
            Self::Scalar(text) => f.write_str(text),
        }
    }
}

/// Parses one value and returns it with the remaining input.
fn value(text: &str) -> Option<(Document, &str)> {
    if let Some(rest) = text.strip_prefix('{') {
        let (members, rest) = items(rest, '}', member)?;
        return Some((Document::Object(members), rest));
    }
    if let Some(rest) = text.strip_prefix('[') {
        let (items, rest) = items(rest, ']', value)?;
        return Some((Document::Array(items), rest));
    }
    let end = if text.starts_with('"') {
        closing_quote(text)? + 1
    } else {
        text.find([',', '}', ']']).filter(|end| *end > 0)?
    };
    let (plain, rest) = text.split_at(end);
    Some((Document::Scalar(plain.to_owned()), rest))
}

fn member(text: &str) -> Option<((String, Document), &str)> {
    let end = closing_quote(text)?;
    let (value, rest) = value(text[end + 1..].strip_prefix(':')?)?;
    Some(((text[1..end].to_owned(), value), rest))
}

fn items<T>(
    mut text: &str,
    end: char,
    parse_item: fn(&str) -> Option<(T, &str)>,
) -> Option<(Vec<T>, &str)> {
    let mut items = Vec::new();
    if let Some(rest) = text.strip_prefix(end) {
        return Some((items, rest));
    }
    loop {
        let (item, rest) = parse_item(text)?;
        items.push(item);
        match rest.strip_prefix(',') {
            Some(next) => text = next,
            None => return Some((items, rest.strip_prefix(end)?)),
        }
    }
}

/// Returns the position of the quote that closes the string at the start of `text`.
fn closing_quote(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    let inner = text.strip_prefix('"')?.bytes();
    let end = inner.into_iter().position(|byte| {
        let is_closing = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_closing
    })?;
    Some(end + 1)
}

#[cfg(test)]
mod tests {
    use super::Document;

    #[test]
    fn round_trips_documents() {
        for text in [
            r#"{"b":[1,-2,{"x":null}],"a":"q\"\\","c":{},"d":[]}"#,
            r#"[{"endpoint":"127.0.0.1:1","took":"1ms"}]"#,
        ] {
            assert_eq!(Document::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "{", "{\"a\":}", "{\"a\":1}x", "1", "{\"a\": 1", "[,]"] {
            assert_eq!(Document::parse(text), None, "{text}");
        }
    }
}
