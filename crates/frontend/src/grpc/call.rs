//! What the headers of a request say.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Error;
use bytes::Bytes;
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue};
use net::{Incoming, Secured};
use service::Caller;
use service::method::Method;
use tonic::{Code, Status};

use super::frame::{Encoding, Messages};

/// What the headers of a call say, but for the time it may take. Calls of a connection that say the same share it.
#[derive(Debug)]
pub struct Head {
    method: Method,
    encoding: Encoding,
    authority: Option<Authority>,
    headers: HeaderMap,
    caller: Caller,
    requires_leader: bool,
    client_api_version: Result<Box<str>, Error>,
}

impl Head {
    /// Reads the headers of a call.
    pub fn new(method: Method, encoding: Encoding, parts: Parts) -> Self {
        let secured = parts.extensions.get::<Arc<Secured>>();
        let common_name = secured.and_then(|secured| secured.common_name.as_ref());
        let head = Self::of(method, parts.headers, common_name);
        Self {
            encoding,
            authority: parts.uri.into_parts().authority,
            ..head
        }
    }

    fn of(method: Method, headers: HeaderMap, common_name: Option<&Arc<str>>) -> Self {
        let leader = headers.get("hasleader");
        let version = match headers.get("client-api-version") {
            None => Ok("unknown".into()),
            Some(value) => match std::str::from_utf8(value.as_bytes()) {
                Ok(version) => Ok(version.into()),
                Err(_) => Err(Error::InvalidClientApiVersion),
            },
        };
        Self {
            method,
            encoding: Encoding::Identity,
            authority: None,
            caller: caller(&headers, common_name),
            requires_leader: leader.is_some_and(|value| value == "true"),
            client_api_version: version,
            headers,
        }
    }
}

/// A request whose headers were read.
#[derive(Debug)]
pub struct Call {
    /// What is called.
    pub method: Method,
    /// Its messages.
    pub messages: Messages,
    /// How long the client is going to wait, if it said.
    pub timeout: Option<Duration>,
    /// The request of a unary call as it came, once it was read.
    pub request: Bytes,
    /// From where the call comes.
    pub remote: Option<SocketAddr>,
    head: Arc<Head>,
}

impl Call {
    /// Begins a call with the time its client gives it; a message may have up to `max` bytes.
    pub fn new(
        head: Arc<Head>,
        timeout: Option<&HeaderValue>,
        body: Incoming,
        max: usize,
    ) -> Result<Self, Status> {
        let timeout = timeout.map(self::timeout).transpose()?;
        let messages = Messages::new(body, head.encoding, max);
        Ok(Self::with(head, timeout, messages))
    }

    /// A call that did not come over gRPC; `headers` are what such a call would have in its metadata.
    pub fn local(
        method: Method,
        headers: HeaderMap,
        timeout: Option<Duration>,
        messages: Messages,
    ) -> Self {
        Self::with(Arc::new(Head::of(method, headers, None)), timeout, messages)
    }

    fn with(head: Arc<Head>, timeout: Option<Duration>, messages: Messages) -> Self {
        Self {
            method: head.method,
            messages,
            timeout,
            request: Bytes::new(),
            remote: None,
            head,
        }
    }

    /// What came with the call, and its messages.
    pub fn into_parts(self) -> (HeaderMap, Messages) {
        let head = Arc::try_unwrap(self.head);
        let headers = head.map_or_else(|shared| shared.headers.clone(), |head| head.headers);
        (headers, self.messages)
    }

    /// Until when the client waits, if it said, for a call that `started` then.
    pub fn deadline(&self, started: Instant) -> Option<Instant> {
        started.checked_add(self.timeout?)
    }

    /// Whether the client wants no answer from a member without leader.
    pub fn requires_leader(&self) -> bool {
        self.head.requires_leader
    }

    /// Who calls, by what headers and certificate show.
    pub fn caller(&self) -> Caller {
        self.head.caller.clone()
    }

    /// The bytes of a header that is there once.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        let mut values = self.head.headers.get_all(name).iter();
        let first = values.next()?;
        values.next().is_none().then(|| first.as_bytes())
    }

    /// Which address the client called.
    pub fn authority(&self) -> Option<&str> {
        self.head.authority.as_ref().map(Authority::as_str)
    }

    /// The client's version as it tells it, for a metric.
    pub fn client_api_version(&self) -> Result<&str, Error> {
        match &self.head.client_api_version {
            Ok(version) => Ok(version),
            Err(error) => Err(error.clone()),
        }
    }
}

fn caller(headers: &HeaderMap, common_name: Option<&Arc<str>>) -> Caller {
    let header = |name: &str| {
        let value = headers.get(name)?;
        // What is no text is no token that ever was.
        Some(std::str::from_utf8(value.as_bytes()).unwrap_or("?"))
    };
    match auth::credentials(header, common_name.map(Arc::as_ref)) {
        auth::Credentials::Token(token) => Caller::Token(token.into()),
        auth::Credentials::CommonName(_) => common_name
            .cloned()
            .map_or(Caller::Nobody, Caller::CommonName),
        auth::Credentials::None => Caller::Nobody,
    }
}

/// How the messages of a call are compressed.
pub fn encoding(headers: &HeaderMap) -> Result<Encoding, Status> {
    match headers
        .get("grpc-encoding")
        .map(http::HeaderValue::as_bytes)
    {
        None | Some(b"" | b"identity") => Ok(Encoding::Identity),
        Some(b"gzip") => Ok(Encoding::Gzip),
        Some(other) => {
            let name = gotext::quote(&String::from_utf8_lossy(other));
            let text = format!("grpc: Decompressor is not installed for grpc-encoding {name}");
            Err(Status::new(Code::Unimplemented, text))
        }
    }
}

/// Reads `grpc-timeout`: up to eight digits and a unit.
fn timeout(value: &HeaderValue) -> Result<Duration, Status> {
    parse_timeout(value.as_bytes())
        .map_err(|why| Status::new(Code::Internal, format!("malformed grpc-timeout: {why}")))
}

/// The error is in the words of etcd's gRPC library.
fn parse_timeout(text: &[u8]) -> Result<Duration, String> {
    let quoted = |text: &[u8]| gotext::quote(&String::from_utf8_lossy(text));
    let (unit, digits) = match text.split_last() {
        Some((unit, digits)) if !digits.is_empty() => (unit, digits),
        _ => {
            return Err(format!(
                "transport: timeout string is too short: {}",
                quoted(text)
            ));
        }
    };
    if digits.len() > 8 {
        return Err(format!(
            "transport: timeout string is too long: {}",
            quoted(text)
        ));
    }
    let of: fn(u64) -> Duration = match unit {
        b'H' => |count| Duration::from_secs(count * 3600),
        b'M' => |count| Duration::from_secs(count * 60),
        b'S' => Duration::from_secs,
        b'm' => Duration::from_millis,
        b'u' => Duration::from_micros,
        b'n' => Duration::from_nanos,
        _ => {
            return Err(format!(
                "transport: timeout unit is not recognized: {}",
                quoted(text)
            ));
        }
    };
    if !digits.iter().all(u8::is_ascii_digit) {
        return Err(format!(
            "strconv.ParseUint: parsing {}: invalid syntax",
            quoted(digits)
        ));
    }
    Ok(of(digits
        .iter()
        .fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts() {
        let cases: [(&[u8], Option<Duration>); 10] = [
            (b"5S", Some(Duration::from_secs(5))),
            (b"2H", Some(Duration::from_hours(2))),
            (b"3M", Some(Duration::from_mins(3))),
            (b"4999996u", Some(Duration::from_micros(4_999_996))),
            (b"99999999H", Some(Duration::from_hours(99_999_999))),
            (b"7n", Some(Duration::from_nanos(7))),
            (b"123456789S", None),
            (b"S", None),
            (b"", None),
            (b"-1S", None),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_timeout(text).ok(), expected);
        }
    }

    #[test]
    fn callers_show_tokens_and_no_log_does() {
        let of = |fields: &[(&'static str, &[u8])]| {
            let mut headers = HeaderMap::new();
            for (name, value) in fields {
                headers.insert(*name, http::HeaderValue::from_bytes(value).unwrap());
            }
            match caller(&headers, Some(&"alice".into())) {
                Caller::Token(token) => Some(token.to_string()),
                Caller::CommonName(name) => Some(format!("CN {name}")),
                Caller::Nobody => None,
                Caller::Root => panic!("no client is root by its headers"),
            }
        };
        assert_eq!(of(&[]).unwrap(), "CN alice");
        assert_eq!(of(&[("grpcgateway-accept", b"")]), None);
        assert_eq!(of(&[("token", b"t")]).unwrap(), "t");
        assert_eq!(of(&[("authorization", b"Bearer t")]).unwrap(), "t");
        assert_eq!(
            of(&[("authorization", b"a"), ("token", b"t")]).unwrap(),
            "t"
        );
        assert!(of(&[("token", b"\xff")]).is_some());
        assert_eq!(format!("{:?}", Caller::Token("secret".into())), "Token");
    }

    #[test]
    fn encodings() {
        let of = |name: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-encoding", name.parse().unwrap());
            encoding(&headers)
        };
        assert_eq!(of("gzip").unwrap(), Encoding::Gzip);
        assert_eq!(of("identity").unwrap(), Encoding::Identity);
        assert_eq!(of("snappy").unwrap_err().code(), Code::Unimplemented);
    }
}
