//! Calls of a client that knows HTTP/2 well, and of clients that do strange things, over a pipe.

#![allow(missing_docs)]

use std::convert::Infallible;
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
use wire::{frame, greeting};

type Pieces = std::vec::IntoIter<Result<Frame<Bytes>, Infallible>>;

/// An answer in pieces that are all there.
struct Answer(Pieces);

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        std::task::Poll::Ready(self.0.next())
    }

    fn is_end_stream(&self) -> bool {
        self.0.len() == 0
    }
}

impl Content for Answer {}

/// Answers with what came, and a trailer; `/silent` is never answered, `/early` before its request is read, and
/// `/large/N` is N bytes.
#[derive(Clone, Default)]
struct Echo {
    read: Arc<AtomicUsize>,
    begun: Arc<AtomicUsize>,
    dropped: Arc<AtomicUsize>,
}

struct Guard(Arc<AtomicUsize>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

fn reply(body: Bytes) -> Response<Answer> {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", "0".parse().unwrap());
    let mut frames = Vec::new();
    if !body.is_empty() {
        frames.push(Ok(Frame::data(body)));
    }
    frames.push(Ok(Frame::trailers(trailers)));
    Response::builder()
        .header("content-type", "application/grpc")
        .body(Answer(frames.into_iter()))
        .unwrap()
}

/// A call as if its headers had been read for it alone.
fn request(call: Call<Request<()>>) -> Request<Body> {
    let mut request = call.head.map(|()| call.body);
    if let Some(value) = call.varying {
        request.headers_mut().insert("time", value);
    }
    request
}

impl Service for Echo {
    type Body = Answer;
    type Answer = Pin<Box<dyn Future<Output = Response<Answer>>>>;
    type Head = Request<()>;

    fn read(&mut self, headers: Request<()>) -> Request<()> {
        self.read.fetch_add(1, Ordering::Relaxed);
        headers
    }

    fn call(&mut self, call: Call<Request<()>>) -> Self::Answer {
        let request = request(call);
        self.begun.fetch_add(1, Ordering::Relaxed);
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

/// Serves one end of a pipe and gives the other.
fn serve(echo: &Echo, options: Options, stop: &CancellationToken) -> DuplexStream {
    let (client, server) = tokio::io::duplex(1 << 16);
    let (echo, stop) = (echo.clone(), stop.clone());
    tokio::task::spawn_local(async move {
        // Strange clients end theirs with errors.
        let _ = http2::serve(server, b"", echo, &options, Trace::default(), stop).await;
    });
    client
}

/// Runs a test with everything on one thread.
fn run(test: impl Future<Output = ()>) {
    let local = tokio::task::LocalSet::new();
    let limited = async {
        tokio::time::timeout(Duration::from_mins(2), test)
            .await
            .expect("the test hangs");
    };
    runtime().block_on(local.run_until(limited));
}

async fn connect(io: DuplexStream) -> h2::client::SendRequest<Bytes> {
    // By its window this library decides how many small frames it bears; this is what gRPC's clients have.
    let mut builder = h2::client::Builder::new();
    builder.initial_connection_window_size(5 << 20);
    let (client, connection) = builder.handshake(io).await.unwrap();
    tokio::task::spawn_local(async move {
        let _ = connection.await;
    });
    client
}

/// A call from beginning to end: body and trailers.
async fn call(
    client: &h2::client::SendRequest<Bytes>,
    path: &str,
    pieces: Vec<Bytes>,
) -> Result<(Bytes, Option<HeaderMap>), h2::Error> {
    let mut client = client.clone().ready().await?;
    let request = Request::post(format!("http://localhost{path}"))
        .header("te", "trailers")
        .body(())
        .unwrap();
    let (response, mut body) = client.send_request(request, pieces.is_empty())?;
    let count = pieces.len();
    for (at, piece) in pieces.into_iter().enumerate() {
        body.send_data(piece, at + 1 == count)?;
    }
    let mut answer = response.await?.into_body();
    let mut bytes = Vec::new();
    while let Some(data) = answer.data().await {
        let data = data?;
        answer.flow_control().release_capacity(data.len())?;
        bytes.extend_from_slice(&data);
    }
    Ok((bytes.into(), answer.trailers().await?))
}

#[test]
fn calls_are_answered_with_what_they_sent() {
    run(async {
        let echo = Echo::default();
        let client = connect(serve(&echo, Options::default(), &CancellationToken::new())).await;
        for pieces in [
            vec![],
            vec![Bytes::from_static(b"hello")],
            vec![Bytes::from_static(b"hello"), Bytes::new()],
            (0..40).map(|n| vec![n; 50_000].into()).collect(),
        ] {
            let expected: Vec<u8> = pieces.iter().flat_map(|piece| piece.to_vec()).collect();
            let (body, trailers) = call(&client, "/echo", pieces).await.unwrap();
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
fn thousands_of_calls_at_once_and_large_answers_beside_them() {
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
fn calls_that_are_taken_back_end_and_harm_no_other() {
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
        let (begun, dropped) = (
            echo.begun.load(Ordering::Relaxed),
            echo.dropped.load(Ordering::Relaxed),
        );
        assert!(begun - dropped <= 1, "{begun} begun, {dropped} ended");
        assert!(!kept.is_finished());
    });
}

/// Rust's clients say that a request ends in a frame of its own, which arrives when the answer has left already.
#[test]
fn any_number_of_answers_may_leave_before_their_requests_end() {
    run(async {
        let echo = Echo::default();
        let client = connect(serve(&echo, Options::default(), &CancellationToken::new())).await;
        for _ in 0..5000 {
            let mut ready = client.clone().ready().await.unwrap();
            let request = Request::post("http://localhost/early").body(()).unwrap();
            let (response, mut body) = ready.send_request(request, false).unwrap();
            let mut answer = response.await.unwrap().into_body();
            assert_eq!(answer.data().await.unwrap().unwrap(), "early");
            // The server may have ended the stream already.
            let _ = body.send_data(Bytes::new(), true);
        }
    });
}

#[test]
fn a_stop_answers_what_was_begun_and_nothing_more() {
    run(async {
        let (echo, stop) = (Echo::default(), CancellationToken::new());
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
        let mut answer = response.await.unwrap().into_body();
        assert_eq!(answer.data().await.unwrap().unwrap(), "late");
    });
}

/// Headers of a POST to a path, with a server's name.
fn headers(path: &str, authority: &str) -> Vec<u8> {
    let mut block = vec![0x83, 0x86, 0x04, path.len() as u8];
    block.extend(path.as_bytes());
    block.extend([0x01, authority.len() as u8]);
    block.extend(authority.as_bytes());
    block
}

/// Sends bytes in pieces and returns the kinds of frames that came, with stream and payload, until `enough`.
async fn exchange(
    sent: &[u8],
    piece: usize,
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
        for part in sent.chunks(piece) {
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
fn frames_cut_anywhere_give_the_same_answers() {
    run(async {
        let mut sent = greeting();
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
        for piece in 1..sent.len() {
            let frames = exchange(&sent, piece, ends).await;
            for stream in [1, 3, 5] {
                let data: Vec<_> = frames
                    .iter()
                    .filter(|frame| frame.0 == 0 && frame.1 == stream)
                    .flat_map(|frame| frame.2.clone())
                    .collect();
                assert_eq!(data, b"some words", "pieces of {piece}");
            }
        }
    });
}

#[test]
fn whatever_a_client_calls_the_server_it_is_served() {
    run(async {
        for name in [
            "#initially=[https://host:2379]",
            "/tmp/x.sock",
            "",
            "etcd_1",
            "a b",
        ] {
            let mut sent = greeting();
            sent.extend(frame(1, 5, 1, &headers("/echo", name)));
            let frames = exchange(&sent, 1 << 16, |frames| {
                frames.iter().any(|frame| frame.1 == 1)
            })
            .await;
            let answer = frames.iter().find(|frame| frame.1 == 1).unwrap();
            assert_eq!(answer.0, 1, "{name}: {frames:?}");
        }
    });
}

#[test]
fn a_malformed_call_ends_by_itself() {
    run(async {
        let mut sent = greeting();
        let mut bad = headers("/echo", "localhost");
        bad.extend(b"\x00\x03A b\x01x");
        sent.extend(frame(1, 5, 1, &bad));
        // Without a path.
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
fn work_for_nothing_ends_the_connection() {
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
            let mut sent = greeting();
            sent.extend(flood);
            let frames = exchange(&sent, 1 << 14, |frames| {
                frames.iter().any(|frame| frame.0 == 7)
            })
            .await;
            let goaway = frames.iter().find(|frame| frame.0 == 7);
            let goaway = goaway.unwrap_or_else(|| panic!("{name} are borne for ever"));
            assert_eq!(goaway.2[4..8], [0, 0, 0, 11], "{name}");
        }
    });
}

/// Whether calls with these headers are served, in the order of the list.
async fn served(more: &[&[u8]]) -> Vec<bool> {
    let mut sent = greeting();
    for (number, more) in more.iter().enumerate() {
        let mut block = headers("/echo", "localhost");
        block.extend(*more);
        let stream = 2 * number as u32 + 1;
        sent.extend(frame(1, 4, stream, &block));
        sent.extend(frame(0, 1, stream, b"text"));
    }
    let count = more.len();
    let answered = |frames: &[(u8, u32, Vec<u8>)]| {
        let first = |stream| frames.iter().position(|frame| frame.1 == stream);
        (0..count).all(|number| first(2 * number as u32 + 1).is_some())
    };
    let frames = exchange(&sent, 1 << 16, answered).await;
    let kind = |stream| frames.iter().find(|frame| frame.1 == stream).unwrap().0;
    (0..count)
        .map(|number| kind(2 * number as u32 + 1) == 1)
        .collect()
}

/// Proxies leave in what concerned another connection, and count what they changed.
#[test]
fn headers_without_a_meaning_are_borne() {
    run(async {
        let told = served(&[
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
        assert_eq!(told, [true, true, true, true, true, true, false, false]);
    });
}

/// Headers of so many fields with 16,000 bytes, in frames of one field each.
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
        let mut sent = greeting();
        sent.extend(long_headers(1, 1000));
        let seen = |frames: &[(u8, u32, Vec<u8>)]| frames.iter().any(|frame| frame.1 == 1);
        let frames = exchange(&sent, 1 << 16, seen).await;
        assert_eq!(frames.iter().find(|frame| frame.1 == 1).unwrap().0, 1);
        let mut sent = greeting();
        sent.extend(long_headers(1, 1100));
        let ended = |frames: &[(u8, u32, Vec<u8>)]| frames.iter().any(|frame| frame.0 == 7);
        let frames = exchange(&sent, 1 << 16, ended).await;
        assert!(ended(&frames), "{frames:?}");
    });
}

/// A list of gigabytes in a few bytes: references to one long field.
#[test]
fn a_block_that_grows_ends_its_call_alone() {
    run(async {
        let mut block = headers("/echo", "localhost");
        block.extend([0x40, 1, b'x', 0x7f, 0xa1, 0x1e]);
        block.resize(block.len() + 4000, b'y');
        let mut sent = greeting();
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

/// Requests that are read by other tasks, each a little: nobody tells the connection before it asks.
#[test]
fn readers_elsewhere_keep_the_connection_going() {
    const STREAMS: u32 = 40;
    run(async {
        let (client, server) = tokio::io::duplex(1 << 16);
        let service = Elsewhere::default();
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
        // Less than a stream tells by itself, but more than the connection may have.
        for (_, body) in &mut bodies {
            body.send_data(vec![1; 200_000].into(), false).unwrap();
        }
        while read.load(Ordering::Relaxed) < STREAMS as usize * 200_000 {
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
        body.send_data(vec![1; 1 << 20].into(), false).unwrap();
        streams.push((response, body));
    }
    streams
}

#[test]
fn stalled_streams_do_not_block_their_connection() {
    run(async {
        let echo = Echo::default();
        let client = connect(serve(&echo, Options::default(), &CancellationToken::new())).await;
        let _stalled = stall(&client, 10).await;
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
        let _stalled = stall(&client, 80).await;
        // One completed call, and those of the 80 MiB that do not fit into 64 MiB.
        while echo.dropped.load(Ordering::Relaxed) < 1 + 16 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let (response, _) = call(&client, "/", vec!["ping".into()]).await.unwrap();
        assert_eq!(response, "ping");
    });
}

/// Reads requests in tasks of their own and never answers.
#[derive(Default)]
struct Elsewhere {
    read: Arc<AtomicUsize>,
}

impl Service for Elsewhere {
    type Body = Answer;
    type Answer = Pin<Box<dyn Future<Output = Response<Answer>>>>;
    type Head = ();

    fn read(&mut self, _: Request<()>) {}

    fn call(&mut self, call: Call<()>) -> Self::Answer {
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

/// Answers each call when somebody lets it.
struct Held {
    gate: Arc<Semaphore>,
    begun: Arc<AtomicUsize>,
}

impl Service for Held {
    type Body = Answer;
    type Answer = Pin<Box<dyn Future<Output = Response<Answer>>>>;
    type Head = ();

    fn read(&mut self, _: Request<()>) {}

    fn call(&mut self, _: Call<()>) -> Self::Answer {
        let gate = Arc::clone(&self.gate);
        self.begun.fetch_add(1, Ordering::Relaxed);
        Box::pin(async move {
            // What tokio counts for its own fairness would wake the connection once more.
            tokio::task::unconstrained(gate.acquire())
                .await
                .unwrap()
                .forget();
            reply(Bytes::new())
        })
    }
}

/// More answers are ready than a connection sends at a time. Those that come while the rest waits for its turn wake
/// nobody, for the connection is about to go on anyway.
#[test]
fn answers_that_are_ready_while_others_wait_for_their_turn_are_sent() {
    const CALLS: usize = 400;
    run(async {
        let (client, server) = tokio::io::duplex(1 << 20);
        let (gate, begun) = (Arc::new(Semaphore::new(0)), Arc::<AtomicUsize>::default());
        let held = Held {
            gate: Arc::clone(&gate),
            begun: Arc::clone(&begun),
        };
        tokio::task::spawn_local(async move {
            let stop = CancellationToken::new();
            let options = Options::default();
            let _ = http2::serve(server, b"", held, &options, Trace::default(), stop).await;
        });
        let client = connect(client).await;
        let mut calls = tokio::task::JoinSet::new();
        for _ in 0..CALLS {
            let client = client.clone();
            calls.spawn_local(async move { call(&client, "/", vec![]).await.map(drop) });
        }
        while begun.load(Ordering::Relaxed) < CALLS {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        gate.add_permits(CALLS - 100);
        // Its turn comes when the connection has had one.
        tokio::task::spawn_local(async move { gate.add_permits(100) });
        while let Some(done) = calls.join_next().await {
            done.unwrap().unwrap();
        }
    });
}

/// As over TLS, where what is written leaves when it is flushed.
#[test]
fn what_is_kept_back_below_is_flushed() {
    run(async {
        let (client, server) = tokio::io::duplex(100);
        let server = tokio::io::BufStream::with_capacity(1000, 50_000, server);
        tokio::task::spawn_local(async move {
            let (echo, stop) = (Echo::default(), CancellationToken::new());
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
fn who_is_sent_away_and_does_not_listen_is_left() {
    run(async {
        let (mut client, server) = tokio::io::duplex(1000);
        let serving = tokio::task::spawn_local(async move {
            let (echo, stop) = (Echo::default(), CancellationToken::new());
            let options = Options::default();
            let _ = http2::serve(server, b"", echo, &options, Trace::default(), stop).await;
        });
        let mut sent = greeting();
        sent.extend(frame(1, 5, 1, &headers("/large/50000", "localhost")));
        // No frame has stream 2.
        sent.extend(frame(0, 0, 2, b"x"));
        client.write_all(&sent).await.unwrap();
        let ended = tokio::time::timeout(Duration::from_secs(10), serving).await;
        assert!(ended.is_ok(), "the connection is held for ever");
    });
}

#[test]
fn silent_clients_are_asked_whether_they_are_there() {
    run(async {
        let options = Options {
            keepalive: Some((Duration::from_millis(100), Duration::from_millis(50))),
            ..Options::default()
        };
        let echo = Echo::default();
        let stop = CancellationToken::new();
        // This client answers.
        let client = connect(serve(&echo, options, &stop)).await;
        // This one does not.
        let mut silent = serve(&echo, options, &stop);
        silent.write_all(&greeting()).await.unwrap();
        let mut heard = Vec::new();
        let reading = silent.read_to_end(&mut heard);
        let closed = tokio::time::timeout(Duration::from_secs(5), reading).await;
        closed.expect("it is held for ever").unwrap();
        assert!(heard.windows(6).any(|bytes| bytes == b"alive?"));
        tokio::time::sleep(Duration::from_millis(400)).await;
        call(&client, "/echo", vec![]).await.unwrap();
    });
}

/// Clients with deadlines say the same in every call but for the time.
#[test]
fn headers_that_repeat_are_read_once() {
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
            let mut answer = response.await.unwrap().into_body();
            assert_eq!(answer.data().await.unwrap().unwrap(), time);
        }
        // The table forgets what has not been said for long, so some are read again.
        let read = echo.read.load(Ordering::Relaxed);
        assert!(read < 50, "{read}");
    });
}
