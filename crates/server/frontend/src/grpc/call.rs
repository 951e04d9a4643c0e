//! Per-call state, and parsing of gRPC request headers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::Error;
use bytes::Bytes;
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue};
use member_api::method::{Kind, Method};
use member_api::{AuditedCall, Caller, Connection, Entrant};
use net::{Incoming, Secured};
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Code, Status};

use super::cost;
use super::frame::{self, Encoding, Messages};
use crate::offload::Detour;

/// The parsed headers of a call, except its timeout. Calls on one connection that have identical
/// headers share one instance.
#[derive(Debug)]
pub struct CallHead {
    method: Method,
    encoding: Encoding,
    authority: Option<Authority>,
    headers: HeaderMap,
    caller: Caller,
    /// The name in the client's certificate, even if it is not the caller's credential.
    certificate: Option<Arc<str>>,
    requires_leader: bool,
    /// Whether the call came through the JSON gateway.
    is_json: bool,
    client_api_version: Result<Box<str>, Error>,
}

impl CallHead {
    /// Returns the method that is called.
    pub const fn method(&self) -> Method {
        self.method
    }

    /// Parses the headers of a call.
    pub fn new(method: Method, encoding: Encoding, parts: Parts) -> Self {
        let secured = parts.extensions.get::<Arc<Secured>>();
        let common_name = secured.and_then(|secured| secured.common_name.as_ref());
        let head = Self::from_headers(method, parts.headers, common_name);
        Self {
            encoding,
            certificate: secured.and_then(|secured| secured.verified_name.clone()),
            authority: parts.uri.into_parts().authority,
            ..head
        }
    }

    fn from_headers(method: Method, headers: HeaderMap, common_name: Option<&Arc<str>>) -> Self {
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
            certificate: None,
            caller: caller(&headers, common_name),
            requires_leader: leader.is_some_and(|value| value == "true"),
            is_json: false,
            client_api_version: version,
            headers,
        }
    }
}

/// A gRPC call whose headers have been parsed.
#[derive(Debug)]
pub struct Call {
    /// The method being called.
    pub method: Method,
    /// The request messages.
    pub messages: Messages,
    /// The client's timeout, if it sent one.
    pub timeout: Option<Duration>,
    /// The encoded request of a unary call. Empty until it has been read.
    pub request: Bytes,
    /// The client's address.
    pub remote: Option<SocketAddr>,
    /// The turn of a large write; see [`super::admission`].
    pub turn: Option<OwnedSemaphorePermit>,
    /// Moves the call to the `offload` threads. Only a call that may be costly has it.
    pub(super) detour: Option<Detour>,
    head: Arc<CallHead>,
}

impl Call {
    /// Starts a call with the given `grpc-timeout` value. Request messages are limited to `max`
    /// bytes.
    pub fn new(
        head: Arc<CallHead>,
        timeout: Option<&HeaderValue>,
        body: Incoming,
        max: usize,
    ) -> Result<Self, Status> {
        let timeout = timeout.map(self::timeout).transpose()?;
        let messages = Messages::new(body, head.encoding, max);
        Ok(Self::from_parts(head, timeout, messages))
    }

    /// Creates a call of the JSON gateway. `headers` is its gRPC metadata.
    pub fn local(
        method: Method,
        headers: HeaderMap,
        timeout: Option<Duration>,
        messages: Messages,
        certificate: Option<Arc<str>>,
    ) -> Self {
        let head = CallHead {
            is_json: true,
            certificate,
            ..CallHead::from_headers(method, headers, None)
        };
        Self::from_parts(Arc::new(head), timeout, messages)
    }

    fn from_parts(head: Arc<CallHead>, timeout: Option<Duration>, mut messages: Messages) -> Self {
        messages.is_long_lived = head.method.info().kind != Kind::Unary
            || matches!(head.method, Method::Lock | Method::Campaign);
        Self {
            method: head.method,
            messages,
            timeout,
            request: Bytes::new(),
            remote: None,
            turn: None,
            detour: None,
            head,
        }
    }

    /// Sets the client's address.
    pub const fn set_remote(&mut self, remote: Option<SocketAddr>) {
        self.remote = remote;
        self.messages.upload.set_client(remote);
    }

    /// Returns whether this is a unary call whose request is costly, or has not arrived yet. A read of
    /// the request must follow.
    pub(super) fn may_be_costly(&mut self) -> bool {
        let method = self.method;
        method.info().kind == Kind::Unary
            && frame::first_complete_message(self.messages.peek())
                .is_none_or(|message| cost::is_high(method, message))
    }

    /// Returns the call's headers and request messages.
    pub fn into_parts(self) -> (HeaderMap, Messages) {
        let head = Arc::try_unwrap(self.head);
        let headers = head.map_or_else(|shared| shared.headers.clone(), |head| head.headers);
        (headers, self.messages)
    }

    /// Returns the deadline of a call that began at `started`, if the client sent a timeout.
    pub fn deadline(&self, started: Instant) -> Option<Instant> {
        started.checked_add(self.timeout?)
    }

    /// Returns whether the call must fail if the member has no leader.
    pub fn requires_leader(&self) -> bool {
        self.head.requires_leader
    }

    /// Returns whether the client is known to retry calls and resume streams on another member.
    pub fn fails_over(&self) -> bool {
        !self.head.is_json && self.head.headers.contains_key("client-api-version")
    }

    /// Describes a call that began at `started`, if it may be refused early.
    pub fn entrant(&self, started: Instant, is_proposal: bool) -> Option<Entrant> {
        self.fails_over().then(|| Entrant {
            remaining: self
                .timeout
                .map(|timeout| timeout.saturating_sub(started.elapsed())),
            is_range: self.method == Method::Range,
            is_proposal,
        })
    }

    /// Returns the caller's credentials, from the headers or the client certificate.
    pub fn caller(&self) -> Caller {
        self.head.caller.clone()
    }

    /// Describes the call for the audit log.
    pub fn audited(&self) -> AuditedCall {
        AuditedCall {
            method: self.method,
            via: if self.head.is_json { "json" } else { "grpc" },
            caller: self.caller(),
            connection: Connection {
                address: self.remote,
                certificate: self.head.certificate.clone(),
            },
        }
    }

    /// Returns the value of a header, provided that it occurs exactly once.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        let mut values = self.head.headers.get_all(name).iter();
        let first = values.next()?;
        values.next().is_none().then(|| first.as_bytes())
    }

    /// Returns the `:authority` that the client called.
    pub fn authority(&self) -> Option<&str> {
        self.head.authority.as_ref().map(Authority::as_str)
    }

    /// Returns the client's `client-api-version`, which is used as a metric label.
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
        // A value that is not UTF-8 cannot be a valid token.
        Some(std::str::from_utf8(value.as_bytes()).unwrap_or("?"))
    };
    match auth::credentials(header, common_name.map(Arc::as_ref)) {
        auth::Credentials::Token(token) => Caller::Token(token.into()),
        auth::Credentials::CommonName(_) => common_name
            .cloned()
            .map_or(Caller::Anonymous, Caller::CommonName),
        auth::Credentials::None => Caller::Anonymous,
    }
}

/// Returns the compression of a call's request messages.
pub fn encoding(headers: &HeaderMap) -> Result<Encoding, Status> {
    match headers
        .get("grpc-encoding")
        .map(http::HeaderValue::as_bytes)
    {
        None | Some(b"" | b"identity") => Ok(Encoding::Identity),
        Some(b"gzip") => Ok(Encoding::Gzip),
        Some(other) => {
            let name = go_compat::quote(&String::from_utf8_lossy(other));
            let text = format!("grpc: Decompressor is not installed for grpc-encoding {name}");
            Err(Status::new(Code::Unimplemented, text))
        }
    }
}

/// Parses `grpc-timeout`: up to eight digits and a unit.
fn timeout(value: &HeaderValue) -> Result<Duration, Status> {
    parse_timeout(value.as_bytes())
        .map_err(|reason| Status::new(Code::Internal, format!("malformed grpc-timeout: {reason}")))
}

/// Parses a timeout value. The error messages match grpc-go's.
fn parse_timeout(text: &[u8]) -> Result<Duration, String> {
    let quoted = |text: &[u8]| go_compat::quote(&String::from_utf8_lossy(text));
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
    let to_duration: fn(u64) -> Duration = match unit {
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
    Ok(to_duration(
        digits
            .iter()
            .fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0')),
    ))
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
    fn extracts_credentials_and_redacts_tokens() {
        let of = |fields: &[(&'static str, &[u8])]| {
            let mut headers = HeaderMap::new();
            for (name, value) in fields {
                headers.insert(*name, http::HeaderValue::from_bytes(value).unwrap());
            }
            match caller(&headers, Some(&"alice".into())) {
                Caller::Token(token) => Some(token.to_string()),
                Caller::CommonName(name) => Some(format!("CN {name}")),
                Caller::Anonymous => None,
                Caller::Root => panic!("headers must never yield the root caller"),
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
