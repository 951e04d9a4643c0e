//! Normalizes HTTP/1 requests that hyper rejects but Go accepts.
//!
//! It handles quotes and angle brackets in the query string, and clients that half-close after
//! their request ([`HalfCloseDetector`]). A client that does not speak HTTP at all gets no
//! response, and one that does not finish its headers is disconnected.

use std::future::Future as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use super::connection::HEADER_TIMEOUT;
use super::half_close::{Activity, HalfCloseDetector};

/// Start of the response that switches a connection to another protocol.
const SWITCHING_PROTOCOLS: &[u8] = b"HTTP/1.1 101";

/// The version marker that every request line contains.
const VERSION: &[u8] = b" HTTP/1.";

/// A connection whose requests are normalized as they are read.
#[derive(Debug)]
pub(super) struct Normalized<I> {
    io: I,
    /// Bytes read for protocol detection that have not been passed on yet.
    prefix: Vec<u8>,
    line: RequestLine,
    /// Number of bytes of [`VERSION`] matched so far. It stays at the full length after the first
    /// request line.
    version_matched: usize,
    /// Whether the connection was upgraded to a WebSocket.
    upgraded: bool,
    half_close: HalfCloseDetector,
    /// Whether a request has begun to arrive since the last write.
    has_request: bool,
    /// Runs from the first wait for the rest of that request's headers.
    header_timer: Option<Pin<Box<Sleep>>>,
}

impl<I> Normalized<I> {
    /// Wraps a connection. `prefix` holds the bytes that were already read from it.
    pub fn new(io: I, prefix: &[u8], activity: Arc<Activity>) -> Self {
        Self {
            io,
            prefix: prefix.to_vec(),
            line: RequestLine::Start,
            version_matched: 0,
            upgraded: false,
            half_close: HalfCloseDetector::new(activity),
            has_request: false,
            header_timer: None,
        }
    }

    /// Fails once incomplete headers are overdue. An idle connection stays open, as in etcd.
    fn poll_header_timeout(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.has_request || self.upgraded || self.half_close.has_call() {
            return Poll::Pending;
        }
        let start = || Box::pin(tokio::time::sleep(HEADER_TIMEOUT));
        let timer = self.header_timer.get_or_insert_with(start);
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    fn on_write(&mut self, bytes: &[u8]) {
        // A response is followed by the next request, unless the connection was upgraded.
        if bytes.starts_with(SWITCHING_PROTOCOLS) {
            self.upgraded = true;
        }
        if !self.upgraded {
            self.line = RequestLine::Start;
        }
        self.half_close.progress();
        self.has_request = false;
        self.header_timer = None;
    }
}

/// Returns how many bytes of [`VERSION`] are matched after scanning `bytes`.
fn match_version(seen: usize, bytes: &[u8]) -> usize {
    let mut bytes = bytes.iter();
    let mut seen = seen;
    while seen < VERSION.len()
        && let Some(byte) = bytes.next()
    {
        seen = match *byte {
            byte if byte == VERSION[seen] => seen + 1,
            b' ' => 1,
            _ => 0,
        };
    }
    seen
}

/// The position within the request line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestLine {
    Start,
    Query,
    Done,
}

impl RequestLine {
    /// Replaces the characters that hyper rejects in a query. No valid query parameter contains
    /// them.
    fn sanitize_query(&mut self, request: &mut [u8]) {
        for byte in request {
            match (*self, *byte) {
                (Self::Done, _) => return,
                (Self::Start, b'?') => *self = Self::Query,
                (Self::Start, b'\r' | b'\n') | (Self::Query, b' ' | b'\r' | b'\n') => {
                    *self = Self::Done;
                }
                (Self::Query, b'"' | b'<' | b'>') => *byte = b'\'',
                _ => {}
            }
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Normalized<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let before = buffer.filled().len();
        if !this.prefix.is_empty() {
            let count = this.prefix.len().min(buffer.remaining());
            buffer.put_slice(&this.prefix[..count]);
            this.prefix.drain(..count);
        } else if this.half_close.take_read_ahead(buffer) {
            if buffer.remaining() > 0 {
                // More data may be available. An error will recur on the next read.
                let _ = Pin::new(&mut this.io).poll_read(cx, buffer);
            }
        } else if Pin::new(&mut this.io).poll_read(cx, buffer)?.is_pending() {
            return this.poll_header_timeout(cx);
        }
        let read = &mut buffer.filled_mut()[before..];
        if !read.is_empty() {
            this.half_close.received();
            this.has_request |= !this.half_close.has_call();
        }
        this.version_matched = match_version(this.version_matched, read);
        this.line.sanitize_query(read);
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncRead + Unpin> Normalized<I> {
    /// Closes the connection of a non-HTTP client without a response. Pending input is read first,
    /// so that the kernel sends FIN instead of RST.
    fn reject(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut discarded = [0; 1024];
        let _ = Pin::new(&mut self.io).poll_read(cx, &mut ReadBuf::new(&mut discarded));
        Poll::Ready(Err(io::ErrorKind::InvalidData.into()))
    }
}

impl<I: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Normalized<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.version_matched < VERSION.len() {
            return self.reject(cx);
        }
        let written = ready!(Pin::new(&mut self.io).poll_write(cx, bytes))?;
        self.on_write(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.version_matched < VERSION.len() {
            return self.reject(cx);
        }
        let written = ready!(Pin::new(&mut self.io).poll_write_vectored(cx, slices))?;
        let first = slices.iter().find(|slice| !slice.is_empty());
        let first = first.map_or(&[][..], |slice| slice);
        self.on_write(&first[..written.min(first.len())]);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.half_close.poll(&mut this.io, cx)?;
        ready!(Pin::new(&mut this.io).poll_flush(cx))?;
        Poll::Ready(this.half_close.check_next_call())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Reads a request whose first `prefix` bytes were already consumed and whose rest arrives in
    /// chunks of `chunk` bytes.
    async fn read(request: &[u8], prefix: usize, chunk: usize) -> Vec<u8> {
        let (prefix, rest) = request.split_at(prefix);
        let (mut client, server) = tokio::io::duplex(chunk);
        let mut server = Normalized::new(server, prefix, Arc::default());
        let send = async {
            client.write_all(rest).await.unwrap();
            client.shutdown().await.unwrap();
        };
        let mut read = Vec::new();
        let ((), result) = tokio::join!(send, server.read_to_end(&mut read));
        result.unwrap();
        read
    }

    #[test]
    fn detects_http_version_across_chunks() {
        for (line, known) in [
            ("GET /  HTTP/1.1", true),
            ("GET / HTTP/1.0", true),
            ("PRI * HTTP/2.0", false),
            ("HELLO HTTP /1.1", false),
        ] {
            for chunk in 1..line.len() {
                let chunks = line.as_bytes().chunks(chunk);
                let seen = chunks.fold(0, match_version);
                assert_eq!(seen == VERSION.len(), known, "{line}");
            }
        }
    }

    /// While a call is in progress, every flush reads ahead to detect the end of input.
    #[tokio::test]
    async fn a_long_body_is_not_read_byte_by_byte() {
        let activity = Arc::new(Activity::default());
        let _call = activity.call();
        let (mut client, server) = tokio::io::duplex(64 * 1024);
        let mut server = Normalized::new(server, b"", activity);
        client.write_all(&[b'x'; 10_000]).await.unwrap();
        let mut buffer = vec![0; 10_000];
        server.flush().await.unwrap();
        assert_eq!(server.read(&mut buffer[..4000]).await.unwrap(), 4000);
        server.flush().await.unwrap();
        assert_eq!(server.read(&mut buffer).await.unwrap(), 6000);
        assert!(buffer[..6000].iter().all(|byte| *byte == b'x'));
    }

    #[tokio::test]
    async fn no_call_follows_long_after_the_end_of_input() {
        let activity = Arc::new(Activity::default());
        let call = activity.call();
        let (mut client, server) = tokio::io::duplex(1024);
        let mut server = Normalized::new(server, b"", activity);
        client.shutdown().await.unwrap();
        server.flush().await.unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        drop(call);
        let error = server.flush().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    }

    #[tokio::test]
    async fn only_incomplete_headers_time_out() {
        fn starts_timer(server: &mut Normalized<tokio::io::DuplexStream>) -> bool {
            let mut cx = Context::from_waker(std::task::Waker::noop());
            let mut bytes = [0; 64];
            let mut buffer = ReadBuf::new(&mut bytes);
            while let Poll::Ready(read) = Pin::new(&mut *server).poll_read(&mut cx, &mut buffer) {
                read.unwrap();
            }
            server.header_timer.is_some()
        }
        let activity = Arc::new(Activity::default());
        let (mut client, server) = tokio::io::duplex(1024);
        let mut server = Normalized::new(server, b"GET / HTTP/1.1\r\n\r\n", Arc::clone(&activity));
        assert_eq!(server.read(&mut [0; 64]).await.unwrap(), 18);
        let call = activity.call();
        assert!(!starts_timer(&mut server), "during a call");
        server.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        drop(call);
        assert!(!starts_timer(&mut server), "while idle");

        client.write_all(b"GET / HT").await.unwrap();
        assert!(starts_timer(&mut server));
        let timer = server.header_timer.as_mut().unwrap();
        timer.as_mut().reset(tokio::time::Instant::now());
        let error = server.read(&mut [0; 64]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn replaces_quotes_in_queries() {
        let request = b"GET /health?exclude=\"a\"&b=<c> HTTP/1.1\r\nX: \"?\"\r\n\r\n";
        let expected = b"GET /health?exclude='a'&b='c' HTTP/1.1\r\nX: \"?\"\r\n\r\n";
        for chunk in [1, 24, 1000] {
            for prefix in [0, 1, 24, request.len()] {
                assert_eq!(read(request, prefix, chunk).await, expected);
            }
        }
    }
}
