//! Parsed request header fields.
//!
//! A field is parsed once, when it enters the connection's dynamic table. Every request that
//! references it shares the result.

use bytes::Bytes;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderName, HeaderValue, Method};

/// Per-field overhead in table and header list sizes (RFC 7541, section 4.1).
const FIELD_OVERHEAD_BYTES: usize = 32;

/// The name of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Method,
    Scheme,
    Path,
    Authority,
    /// `:status`, or another pseudo-header that is not allowed in requests.
    UnknownPseudo,
    Header(HeaderName),
    /// An invalid name, for example one with upper case letters or spaces.
    Invalid,
}

impl Name {
    pub fn parse(name: &[u8]) -> Self {
        match name {
            b":method" => Self::Method,
            b":scheme" => Self::Scheme,
            b":path" => Self::Path,
            b":authority" => Self::Authority,
            [b':', ..] => Self::UnknownPseudo,
            _ if name.iter().any(u8::is_ascii_uppercase) => Self::Invalid,
            _ => HeaderName::from_bytes(name).map_or(Self::Invalid, Self::Header),
        }
    }
}

/// The parsed value of a field.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    Method(Method),
    Scheme(Option<Scheme>),
    Path(PathAndQuery, Option<Target>),
    /// The parsed authority, if it is valid, and the raw value. Clients send their dial target
    /// verbatim, such as `#initially=[https://host:2379]`.
    Authority(Option<Authority>, HeaderValue),
    Header(HeaderName, HeaderValue),
    /// An invalid field, which makes its request malformed.
    Invalid,
}

/// A parsed field and its sizes.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub name: Name,
    pub value: Value,
    /// Length of the name in bytes.
    pub name_length: usize,
    /// The size that counts toward the table limit.
    pub size: usize,
}

impl Field {
    /// Parses a value.
    pub fn new(name: Name, name_length: usize, value: Bytes) -> Self {
        let size = name_length + value.len() + FIELD_OVERHEAD_BYTES;
        let value = match &name {
            Name::Method => Method::from_bytes(&value).map_or(Value::Invalid, Value::Method),
            Name::Scheme => Value::Scheme(Scheme::try_from(&*value).ok()),
            Name::Path => path(value),
            Name::Authority => authority(value),
            Name::Header(name) => HeaderValue::from_maybe_shared(value)
                .map_or(Value::Invalid, |value| Value::Header(name.clone(), value)),
            Name::UnknownPseudo | Name::Invalid => Value::Invalid,
        };
        Self {
            name,
            value,
            name_length,
            size,
        }
    }
}

/// The raw `:path` of a request, attached as an extension if it is not a valid URL path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target(pub Bytes);

/// Parses `:path`. Like Go's servers, accepts any value.
fn path(value: Bytes) -> Value {
    let rooted = value.starts_with(b"/");
    if rooted && let Ok(path) = PathAndQuery::from_maybe_shared(value.clone()) {
        return Value::Path(path, None);
    }
    let escaped = rooted.then(|| PathAndQuery::try_from(escape(&value)).ok());
    let path = escaped.flatten();
    let path = path.unwrap_or_else(|| PathAndQuery::from_static("/"));
    Value::Path(path, Some(Target(value)))
}

/// Percent-encodes the bytes that are not allowed in a path or query.
fn escape(text: &[u8]) -> Vec<u8> {
    let plain = |byte: u8| byte.is_ascii_graphic() && !b"\"<>\\^`{|}#".contains(&byte);
    let mut out = Vec::with_capacity(text.len() + 16);
    for &byte in text {
        if plain(byte) {
            out.push(byte);
        } else {
            let half = |half: u8| b"0123456789ABCDEF"[usize::from(half)];
            out.extend([b'%', half(byte >> 4), half(byte & 15)]);
        }
    }
    out
}

fn authority(value: Bytes) -> Value {
    let parsed = Authority::from_maybe_shared(value.clone()).ok();
    HeaderValue::from_maybe_shared(value)
        .map_or(Value::Invalid, |text| Value::Authority(parsed, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(name: &str, value: &'static str) -> Value {
        Field::new(
            Name::parse(name.as_bytes()),
            name.len(),
            Bytes::from_static(value.as_bytes()),
        )
        .value
    }

    #[test]
    fn invalid_authority_keeps_its_raw_value() {
        for target in ["#initially=[https://host:2379]", "/tmp/x.sock", ""] {
            match field(":authority", target) {
                Value::Authority(None, text) => assert_eq!(text, target),
                other => panic!("{target}: {other:?}"),
            }
        }
        assert!(matches!(
            field(":authority", "localhost:2379"),
            Value::Authority(Some(_), _)
        ));
    }

    #[test]
    fn paths_with_unusual_characters_are_escaped() {
        for (raw, expected) in [
            ("/health?exclude=\"a b\"", "/health?exclude=%22a%20b%22"),
            ("health", "/"),
            ("", "/"),
        ] {
            let Value::Path(path, Some(Target(text))) = field(":path", raw) else {
                panic!("the path was rejected");
            };
            assert_eq!((path.as_str(), &*text), (expected, raw.as_bytes()));
        }
        let Value::Path(path, None) = field(":path", "/a?b=c") else {
            panic!("the path was rejected");
        };
        assert_eq!(path, "/a?b=c");
    }

    #[test]
    fn names_are_lower_case() {
        assert_eq!(Name::parse(b"Te"), Name::Invalid);
        assert_eq!(Name::parse(b"a b"), Name::Invalid);
        assert_eq!(Name::parse(b""), Name::Invalid);
        assert_eq!(Name::parse(b":status"), Name::UnknownPseudo);
        assert_eq!(Name::parse(b"te"), Name::Header(http::header::TE));
    }
}
