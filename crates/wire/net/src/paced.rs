//! Memory limits for HTTP/1 connections and WebSockets.
//!
//! hyper buffers up to 400 KiB in each direction, and has only one setting for that and for the size
//! of headers. Short reads keep its input buffer small, and a response body pauses until its output
//! has been written.

use std::future::Future as _;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Buf as _;
use http_body::{Body, Frame, SizeHint};
use in_flight::{Charge, InFlight, READER_STALL_TIMEOUT};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// Maximum size of a read. hyper doubles its buffer whenever a read fills it, so this is just below
/// a power of two.
const MAX_READ_BYTES: usize = 32 * 1024 - 1;
/// Unwritten bytes at which a response body pauses.
const PAUSE_BYTES: usize = 16 * 1024;

/// The number of response bytes that hyper has taken since it last flushed.
#[derive(Clone, Debug, Default)]
pub(super) struct Unflushed(Arc<AtomicUsize>);

impl Unflushed {
    /// Wraps a response body of this connection.
    pub const fn body<B>(self, body: B) -> PacedBody<B> {
        PacedBody {
            body,
            unflushed: self,
        }
    }
}

/// A response body that pauses until its earlier frames have been written.
#[derive(Debug)]
pub(super) struct PacedBody<B> {
    body: B,
    unflushed: Unflushed,
}

impl<B: Body + Unpin> Body for PacedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        if self.unflushed.0.load(Ordering::Relaxed) >= PAUSE_BYTES {
            // hyper flushes next, in the same task, and the end of that flush wakes it.
            return Poll::Pending;
        }
        let next = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &next
            && let Some(data) = frame.data_ref()
        {
            self.unflushed
                .0
                .fetch_add(data.remaining(), Ordering::Relaxed);
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A connection that accounts for its unwritten output, and fails if its client stops reading while
/// others need that memory.
#[derive(Debug)]
pub(super) struct Paced<I> {
    io: I,
    unflushed: Unflushed,
    /// The output, and the next check for a stall, while the socket accepts nothing.
    blocked: Option<(Charge, Pin<Box<Sleep>>)>,
}

impl<I> Paced<I> {
    pub const fn new(io: I, unflushed: Unflushed) -> Self {
        Self {
            io,
            unflushed,
            blocked: None,
        }
    }

    /// Passes on the result of an attempt to write `bytes`.
    fn observe<T>(
        &mut self,
        cx: &mut Context<'_>,
        bytes: usize,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.blocked = None;
            return result;
        }
        let bytes = bytes.max(self.unflushed.0.load(Ordering::Relaxed));
        loop {
            let (charge, timer) = self.blocked.get_or_insert_with(|| {
                let charge = InFlight::responses().charge(bytes);
                (charge, Box::pin(sleep(READER_STALL_TIMEOUT)))
            });
            ready!(timer.as_mut().poll(cx));
            if charge.pool().is_contended() {
                charge.pool().record_eviction();
                let reason = "the client does not read";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, reason)));
            }
            self.blocked = None;
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Paced<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() <= MAX_READ_BYTES {
            return Pin::new(&mut self.io).poll_read(cx, buffer);
        }
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(MAX_READ_BYTES));
        ready!(Pin::new(&mut self.io).poll_read(cx, &mut part))?;
        let count = part.filled().len();
        buffer.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Paced<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.observe(cx, bytes.len(), result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.observe(cx, slices.iter().map(|slice| slice.len()).sum(), result)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.io).poll_flush(cx);
        ready!(self.observe(cx, 0, result))?;
        if self.unflushed.0.swap(0, Ordering::Relaxed) >= PAUSE_BYTES {
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
