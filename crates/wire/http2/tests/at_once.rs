//! Tests of inline responses, which bypass the request's reader.

#![allow(missing_docs)]

use std::future::{Ready, ready};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http2::{Body, Call, Content, Options, ReceivedData, Service, Trace};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_util::sync::CancellationToken;

mod wire;

/// Responds inline in upper case up to the first `!`, and echoes the rest unchanged through the
/// reader.
struct Shout(Body);

impl http_body::Body for Shout {
    type Data = Bytes;
    type Error = http2::Aborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, http2::Aborted>>> {
        let next = Pin::new(&mut self.0).poll_frame(cx);
        next.map(|next| next.map(|frame| Ok(frame.unwrap())))
    }
}

impl Content for Shout {
    fn respond_inline(
        &mut self,
        received: ReceivedData<'_>,
        room: usize,
        out: &mut Vec<u8>,
    ) -> usize {
        let words = received.data.split(|byte| *byte == b'!').next().unwrap();
        let words = &words[..words.len().min(room)];
        out.extend(words.to_ascii_uppercase());
        words.len()
    }
}

struct Shouting;

impl Service for Shouting {
    type Body = Shout;
    type ResponseFuture = Ready<Response<Shout>>;
    type Head = ();

    fn read(&mut self, _: Request<()>) {}

    fn call(&mut self, call: Call<()>) -> Self::ResponseFuture {
        ready(Response::new(Shout(call.body)))
    }
}

struct Client(DuplexStream);

impl Client {
    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let bytes = wire::frame(kind, flags, stream, payload);
        self.0.write_all(&bytes).await.unwrap();
    }

    /// Returns the type and payload of the next frame on stream 1.
    async fn next(&mut self) -> (u8, Vec<u8>) {
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).await.unwrap();
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            let mut payload = vec![0; length];
            self.0.read_exact(&mut payload).await.unwrap();
            if head[8] == 1 {
                return (head[3], payload);
            }
        }
    }

    /// Reads `length` bytes of data from stream 1.
    async fn data(&mut self, length: usize) -> String {
        let mut data = Vec::new();
        while data.len() < length {
            let (kind, payload) = self.next().await;
            assert_eq!(kind, 0);
            data.extend(payload);
        }
        String::from_utf8(data).unwrap()
    }
}

/// Connects a client with a stream window of `window` bytes and opens one call.
async fn begin(window: u32) -> Client {
    let (client, server) = tokio::io::duplex(1 << 16);
    tokio::task::spawn_local(async move {
        let options = Options::default();
        let stop = CancellationToken::new();
        let _ = http2::serve(server, b"", Shouting, &options, Trace::default(), stop).await;
    });
    let mut client = Client(client);
    client.0.write_all(&wire::client_preface()).await.unwrap();
    let mut settings = vec![0, 4];
    settings.extend(window.to_be_bytes());
    client.send(4, 0, 0, &settings).await;
    client.send(1, 4, 1, b"\x83\x86\x84\x01\x01a").await;
    assert_eq!(client.next().await.0, 1, "headers");
    client
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let limited = async {
        let limited = tokio::time::timeout(Duration::from_mins(1), test);
        limited.await.expect("the test hangs");
    };
    runtime.block_on(tokio::task::LocalSet::new().run_until(limited));
}

#[test]
fn inline_responses_preserve_order() {
    run(async {
        let mut client = begin(1 << 20).await;
        client.send(0, 0, 1, b"one").await;
        assert_eq!(client.data(3).await, "ONE");
        // Data that follows input for the reader must not overtake it.
        client.send(0, 0, 1, b"two!three").await;
        client.send(0, 0, 1, b"four").await;
        assert!(["TWO!threefour", "TWO!threeFOUR"].contains(&&*client.data(13).await));
        client.send(0, 0, 1, b"!").await;
        assert_eq!(client.data(1).await, "!");
        client.send(0, 0, 1, b"five").await;
        assert_eq!(client.data(4).await, "FIVE");
        client.send(0, 1, 1, b"six").await;
        assert_eq!(client.data(3).await, "SIX");
        assert_eq!(client.next().await, (0, Vec::new()), "the end");
    });
}

#[test]
fn inline_responses_respect_flow_control() {
    run(async {
        let mut client = begin(4).await;
        client.send(0, 0, 1, b"abcdefgh").await;
        client.send(0, 0, 1, b"ij").await;
        assert_eq!(client.data(4).await, "ABCD");
        // No data may be sent while the window is closed. The ping acknowledgement would follow any
        // such data.
        client.send(6, 0, 0, b"is there").await;
        let mut head = [0; 9];
        client.0.read_exact(&mut head).await.unwrap();
        assert_eq!(head[3], 6, "no more data");
        let mut echo = [0; 8];
        client.0.read_exact(&mut echo).await.unwrap();
        client.send(8, 0, 1, &100_u32.to_be_bytes()).await;
        assert_eq!(client.data(6).await, "efghij");
        client.send(0, 0, 1, b"kl").await;
        assert_eq!(client.data(2).await, "KL");
    });
}
