//! The server side of HTTP/2, made for gRPC (RFC 9113, RFC 7541).
//!
//! [`serve`] runs a connection and all its calls in one task: one read gives every frame that came, the calls in them
//! are begun together, and their answers leave in one write. A call that can be answered at once needs no wake-up, and
//! its answer no copy if it is large.
//!
//! Clients are believed as far as they behave like those that exist. What is limited is what a connection costs, never
//! what is merely unusual: bytes of headers, bytes that nobody reads, frames that ask for nothing. A call that is
//! malformed ends by itself; only what leaves the state of the connection unknown ends that.
//!
//! Architecture invariant: nothing here knows gRPC's messages or etcd.

// Connections live in real time: clients are asked whether they are there, and have to go after a while.
#![allow(clippy::disallowed_methods)]

mod backlog;
mod body;
mod connection;
mod encoder;
mod field;
mod frame;
mod heads;
mod held;
mod hpack;
mod huffman;
mod options;
mod output;
mod pings;
mod request;
mod sender;
mod serve;
mod stream;
mod trace;
mod wake;

use std::convert::Infallible;
use std::future::Future;
use std::time::Instant;

use bytes::Bytes;
use http::{HeaderValue, Request, Response};

pub use body::{Aborted, Body};
pub use field::Target;
pub use frame::{PREFACE, Reason};
pub use options::Options;
pub use serve::serve;
pub use trace::Trace;

/// Header fields that many answers have: sent without a map that has to be built and compared.
pub type Usual = &'static [(&'static str, &'static str)];

/// A piece of a request.
#[derive(Clone, Copy, Debug)]
pub struct Came<'a> {
    /// The bytes.
    pub data: &'a [u8],
    /// When they were read.
    pub at: Instant,
}

/// What an answer consists of.
pub trait Content: http_body::Body<Data = Bytes, Error = Infallible> + Unpin {
    /// Headers beside those of the response.
    fn usual_headers(&self) -> Usual {
        &[]
    }

    /// The trailers, when they are all that is left and these. They are not given again.
    fn usual_trailers(&mut self) -> Option<Usual> {
        None
    }

    /// Whether nothing comes after what [`http_body::Body::poll_frame`] has just given before the waker is woken that it got.
    fn is_quiet(&self) -> bool {
        false
    }

    /// Answers what came on the stream before its reader is woken for it: appends up to `room` bytes to `out`, and returns
    /// how many of those that came they answer. The rest goes to the reader, who waits and has read all that came before.
    fn answer_at_once(&mut self, came: Came<'_>, room: usize, out: &mut Vec<u8>) -> usize {
        let _ = (came, room, out);
        0
    }
}

/// Answers the calls of a connection.
pub trait Service {
    /// What an answer consists of.
    type Body: Content;
    /// An answer to come. It is dropped when the client does not want it any more.
    type Answer: Future<Output = Response<Self::Body>> + Unpin;
    /// What is made of a request's headers.
    type Head: Clone + Unpin;

    /// Reads the headers of a request. Clients send the same ones again and again, so a connection keeps what came out for
    /// the next calls that have them; see [`Options::varying`].
    fn read(&mut self, headers: Request<()>) -> Self::Head;

    /// Answers left as soon as so many frames with data had been read.
    fn answered(&mut self, frames: usize) {
        let _ = frames;
    }

    /// Begins to answer a call.
    fn call(&mut self, call: Call<Self::Head>) -> Self::Answer;
}

/// A call as it begins.
#[derive(Debug)]
pub struct Call<H> {
    /// What was made of its headers.
    pub head: H,
    /// The header that was left out of them, see [`Options::varying`].
    pub varying: Option<HeaderValue>,
    /// What it sends.
    pub body: Body,
}
