//! Clients that are odd, and served: real ones do all of this, and servers written in Go bear it.
//! `STELE_ETCD` shows that real etcd does.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use prost::Message as _;
use testkit::grpc::Clients;
use testkit::raw::{
    END_HEADERS, END_STREAM, Frame, Got, Raw, call_headers, call_headers_to, frame, kind,
};
use testkit::raw_call::message;
use testkit::raw_http::{Connection, Until, exchange, request};
use testkit::{Server, own, wait};

const LIMIT: Duration = Duration::from_secs(30);
const RANGE: &str = "/etcdserverpb.KV/Range";
/// `RangeRequest { key: "k" }`
const RANGE_K: &[u8] = &[0x0a, 1, b'k'];
/// The error of a client that does not want its answer any more.
const CANCEL: [u8; 4] = [0, 0, 0, 8];

fn server() -> Server {
    Server::fresh(own::etcd())
}

/// The frames of a call.
fn range(stream: u32, headers: &[u8], end: bool) -> Vec<u8> {
    let flags = if end { END_STREAM } else { 0 };
    let mut bytes = frame(kind::HEADERS, END_HEADERS, stream, headers);
    bytes.extend(frame(kind::DATA, flags, stream, &message(0, RANGE_K)));
    bytes
}

/// How a call ended: `done` when an answer came, else the kind of the frame that said no.
async fn end_of(raw: &mut Raw, stream: u32) -> String {
    loop {
        match raw.next(LIMIT).await {
            Got::Frame(Frame {
                kind: kind::GOAWAY,
                payload,
                ..
            }) => return format!("sent away: {}", String::from_utf8_lossy(&payload[8..])),
            Got::Frame(frame) if frame.stream != stream => {}
            Got::Frame(Frame {
                kind: kind::RST_STREAM,
                ..
            }) => return "broken off".to_owned(),
            Got::Frame(frame) if frame.kind == kind::DATA => return "done".to_owned(),
            Got::Frame(_) => {}
            other => return format!("{other:?}"),
        }
    }
}

/// Go's client 3.5.0, which API servers of Kubernetes 1.22 and 1.23 have, takes the name of its resolver for that of the
/// server; clients of a socket in the file system take its path.
#[tokio::test]
async fn the_server_may_be_called_by_any_name() {
    let server = server();
    for name in [
        "#initially=[127.0.0.1:2379]",
        "#initially=[127.0.0.1:2379;localhost:1]",
        "/tmp/etcd.sock",
        "%2Frun%2Fetcd.sock",
        "unix:///x",
        "a,b:2379",
        "a b",
    ] {
        let mut raw = Raw::http2(&server.endpoint()).await.unwrap();
        let headers = call_headers_to(name, RANGE, &[]);
        raw.send(&range(1, &headers, true)).await.unwrap();
        assert_eq!(end_of(&mut raw, 1).await, "done", "{name}");
    }
}

#[tokio::test]
async fn a_bad_header_ends_its_own_call() {
    let server = server();
    for bad in [
        ("Token", "a"),
        ("token", "a\n"),
        ("x", "a\0b"),
        ("a b", "c"),
        ("é", "a"),
        (":foo", "a"),
        ("connection", "close"),
    ] {
        let mut raw = Raw::http2(&server.endpoint()).await.unwrap();
        let headers = call_headers(RANGE, &[bad]);
        raw.send(&range(1, &headers, true)).await.unwrap();
        assert_eq!(end_of(&mut raw, 1).await, "broken off", "{bad:?}");
        let headers = call_headers(RANGE, &[]);
        raw.send(&range(3, &headers, true)).await.unwrap();
        assert_eq!(end_of(&mut raw, 3).await, "done", "{bad:?}");
    }
}

/// Proxies forward what their own client said about its connection, and lengths that were right before they changed
/// something.
#[tokio::test]
async fn headers_may_be_out_of_place() {
    let server = server();
    for odd in [
        ("te", "gzip, trailers"),
        ("keep-alive", "timeout=5"),
        ("proxy-connection", "keep-alive"),
        ("upgrade", "h2c"),
        ("transfer-encoding", "chunked"),
        ("content-length", "3"),
        ("content-length", "long"),
        ("x", "é"),
    ] {
        let mut raw = Raw::http2(&server.endpoint()).await.unwrap();
        let headers = call_headers(RANGE, &[odd]);
        raw.send(&range(1, &headers, true)).await.unwrap();
        assert_eq!(end_of(&mut raw, 1).await, "done", "{odd:?}");
    }
}

#[tokio::test]
async fn headers_may_have_megabytes() {
    let server = server();
    for megabytes in [1, 4, 15] {
        let mut raw = Raw::http2(&server.endpoint()).await.unwrap();
        let long = "y".repeat(1 << 20);
        let headers = call_headers(RANGE, &vec![("x", &*long); megabytes]);
        let mut pieces = headers.chunks(16_384);
        let first = frame(kind::HEADERS, 0, 1, pieces.next().unwrap());
        raw.send(&first).await.unwrap();
        for piece in pieces {
            raw.frame(kind::CONTINUATION, 0, 1, piece).await.unwrap();
        }
        let mut end = frame(kind::CONTINUATION, END_HEADERS, 1, &[]);
        end.extend(frame(kind::DATA, END_STREAM, 1, &message(0, RANGE_K)));
        raw.send(&end).await.unwrap();
        assert_eq!(end_of(&mut raw, 1).await, "done", "{megabytes} MiB");
    }
}

/// An API server under load, or any client while the server stood still.
#[tokio::test]
async fn calls_may_be_cancelled_together() {
    let server = server();
    let headers = call_headers(RANGE, &[]);
    for end in [true, false] {
        let mut raw = Raw::http2(&server.endpoint()).await.unwrap();
        server.pause();
        let mut bytes = Vec::new();
        for call in 0..1000 {
            bytes.extend(range(2 * call + 1, &headers, end));
            bytes.extend(frame(kind::RST_STREAM, 0, 2 * call + 1, &CANCEL));
        }
        bytes.extend(range(2001, &headers, true));
        raw.send(&bytes).await.unwrap();
        server.resume();
        assert_eq!(end_of(&mut raw, 2001).await, "done");
    }
}

/// Clients written in Rust tell the end of a request in a frame of its own, which may come after the answer.
#[tokio::test]
async fn requests_may_end_after_their_answer() {
    const ROUND: u32 = 1500;
    let server = server();
    let headers = call_headers(RANGE, &[]);
    let mut raw = Raw::http2(&server.endpoint()).await.unwrap();
    let window = (1_u32 << 30).to_be_bytes();
    raw.frame(kind::WINDOW_UPDATE, 0, 0, &window).await.unwrap();
    for round in 0..3 {
        let streams = || (0..ROUND).map(|call| 2 * (round * ROUND + call) + 1);
        for stream in streams() {
            raw.send(&range(stream, &headers, false)).await.unwrap();
            assert_eq!(end_of(&mut raw, stream).await, "done");
        }
        let ends = streams().flat_map(|stream| frame(kind::DATA, END_STREAM, stream, &[]));
        raw.send(&ends.collect::<Vec<u8>>()).await.unwrap();
    }
    let last = 2 * 3 * ROUND + 1;
    raw.send(&range(last, &headers, true)).await.unwrap();
    assert_eq!(end_of(&mut raw, last).await, "done");
}

/// What a client may send.
struct Windows {
    stream: usize,
    connection: usize,
}

/// Go's client renews all its leases on one stream, each with a message of its own.
#[tokio::test]
async fn thousands_of_leases_may_be_renewed_together() {
    const LEASES: usize = 20_000;
    let server = server();
    let mut raw = Raw::http2(&server.endpoint()).await.unwrap();
    let headers = call_headers("/etcdserverpb.Lease/LeaseKeepAlive", &[]);
    let begin = frame(kind::HEADERS, END_HEADERS, 1, &headers);
    raw.send(&begin).await.unwrap();
    let window = (1_u32 << 30).to_be_bytes();
    for stream in [0, 1] {
        let update = raw.frame(kind::WINDOW_UPDATE, 0, stream, &window);
        update.await.unwrap();
    }
    // Nobody has these leases; they are answered all the same.
    let renewal = pb::LeaseKeepAliveRequest { id: i64::MAX }.encode_to_vec();
    let renewal = message(0, &renewal);
    let renewal_frame = frame(kind::DATA, 0, 1, &renewal);
    let initial = 65_535;
    let mut windows = Windows {
        stream: initial,
        connection: initial,
    };
    let (mut sent, mut answers) = (0, Vec::new());
    let answered = |bytes: &[u8]| {
        let (mut rest, mut count) = (bytes, 0);
        while let Some((head, behind)) = rest.split_first_chunk::<5>() {
            let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
            let Some(behind) = behind.get(length..) else {
                break;
            };
            (rest, count) = (behind, count + 1);
        }
        count
    };
    while answered(&answers) < LEASES {
        let room = windows.stream.min(windows.connection) / renewal.len();
        let count = room.min(LEASES - sent);
        if count > 0 {
            raw.send(&renewal_frame.repeat(count)).await.unwrap();
            sent += count;
            windows.stream -= count * renewal.len();
            windows.connection -= count * renewal.len();
        }
        // Answers come in many small frames: they are counted when nothing else is at hand.
        loop {
            match raw.next(LIMIT).await {
                Got::Frame(frame) if frame.kind == kind::WINDOW_UPDATE => {
                    let more = u32::from_be_bytes(*frame.payload.first_chunk().unwrap()) as usize;
                    match frame.stream {
                        0 => windows.connection += more,
                        _ => windows.stream += more,
                    }
                    break;
                }
                Got::Frame(frame) if frame.kind == kind::DATA => {
                    answers.extend(frame.payload);
                    if sent == LEASES && answered(&answers) == LEASES {
                        break;
                    }
                }
                Got::Frame(frame) if frame.kind == kind::SETTINGS => {
                    // 4: the window of a stream.
                    let window = frame
                        .payload
                        .chunks(6)
                        .find(|setting| setting[..2] == [0, 4]);
                    if let Some(window) = window {
                        let window = u32::from_be_bytes(*window.last_chunk().unwrap()) as usize;
                        windows.stream = windows.stream + window - initial;
                        break;
                    }
                }
                Got::Frame(frame) if frame.kind != kind::GOAWAY => {}
                other => panic!("{other:?} after {sent} renewals"),
            }
        }
    }
}

/// Adds the messages in `bytes` that are complete to those that came.
fn take_messages(bytes: &mut Vec<u8>, messages: &mut Vec<pb::WatchResponse>) {
    while let Some((head, behind)) = bytes.split_first_chunk::<5>() {
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        let Some(message) = behind.get(..length) else {
            return;
        };
        messages.push(pb::WatchResponse::decode(message).unwrap());
        bytes.drain(..5 + length);
    }
}

/// What waits for the client's window must not keep what comes after it: nobody would look at that again.
#[tokio::test]
async fn a_client_that_takes_events_bit_by_bit_gets_them_all() {
    const WATCHERS: usize = 3;
    const PUTS: usize = 40;
    let server = server();
    let mut clients = Clients::new(&server.url());
    let mut raw = Raw::http2(&server.endpoint()).await.unwrap();
    let window = [&[0, 4][..], &300_u32.to_be_bytes()].concat();
    raw.frame(kind::SETTINGS, 0, 0, &window).await.unwrap();
    let headers = call_headers("/etcdserverpb.Watch/Watch", &[]);
    raw.frame(kind::HEADERS, END_HEADERS, 1, &headers)
        .await
        .unwrap();
    let create = pb::WatchCreateRequest {
        key: "k".into(),
        ..Default::default()
    };
    let create = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    };
    let create = frame(kind::DATA, 0, 1, &message(0, &create.encode_to_vec()));
    raw.send(&create.repeat(WATCHERS)).await.unwrap();

    let (mut bytes, mut messages) = (Vec::new(), Vec::new());
    while messages.len() < WATCHERS {
        match raw.next_of(kind::DATA, LIMIT).await {
            Got::Frame(frame) => bytes.extend(frame.payload),
            other => panic!("{other:?}"),
        }
        take_messages(&mut bytes, &mut messages);
    }
    for number in 0..PUTS {
        let put = pb::PutRequest {
            key: "k".into(),
            value: vec![number as u8; 200].into(),
            ..Default::default()
        };
        clients.kv.put(put).await.unwrap();
        // Every other one leaves the client with a part of an answer.
        let more = if number + 1 == PUTS { 1 << 20 } else { 350 };
        if number % 2 == 1 {
            // What was put reaches the stream before there is room for it.
            tokio::time::sleep(Duration::from_millis(10)).await;
            let more = u32::to_be_bytes(more);
            raw.frame(kind::WINDOW_UPDATE, 0, 1, &more).await.unwrap();
        }
    }
    while messages.len() < WATCHERS + WATCHERS * PUTS {
        match raw.next_of(kind::DATA, LIMIT).await {
            Got::Frame(frame) => bytes.extend(frame.payload),
            other => panic!("{other:?} after {} answers", messages.len()),
        }
        take_messages(&mut bytes, &mut messages);
    }
    for id in 0..WATCHERS as i64 {
        let answers = messages.iter().filter(|answer| answer.watch_id == id);
        let events = answers.flat_map(|answer| &answer.events);
        let seen: Vec<u8> = events
            .map(|event| event.kv.as_ref().unwrap().value()[0])
            .collect();
        let expected: Vec<u8> = (0..PUTS as u8).collect();
        assert_eq!(seen, expected, "watcher {id}");
    }
}

fn half_closed(server: &Server, request: &str) -> String {
    let mut connection = Connection::open(&server.endpoint());
    connection.send(request.as_bytes());
    connection.close_sending();
    let answer = connection.answer(Until::End);
    format!("{} {}", answer.status, answer.text())
}

/// As `printf … | nc` does.
#[test]
fn a_client_may_close_its_side_after_the_request() {
    let server = server();
    for path in ["version", "livez", "metrics"] {
        let told = half_closed(&server, &format!("GET /{path} HTTP/1.0\r\n\r\n"));
        assert!(told.starts_with("200 "), "{path}: {told}");
    }
    // Real etcd gives up what takes part in the cluster when the client closes its side.
    if own::is_real() {
        return;
    }
    let health = half_closed(&server, "GET /health HTTP/1.1\r\nHost: x\r\n\r\n");
    assert_eq!(health, r#"200 {"health":"true","reason":""}"#);
    let put = r#"{"key":"YQ==","value":"Yg=="}"#;
    let length = put.len();
    let put = format!("POST /v3/kv/put HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{put}");
    let told = half_closed(&server, &put);
    assert!(told.starts_with("200 {\"header\""), "{told}");
}

/// The limit is below the 10 s after which any silent call of a half-closed client is canceled.
#[test]
fn blocking_calls_end_when_their_http1_client_disconnects() {
    let server = server();
    let post =
        |path: &str, body: &str| request("POST", &format!("/v3/{path}"), "", body.as_bytes());
    let call =
        |path, body: &str| exchange(&server.endpoint(), &post(path, body), Until::End).text();
    let wait_for_keys = |count: u8, limit| {
        // All keys from "L" to "M".
        let keys = || {
            call(
                "kv/range",
                r#"{"key":"TA==","range_end":"TQ==","count_only":true}"#,
            )
        };
        let reached = || {
            keys()
                .contains(&format!(r#""count":"{count}""#))
                .then_some(())
        };
        wait::until(limit, reached).unwrap_or_else(|| panic!("expected {count} keys: {}", keys()));
    };
    for lease in [1, 2] {
        call("lease/grant", &format!(r#"{{"ID":{lease},"TTL":600}}"#));
    }
    call("lock/lock", r#"{"name":"TA==","lease":1}"#);
    for (path, trailing) in [
        ("lock/lock", ""),
        ("election/campaign", ""),
        ("lock/lock", "\r\n"),
    ] {
        let mut waiter = Connection::open(&server.endpoint());
        waiter.send(&post(path, r#"{"name":"TA==","lease":2}"#));
        wait_for_keys(2, LIMIT);
        waiter.send(trailing.as_bytes());
        drop(waiter);
        wait_for_keys(1, Duration::from_secs(9));
    }
}

#[test]
fn requests_may_have_many_headers_and_quotes() {
    let server = server();
    let headers: Vec<String> = (0..500).map(|n| format!("X-{n}: {n}\r\n")).collect();
    let headers = headers.concat();
    for path in ["/version", "/health?exclude=\"NOSPACE\"&x=<y>"] {
        let request = request("GET", path, &headers, b"");
        let told = exchange(&server.endpoint(), &request, Until::End);
        assert_eq!(told.status, 200, "{path}: {}", told.text());
    }
}

#[tokio::test]
async fn no_streams_mean_any_number() {
    let server = Server::builder(own::etcd())
        .arg("--max-concurrent-streams=0")
        .start()
        .unwrap_or_else(|error| panic!("{error}"));
    let mut raw = Raw::http2(&server.endpoint()).await.unwrap();
    let headers = call_headers(RANGE, &[]);
    raw.send(&range(1, &headers, true)).await.unwrap();
    assert_eq!(end_of(&mut raw, 1).await, "done");
}

/// A target without an order means an ascending one.
#[tokio::test]
async fn a_range_stream_may_be_sorted_by_what_the_client_says() {
    let server = server();
    let mut clients = Clients::new(&server.url());
    for key in ["c", "a", "b", "a", "d", "b", "a"] {
        let put = pb::PutRequest {
            key: key.into(),
            value: format!("{}", 9 - key.as_bytes()[0] % 7).into(),
            ..Default::default()
        };
        clients.kv.put(put).await.unwrap();
    }
    for target in [
        SortTarget::Key,
        SortTarget::Version,
        SortTarget::Create,
        SortTarget::Mod,
        SortTarget::Value,
    ] {
        let mut request = pb::RangeRequest {
            key: "a".into(),
            range_end: "z".into(),
            sort_target: target.into(),
            ..Default::default()
        };
        let mut stream = clients
            .kv
            .range_stream(request.clone())
            .await
            .unwrap()
            .into_inner();
        let mut streamed = Vec::new();
        while let Some(chunk) = stream.message().await.unwrap() {
            streamed.extend(chunk.range_response.unwrap().kvs);
        }
        request.sort_order = SortOrder::Ascend.into();
        let sorted = clients.kv.range(request).await.unwrap().into_inner();
        assert_eq!(streamed, sorted.kvs, "{target:?}");
    }
}
