//! A request's headers, put together from their fields.

use std::borrow::Cow;

use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::uri::{Authority, PathAndQuery, Scheme, Uri};
use http::{Method, Request, Version};

use crate::field::{Field, Target, Value};
use crate::held::Held;

/// Why a stream is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// Fields that no request may have, or too few.
    Malformed,
    /// More than the limit.
    TooLarge,
    /// Others have long headers, too.
    NoRoom,
}

/// Fields that concern one connection and have no place in an answer.
pub(crate) const OF_CONNECTIONS: [HeaderName; 5] = [
    header::CONNECTION,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];

/// Fields of a request as they come.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    /// The header that is set aside, and its value.
    varying: Option<&'static str>,
    varied: Option<HeaderValue>,
    method: Option<Method>,
    /// What is none by the rules of URLs counts as the usual one.
    scheme: Option<Scheme>,
    path: Option<(PathAndQuery, Option<Target>)>,
    authority: Option<(Option<Authority>, HeaderValue)>,
    headers: HeaderMap,
    /// What the limit counts.
    size: usize,
    /// What they take.
    memory: usize,
    held: Held,
    refused: Option<Refusal>,
}

/// What a field takes in memory beside its bytes.
const OVERHEAD: usize = 96;
/// Different names in a request. Who adds to a [`HeaderMap`] that cannot grow panics, and names whose hashes collide bring one
/// that far from 6,554 on. Below this, everybody can copy a request's headers and add their own.
const MAX_NAMES: usize = 4096;

/// A request whose headers are complete.
#[derive(Debug)]
pub(crate) struct Complete {
    pub request: Request<()>,
    /// The header that was set aside.
    pub varying: Option<HeaderValue>,
    /// The memory the headers take.
    pub held: Held,
}

impl Fields {
    /// None yet. The header `varying` is going to be set aside.
    pub fn new(varying: Option<&'static str>) -> Self {
        Self {
            varying,
            ..Self::default()
        }
    }

    /// Takes the next field. Once the request is refused nothing is kept.
    pub fn add(&mut self, field: Cow<'_, Field>, limit: usize) {
        if self.refused.is_some() {
            return;
        }
        self.size += field.size;
        if self.size > limit {
            self.refuse(Refusal::TooLarge);
            return;
        }
        // What the table has is shared with it.
        let (value, own) = match field {
            Cow::Borrowed(field) => (field.value.clone(), 0),
            Cow::Owned(field) => (field.value, field.size),
        };
        self.memory += own + OVERHEAD;
        if self.held.grow(self.memory).is_err() {
            self.refuse(Refusal::NoRoom);
            return;
        }
        let malformed = match value {
            // Others that have no place in HTTP/2 mean nothing here, and are borne as gRPC bears them.
            Value::Header(name, _) if name == header::CONNECTION => true,
            Value::Header(name, value) if Some(name.as_str()) == self.varying => {
                self.varied.get_or_insert(value);
                false
            }
            Value::Header(name, value) => self.headers.try_append(name, value).is_err(),
            // Those that describe the request come first, and once.
            _ if !self.headers.is_empty() => true,
            Value::Method(method) => self.method.replace(method).is_some(),
            Value::Scheme(scheme) => self
                .scheme
                .replace(scheme.unwrap_or(Scheme::HTTP))
                .is_some(),
            Value::Path(path, target) => self.path.replace((path, target)).is_some(),
            Value::Authority(name, text) => self.authority.replace((name, text)).is_some(),
            Value::Bad => true,
        };
        if malformed {
            self.refuse(Refusal::Malformed);
        } else if self.headers.keys_len() > MAX_NAMES {
            self.refuse(Refusal::TooLarge);
        }
    }

    fn refuse(&mut self, refusal: Refusal) {
        self.refused = Some(refusal);
        self.headers = HeaderMap::new();
        self.held = Held::default();
    }

    /// The request. A name of the server that is none by the rules of URLs is left to the header `host`, where HTTP/1 has it.
    pub fn finish(mut self) -> Result<Complete, Refusal> {
        if let Some(refusal) = self.refused {
            return Err(refusal);
        }
        let (Some(method), Some((path, target))) = (self.method, self.path) else {
            return Err(Refusal::Malformed);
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
        *request.uri_mut() = Uri::from_parts(uri).map_err(|_| Refusal::Malformed)?;
        *request.headers_mut() = self.headers;
        if let Some(target) = target {
            request.extensions_mut().insert(target);
        }
        Ok(Complete {
            request,
            varying: self.varied,
            held: self.held,
        })
    }
}
