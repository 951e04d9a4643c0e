//! Unusual clients that must be served. Real clients do all of this, and Go servers tolerate it.
//! Set `STELE_ETCD` to verify that etcd does.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use prost::Message as _;
use testkit::grpc::Clients;
use testkit::raw::call::{RawCall, message};
use testkit::raw::http::{Connection, Until, exchange, request};
use testkit::raw::{
    END_HEADERS, END_STREAM, Frame, RawConnection, Received, call_headers, call_headers_to, frame,
    kind,
};
use testkit::{Server, own, wait};

const TIMEOUT: Duration = Duration::from_secs(30);
const RANGE: &str = "/etcdserverpb.KV/Range";
/// `RangeRequest { key: "k" }`
const RANGE_K: &[u8] = &[0x0a, 1, b'k'];
/// The HTTP/2 error code CANCEL.
const CANCEL: [u8; 4] = [0, 0, 0, 8];

fn server() -> Server {
    Server::fresh(own::etcd())
}

/// Returns the frames of a Range call.
fn range(stream: u32, headers: &[u8], end: bool) -> Vec<u8> {
    let flags = if end { END_STREAM } else { 0 };
    let mut bytes = frame(kind::HEADERS, END_HEADERS, stream, headers);
    bytes.extend(frame(kind::DATA, flags, stream, &message(0, RANGE_K)));
    bytes
}

/// Waits for the outcome of a call: `done` for a response, otherwise a description of the
/// rejection.
async fn outcome_of(raw: &mut RawConnection, stream: u32) -> String {
    loop {
        match raw.next(TIMEOUT).await {
            Received::Frame(Frame {
                kind: kind::GOAWAY,
                payload,
                ..
            }) => return format!("sent away: {}", String::from_utf8_lossy(&payload[8..])),
            Received::Frame(frame) if frame.stream != stream => {}
            Received::Frame(Frame {
                kind: kind::RST_STREAM,
                ..
            }) => return "broken off".to_owned(),
            Received::Frame(frame) if frame.kind == kind::DATA => return "done".to_owned(),
            Received::Frame(_) => {}
            other => return format!("{other:?}"),
        }
    }
}

/// Go's client 3.5.0, used by the API servers of Kubernetes 1.22 and 1.23, sends its resolver's
/// name as `:authority`. Unix socket clients send the socket's path.
#[tokio::test]
async fn accepts_any_authority() {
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
        let mut raw = RawConnection::http2(&server.endpoint()).await.unwrap();
        let headers = call_headers_to(name, RANGE, &[]);
        raw.send(&range(1, &headers, true)).await.unwrap();
        assert_eq!(outcome_of(&mut raw, 1).await, "done", "{name}");
    }
}

#[tokio::test]
async fn invalid_header_resets_only_its_stream() {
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
        let mut raw = RawConnection::http2(&server.endpoint()).await.unwrap();
        let headers = call_headers(RANGE, &[bad]);
        raw.send(&range(1, &headers, true)).await.unwrap();
        assert_eq!(outcome_of(&mut raw, 1).await, "broken off", "{bad:?}");
        let headers = call_headers(RANGE, &[]);
        raw.send(&range(3, &headers, true)).await.unwrap();
        assert_eq!(outcome_of(&mut raw, 3).await, "done", "{bad:?}");
    }
}

/// Proxies forward their client's hop-by-hop headers, and lengths that are stale after they rewrote
/// the body.
#[tokio::test]
async fn tolerates_hop_by_hop_and_stale_headers() {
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
        let mut raw = RawConnection::http2(&server.endpoint()).await.unwrap();
        let headers = call_headers(RANGE, &[odd]);
        raw.send(&range(1, &headers, true)).await.unwrap();
        assert_eq!(outcome_of(&mut raw, 1).await, "done", "{odd:?}");
    }
}

#[tokio::test]
async fn accepts_headers_of_several_megabytes() {
    let server = server();
    for megabytes in [1, 4, 15] {
        let mut raw = RawConnection::http2(&server.endpoint()).await.unwrap();
        let long = "y".repeat(1 << 20);
        let headers = call_headers(RANGE, &vec![("x", &*long); megabytes]);
        let mut chunks = headers.chunks(16_384);
        let first = frame(kind::HEADERS, 0, 1, chunks.next().unwrap());
        raw.send(&first).await.unwrap();
        for chunk in chunks {
            raw.frame(kind::CONTINUATION, 0, 1, chunk).await.unwrap();
        }
        let mut end = frame(kind::CONTINUATION, END_HEADERS, 1, &[]);
        end.extend(frame(kind::DATA, END_STREAM, 1, &message(0, RANGE_K)));
        raw.send(&end).await.unwrap();
        assert_eq!(outcome_of(&mut raw, 1).await, "done", "{megabytes} MiB");
    }
}

/// An API server under load does this, and so does any client while the server is stalled.
#[tokio::test]
async fn tolerates_burst_of_cancellations() {
    let server = server();
    let headers = call_headers(RANGE, &[]);
    for end in [true, false] {
        let mut raw = RawConnection::http2(&server.endpoint()).await.unwrap();
        server.pause();
        let mut bytes = Vec::new();
        for call in 0..1000 {
            bytes.extend(range(2 * call + 1, &headers, end));
            bytes.extend(frame(kind::RST_STREAM, 0, 2 * call + 1, &CANCEL));
        }
        bytes.extend(range(2001, &headers, true));
        raw.send(&bytes).await.unwrap();
        server.resume();
        assert_eq!(outcome_of(&mut raw, 2001).await, "done");
    }
}

/// Rust clients send `END_STREAM` in a separate frame, which may arrive after the response.
#[tokio::test]
async fn tolerates_end_stream_after_response() {
    const CALLS_PER_BATCH: u32 = 1500;
    let server = server();
    let headers = call_headers(RANGE, &[]);
    let mut raw = RawConnection::http2(&server.endpoint()).await.unwrap();
    let window = (1_u32 << 30).to_be_bytes();
    raw.frame(kind::WINDOW_UPDATE, 0, 0, &window).await.unwrap();
    for batch in 0..3 {
        let streams = || (0..CALLS_PER_BATCH).map(|call| 2 * (batch * CALLS_PER_BATCH + call) + 1);
        for stream in streams() {
            raw.send(&range(stream, &headers, false)).await.unwrap();
            assert_eq!(outcome_of(&mut raw, stream).await, "done");
        }
        let ends = streams().flat_map(|stream| frame(kind::DATA, END_STREAM, stream, &[]));
        raw.send(&ends.collect::<Vec<u8>>()).await.unwrap();
    }
    let last = 2 * 3 * CALLS_PER_BATCH + 1;
    raw.send(&range(last, &headers, true)).await.unwrap();
    assert_eq!(outcome_of(&mut raw, last).await, "done");
}

/// The client's remaining send windows, in bytes.
struct Windows {
    stream: usize,
    connection: usize,
}

/// Go's client renews all its leases on one stream, with one message per lease.
#[tokio::test]
async fn thousands_of_leases_may_be_renewed_together() {
    const LEASES: usize = 20_000;
    let server = server();
    let mut raw = RawConnection::http2(&server.endpoint()).await.unwrap();
    let headers = call_headers("/etcdserverpb.Lease/LeaseKeepAlive", &[]);
    let begin = frame(kind::HEADERS, END_HEADERS, 1, &headers);
    raw.send(&begin).await.unwrap();
    let window = (1_u32 << 30).to_be_bytes();
    for stream in [0, 1] {
        let update = raw.frame(kind::WINDOW_UPDATE, 0, stream, &window);
        update.await.unwrap();
    }
    // The lease does not exist, but each renewal still gets a response.
    let renewal = pb::LeaseKeepAliveRequest { id: i64::MAX }.encode_to_vec();
    let renewal = message(0, &renewal);
    let renewal_frame = frame(kind::DATA, 0, 1, &renewal);
    let initial = 65_535;
    let mut windows = Windows {
        stream: initial,
        connection: initial,
    };
    let mut sent = 0;
    let mut unparsed = Vec::new();
    let mut responses: Vec<pb::LeaseKeepAliveResponse> = Vec::new();
    while responses.len() < LEASES {
        let room = windows.stream.min(windows.connection) / renewal.len();
        let count = room.min(LEASES - sent);
        if count > 0 {
            raw.send(&renewal_frame.repeat(count)).await.unwrap();
            sent += count;
            windows.stream -= count * renewal.len();
            windows.connection -= count * renewal.len();
        }
        loop {
            match raw.next(TIMEOUT).await {
                Received::Frame(frame) if frame.kind == kind::WINDOW_UPDATE => {
                    let more = u32::from_be_bytes(*frame.payload.first_chunk().unwrap()) as usize;
                    match frame.stream {
                        0 => windows.connection += more,
                        _ => windows.stream += more,
                    }
                    break;
                }
                Received::Frame(frame) if frame.kind == kind::DATA => {
                    unparsed.extend(frame.payload);
                    take_messages(&mut unparsed, &mut responses);
                    if responses.len() == LEASES {
                        break;
                    }
                }
                Received::Frame(frame) if frame.kind == kind::SETTINGS => {
                    // Setting 4 is `SETTINGS_INITIAL_WINDOW_SIZE`.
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
                Received::Frame(frame) if frame.kind != kind::GOAWAY => {}
                other => panic!("{other:?} after {sent} renewals"),
            }
        }
    }
}

/// Moves the complete messages from `bytes` to `messages`.
fn take_messages<M: prost::Message + Default>(bytes: &mut Vec<u8>, messages: &mut Vec<M>) {
    while let Some((head, tail)) = bytes.split_first_chunk::<5>() {
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        let Some(message) = tail.get(..length) else {
            return;
        };
        messages.push(M::decode(message).unwrap());
        bytes.drain(..5 + length);
    }
}

/// Events queued after a response that is blocked on flow control must be sent once the window
/// opens, because nothing else would flush them.
#[tokio::test]
async fn client_with_small_window_receives_all_events() {
    const WATCHERS: usize = 3;
    const PUTS: usize = 40;
    let server = server();
    let mut clients = Clients::new(&server.url());
    let mut raw = RawConnection::http2(&server.endpoint()).await.unwrap();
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

    let mut bytes = Vec::new();
    let mut messages = Vec::<pb::WatchResponse>::new();
    while messages.len() < WATCHERS {
        match raw.next_of(kind::DATA, TIMEOUT).await {
            Received::Frame(frame) => bytes.extend(frame.payload),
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
        // Every second put opens the window just enough for part of a response.
        let more = if number + 1 == PUTS { 1 << 20 } else { 350 };
        if number % 2 == 1 {
            // Let the event reach the stream before the window opens.
            tokio::time::sleep(Duration::from_millis(10)).await;
            let more = u32::to_be_bytes(more);
            raw.frame(kind::WINDOW_UPDATE, 0, 1, &more).await.unwrap();
        }
    }
    while messages.len() < WATCHERS + WATCHERS * PUTS {
        match raw.next_of(kind::DATA, TIMEOUT).await {
            Received::Frame(frame) => bytes.extend(frame.payload),
            other => panic!("{other:?} after {} answers", messages.len()),
        }
        take_messages(&mut bytes, &mut messages);
    }
    for id in 0..WATCHERS as i64 {
        let responses = messages.iter().filter(|response| response.watch_id == id);
        let events = responses.flat_map(|response| &response.events);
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
    let response = connection.read_response(Until::End);
    format!("{} {}", response.status, response.text())
}

/// `printf … | nc` does this.
#[test]
fn serves_half_closed_connections() {
    let server = server();
    for path in ["version", "livez", "metrics"] {
        let response = half_closed(&server, &format!("GET /{path} HTTP/1.0\r\n\r\n"));
        assert!(response.starts_with("200 "), "{path}: {response}");
    }
    // etcd cancels requests that go through Raft when the client half-closes.
    if own::is_real() {
        return;
    }
    let health = half_closed(&server, "GET /health HTTP/1.1\r\nHost: x\r\n\r\n");
    assert_eq!(health, r#"200 {"health":"true","reason":""}"#);
    let put = r#"{"key":"YQ==","value":"Yg=="}"#;
    let length = put.len();
    let put = format!("POST /v3/kv/put HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{put}");
    let response = half_closed(&server, &put);
    assert!(response.starts_with("200 {\"header\""), "{response}");
}

/// The limit is below the 10 s after which any silent call of a half-closed client is canceled.
#[test]
fn blocking_calls_end_when_their_http1_client_disconnects() {
    let server = server();
    let post =
        |path: &str, body: &str| request("POST", &format!("/v3/{path}"), "", body.as_bytes());
    let call =
        |path, body: &str| exchange(&server.endpoint(), &post(path, body), Until::End).text();
    let wait_for_keys = |count: u8, timeout| {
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
        wait::until(timeout, reached)
            .unwrap_or_else(|| panic!("expected {count} keys: {}", keys()));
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
        wait_for_keys(2, TIMEOUT);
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
        let response = exchange(&server.endpoint(), &request, Until::End);
        assert_eq!(response.status, 200, "{path}: {}", response.text());
    }
}

#[tokio::test]
async fn zero_max_concurrent_streams_means_unlimited() {
    let server = Server::builder(own::etcd())
        .arg("--max-concurrent-streams=0")
        .start()
        .unwrap_or_else(|error| panic!("{error}"));
    let mut raw = RawConnection::http2(&server.endpoint()).await.unwrap();
    let headers = call_headers(RANGE, &[]);
    raw.send(&range(1, &headers, true)).await.unwrap();
    assert_eq!(outcome_of(&mut raw, 1).await, "done");
}

/// A sort target without an order means ascending order.
#[tokio::test]
async fn range_stream_honours_sort_target() {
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

/// Some encoders write an empty `range_end` instead of omitting it. Before 3.7.5, etcd took that to
/// mean all keys from the first one on.
#[tokio::test]
async fn explicitly_empty_range_end_selects_one_key() {
    let server = server();
    let mut clients = Clients::new(&server.url());
    let delete = |key: u8| [0x0a, 1, key, 0x12, 0];
    let in_txn = [&[0x12, 7, 0x1a, 5][..], &delete(b'b')].concat();
    for key in ["a", "b", "c"] {
        clients.put(key, "value").await.unwrap();
    }
    for (method, request) in [("DeleteRange", &delete(b'a')[..]), ("Txn", &in_txn)] {
        let call = RawCall::new(&format!("/etcdserverpb.KV/{method}"), message(0, request));
        let outcome = call.send(&server.endpoint()).await;
        assert!(outcome.contains("status 0"), "{outcome}");
    }
    for (key, exists) in [("a", false), ("b", false), ("c", true)] {
        assert_eq!(clients.get(key, 0).await.unwrap().0.is_some(), exists);
    }
}
