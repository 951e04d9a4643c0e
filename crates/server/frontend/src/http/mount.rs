//! Paths that another crate serves on the client ports.

use std::sync::Arc;

use http::Request;
use net::Incoming;

use crate::grpc::ResponseFuture;

/// A handler for a part of the HTTP paths. Its responses get no CORS headers.
pub trait Mount: std::fmt::Debug + Send + Sync {
    /// Returns whether this handler serves `path`.
    fn serves(&self, path: &str) -> bool;

    /// Handles a request that has passed the host checks. It must read or [drain](super::drain()) the
    /// body.
    fn handle(self: Arc<Self>, request: Request<Incoming>) -> ResponseFuture;
}
