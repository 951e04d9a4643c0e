//! HTTP/2 server for gRPC (RFC 9113, RFC 7541).
//!
//! [`serve`] runs a connection and all its calls in one task. One read yields all pending frames,
//! the calls in them start together, and their responses are sent in one write. A call that
//! completes immediately needs no wake-up, and a large response is not copied.
//!
//! The server accepts whatever real clients send. Its limits bound the cost of a connection (header
//! bytes, unread bytes, frames that make no progress) and never reject behaviour that is merely
//! unusual. A malformed call is a stream error. Only a fault that leaves the connection's state
//! unknown closes the connection.
//!
//! Architecture invariant: this crate is independent of gRPC messages and of etcd.

// Keep-alive pings and shutdown timeouts need the real clock.
#![allow(clippy::disallowed_methods)]

mod backlog;
mod bandwidth_probe;
mod body;
mod connection;
mod encoder;
mod field;
mod frame;
mod head_cache;
mod header_memory;
mod hpack;
mod huffman;
mod intake;
mod link_speed;
mod options;
mod output;
mod pings;
mod receive_window;
mod request;
mod schedule;
mod sender;
mod serve;
mod stream;
mod trace;
mod unsent;
mod wake;

use std::future::Future;
use std::task::Context;
use std::time::Instant;

use bytes::Bytes;
use http::{HeaderValue, Request, Response};

pub use body::{Aborted, Body};
pub use field::Target;
pub use frame::{PREFACE, Reason};
pub use intake::Intake;
pub use link_speed::LinkSpeed;
pub use options::Options;
pub use schedule::Class;
pub use serve::{SendProgress, SendQueues, serve, serve_with_queues};
pub use trace::Trace;

/// Constant header fields, which are sent without building and comparing a header map.
pub type StaticHeaders = &'static [(&'static str, &'static str)];

/// A chunk of a request body.
#[derive(Clone, Copy, Debug)]
pub struct ReceivedData<'a> {
    /// The received bytes.
    pub data: &'a [u8],
    /// When the bytes were read from the socket.
    pub at: Instant,
}

/// A response body, with optional fast paths. An error resets the stream.
pub trait Content: http_body::Body<Data = Bytes, Error = Aborted> + Unpin {
    /// Returns the constant headers to send if the response has none of its own.
    fn static_headers(&self) -> StaticHeaders {
        &[]
    }

    /// Returns whether the headers wait for the body's first frame. If that frame has the trailers, they
    /// are sent as part of the headers. This applies only if the status is 200.
    fn delays_headers(&self) -> bool {
        false
    }

    /// Returns how many bytes of its message follow the frame just returned. HTTP/1.1 and WebSockets
    /// announce the length of a message before its first byte.
    fn rest_of_message(&self) -> usize {
        0
    }

    /// Takes the trailers if they are constant and nothing else remains of the body. They are
    /// returned only once.
    fn take_static_trailers(&mut self) -> Option<StaticHeaders> {
        None
    }

    /// Returns the trailers that end this response early because its client has stalled. Without
    /// them, the stream is reset.
    fn stall_trailers(&self) -> Option<StaticHeaders> {
        None
    }

    /// Returns whether the stream must be reset with `REFUSED_STREAM` in place of the trailers that
    /// the body has just returned, of its stall trailers, or of a response without a body. The client
    /// may then repeat the request.
    fn is_refused(&self) -> bool {
        false
    }

    /// Returns whether the frame just returned by [`http_body::Body::poll_frame`] is the last one
    /// until the waker of that poll is woken.
    fn is_idle(&self) -> bool {
        false
    }

    /// Returns whether the body has already loaded much more data. It is then never parked, or every
    /// other call would load its data before this one has sent any.
    fn has_backlog(&self) -> bool {
        false
    }

    /// Returns the class of the body's data, if the body knows it. Otherwise the class depends on how
    /// much the body has produced since it last paused.
    fn class(&self) -> Option<Class> {
        None
    }

    /// Lets the body continue work that must not wait for the client, while data that it has
    /// already returned cannot be sent.
    fn poll_ahead(&mut self, cx: &mut Context<'_>) {
        let _ = cx;
    }

    /// Responds to request data without waking the request's reader. Appends one frame's payload of at
    /// most `room` bytes to `out`, and returns the number of request bytes consumed. Once that is 0, the
    /// rest goes to the reader, which is waiting and has read all earlier data.
    fn respond_inline(
        &mut self,
        received: ReceivedData<'_>,
        room: usize,
        out: &mut Vec<u8>,
    ) -> usize {
        let _ = (received, room, out);
        0
    }
}

/// The handler for the calls of a connection.
pub trait Service {
    /// The response body.
    type Body: Content;
    /// A pending response. It is dropped if the client cancels the call.
    type ResponseFuture: Future<Output = Response<Self::Body>> + Unpin;
    /// The parsed form of a request's headers.
    type Head: Clone + Unpin;

    /// Parses the headers of a request. Clients repeat the same headers, so the connection caches
    /// the result for later calls; see [`Options::varying`].
    fn read(&mut self, headers: Request<()>) -> Self::Head;

    /// Reports that responses were written immediately after `frames` DATA frames were read.
    fn on_responded(&mut self, frames: usize) {
        let _ = frames;
    }

    /// Returns whether calls with these headers may continue on the thread that wakes them, if the
    /// connection is a [`threads::InlineTask`]. They must then do little work and never block.
    fn may_run_inline(head: &Self::Head) -> bool {
        let _ = head;
        false
    }

    /// Returns whether calls with these headers never wait for memory. Their responses must be tiny.
    fn is_urgent(head: &Self::Head) -> bool {
        let _ = head;
        false
    }

    /// Starts handling a call.
    fn call(&mut self, call: Call<Self::Head>) -> Self::ResponseFuture;
}

/// A newly opened call.
#[derive(Debug)]
pub struct Call<H> {
    /// The parsed request headers.
    pub head: H,
    /// The value of the header that is excluded from `head`; see [`Options::varying`].
    pub varying: Option<HeaderValue>,
    /// The request body.
    pub body: Body,
}
