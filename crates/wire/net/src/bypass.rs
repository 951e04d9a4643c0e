//! The parts of HTTP/1 responses that hyper cannot write as etcd does.
//!
//! hyper turns each frame of a body into a chunk, so a message that is produced in parts would
//! arrive in several chunks. Clients such as etcd3gw parse each chunk as a message. Such a message
//! therefore bypasses hyper: the body leaves its parts with the connection, which writes them when
//! hyper flushes it. hyper has no buffered output at that point, so the order is preserved.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use http::{Response, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use http2::{Aborted, Content};
use primitives::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The link between a connection and its responses.
#[derive(Clone, Debug, Default)]
pub(super) struct Bypass(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The bytes that the next flush writes.
    unwritten: Mutex<Bytes>,
    /// Whether hyper is about to write a WebSocket handshake.
    is_upgrading: AtomicBool,
}

impl Bypass {
    /// Wraps the connection that hyper writes to.
    pub fn connection<I>(&self, io: I) -> Bypassed<I> {
        let shared = Arc::clone(&self.0);
        Bypassed { io, shared }
    }

    /// Prepares the response to a request of this HTTP `version`.
    pub fn response<B: Body>(
        self,
        mut response: Response<B>,
        version: Version,
    ) -> Response<WholeChunks<B>> {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.0.is_upgrading.store(true, Ordering::Relaxed);
        }
        let has_length = response.body().size_hint().exact().is_some();
        if version == Version::HTTP_10 && !has_length {
            // Only a close can end this body. With any other version, hyper would promise keep-alive.
            *response.version_mut() = version;
        }
        let shared = (version != Version::HTTP_10 && !has_length).then_some(self.0);
        response.map(|body| WholeChunks {
            body,
            shared,
            is_in_chunk: false,
        })
    }
}

/// A response body that sends each of its messages as one chunk.
#[derive(Debug)]
pub(super) struct WholeChunks<B> {
    body: B,
    /// `None` if the response is not chunked.
    shared: Option<Arc<Shared>>,
    is_in_chunk: bool,
}

impl<B: Content> Body for WholeChunks<B> {
    type Data = Bytes;
    type Error = Aborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Aborted>>> {
        let this = &mut *self;
        let Some(shared) = &this.shared else {
            return Pin::new(&mut this.body).poll_frame(cx);
        };
        if !shared.unwritten.lock().is_empty() {
            // The flush that writes them wakes this task.
            return Poll::Pending;
        }
        let next = ready!(Pin::new(&mut this.body).poll_frame(cx));
        let rest = this.body.rest_of_message();
        let part = match next {
            Some(Ok(frame)) if this.is_in_chunk || rest > 0 => {
                frame.into_data().map_err(|_| Aborted)?
            }
            None if this.is_in_chunk => return Poll::Ready(Some(Err(Aborted))),
            next => return Poll::Ready(next),
        };
        let is_first = !std::mem::replace(&mut this.is_in_chunk, rest > 0);
        let size = is_first.then(|| format!("{:x}\r\n", part.len() + rest));
        let end = if rest == 0 { "\r\n" } else { "" };
        let bytes = [size.unwrap_or_default().as_bytes(), &part, end.as_bytes()].concat();
        *shared.unwritten.lock() = bytes.into();
        // hyper does not flush after every poll of a body.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A connection that also writes the bytes that bypass hyper.
#[derive(Debug)]
pub(super) struct Bypassed<I> {
    io: I,
    shared: Arc<Shared>,
}

impl<I> Bypassed<I> {
    /// Returns whether `bytes` are a WebSocket handshake, which the next flush then writes in etcd's form.
    fn take_handshake(&self, bytes: &[u8]) -> bool {
        let is_handshake = bytes.starts_with(b"HTTP/1.1 101")
            && self.shared.is_upgrading.swap(false, Ordering::Relaxed);
        if is_handshake {
            *self.shared.unwritten.lock() = respell_handshake(bytes);
        }
        is_handshake
    }
}

/// Spells the header names as RFC 6455 does, because some clients match their case, and omits the date.
fn respell_handshake(head: &[u8]) -> Bytes {
    let head = String::from_utf8_lossy(head).replace("\nSec-Websocket-", "\nSec-WebSocket-");
    let lines = head.split_inclusive('\n');
    let head: String = lines.filter(|line| !line.starts_with("Date:")).collect();
    head.into()
}

impl<I: AsyncRead + Unpin> AsyncRead for Bypassed<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Bypassed<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.take_handshake(bytes) {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [bytes] = slices
            && self.take_handshake(bytes)
        {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { io, shared } = &mut *self;
        let mut unwritten = shared.unwritten.lock();
        while !unwritten.is_empty() {
            match ready!(Pin::new(&mut *io).poll_write(cx, &unwritten))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written if written < unwritten.len() => unwritten.advance(written),
                _ => {
                    *unwritten = Bytes::new();
                    cx.waker().wake_by_ref();
                }
            }
        }
        drop(unwritten);
        Pin::new(io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
