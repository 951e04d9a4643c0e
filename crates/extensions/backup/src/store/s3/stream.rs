//! The byte streams of the S3 client, with their inactivity timeout.

// The timeout concerns a real socket, and the simulator has none.
#![allow(clippy::disallowed_methods)]

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// A connection fails when no byte has moved for this long, however long its request has taken.
pub(super) const INACTIVITY_TIMEOUT: Duration = Duration::from_mins(1);
/// A proxy may buffer a whole request, so the response gets one more second per this many bytes.
const BUFFERED_BYTES_PER_SEC: u64 = 128 << 10;

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A socket that counts its bytes, and fails when it is inactive.
pub(super) struct Watched<T> {
    io: T,
    timeout: Duration,
    transferred: Arc<AtomicU64>,
    active_at: Instant,
    /// The bytes written since the last read.
    unanswered: u64,
    timer: Pin<Box<Sleep>>,
}

impl<T> Watched<T> {
    pub fn new(io: T, timeout: Duration, transferred: Arc<AtomicU64>) -> Self {
        Self {
            io,
            timeout,
            transferred,
            active_at: Instant::now(),
            unanswered: 0,
            timer: Box::pin(sleep(timeout)),
        }
    }

    fn note(&mut self, bytes: usize) {
        self.active_at = Instant::now();
        self.transferred.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Fails once the connection has been inactive for the timeout and `extra`.
    fn poll_timeout<R>(&mut self, cx: &mut Context<'_>, extra: Duration) -> Poll<io::Result<R>> {
        let limit = self.timeout + extra;
        self.timer.as_mut().reset(self.active_at + limit);
        ready!(self.timer.as_mut().poll(cx));
        let text = format!("timed out after {}s without activity", limit.as_secs());
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, text)))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Watched<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if Pin::new(&mut self.io).poll_read(cx, buffer)?.is_pending() {
            let extra = Duration::from_secs(self.unanswered / BUFFERED_BYTES_PER_SEC);
            return self.poll_timeout(cx, extra);
        }
        self.note(buffer.filled().len() - before);
        self.unanswered = 0;
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Watched<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Poll::Ready(written) = Pin::new(&mut self.io).poll_write(cx, bytes)? else {
            return self.poll_timeout(cx, Duration::ZERO);
        };
        self.note(written);
        self.unanswered += written as u64;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// A connection with any number of TLS layers.
pub(super) struct Stream {
    io: Box<dyn Io>,
    is_proxied: bool,
}

impl Stream {
    pub fn new(io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        Self {
            io: Box::new(io),
            is_proxied: false,
        }
    }

    /// Marks the peer as an HTTP proxy, which needs absolute URLs in requests.
    pub fn proxied(mut self) -> Self {
        self.is_proxied = true;
        self
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_proxied)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn only_inactivity_times_out() {
        let (near, mut far) = duplex(10);
        let mut near = Watched::new(near, Duration::from_secs(4), Arc::default());
        let drain = async {
            for _ in 0..100 {
                sleep(Duration::from_millis(50)).await;
                far.read_exact(&mut [0; 10]).await.unwrap();
            }
        };
        let (written, ()) = tokio::join!(near.write_all(&[0; 1000]), drain);
        written.unwrap();
        let error = near.write_all(&[0; 20]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let error = near.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
