//! Tests with conforming and misbehaving clients over an in-memory pipe.

#![allow(missing_docs)]

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use http2::{Body, Call, Content, Options, Service, Trace};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

mod wire;
use wire::{client_preface, frame};

type Frames = std::vec::IntoIter<Result<Frame<Bytes>, http2::Aborted>>;

/// A response body whose frames are all ready.
struct ReadyBody(Frames);

impl http_body::Body for ReadyBody {
    type Data = Bytes;
    type Error = http2::Aborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<Frame<Bytes>, http2::Aborted>>> {
        std::task::Poll::Ready(self.0.next())
    }

    fn is_end_stream(&self) -> bool {
        self.0.len() == 0
    }
}

impl Content for ReadyBody {}

/// Echoes the request body and adds a trailer. `/silent` never responds, `/early` responds before
/// reading its request, and `/large/N` returns N bytes.
#[derive(Clone, Default)]
struct Echo {
    read: Arc<AtomicUsize>,
    started: Arc<AtomicUsize>,
    dropped: Arc<AtomicUsize>,
}

struct Guard(Arc<AtomicUsize>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

fn reply(body: Bytes) -> Response<ReadyBody> {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", "0".parse().unwrap());
    let mut frames = Vec::new();
    if !body.is_empty() {
        frames.push(Ok(Frame::data(body)));
    }
    frames.push(Ok(Frame::trailers(trailers)));
    Response::builder()
        .header("content-type", "application/grpc")
        .body(ReadyBody(frames.into_iter()))
        .unwrap()
}

/// Rebuilds the full request of a call, including its varying header.
fn request(call: Call<Request<()>>) -> Request<Body> {
    let mut request = call.head.map(|()| call.body);
    if let Some(value) = call.varying {
        request.headers_mut().insert("time", value);
    }
    request
}

impl Service for Echo {
    type Body = ReadyBody;
    type ResponseFuture = Pin<Box<dyn Future<Output = Response<ReadyBody>>>>;
    type Head = Request<()>;

    fn read(&mut self, headers: Request<()>) -> Request<()> {
        self.read.fetch_add(1, Ordering::Relaxed);
        headers
    }

    fn call(&mut self, call: Call<Request<()>>) -> Self::ResponseFuture {
        let request = request(call);
        self.started.fetch_add(1, Ordering::Relaxed);
        let guard = Guard(Arc::clone(&self.dropped));
        Box::pin(async move {
            let _guard = guard;
            let path = request.uri().path().to_owned();
            if path == "/time" {
                let time = request.headers()["time"].as_bytes();
                return reply(Bytes::copy_from_slice(time));
            }
            if path == "/silent" {
                std::future::pending::<()>().await;
            }
            if path == "/early" {
                return reply(Bytes::from_static(b"early"));
            }
            if let Some(length) = path.strip_prefix("/large/") {
                return reply(vec![7; length.parse().unwrap()].into());
            }
            match request.into_body().collect().await {
                Ok(body) => reply(body.to_bytes()),
                Err(_) => reply(Bytes::from_static(b"aborted")),
            }
        })
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

/// Serves one end of a pipe and returns the other.
fn serve(echo: &Echo, options: Options, stop: &CancellationToken) -> DuplexStream {
    let (client, server) = tokio::io::duplex(1 << 16);
    let echo = echo.clone();
    let stop = stop.clone();
    tokio::task::spawn_local(async move {
        // Connections of misbehaving clients are expected to fail.
        let _ = http2::serve(server, b"", echo, &options, Trace::default(), stop).await;
    });
    client
}

/// Runs a test on a single thread.
fn run(test: impl Future<Output = ()>) {
    let group = threads::Group::new(tracing::Span::none(), drop);
    let _entered = group.enter();
    in_flight::set_budget(64 << 20);
    let local = tokio::task::LocalSet::new();
    let limited = async {
        tokio::time::timeout(Duration::from_mins(2), test)
            .await
            .expect("the test hangs");
    };
    runtime().block_on(local.run_until(limited));
}

async fn connect(io: DuplexStream) -> h2::client::SendRequest<Bytes> {
    // `h2` derives its limit for small frames from the window size. Use the window of gRPC clients.
    let mut builder = h2::client::Builder::new();
    builder.initial_connection_window_size(5 << 20);
    let (client, connection) = builder.handshake(io).await.unwrap();
    tokio::task::spawn_local(async move {
        let _ = connection.await;
    });
    client
}

/// Makes a call and returns the response body and trailers.
async fn call(
    client: &h2::client::SendRequest<Bytes>,
    path: &str,
    chunks: Vec<Bytes>,
) -> Result<(Bytes, Option<HeaderMap>), h2::Error> {
    let mut client = client.clone().ready().await?;
    let request = Request::post(format!("http://localhost{path}"))
        .header("te", "trailers")
        .body(())
        .unwrap();
    let (response, mut body) = client.send_request(request, chunks.is_empty())?;
    let count = chunks.len();
    for (at, chunk) in chunks.into_iter().enumerate() {
        body.send_data(chunk, at + 1 == count)?;
    }
    let mut response_body = response.await?.into_body();
    let mut bytes = Vec::new();
    while let Some(data) = response_body.data().await {
        let data = data?;
        response_body.flow_control().release_capacity(data.len())?;
        bytes.extend_from_slice(&data);
    }
    Ok((bytes.into(), response_body.trailers().await?))
}

#[test]
fn echoes_request_bodies() {
    run(async {
        let echo = Echo::default();
        let client = connect(serve(&echo, Options::default(), &CancellationToken::new())).await;
        for chunks in [
            vec![],
            vec![Bytes::from_static(b"hello")],
            vec![Bytes::from_static(b"hello"), Bytes::new()],
            (0..40).map(|n| vec![n; 50_000].into()).collect(),
        ] {
            let expected: Vec<u8> = chunks.iter().flat_map(|chunk| chunk.to_vec()).collect();
            let (body, trailers) = call(&client, "/echo", chunks).await.unwrap();
            assert!(
                body == expected,
                "{} bytes of {}",
                body.len(),
                expected.len()
            );
            assert_eq!(trailers.unwrap()["grpc-status"], "0");
        }
    });
}

#[test]
fn serves_thousands_of_calls_alongside_large_responses() {
    run(async {
        let echo = Echo::default();
        let client = connect(serve(&echo, Options::default(), &CancellationToken::new())).await;
        let mut calls = tokio::task::JoinSet::new();
        for number in 0..3000usize {
            let client = client.clone();
            calls.spawn_local(async move {
                if number % 500 == 0 {
                    let (body, _) = call(&client, "/large/3000000", vec![]).await.unwrap();
                    assert!(body.len() == 3_000_000 && body.iter().all(|byte| *byte == 7));
                } else {
                    let text = Bytes::from(number.to_string());
                    let (body, _) = call(&client, "/echo", vec![text.clone()]).await.unwrap();
                    assert_eq!(body, text);
                }
            });
        }
        while let Some(done) = calls.join_next().await {
            done.unwrap();
        }
    });
}

#[test]
fn canceled_calls_are_dropped_without_affecting_others() {
    run(async {
        let echo = Echo::default();
        let client = connect(serve(&echo, Options::default(), &CancellationToken::new())).await;
        let kept = tokio::task::spawn_local({
            let client = client.clone();
            async move { call(&client, "/silent", vec![]).await }
        });
        for _ in 0..100 {
            let calls: Vec<_> = (0..50)
                .map(|_| {
                    let client = client.clone();
                    tokio::task::spawn_local(async move { call(&client, "/silent", vec![]).await })
                })
                .collect();
            tokio::task::yield_now().await;
            for call in calls {
                call.abort();
            }
            let text = Bytes::from_static(b"still here");
            let (body, _) = call(&client, "/echo", vec![text.clone()]).await.unwrap();
            assert_eq!(body, text);
        }
        let started = echo.started.load(Ordering::Relaxed);
        let dropped = echo.dropped.load(Ordering::Relaxed);
        assert!(started - dropped <= 1, "{started} begun, {dropped} ended");
        assert!(!kept.is_finished());
    });
}

/// Rust clients send `END_STREAM` in a separate frame, which can arrive after the response has been
/// sent.
#[test]
fn allows_unlimited_early_responses() {
    run(async {
        let echo = Echo::default();
        let client = connect(serve(&echo, Options::default(), &CancellationToken::new())).await;
        for _ in 0..5000 {
            let mut ready = client.clone().ready().await.unwrap();
            let request = Request::post("http://localhost/early").body(()).unwrap();
            let (response, mut body) = ready.send_request(request, false).unwrap();
            let mut response_body = response.await.unwrap().into_body();
            assert_eq!(response_body.data().await.unwrap().unwrap(), "early");
            // The server may have reset the stream already.
            let _ = body.send_data(Bytes::new(), true);
        }
    });
}

#[test]
fn shutdown_finishes_open_calls_and_rejects_new_ones() {
    run(async {
        let echo = Echo::default();
        let stop = CancellationToken::new();
        let client = connect(serve(&echo, Options::default(), &stop)).await;
        let mut ready = client.clone().ready().await.unwrap();
        let request = Request::post("http://localhost/echo").body(()).unwrap();
        let (response, mut body) = ready.send_request(request, false).unwrap();
        call(&client, "/echo", vec![]).await.unwrap();
        stop.cancel();
        while call(&client, "/echo", vec![]).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        body.send_data(Bytes::from_static(b"late"), true).unwrap();
        let mut response_body = response.await.unwrap().into_body();
        assert_eq!(response_body.data().await.unwrap().unwrap(), "late");
    });
}

/// Encodes the headers of a POST with the given path and authority.
fn headers(path: &str, authority: &str) -> Vec<u8> {
    let mut block = vec![0x83, 0x86, 0x04, path.len() as u8];
    block.extend(path.as_bytes());
    block.extend([0x01, authority.len() as u8]);
    block.extend(authority.as_bytes());
    block
}

/// Sends `sent` in chunks, and collects received frames (type, stream, payload) until `enough`
/// returns true.
async fn exchange(
    sent: &[u8],
    chunk: usize,
    enough: impl Fn(&[(u8, u32, Vec<u8>)]) -> bool,
) -> Vec<(u8, u32, Vec<u8>)> {
    let io = serve(
        &Echo::default(),
        Options::default(),
        &CancellationToken::new(),
    );
    let (mut reader, mut writer) = tokio::io::split(io);
    let sent = sent.to_vec();
    let writing = tokio::task::spawn_local(async move {
        for part in sent.chunks(chunk) {
            if writer.write_all(part).await.is_err() {
                break;
            }
            tokio::task::yield_now().await;
        }
        writer
    });
    let mut frames = Vec::new();
    while !enough(&frames) {
        let mut head = [0; 9];
        if reader.read_exact(&mut head).await.is_err() {
            break;
        }
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let mut payload = vec![0; length];
        reader.read_exact(&mut payload).await.unwrap();
        let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
        frames.push((head[3], stream, payload));
    }
    drop(writing);
    frames
}

#[test]
fn parses_frames_split_at_any_offset() {
    run(async {
        let mut sent = client_preface();
        for stream in [1, 3, 5] {
            let block = headers("/echo", "localhost:2379");
            let (first, rest) = block.split_at(7);
            sent.extend(frame(1, 0, stream, first));
            sent.extend(frame(9, 4, stream, rest));
            sent.extend(frame(0, 0, stream, b"some "));
            sent.extend(frame(0, 9, stream, b"\x03wordsxxx"));
        }
        let ends =
            |frames: &[(u8, u32, Vec<u8>)]| frames.iter().filter(|frame| frame.0 == 1).count() == 6;
        for chunk in 1..sent.len() {
            let frames = exchange(&sent, chunk, ends).await;
            for stream in [1, 3, 5] {
                let data: Vec<_> = frames
                    .iter()
                    .filter(|frame| frame.0 == 0 && frame.1 == stream)
                    .flat_map(|frame| frame.2.clone())
                    .collect();
                assert_eq!(data, b"some words", "chunks of {chunk}");
            }
        }
    });
}

#[test]
fn accepts_any_authority() {
    run(async {
        for name in [
            "#initially=[https://host:2379]",
            "/tmp/x.sock",
            "",
            "etcd_1",
            "a b",
        ] {
            let mut sent = client_preface();
            sent.extend(frame(1, 5, 1, &headers("/echo", name)));
            let frames = exchange(&sent, 1 << 16, |frames| {
                frames.iter().any(|frame| frame.1 == 1)
            })
            .await;
            let response_body = frames.iter().find(|frame| frame.1 == 1).unwrap();
            assert_eq!(response_body.0, 1, "{name}: {frames:?}");
        }
    });
}

#[test]
fn malformed_call_resets_only_its_stream() {
    run(async {
        let mut sent = client_preface();
        let mut bad = headers("/echo", "localhost");
        bad.extend(b"\x00\x03A b\x01x");
        sent.extend(frame(1, 5, 1, &bad));
        // A request without `:path`.
        sent.extend(frame(1, 5, 3, &[0x83, 0x86]));
        sent.extend(frame(1, 5, 5, &headers("/echo", "localhost")));
        let frames = exchange(&sent, 1 << 16, |frames| {
            frames.iter().any(|frame| frame.1 == 5)
        })
        .await;
        let kind = |stream| frames.iter().find(|frame| frame.1 == stream).unwrap().0;
        assert_eq!((kind(1), kind(3), kind(5)), (3, 3, 1), "{frames:?}");
    });
}

#[test]
fn flood_of_empty_frames_closes_the_connection() {
    run(async {
        let floods: [(&str, Vec<u8>); 3] = [
            ("empty data", {
                let mut sent = frame(1, 4, 1, &headers("/echo", "localhost"));
                sent.extend(frame(0, 0, 1, &[]).repeat(20_000));
                sent
            }),
            ("settings", frame(4, 0, 0, &[]).repeat(20_000)),
            ("continuations", {
                let mut sent = frame(1, 0, 1, &headers("/echo", "localhost"));
                sent.extend(frame(9, 0, 1, &[]).repeat(20_000));
                sent
            }),
        ];
        for (name, flood) in floods {
            let mut sent = client_preface();
            sent.extend(flood);
            let frames = exchange(&sent, 1 << 14, |frames| {
                frames.iter().any(|frame| frame.0 == 7)
            })
            .await;
            let goaway = frames.iter().find(|frame| frame.0 == 7);
            let goaway =
                goaway.unwrap_or_else(|| panic!("a flood of {name} did not close the connection"));
            assert_eq!(goaway.2[4..8], [0, 0, 0, 11], "{name}");
        }
    });
}

/// Sends one call per set of extra headers and returns whether each was served.
async fn served(more: &[&[u8]]) -> Vec<bool> {
    let mut sent = client_preface();
    for (number, more) in more.iter().enumerate() {
        let mut block = headers("/echo", "localhost");
        block.extend(*more);
        let stream = 2 * number as u32 + 1;
        sent.extend(frame(1, 4, stream, &block));
        sent.extend(frame(0, 1, stream, b"text"));
    }
    let count = more.len();
    let all_responded = |frames: &[(u8, u32, Vec<u8>)]| {
        let first = |stream| frames.iter().position(|frame| frame.1 == stream);
        (0..count).all(|number| first(2 * number as u32 + 1).is_some())
    };
    let frames = exchange(&sent, 1 << 16, all_responded).await;
    let kind = |stream| frames.iter().find(|frame| frame.1 == stream).unwrap().0;
    (0..count)
        .map(|number| kind(2 * number as u32 + 1) == 1)
        .collect()
}

/// Proxies may forward connection-specific headers, or a `content-length` that does not match.
#[test]
fn tolerates_irrelevant_headers() {
    run(async {
        let results = served(&[
            b"\x00\x02te\x04gzip",
            b"\x00\x0econtent-length\x012",
            b"\x00\x0econtent-length\x0299",
            b"\x00\x0econtent-length\x01x",
            b"\x00\x0akeep-alive\x015",
            b"\x00\x07upgrade\x03h2c",
            b"\x00\x0aconnection\x05close",
            b"\x00\x01x\x03a\nb",
        ])
        .await;
        assert_eq!(results, [true, true, true, true, true, true, false, false]);
    });
}

/// Encodes a header block with `fields` fields of 16,000 bytes, one per frame.
fn long_headers(stream: u32, fields: usize) -> Vec<u8> {
    let mut sent = frame(1, 1, stream, &headers("/echo", "localhost"));
    for number in 1..=fields {
        let mut field = vec![0, 1, b'x', 0x7f, 0x81, 0x7c];
        field.resize(6 + 16_000, b'y');
        let last = if number == fields { 4 } else { 0 };
        sent.extend(frame(9, last, stream, &field));
    }
    sent
}

#[test]
fn headers_may_have_sixteen_megabytes() {
    run(async {
        let mut sent = client_preface();
        sent.extend(long_headers(1, 1000));
        let seen = |frames: &[(u8, u32, Vec<u8>)]| frames.iter().any(|frame| frame.1 == 1);
        let frames = exchange(&sent, 1 << 16, seen).await;
        assert_eq!(frames.iter().find(|frame| frame.1 == 1).unwrap().0, 1);
        let mut sent = client_preface();
        sent.extend(long_headers(1, 1100));
        let ended = |frames: &[(u8, u32, Vec<u8>)]| frames.iter().any(|frame| frame.0 == 7);
        let frames = exchange(&sent, 1 << 16, ended).await;
        assert!(ended(&frames), "{frames:?}");
    });
}

/// An HPACK bomb: references to one long field expand to gigabytes.
#[test]
fn hpack_bomb_resets_only_its_stream() {
    run(async {
        let mut block = headers("/echo", "localhost");
        block.extend([0x40, 1, b'x', 0x7f, 0xa1, 0x1e]);
        block.resize(block.len() + 4000, b'y');
        let mut sent = client_preface();
        sent.extend(frame(1, 1, 1, &block));
        for _ in 0..60 {
            sent.extend(frame(9, 0, 1, &[0xbe; 16_000]));
        }
        sent.extend(frame(9, 4, 1, &[]));
        sent.extend(frame(1, 5, 3, &headers("/echo", "localhost")));
        let seen = |frames: &[(u8, u32, Vec<u8>)]| frames.iter().any(|frame| frame.1 == 3);
        let frames = exchange(&sent, 1 << 16, seen).await;
        let kind = |stream| frames.iter().find(|frame| frame.1 == stream).unwrap().0;
        assert_eq!((kind(1), kind(3)), (3, 1));
    });
}

/// Other tasks each read a little, too little to wake the connection.
#[test]
fn readers_in_other_tasks_do_not_stall_the_connection() {
    const STREAMS: u32 = 1600;
    run(async {
        let (client, server) = tokio::io::duplex(1 << 16);
        let service = SpawnedReader::default();
        let read = Arc::clone(&service.read);
        tokio::task::spawn_local(async move {
            let stop = CancellationToken::new();
            let options = Options::default();
            let _ = http2::serve(server, b"", service, &options, Trace::default(), stop).await;
        });
        let client = connect(client).await;
        let mut bodies = Vec::new();
        for _ in 0..STREAMS {
            let mut ready = client.clone().ready().await.unwrap();
            let request = Request::post("http://localhost/").body(()).unwrap();
            bodies.push(ready.send_request(request, false).unwrap());
        }
        // Each stream stays below its wake threshold, but the total exceeds the connection window.
        for (_, body) in &mut bodies {
            body.send_data(vec![1; 3000].into(), false).unwrap();
        }
        while read.load(Ordering::Relaxed) < STREAMS as usize * 3000 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
}

/// Opens `count` calls that never read their request, and fills their stream windows.
async fn stall(
    client: &h2::client::SendRequest<Bytes>,
    count: usize,
) -> Vec<(h2::client::ResponseFuture, h2::SendStream<Bytes>)> {
    let mut streams = Vec::new();
    // The first response shows that the client has the server's settings.
    call(client, "/", Vec::new()).await.unwrap();
    for _ in 0..count {
        let mut ready = client.clone().ready().await.unwrap();
        let request = Request::post("http://localhost/silent").body(()).unwrap();
        let (response, mut body) = ready.send_request(request, false).unwrap();
        body.send_data(vec![1; 16 << 10].into(), false).unwrap();
        streams.push((response, body));
    }
    streams
}

#[test]
fn stalled_streams_do_not_block_their_connection() {
    run(async {
        let echo = Echo::default();
        let client = connect(serve(&echo, Options::default(), &CancellationToken::new())).await;
        let _stalled = stall(&client, 640).await;
        let request = Bytes::from(vec![2; 3 << 20]);
        let (response, _) = call(&client, "/", vec![request.clone()]).await.unwrap();
        assert!(response == request);
        assert_eq!(
            echo.dropped.load(Ordering::Relaxed),
            2,
            "no stalled call was reset"
        );
    });
}

#[test]
fn stalled_streams_are_reset_when_they_exceed_the_memory_bound() {
    run(async {
        let echo = Echo::default();
        let client = connect(serve(&echo, Options::default(), &CancellationToken::new())).await;
        let _stalled = stall(&client, 3200).await;
        // One completed call, and those of the 50 MiB that do not fit into 24 MiB.
        while echo.dropped.load(Ordering::Relaxed) < 1 + 1000 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let (response, _) = call(&client, "/", vec!["ping".into()]).await.unwrap();
        assert_eq!(response, "ping");
    });
}

/// Reads requests in separate tasks and never responds.
#[derive(Default)]
struct SpawnedReader {
    read: Arc<AtomicUsize>,
}

impl Service for SpawnedReader {
    type Body = ReadyBody;
    type ResponseFuture = Pin<Box<dyn Future<Output = Response<ReadyBody>>>>;
    type Head = ();

    fn read(&mut self, _: Request<()>) {}

    fn call(&mut self, call: Call<()>) -> Self::ResponseFuture {
        let read = Arc::clone(&self.read);
        tokio::task::spawn_local(async move {
            let mut body = call.body;
            while let Some(Ok(frame)) = body.frame().await {
                let length = frame.data_ref().map_or(0, Bytes::len);
                read.fetch_add(length, Ordering::Relaxed);
            }
        });
        Box::pin(std::future::pending())
    }
}

/// Responds to each call once the gate grants a permit.
struct Gated {
    gate: Arc<Semaphore>,
    started: Arc<AtomicUsize>,
}

impl Service for Gated {
    type Body = ReadyBody;
    type ResponseFuture = Pin<Box<dyn Future<Output = Response<ReadyBody>>>>;
    type Head = ();

    fn read(&mut self, _: Request<()>) {}

    fn call(&mut self, _: Call<()>) -> Self::ResponseFuture {
        let gate = Arc::clone(&self.gate);
        self.started.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            // tokio's cooperative budget would cause an extra wake-up of the connection.
            tokio::task::unconstrained(gate.acquire())
                .await
                .unwrap()
                .forget();
            reply(Bytes::new())
        })
    }
}

/// More responses are ready than the poll budget allows. Those that become ready meanwhile must
/// still be sent, although the connection is already scheduled and is not woken again.
#[test]
fn sends_responses_that_become_ready_while_yielding() {
    const CALLS: usize = 400;
    run(async {
        let (client, server) = tokio::io::duplex(1 << 20);
        let gate = Arc::new(Semaphore::new(0));
        let started = Arc::<AtomicUsize>::default();
        let service = Gated {
            gate: Arc::clone(&gate),
            started: Arc::clone(&started),
        };
        tokio::task::spawn_local(async move {
            let stop = CancellationToken::new();
            let options = Options::default();
            let _ = http2::serve(server, b"", service, &options, Trace::default(), stop).await;
        });
        let client = connect(client).await;
        let mut calls = tokio::task::JoinSet::new();
        for _ in 0..CALLS {
            let client = client.clone();
            calls.spawn_local(async move { call(&client, "/", vec![]).await.map(drop) });
        }
        while started.load(Ordering::Relaxed) < CALLS {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        gate.add_permits(CALLS - 100);
        // This task runs after the connection has been polled once.
        tokio::task::spawn_local(async move { gate.add_permits(100) });
        while let Some(done) = calls.join_next().await {
            done.unwrap().unwrap();
        }
    });
}

/// As with TLS, written data is sent only when it is flushed.
#[test]
fn flushes_buffered_transport() {
    run(async {
        let (client, server) = tokio::io::duplex(100);
        let server = tokio::io::BufStream::with_capacity(1000, 50_000, server);
        tokio::task::spawn_local(async move {
            let echo = Echo::default();
            let stop = CancellationToken::new();
            let options = Options::default();
            let _ = http2::serve(server, b"", echo, &options, Trace::default(), stop).await;
        });
        let client = connect(client).await;
        for length in [10, 1000, 30_000, 300_000] {
            let (body, _) = call(&client, &format!("/large/{length}"), vec![])
                .await
                .unwrap();
            assert_eq!(body.len(), length);
        }
    });
}

#[test]
fn closes_client_that_does_not_read_goaway() {
    run(async {
        let (mut client, server) = tokio::io::duplex(1000);
        let serving = tokio::task::spawn_local(async move {
            let echo = Echo::default();
            let stop = CancellationToken::new();
            let options = Options::default();
            let _ = http2::serve(server, b"", echo, &options, Trace::default(), stop).await;
        });
        let mut sent = client_preface();
        sent.extend(frame(1, 5, 1, &headers("/large/50000", "localhost")));
        // A client cannot open stream 2, so this is a connection error.
        sent.extend(frame(0, 0, 2, b"x"));
        client.write_all(&sent).await.unwrap();
        let ended = tokio::time::timeout(Duration::from_secs(10), serving).await;
        assert!(ended.is_ok(), "the connection was never closed");
    });
}

#[test]
fn pings_idle_clients() {
    run(async {
        let options = Options {
            keepalive: Some((Duration::from_millis(100), Duration::from_millis(50))),
            ..Options::default()
        };
        let echo = Echo::default();
        let stop = CancellationToken::new();
        // This client acknowledges pings.
        let client = connect(serve(&echo, options, &stop)).await;
        // This client does not acknowledge pings.
        let mut silent = serve(&echo, options, &stop);
        silent.write_all(&client_preface()).await.unwrap();
        let mut received = Vec::new();
        let reading = silent.read_to_end(&mut received);
        let closed = tokio::time::timeout(Duration::from_secs(5), reading).await;
        closed.expect("the connection was never closed").unwrap();
        assert!(received.windows(6).any(|bytes| bytes == b"alive?"));
        tokio::time::sleep(Duration::from_millis(400)).await;
        call(&client, "/echo", vec![]).await.unwrap();
    });
}

/// Clients with deadlines send identical headers except for the timeout.
#[test]
fn repeated_headers_are_parsed_once() {
    run(async {
        let options = Options {
            varying: Some("time"),
            ..Options::default()
        };
        let echo = Echo::default();
        let client = connect(serve(&echo, options, &CancellationToken::new())).await;
        for number in 0..500 {
            let mut ready = client.clone().ready().await.unwrap();
            let time = (number * 7919 % 1000).to_string();
            let request = Request::post("http://localhost/time")
                .header("te", "trailers")
                .header("time", &time)
                .header("token", "abc")
                .body(())
                .unwrap();
            let (response, _) = ready.send_request(request, true).unwrap();
            let mut response_body = response.await.unwrap().into_body();
            assert_eq!(response_body.data().await.unwrap().unwrap(), time);
        }
        // The table evicts old entries, so some headers are parsed again.
        let read = echo.read.load(Ordering::Relaxed);
        assert!(read < 50, "{read}");
    });
}

#[test]
fn bandwidth_probe_is_acknowledged_after_other_pings() {
    const PROBE: [u8; 8] = [2, 4, 16, 16, 9, 14, 7, 7];
    run(async {
        let stop = CancellationToken::new();
        let mut io = serve(&Echo::default(), Options::default(), &stop);
        let pings = [
            client_preface(),
            frame(6, 0, 0, &PROBE),
            frame(6, 0, 0, b"ordinary"),
        ];
        io.write_all(&pings.concat()).await.unwrap();
        let acknowledgements = [frame(6, 1, 0, b"ordinary"), frame(6, 1, 0, &PROBE)].concat();
        let mut received = Vec::new();
        while !received.windows(PROBE.len()).any(|bytes| bytes == PROBE) {
            assert!(io.read_buf(&mut received).await.unwrap() > 0);
        }
        assert!(received.ends_with(&acknowledgements));
    });
}

#[test]
fn connection_window_starts_small_and_grows_with_uploads() {
    run(async {
        // The stream window must exceed that of the connection.
        in_flight::set_budget(256 << 20);
        let stop = CancellationToken::new();
        let client = connect(serve(&Echo::default(), Options::default(), &stop)).await;
        let credit = async || {
            let request = Request::post("http://localhost/echo").body(());
            let mut ready = client.clone().ready().await.unwrap();
            let (_response, mut body) = ready.send_request(request.unwrap(), false).unwrap();
            call(&client, "/echo", vec![]).await.unwrap();
            body.reserve_capacity(1 << 20);
            body.capacity()
        };
        assert!((65_535..80_000).contains(&credit().await));
        while credit().await < 80_000 {
            call(&client, "/echo", vec![vec![0; 500_000].into()])
                .await
                .unwrap();
        }
    });
}

#[test]
fn little_is_queued_ahead_of_a_small_response_to_a_slow_reader() {
    let get = |stream, path: &str| {
        let block = [&[0x82, 0x86, 4, path.len() as u8], path.as_bytes()].concat();
        frame(1, 5, stream, &block)
    };
    run(async {
        let stop = CancellationToken::new();
        let mut io = serve(&Echo::default(), Options::default(), &stop);
        let start = [
            client_preface(),
            get(1, "/large/2000000"),
            frame(8, 0, 0, &[1, 0, 0, 0]),
            frame(8, 0, 1, &[1, 0, 0, 0]),
        ];
        io.write_all(&start.concat()).await.unwrap();
        for _ in 0..10 {
            io.read_exact(&mut vec![0; 16_384]).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        io.write_all(&get(3, "/early")).await.unwrap();
        // The pipe holds 64 KiB of these.
        let mut next = vec![0; 140 << 10];
        for chunk in next.chunks_mut(4096) {
            io.read_exact(chunk).await.unwrap();
            tokio::task::yield_now().await;
        }
        assert!(next.windows(5).any(|bytes| bytes == b"early"));
    });
}
