//! Assembly of a request head from decoded header fields.

use std::borrow::Cow;

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::uri::{Authority, PathAndQuery, Scheme, Uri};
use http::{Method, Request, Version};

use crate::field::{Field, Target, Value};
use crate::header_memory::HeaderReservation;

/// The reason for rejecting a request's headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// A field is forbidden, or a required one is missing.
    Malformed,
    /// The header list exceeds the limit.
    TooLarge,
    /// The process-wide header memory budget is exhausted.
    OutOfMemory,
}

/// Connection-specific header fields, which HTTP/2 forbids in responses.
pub(crate) const CONNECTION_HEADERS: [HeaderName; 5] = [
    header::CONNECTION,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];

/// A builder that collects the fields of a request.
#[derive(Debug, Default)]
pub(crate) struct RequestBuilder {
    /// The name of the header that is extracted into `varying_value`.
    varying: Option<&'static str>,
    varying_value: Option<HeaderValue>,
    method: Option<Method>,
    /// An invalid scheme is treated as `http`.
    scheme: Option<Scheme>,
    path: Option<(PathAndQuery, Option<Target>)>,
    authority: Option<(Option<Authority>, HeaderValue)>,
    headers: HeaderMap,
    /// The header list size, as the limit counts it.
    size: usize,
    /// The estimated memory use of the fields.
    memory: usize,
    reservation: HeaderReservation,
    rejection: Option<Rejection>,
}

/// Estimated memory overhead of a field.
const FIELD_OVERHEAD_BYTES: usize = 96;
/// Maximum number of distinct header names in a request. Inserting into a [`HeaderMap`] that cannot
/// grow panics, and colliding names can cause that from 6,554 names on. Below this limit, any code
/// can safely copy a request's headers and add its own.
const MAX_NAMES: usize = 4096;

/// A request whose headers are complete.
#[derive(Debug)]
pub(crate) struct RequestHead {
    pub request: Request<()>,
    /// The value of the varying header.
    pub varying: Option<HeaderValue>,
    /// The reservation for the headers' memory.
    pub reservation: HeaderReservation,
}

impl RequestBuilder {
    /// Creates an empty builder that extracts the header named `varying`.
    pub fn new(varying: Option<&'static str>) -> Self {
        Self {
            varying,
            ..Self::default()
        }
    }

    /// Adds a field. Once the request is rejected, further fields are discarded.
    pub fn add(&mut self, field: Cow<'_, Field>, limit: usize) {
        if self.rejection.is_some() {
            return;
        }
        self.size += field.size;
        if self.size > limit {
            self.reject(Rejection::TooLarge);
            return;
        }
        // An indexed field shares its bytes with the table.
        let (value, own) = match field {
            Cow::Borrowed(field) => (field.value.clone(), 0),
            Cow::Owned(field) => (field.value, field.size),
        };
        self.memory += own + FIELD_OVERHEAD_BYTES;
        if self.reservation.grow(self.memory).is_err() {
            self.reject(Rejection::OutOfMemory);
            return;
        }
        let malformed = match value {
            // Like gRPC, reject only `connection`. The other fields that HTTP/2 forbids have no
            // effect.
            Value::Header(name, _) if name == header::CONNECTION => true,
            Value::Header(name, value) if Some(name.as_str()) == self.varying => {
                self.varying_value.get_or_insert(value);
                false
            }
            Value::Header(name, value) => self.headers.try_append(name, value).is_err(),
            // Pseudo-headers must precede all other fields and occur only once.
            _ if !self.headers.is_empty() => true,
            Value::Method(method) => self.method.replace(method).is_some(),
            Value::Scheme(scheme) => self
                .scheme
                .replace(scheme.unwrap_or(Scheme::HTTP))
                .is_some(),
            Value::Path(path, target) => self.path.replace((path, target)).is_some(),
            Value::Authority(name, text) => self.authority.replace((name, text)).is_some(),
            Value::Invalid => true,
        };
        if malformed {
            self.reject(Rejection::Malformed);
        } else if self.headers.keys_len() > MAX_NAMES {
            self.reject(Rejection::TooLarge);
        }
    }

    fn reject(&mut self, reason: Rejection) {
        self.rejection = Some(reason);
        self.headers = HeaderMap::new();
        self.reservation = HeaderReservation::default();
    }

    /// Builds the request. An `:authority` that is not a valid URL authority goes into the `host`
    /// header, as in HTTP/1.
    pub fn finish(mut self) -> Result<RequestHead, Rejection> {
        if let Some(reason) = self.rejection {
            return Err(reason);
        }
        let (Some(method), Some((path, target))) = (self.method, self.path) else {
            return Err(Rejection::Malformed);
        };
        let mut uri = http::uri::Parts::default();
        uri.path_and_query = Some(path);
        match self.authority {
            Some((Some(authority), _)) => {
                uri.scheme = self.scheme.or(Some(Scheme::HTTP));
                uri.authority = Some(authority);
            }
            Some((None, text)) if !self.headers.contains_key(header::HOST) => {
                self.headers.insert(header::HOST, text);
            }
            _ => {}
        }
        let mut request = Request::new(());
        *request.method_mut() = method;
        *request.version_mut() = Version::HTTP_2;
        *request.uri_mut() = Uri::from_parts(uri).map_err(|_| Rejection::Malformed)?;
        *request.headers_mut() = self.headers;
        if let Some(target) = target {
            request.extensions_mut().insert(target);
        }
        Ok(RequestHead {
            request,
            varying: self.varying_value,
            reservation: self.reservation,
        })
    }
}
