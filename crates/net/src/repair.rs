//! What clients of HTTP/1 send that the library takes amiss although servers written in Go take it, put right on its way:
//! quotes and angle brackets in the query of a request; clients that close their side after it ([`Parting`]). Who does not
//! speak HTTP at all is not answered.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::parting::{Activity, Parting};

/// How the answer begins after which a connection speaks another protocol.
const SWITCHED: &[u8] = b"HTTP/1.1 101";

/// What every request has in its first line.
const VERSION: &[u8] = b" HTTP/1.";

/// A connection whose client is helped.
#[derive(Debug)]
pub(super) struct Repaired<I> {
    io: I,
    /// What was read to find out what the client speaks, as far as it was not given out.
    begun: Vec<u8>,
    line: Line,
    /// So many bytes of [`VERSION`] came last; all of them once there was a request.
    greeted: usize,
    /// It was HTTP/1 and is a WebSocket now.
    upgraded: bool,
    parting: Parting,
}

impl<I> Repaired<I> {
    /// `begun` was read of the connection already.
    pub fn new(io: I, begun: &[u8], activity: Arc<Activity>) -> Self {
        Self {
            io,
            begun: begun.to_vec(),
            line: Line::Begins,
            greeted: 0,
            upgraded: false,
            parting: Parting::new(activity),
        }
    }

    fn sent(&mut self, bytes: &[u8]) {
        // What comes after an answer is the next request, or whatever a WebSocket carries.
        if bytes.starts_with(SWITCHED) {
            self.upgraded = true;
        }
        if !self.upgraded {
            self.line = Line::Begins;
        }
        self.parting.progress();
    }
}

/// How much of [`VERSION`] was seen after these bytes.
fn greeting(seen: usize, bytes: &[u8]) -> usize {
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

/// Where the head of a request has got to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Line {
    Begins,
    Query,
    Over,
}

impl Line {
    /// Puts other characters in the place of those that the library bears in no query. Nothing that a query may ask for has
    /// them.
    fn unquote(&mut self, request: &mut [u8]) {
        for byte in request {
            match (*self, *byte) {
                (Self::Over, _) => return,
                (Self::Begins, b'?') => *self = Self::Query,
                (Self::Begins, b'\r' | b'\n') | (Self::Query, b' ' | b'\r' | b'\n') => {
                    *self = Self::Over;
                }
                (Self::Query, b'"' | b'<' | b'>') => *byte = b'\'',
                _ => {}
            }
        }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Repaired<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let before = buffer.filled().len();
        if !this.begun.is_empty() {
            let count = this.begun.len().min(buffer.remaining());
            buffer.put_slice(&this.begun[..count]);
            this.begun.drain(..count);
        } else if this.parting.give(buffer) {
            if buffer.remaining() > 0 {
                // More may be there; an error shows again at the next read.
                let _ = Pin::new(&mut this.io).poll_read(cx, buffer);
            }
        } else {
            ready!(Pin::new(&mut this.io).poll_read(cx, buffer))?;
        }
        let read = &mut buffer.filled_mut()[before..];
        this.greeted = greeting(this.greeted, read);
        this.line.unquote(read);
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncRead + Unpin> Repaired<I> {
    /// Answers nothing to who does not speak HTTP. What it said is read first: else the system would reset the connection
    /// instead of ending it.
    fn refuse(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut words = [0; 1024];
        let _ = Pin::new(&mut self.io).poll_read(cx, &mut ReadBuf::new(&mut words));
        Poll::Ready(Err(io::ErrorKind::InvalidData.into()))
    }
}

impl<I: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Repaired<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.greeted < VERSION.len() {
            return self.refuse(cx);
        }
        let written = ready!(Pin::new(&mut self.io).poll_write(cx, bytes))?;
        self.sent(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.greeted < VERSION.len() {
            return self.refuse(cx);
        }
        let written = ready!(Pin::new(&mut self.io).poll_write_vectored(cx, slices))?;
        let first = slices.iter().find(|slice| !slice.is_empty());
        let first = first.map_or(&[][..], |slice| slice);
        self.sent(&first[..written.min(first.len())]);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.parting.poll(&mut this.io, cx)?;
        Pin::new(&mut this.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// What is read of a request whose first bytes were read already, and whose others come in pieces of this size.
    async fn read(request: &[u8], begun: usize, piece: usize) -> Vec<u8> {
        let (begun, rest) = request.split_at(begun);
        let (mut client, server) = tokio::io::duplex(piece);
        let mut server = Repaired::new(server, begun, Arc::default());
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
    fn requests_are_recognised_however_they_come() {
        for (line, known) in [
            ("GET /  HTTP/1.1", true),
            ("GET / HTTP/1.0", true),
            ("PRI * HTTP/2.0", false),
            ("HELLO HTTP /1.1", false),
        ] {
            for piece in 1..line.len() {
                let pieces = line.as_bytes().chunks(piece);
                let seen = pieces.fold(0, greeting);
                assert_eq!(seen == VERSION.len(), known, "{line}");
            }
        }
    }

    /// While a request is answered every flush looks for the end of what the client sends.
    #[tokio::test]
    async fn a_long_body_is_not_read_byte_by_byte() {
        let activity = Arc::new(Activity::default());
        let _call = activity.call();
        let (mut client, server) = tokio::io::duplex(64 * 1024);
        let mut server = Repaired::new(server, b"", activity);
        client.write_all(&[b'x'; 10_000]).await.unwrap();
        let mut buffer = vec![0; 10_000];
        server.flush().await.unwrap();
        assert_eq!(server.read(&mut buffer[..4000]).await.unwrap(), 4000);
        server.flush().await.unwrap();
        assert_eq!(server.read(&mut buffer).await.unwrap(), 6000);
        assert!(buffer[..6000].iter().all(|byte| *byte == b'x'));
    }

    #[tokio::test]
    async fn queries_have_no_quotes() {
        let request = b"GET /health?exclude=\"a\"&b=<c> HTTP/1.1\r\nX: \"?\"\r\n\r\n";
        let expected = b"GET /health?exclude='a'&b='c' HTTP/1.1\r\nX: \"?\"\r\n\r\n";
        for piece in [1, 24, 1000] {
            for begun in [0, 1, 24, request.len()] {
                assert_eq!(read(request, begun, piece).await, expected);
            }
        }
    }
}
