//! Fuzz body for HTTP/2 connections. Sends the input in chunks, either raw or as the payloads of
//! frames with valid headers. The server must always send valid frames, and respond only on streams
//! that the client opened.

use std::collections::HashSet;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt as _;
use http2::{Call, Content, Options, Service, Trace};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

/// Length of a frame header.
const HEAD: usize = 9;

thread_local! {
    static RUNTIME: tokio::runtime::Runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
}

/// Runs one connection. The first two bytes select how the rest is sent.
pub fn run(input: &[u8]) {
    let Some((&[mode, piece], bytes)) = input.split_first_chunk::<2>() else {
        return;
    };
    let mut sent = http2::PREFACE.to_vec();
    if mode % 4 == 0 {
        sent.extend(bytes);
    } else {
        // An empty SETTINGS frame, followed by the input.
        sent.extend([0, 0, 0, 4, 0, 0, 0, 0, 0]);
        frames(bytes, &mut sent);
    }
    let opened = headers(&sent[http2::PREFACE.len()..]);
    let mut client = Client {
        sent,
        at: 0,
        piece: usize::from(piece) * usize::from(piece) + 1,
        received: Vec::new(),
    };
    let options = Options {
        varying: Some("te"),
        ..Options::default()
    };
    let serving = http2::serve(
        &mut client,
        b"",
        Echo,
        &options,
        Trace::default(),
        CancellationToken::new(),
    );
    // Any outcome of the connection is acceptable.
    let _ = RUNTIME.with(|runtime| runtime.block_on(serving));
    let mut rest = client.received.as_slice();
    while let Some((head, behind)) = rest.split_first_chunk::<HEAD>() {
        let (kind, stream, length) = parse(head);
        assert!(kind <= 9 && kind != 5 && length <= 1 << 16);
        // The server sends HEADERS only on streams that the client opened.
        assert!(kind != 1 || opened.contains(&stream));
        match behind.get(length..) {
            Some(behind) => rest = behind,
            // The connection closed in the middle of a frame.
            None => break,
        }
    }
}

fn parse(head: &[u8; HEAD]) -> (u8, u32, usize) {
    let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
    let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]) & (u32::MAX >> 1);
    (head[3], stream, length)
}

/// Converts the input into frames. Each is read as type, flags, stream, length and payload.
fn frames(mut rest: &[u8], sent: &mut Vec<u8>) {
    while let Some((&[what, flags, stream, length], behind)) = rest.split_first_chunk::<4>() {
        let length = usize::from(length).min(behind.len());
        let (payload, behind) = behind.split_at(length);
        rest = behind;
        let kind = what % 11;
        let length = length as u8;
        sent.extend([0, 0, length, kind, flags, 0, 0, 0, stream % 16]);
        sent.extend(payload);
    }
}

/// Returns the stream IDs of all frames that may open a stream.
fn headers(mut rest: &[u8]) -> HashSet<u32> {
    let mut streams = HashSet::new();
    while let Some((head, behind)) = rest.split_first_chunk::<HEAD>() {
        let (kind, stream, length) = parse(head);
        if kind == 1 {
            streams.insert(stream);
        }
        rest = behind.get(length..).unwrap_or_default();
    }
    streams
}

/// A client that sends fixed bytes and records everything that it receives.
struct Client {
    sent: Vec<u8>,
    at: usize,
    piece: usize,
    received: Vec<u8>,
}

impl AsyncRead for Client {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let rest = &self.sent[self.at..];
        let count = rest.len().min(self.piece).min(buffer.remaining());
        buffer.put_slice(&rest[..count]);
        self.at += count;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Client {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.received.extend(bytes);
        Poll::Ready(Ok(bytes.len()))
    }
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Echoes each request.
struct Echo;

struct EchoBody(Option<Bytes>, bool);

impl http_body::Body for EchoBody {
    type Data = Bytes;
    type Error = http2::Aborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, http2::Aborted>>> {
        if let Some(bytes) = self.0.take() {
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        let first = !std::mem::replace(&mut self.1, true);
        Poll::Ready(first.then(|| Ok(Frame::trailers(HeaderMap::new()))))
    }
}

impl Content for EchoBody {}

impl Service for Echo {
    type Body = EchoBody;
    type ResponseFuture = Pin<Box<dyn Future<Output = Response<EchoBody>>>>;

    type Head = Request<()>;

    fn read(&mut self, headers: Request<()>) -> Request<()> {
        headers
    }

    fn call(&mut self, call: Call<Request<()>>) -> Self::ResponseFuture {
        Box::pin(async move {
            let (parts, ()) = call.head.into_parts();
            let body = call.body;
            let hint = body.size_hint().lower();
            let bytes = body
                .collect()
                .await
                .map(http_body_util::Collected::to_bytes);
            let bytes = bytes.unwrap_or_default();
            assert!(bytes.len() as u64 >= hint);
            let mut response = Response::new(EchoBody(Some(bytes), false));
            *response.headers_mut() = parts.headers;
            response
        })
    }
}
