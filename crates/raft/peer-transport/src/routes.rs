//! Peer routes that etcd does not have. The transport checks the method, the cluster ID and the
//! sizes; the bodies are opaque to it.

use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, header};

use crate::client::MAX_RESPONSE_BYTES;
pub use crate::client::unexpected;

/// A route on the peer port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The path. If it ends with `/`, it is a prefix.
    pub path: &'static str,
    /// Whether requests use `POST` and have a body. Otherwise they use `GET`.
    pub is_post: bool,
    /// Whether requests must name the member's cluster.
    pub needs_cluster_id: bool,
    /// Maximum size of a response.
    pub max_response_bytes: usize,
}

impl Route {
    /// Returns a `GET` route for the members of one cluster.
    pub const fn get(path: &'static str) -> Self {
        Self {
            path,
            is_post: false,
            needs_cluster_id: true,
            max_response_bytes: MAX_RESPONSE_BYTES,
        }
    }

    /// Returns a `POST` route for the members of one cluster.
    pub const fn post(path: &'static str) -> Self {
        Self {
            is_post: true,
            ..Self::get(path)
        }
    }

    /// Returns whether a request for `path` belongs to this route.
    pub fn matches(self, path: &str) -> bool {
        path == self.path || self.path.ends_with('/') && path.starts_with(self.path)
    }

    /// Returns a request with this body.
    pub fn request(self, body: impl Into<Bytes>) -> RouteRequest {
        RouteRequest {
            route: self,
            suffix: String::new(),
            body: body.into(),
            is_verified: false,
        }
    }

    pub(crate) fn method(self) -> Method {
        if self.is_post {
            Method::POST
        } else {
            Method::GET
        }
    }
}

/// A request on a [`Route`].
#[derive(Clone, Debug)]
pub struct RouteRequest {
    /// The route.
    pub route: Route,
    /// The part of the path after the route's prefix.
    pub suffix: String,
    /// The body; empty for `GET`.
    pub body: Bytes,
    /// Whether it has arrived over a connection with a verified certificate. The receiver sets this.
    pub is_verified: bool,
}

/// The response to a [`RouteRequest`].
pub type RouteResponse = Response<Bytes>;

/// Returns a response with this status. The body of an error is its message.
pub fn respond(status: StatusCode, body: impl Into<Bytes>) -> RouteResponse {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response
}

/// Returns 200 with JSON.
pub fn json(body: String) -> RouteResponse {
    with_type(body.into(), "application/json")
}

/// Returns 200 with an encoded message.
pub fn protobuf(body: impl Into<Bytes>) -> RouteResponse {
    with_type(body.into(), "application/protobuf")
}

/// Returns what a member without the route responds, as etcd does.
pub fn not_found() -> RouteResponse {
    respond(StatusCode::NOT_FOUND, "404 page not found")
}

fn with_type(body: Bytes, kind: &'static str) -> RouteResponse {
    let mut response = Response::new(body);
    let kind = HeaderValue::from_static(kind);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// Returns a response with status 200, `None` for 404, and an error for any other status.
pub fn found(response: RouteResponse) -> Result<Option<RouteResponse>, crate::ClientError> {
    match response.status() {
        StatusCode::OK => Ok(Some(response)),
        StatusCode::NOT_FOUND => Ok(None),
        _ => Err(unexpected(&response)),
    }
}
