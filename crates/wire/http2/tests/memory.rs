//! Tests of what a connection holds for clients that do not read, with the smallest memory budget.

#![allow(missing_docs)]

use std::cell::Cell;
use std::future::{Future, Ready, ready};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use http::{Request, Response};
use http_body::Frame;
use http2::{Body, Call, Content, Options, Service, StaticHeaders, Trace};
use in_flight::InFlight;
use tokio_util::sync::CancellationToken;

const MIB: usize = 1 << 20;
/// Size of a response that is too small to be sent in chunks.
const RESPONSE_BYTES: usize = 60_000;

struct Reply {
    data: Option<Bytes>,
    /// A request that is never read.
    _request: Body,
}

impl http_body::Body for Reply {
    type Data = Bytes;
    type Error = http2::Aborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, http2::Aborted>>> {
        Poll::Ready(self.data.take().map(|data| Ok(Frame::data(data))))
    }
}

impl Content for Reply {
    fn stall_trailers(&self) -> Option<StaticHeaders> {
        Some(&[("grpc-status", "14")])
    }
}

/// Responds with [`RESPONSE_BYTES`]. `/urgent` gets no data, and `/expect` expects a large request.
struct Responder;

impl Service for Responder {
    type Body = Reply;
    type ResponseFuture = Ready<Response<Reply>>;
    type Head = String;

    fn read(&mut self, headers: Request<()>) -> String {
        headers.uri().path().to_owned()
    }

    fn is_urgent(path: &String) -> bool {
        path == "/urgent"
    }

    fn call(&mut self, call: Call<String>) -> Self::ResponseFuture {
        if call.head == "/expect" {
            call.body.expect(MIB);
        }
        ready(Response::new(Reply {
            data: (call.head != "/urgent").then(|| vec![7; RESPONSE_BYTES].into()),
            _request: call.body,
        }))
    }
}

fn run(test: impl Future<Output = ()>) {
    let group = threads::Group::new(tracing::Span::none(), drop);
    let _entered = group.enter();
    in_flight::set_budget(64 * MIB as u64);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().unwrap();
    let limited = async { tokio::time::timeout(Duration::from_mins(2), test).await };
    let result = runtime.block_on(tokio::task::LocalSet::new().run_until(limited));
    result.expect("the test hangs");
}

/// Connects a client whose streams have this receive window.
async fn connect(window: u32) -> SendRequest<Bytes> {
    connect_to(Responder, window).await
}

async fn connect_to(service: impl Service + Unpin + 'static, window: u32) -> SendRequest<Bytes> {
    let (client, server) = tokio::io::duplex(1 << 16);
    tokio::task::spawn_local(async move {
        let options = Options::default();
        let stop = CancellationToken::new();
        let _ = http2::serve(server, b"", service, &options, Trace::default(), stop).await;
    });
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(window);
    builder.initial_connection_window_size(1 << 30);
    let (client, connection) = builder.handshake(client).await.unwrap();
    tokio::task::spawn_local(connection);
    client
}

async fn get(client: &SendRequest<Bytes>, path: &str) -> ResponseFuture {
    let request = Request::get(format!("http://localhost{path}")).body(());
    let mut client = client.clone().ready().await.unwrap();
    client.send_request(request.unwrap(), true).unwrap().0
}

/// Starts 2,000 calls, whose responses take 120 MB. Returns once the server has seen them all.
async fn flood(client: &SendRequest<Bytes>) -> Vec<ResponseFuture> {
    let mut calls = Vec::new();
    for _ in 0..2000 {
        calls.push(get(client, "/").await);
    }
    get(client, "/urgent").await.await.unwrap();
    calls
}

/// Reads a response, and returns the length of its data and its trailers.
async fn read(call: ResponseFuture) -> (usize, Option<http::HeaderMap>) {
    let mut body = call.await.unwrap().into_body();
    let mut length = 0;
    while let Some(data) = body.data().await {
        let count = data.unwrap().len();
        body.flow_control().release_capacity(count).unwrap();
        length += count;
    }
    (length, body.trailers().await.unwrap())
}

#[test]
fn unread_small_responses_stay_within_the_pool_and_all_arrive() {
    run(async {
        let client = connect(16_384).await;
        let calls = flood(&client).await;
        let usage = InFlight::responses().usage();
        assert!((usage.limit / 2..usage.limit + 3 * MIB).contains(&usage.used));
        let others = read(get(&connect(16_384).await, "/").await).await;
        assert_eq!(others, (RESPONSE_BYTES, None));
        let responses = futures_util::future::join_all(calls.into_iter().map(read)).await;
        // A machine that pauses for seconds makes the client look stalled.
        let evictions = InFlight::responses().take_evictions() as usize;
        let complete = responses.iter().filter(|it| it.0 == RESPONSE_BYTES);
        assert_eq!(complete.count() + evictions, 2000);
    });
}

#[test]
fn stalled_response_ends_only_while_others_need_its_memory() {
    run(async {
        let client = connect(0).await;
        let mut call = std::pin::pin!(read(get(&client, "/").await));
        let patience = in_flight::READER_STALL_TIMEOUT + Duration::from_secs(2);
        assert!(tokio::time::timeout(patience, &mut call).await.is_err());
        let _others = InFlight::responses().charge(64 * MIB);
        assert_eq!(call.await.1.unwrap()["grpc-status"], "14");
    });
}

#[test]
fn stream_window_grows_only_by_what_the_reader_expects() {
    run(async {
        let client = connect(0).await;
        for (path, window) in [("/", 32_768), ("/expect", 32_768 + MIB)] {
            let request = Request::post(format!("http://localhost{path}")).body(());
            let mut ready = client.clone().ready().await.unwrap();
            let (response, mut body) = ready.send_request(request.unwrap(), false).unwrap();
            let _response = response.await.unwrap();
            body.send_data(vec![0; window - 1].into(), false).unwrap();
            let counted = (window - 1) / 16_384 * 16_384;
            while InFlight::requests().usage().used < counted {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            body.reserve_capacity(MIB);
            get(&client, "/urgent").await.await.unwrap();
            assert_eq!(body.capacity(), 1, "{path}");
            body.send_reset(h2::Reason::CANCEL);
            get(&client, "/urgent").await.await.unwrap();
        }
    });
}

#[test]
fn request_of_100_kb_needs_no_stream_credit_at_a_budget_of_256_mib() {
    run(async {
        in_flight::set_budget(256 * MIB as u64);
        let client = connect(0).await;
        get(&client, "/urgent").await.await.unwrap();
        let request = Request::post("http://localhost/").body(());
        let mut ready = client.clone().ready().await.unwrap();
        let (_response, mut body) = ready.send_request(request.unwrap(), false).unwrap();
        // The request is never read, so only the connection's window is returned.
        body.send_data(vec![0; 110_000].into(), false).unwrap();
        while InFlight::requests().usage().used < 110_000 / 16_384 * 16_384 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
}

#[test]
fn calls_that_are_shed_before_they_ran_are_refused() {
    run(async {
        let client = connect(0).await;
        // These unread responses park all later calls.
        let _unread = flood(&client).await;
        let mut calls = Vec::new();
        for _ in 0..1000 {
            let request = Request::post("http://localhost/").body(());
            let mut ready = client.clone().ready().await.unwrap();
            let (response, mut body) = ready.send_request(request.unwrap(), false).unwrap();
            body.send_data(vec![0; 30_000].into(), true).unwrap();
            calls.push(response);
        }
        let shed = futures_util::future::select_all(calls).await.0;
        assert_eq!(shed.unwrap_err().reason(), Some(h2::Reason::REFUSED_STREAM));
    });
}

/// Takes one chunk of each request, as a unary method does, and responds once all have been sent.
struct Running(CancellationToken);

impl Service for Running {
    type Body = Reply;
    type ResponseFuture = Pin<Box<dyn Future<Output = Response<Reply>>>>;
    type Head = bool;

    fn read(&mut self, headers: Request<()>) -> bool {
        headers.uri().path() == "/urgent"
    }

    fn is_urgent(is_urgent: &bool) -> bool {
        *is_urgent
    }

    fn call(&mut self, mut call: Call<bool>) -> Self::ResponseFuture {
        let gate = self.0.clone();
        Box::pin(async move {
            if !call.head {
                http_body_util::BodyExt::frame(&mut call.body).await;
                gate.cancelled().await;
            }
            Response::new(Reply {
                data: None,
                _request: call.body,
            })
        })
    }
}

#[test]
fn running_calls_are_never_shed() {
    run(async {
        let gate = CancellationToken::new();
        let client = connect_to(Running(gate.clone()), 0).await;
        let mut calls = Vec::new();
        for _ in 0..200 {
            let request = Request::post("http://localhost/").body(());
            let mut ready = client.clone().ready().await.unwrap();
            calls.push(ready.send_request(request.unwrap(), false).unwrap());
        }
        get(&client, "/urgent").await.await.unwrap();
        for (_, body) in &mut calls {
            body.send_data(vec![0; 16_000].into(), false).unwrap();
            get(&client, "/urgent").await.await.unwrap();
        }
        let _others = InFlight::requests().charge(64 * MIB);
        calls[0].1.send_data(Bytes::new(), true).unwrap();
        get(&client, "/urgent").await.await.unwrap();
        gate.cancel();
        for (response, _body) in calls {
            response.await.unwrap();
        }
    });
}

/// Responds with a short frame, and then with a large value that it has loaded for that frame.
#[derive(Clone, Default)]
struct LargeValue {
    reports_backlog: bool,
    frames: usize,
    /// The number of calls that are between their two frames, and its peak.
    loaded: Rc<Cell<(usize, usize)>>,
}

impl http_body::Body for LargeValue {
    type Data = Bytes;
    type Error = http2::Aborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, http2::Aborted>>> {
        self.frames += 1;
        let (count, peak) = self.loaded.get();
        let (count, length) = match self.frames {
            1 => (count + 1, 4096),
            2 => (count - 1, MIB / 4),
            _ => return Poll::Ready(None),
        };
        self.loaded.set((count, peak.max(count)));
        Poll::Ready(Some(Ok(Frame::data(vec![7; length].into()))))
    }
}

impl Content for LargeValue {
    fn has_backlog(&self) -> bool {
        self.reports_backlog && self.frames == 1
    }
}

impl Service for LargeValue {
    type Body = Self;
    type ResponseFuture = Ready<Response<Self>>;
    type Head = ();

    fn read(&mut self, _: Request<()>) {}

    fn call(&mut self, _: Call<()>) -> Self::ResponseFuture {
        ready(Response::new(self.clone()))
    }
}

#[test]
fn calls_with_a_backlog_send_it_before_others_load_theirs() {
    run(async {
        let _full = InFlight::responses().charge(17 * MIB);
        for reports_backlog in [false, true] {
            let service = LargeValue {
                reports_backlog,
                ..LargeValue::default()
            };
            let client = connect_to(service.clone(), 1 << 20).await;
            let mut calls = Vec::new();
            for _ in 0..100 {
                calls.push(get(&client, "/").await);
            }
            futures_util::future::join_all(calls.into_iter().map(read)).await;
            let (_, peak) = service.loaded.get();
            assert_eq!(peak < 10, reports_backlog, "{peak} values were loaded");
        }
    });
}
