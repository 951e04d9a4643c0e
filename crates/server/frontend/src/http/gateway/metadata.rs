//! Conversion of HTTP request headers to gRPC metadata.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use tonic::{Code, Status};

/// Headers with this prefix become metadata under the rest of their name.
const PREFIX: &str = "grpc-metadata-";
/// Marks a call as coming from the gateway, which stops a certificate's common name from being used
/// as the user.
const GATEWAY_MARKER: HeaderName = HeaderName::from_static("grpcgateway-accept");

/// The metadata and timeout taken from a request's headers.
#[derive(Debug, Default)]
pub(super) struct Metadata {
    /// The gRPC metadata.
    pub headers: HeaderMap,
    /// The client's timeout.
    pub timeout: Option<Duration>,
}

impl Metadata {
    /// Parses the request headers.
    pub fn from_headers(headers: &HeaderMap) -> Result<Self, Status> {
        let timeout = headers.get("grpc-timeout").map(timeout).transpose()?;
        let mut metadata = HeaderMap::new();
        for (name, value) in headers {
            if name == header::AUTHORIZATION {
                metadata.append(header::AUTHORIZATION, value.clone());
            }
            let Some(key) = name.as_str().strip_prefix(PREFIX) else {
                continue;
            };
            if key.is_empty() {
                let text = "there is an empty key in the header";
                return Err(Status::new(Code::Internal, text));
            }
            let value = match binary(key, value)? {
                Some(value) => value,
                None if is_text(value) => value.clone(),
                None => continue,
            };
            if let Ok(key) = HeaderName::try_from(key) {
                metadata.append(key, value);
            }
        }
        metadata.insert(GATEWAY_MARKER, HeaderValue::from_static(""));
        Ok(Self {
            headers: metadata,
            timeout,
        })
    }
}

fn is_text(value: &HeaderValue) -> bool {
    value
        .as_bytes()
        .iter()
        .all(|byte| (b' '..=b'~').contains(byte))
}

/// Validates the Base64 value of a key that ends in `-bin`; returns `None` for other keys. Such
/// keys are never read, but invalid values must still be rejected.
fn binary(key: &str, value: &HeaderValue) -> Result<Option<HeaderValue>, Status> {
    if !key.ends_with("-bin") {
        return Ok(None);
    }
    let text = value.as_bytes();
    let engine = if text.len().is_multiple_of(4) {
        &STANDARD
    } else {
        &STANDARD_NO_PAD
    };
    match engine.decode(text) {
        Ok(_) => Ok(Some(value.clone())),
        Err(error) => {
            use base64::DecodeError as E;
            let at = match error {
                E::InvalidByte(at, _) | E::InvalidLastSymbol { offset: at, .. } => at,
                E::InvalidLength(_) | E::InvalidPadding => text.len(),
            };
            let name = canonical(&format!("{PREFIX}{key}"));
            let text =
                format!("invalid binary header {name}: illegal base64 data at input byte {at}");
            Err(Status::new(Code::InvalidArgument, text))
        }
    }
}

/// Returns a header name in Go's canonical form, with each word capitalized.
fn canonical(name: &str) -> String {
    let word = |word: &str| {
        let (first, rest) = word.split_at(word.len().min(1));
        format!("{}{rest}", first.to_ascii_uppercase())
    };
    name.split('-').map(word).collect::<Vec<_>>().join("-")
}

/// Parses `Grpc-Timeout`: digits and a unit.
fn timeout(value: &HeaderValue) -> Result<Duration, Status> {
    let text = String::from_utf8_lossy(value.as_bytes());
    parse_timeout(&text).ok_or_else(|| {
        let text = format!("invalid grpc-timeout: {text}");
        Status::new(Code::InvalidArgument, text)
    })
}

/// Parses a timeout value. A negative timeout has already expired.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: i64 = digits.parse().ok()?;
    let count = u64::try_from(count).unwrap_or(0);
    let timeout = match unit {
        "H" => Duration::from_secs(count.saturating_mul(3600)),
        "M" => Duration::from_secs(count.saturating_mul(60)),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    };
    Some(timeout.min(go_compat::MAX_DURATION))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Request headers and the expected error message.
    type RejectionCase = (&'static [(&'static str, &'static [u8])], &'static str);

    fn metadata(fields: &[(&'static str, &[u8])]) -> Result<Metadata, Status> {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(*name, HeaderValue::from_bytes(value).unwrap());
        }
        Metadata::from_headers(&headers)
    }

    #[test]
    fn tokens_and_prefixed_headers_become_metadata() {
        let parsed = metadata(&[
            ("authorization", b"Bearer x"),
            ("grpc-metadata-hasleader", b"true"),
            ("grpc-metadata-odd", b"\xff"),
            ("grpc-metadata-a-bin", b"aGFsbG8"),
            ("token", b"not this one"),
            ("accept", b"*/*"),
        ])
        .unwrap();
        assert_eq!(parsed.headers["authorization"], "Bearer x");
        assert_eq!(parsed.headers["hasleader"], "true");
        assert_eq!(parsed.headers["grpcgateway-accept"], "");
        assert_eq!(parsed.headers.len(), 4, "{:?}", parsed.headers);
        assert_eq!(parsed.timeout, None);
    }

    /// The expected messages are those of etcd 3.7.3.
    #[test]
    fn rejects_bad_headers_like_grpc_gateway() {
        let cases: [RejectionCase; 4] = [
            (&[("grpc-timeout", b"5x")], "invalid grpc-timeout: 5x"),
            (&[("grpc-timeout", b"S")], "invalid grpc-timeout: S"),
            (
                &[("grpc-metadata-foo-bin", b"***")],
                "invalid binary header Grpc-Metadata-Foo-Bin: illegal base64 data at input byte 0",
            ),
            (
                &[("grpc-metadata-", b"x")],
                "there is an empty key in the header",
            ),
        ];
        for (fields, text) in cases {
            assert_eq!(metadata(fields).unwrap_err().message(), text);
        }
        assert_eq!(
            parse_timeout("999999999S"),
            Some(Duration::from_secs(999_999_999))
        );
        assert_eq!(parse_timeout("-5S"), Some(Duration::ZERO));
        assert_eq!(parse_timeout(""), None);
        assert_eq!(parse_timeout("5é"), None);
    }

    /// A deadline in the clock's last millisecond is a valid `Instant`, but overflows in the timer.
    #[test]
    fn longest_timeouts_end_far_from_the_limit_of_the_clock() {
        for unit in ["H", "M", "S", "m", "u", "n"] {
            let timeout = parse_timeout(&format!("{}{unit}", i64::MAX));
            assert_eq!(timeout, Some(go_compat::MAX_DURATION), "{unit}");
        }
    }
}
