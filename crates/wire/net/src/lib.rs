//! Client connections: listeners, TLS, and the threads that serve HTTP/1 and HTTP/2.
//!
//! Each thread runs its own tokio runtime, and each connection belongs to one thread. Other threads
//! may write small responses to it (`threads::InlineTask`). A single listener per port accepts
//! connections and assigns them round-robin, so binding a port either succeeds or fails as a whole.
//!
//! Architecture invariant: this crate is independent of request and response contents, which are
//! left to a [`Handler`].

// Connection timeouts need the real clock.
#![allow(clippy::disallowed_methods)]

mod body;
mod bypass;
mod connection;
mod half_close;
mod header_dump;
mod listen;
mod listener;
mod normalize;
mod paced;
mod security;
mod tcp_info;
mod threads;
mod yield_policy;

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use http::{HeaderValue, Request, Response};

pub use body::{Incoming, Interrupted};
pub use connection::Options;
pub use listen::{address, bind, listen};
pub use listener::{Listener, SocketFile, UnixSocket};
pub use security::{Port, Secured, Security, Tls, secured};
pub use threads::Threads;

/// A pending response. It is dropped if the client disconnects.
///
/// It is boxed because it is moved several times before it runs, and the futures of the hot methods
/// are large.
pub type ResponseFuture<B> = Pin<Box<dyn Future<Output = Response<B>> + Send>>;

/// The request handler of a listener.
pub trait Handler: Clone + Send + Sync + Unpin + 'static {
    /// The response body.
    type Body: http2::Content + Send + 'static;

    /// Passes the client's address to a connection's clone of the handler, before its first
    /// request.
    fn connected(&mut self, remote: SocketAddr) {
        let _ = remote;
    }

    /// Handles one request.
    fn handle(&self, request: Request<Incoming>) -> ResponseFuture<Self::Body>;

    /// Returns whether a request that was not prepared never waits for memory; see
    /// [`http2::Service::is_urgent`].
    fn is_urgent(headers: &Request<()>) -> bool {
        let _ = headers;
        false
    }

    /// Parses HTTP/2 request headers once for all requests that repeat them. Requests whose headers
    /// are returned as `Err` go to [`Self::handle`] instead.
    fn prepare(
        &self,
        headers: Request<()>,
    ) -> Result<Arc<dyn Prepared<Self::Body>>, Box<Request<()>>> {
        Err(Box::new(headers))
    }
}

/// The header that clients change from call to call while they repeat all others.
pub const VARYING_HEADER: &str = "grpc-timeout";

/// A handler for calls whose headers are identical except for [`VARYING_HEADER`].
pub trait Prepared<B>: Send + Sync {
    /// Handles one such call.
    fn call(&self, timeout: Option<HeaderValue>, body: Incoming) -> ResponseFuture<B>;

    /// Returns whether the calls may continue on the thread that wakes them; see
    /// [`http2::Service::may_run_inline`].
    fn may_run_inline(&self) -> bool {
        false
    }

    /// Returns whether the calls never wait for memory; see [`http2::Service::is_urgent`].
    fn is_urgent(&self) -> bool {
        false
    }
}
