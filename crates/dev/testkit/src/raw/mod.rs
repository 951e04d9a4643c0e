//! Frame-level HTTP/2 client that can send arbitrary input, valid or not.

pub mod call;
pub mod http;

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Frame types (RFC 9113, section 6).
#[allow(missing_docs)] // named as in the RFC
pub mod kind {
    pub const DATA: u8 = 0;
    pub const HEADERS: u8 = 1;
    pub const RST_STREAM: u8 = 3;
    pub const SETTINGS: u8 = 4;
    pub const PING: u8 = 6;
    pub const GOAWAY: u8 = 7;
    pub const WINDOW_UPDATE: u8 = 8;
    pub const CONTINUATION: u8 = 9;
}

/// The `END_STREAM` flag of DATA and HEADERS frames.
pub const END_STREAM: u8 = 1;
/// The `ACK` flag of PING and SETTINGS frames.
pub const ACK: u8 = 1;
/// The `END_HEADERS` flag of HEADERS and CONTINUATION frames.
pub const END_HEADERS: u8 = 4;

/// An HTTP/2 frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The frame type; see [`kind`].
    pub kind: u8,
    /// Flags, whose meaning depends on the kind.
    pub flags: u8,
    /// The stream ID; 0 for the connection.
    pub stream: u32,
    /// The frame payload.
    pub payload: Vec<u8>,
}

/// The result of waiting for a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    /// A frame arrived.
    Frame(Frame),
    /// The connection was closed or broken.
    Closed,
    /// No frame arrived in time.
    TimedOut,
}

/// A raw HTTP/2 client connection.
#[derive(Debug)]
pub struct RawConnection<S = TcpStream> {
    stream: S,
    buffer: Vec<u8>,
}

impl RawConnection {
    /// Connects without sending anything.
    pub async fn connect(endpoint: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(endpoint).await?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            buffer: Vec::new(),
        })
    }

    /// Connects and sends the HTTP/2 preface.
    pub async fn http2(endpoint: &str) -> io::Result<Self> {
        let mut raw = Self::connect(endpoint).await?;
        raw.send_preface().await?;
        Ok(raw)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> RawConnection<S> {
    /// Sends the HTTP/2 preface on an established connection, such as a TLS stream.
    pub async fn over(stream: S) -> io::Result<Self> {
        let buffer = Vec::new();
        let mut raw = Self { stream, buffer };
        raw.send_preface().await?;
        Ok(raw)
    }

    async fn send_preface(&mut self) -> io::Result<()> {
        self.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
        self.frame(kind::SETTINGS, 0, 0, &[]).await
    }

    /// Sends raw bytes.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await
    }

    /// Sends a frame.
    pub async fn frame(
        &mut self,
        kind: u8,
        flags: u8,
        stream: u32,
        payload: &[u8],
    ) -> io::Result<()> {
        self.send(&frame(kind, flags, stream, payload)).await
    }

    /// Starts a gRPC call. If there is a `message`, sends it too, with `END_STREAM` if `end` is
    /// set.
    pub async fn call(
        &mut self,
        stream: u32,
        path: &str,
        message: Option<&[u8]>,
        end: bool,
    ) -> io::Result<()> {
        let headers = call_headers(path, &[]);
        let mut bytes = frame(kind::HEADERS, END_HEADERS, stream, &headers);
        if let Some(message) = message {
            let mut data = vec![0];
            data.extend((message.len() as u32).to_be_bytes());
            data.extend(message);
            let flags = if end { END_STREAM } else { 0 };
            bytes.extend(frame(kind::DATA, flags, stream, &data));
        }
        self.send(&bytes).await
    }

    /// Returns the next frame. SETTINGS frames are also acknowledged.
    pub async fn next(&mut self, timeout: Duration) -> Received {
        match tokio::time::timeout(timeout, self.read()).await {
            Err(_) => Received::TimedOut,
            Ok(Err(_)) => Received::Closed,
            Ok(Ok(frame)) => {
                if frame.kind == kind::SETTINGS && frame.flags & ACK == 0 {
                    // The next read reports a closed connection.
                    let _ = self.frame(kind::SETTINGS, ACK, 0, &[]).await;
                }
                Received::Frame(frame)
            }
        }
    }

    /// Returns the next frame of type `wanted`, skipping all others.
    pub async fn next_of(&mut self, wanted: u8, timeout: Duration) -> Received {
        let deadline = tokio::time::Instant::now() + timeout;
        loop {
            let left = deadline.saturating_duration_since(tokio::time::Instant::now());
            match self.next(left).await {
                Received::Frame(frame) if frame.kind != wanted => {}
                received => return received,
            }
        }
    }

    /// Cancel-safe: a partial frame stays in the buffer.
    async fn read(&mut self) -> io::Result<Frame> {
        loop {
            if let Some(head) = self.buffer.first_chunk::<9>() {
                let [l1, l2, l3, kind, flags, s1, s2, s3, s4] = *head;
                let end = 9 + u32::from_be_bytes([0, l1, l2, l3]) as usize;
                if self.buffer.len() >= end {
                    let frame = Frame {
                        kind,
                        flags,
                        stream: u32::from_be_bytes([s1, s2, s3, s4]) & (u32::MAX >> 1),
                        payload: self.buffer[9..end].to_vec(),
                    };
                    self.buffer.drain(..end);
                    return Ok(frame);
                }
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

/// Encodes a frame.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

/// Encodes the header block of a gRPC call, followed by the `extra` fields.
pub fn call_headers(path: &str, extra: &[(&str, &str)]) -> Vec<u8> {
    call_headers_to("localhost", path, extra)
}

/// Like [`call_headers`], but with the given `:authority`.
pub fn call_headers_to(authority: &str, path: &str, extra: &[(&str, &str)]) -> Vec<u8> {
    let standard = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", authority),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    header_block(standard.iter().chain(extra).copied())
}

/// Encodes a header block.
pub fn header_block<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in fields {
        // A literal field without indexing.
        block.push(0);
        text(&mut block, name);
        text(&mut block, value);
    }
    block
}

/// Appends an HPACK string literal (RFC 7541, section 5) without Huffman coding.
fn text(block: &mut Vec<u8>, text: &str) {
    let mut length = text.len();
    if length < 127 {
        block.push(length as u8);
    } else {
        block.push(127);
        length -= 127;
        while length >= 128 {
            block.push((length % 128) as u8 | 128);
            length /= 128;
        }
        block.push(length as u8);
    }
    block.extend(text.as_bytes());
}
