//! The content type of gRPC calls, which may name a subtype such as `application/grpc+proto`.

use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderValue, header};

use super::ResponseFuture;

/// Returns the subtype, which is usually empty, or `None` if this is not the content type of gRPC.
pub(super) fn subtype(content_type: &[u8]) -> Option<&[u8]> {
    match content_type.strip_prefix(b"application/grpc")? {
        [] => Some(&[]),
        [b'+' | b';', subtype @ ..] => Some(subtype),
        _ => None,
    }
}

/// The content type of a response. As in etcd, it repeats the subtype of its request.
#[derive(Debug)]
pub(super) struct ResponseType(Option<HeaderValue>);

impl ResponseType {
    pub fn of(request: &HeaderMap) -> Self {
        let name = request.get(header::CONTENT_TYPE);
        let subtype = name.and_then(|name| subtype(name.as_bytes()));
        Self(subtype.filter(|it| !it.is_empty()).and_then(|subtype| {
            HeaderValue::from_bytes(&[b"application/grpc+", subtype].concat()).ok()
        }))
    }

    /// Replaces the plain content type of a response, if the request has a subtype.
    pub fn apply(&self, response: ResponseFuture) -> ResponseFuture {
        let Some(name) = self.0.clone() else {
            return response;
        };
        Box::pin(response.map(|mut response| {
            response.headers_mut().insert(header::CONTENT_TYPE, name);
            response
        }))
    }
}
