//! Request bodies, independent of the HTTP version.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use crate::half_close::Activity;

/// A streaming request body.
#[derive(Debug)]
pub enum Incoming {
    /// An HTTP/1 body.
    Http1(hyper::body::Incoming, Arc<Activity>),
    /// An HTTP/2 body.
    Http2(http2::Body),
}

impl Incoming {
    /// Returns the body if it is one of HTTP/2.
    pub const fn as_http2(&self) -> Option<&http2::Body> {
        match self {
            Self::Http1(..) => None,
            Self::Http2(body) => Some(body),
        }
    }

    /// Lets the client send `bytes` more without waiting for the reader, which has room for them.
    pub fn expect(&self, bytes: usize) {
        if let Self::Http2(body) = self {
            body.expect(bytes);
        }
    }

    /// Declares that the response may be delayed indefinitely. The call is then canceled when an HTTP/1 client closes its
    /// side of the connection. HTTP/2 clients cancel calls explicitly.
    pub fn set_blocking(&self) {
        if let Self::Http1(_, activity) = self {
            activity.set_blocking();
        }
    }

    /// Returns a flag that is set while an HTTP/1 client may have given up, although its call continues.
    pub fn may_have_left(&self) -> Option<Arc<AtomicBool>> {
        match self {
            Self::Http1(_, activity) => Some(activity.may_have_left()),
            Self::Http2(_) => None,
        }
    }
}

/// The error of a request body that ended prematurely.
#[derive(Debug, thiserror::Error)]
pub enum Interrupted {
    /// The connection broke, or the client sent invalid HTTP/1.
    #[error(transparent)]
    Http1(hyper::Error),
    /// The client reset the stream, or the connection broke.
    #[error(transparent)]
    Http2(http2::Aborted),
}

impl Body for Incoming {
    type Data = Bytes;
    type Error = Interrupted;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Interrupted>>> {
        match self.get_mut() {
            Self::Http1(body, _) => {
                let next = Pin::new(body).poll_frame(cx);
                next.map(|next| next.map(|frame| frame.map_err(Interrupted::Http1)))
            }
            Self::Http2(body) => {
                let next = Pin::new(body).poll_frame(cx);
                next.map(|next| next.map(|frame| frame.map_err(Interrupted::Http2)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Http1(body, _) => body.is_end_stream(),
            Self::Http2(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Http1(body, _) => body.size_hint(),
            Self::Http2(body) => body.size_hint(),
        }
    }
}
