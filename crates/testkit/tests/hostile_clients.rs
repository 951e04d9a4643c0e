//! Clients that are broken or mean. Whatever they do, memory stays bounded and a well-behaved client is served.
//!
//! Each test prints what it measured (`--nocapture`); `docs/reference/guarantees.md` has the figures. `STELE_LONG=1` makes
//! the crowds bigger.

#![allow(clippy::disallowed_methods)]

use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::grpc::{Clients, WatchStream, watch_key, watch_prefix};
use testkit::raw::{
    ACK, END_HEADERS, END_STREAM, Got, Raw, call_headers, call_headers_to, frame, kind,
};
use testkit::raw_call::{RawCall, Unfinished, gzip, message};
use testkit::rng::Rng;
use testkit::scene::{Scene, crowd};
use testkit::{Server, own};

const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
/// `RangeRequest { key: "\0", range_end: "\0" }`
const EVERYTHING: &[u8] = &[0x0a, 1, 0, 0x12, 1, 0];
/// `WatchRequest { create_request: { key: "\0", range_end: "\0" } }`
const WATCH_ALL: &[u8] = &[0x0a, 6, 0x0a, 1, 0, 0x12, 1, 0];
const SECOND: Duration = Duration::from_secs(1);

/// A connection that takes as much as it is sent, in the eyes of HTTP/2.
async fn greedy(endpoint: &str) -> Raw {
    let mut raw = Raw::http2(endpoint).await.unwrap();
    // SETTINGS_INITIAL_WINDOW_SIZE and the connection's window: as large as they can be.
    raw.frame(kind::SETTINGS, 0, 0, &[0, 4, 0x7f, 0xff, 0xff, 0xff])
        .await
        .unwrap();
    let more = (0x7fff_ffff_u32 - 65_535).to_be_bytes();
    raw.frame(kind::WINDOW_UPDATE, 0, 0, &more).await.unwrap();
    raw
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_bytes() {
    let scene = Scene::start().await;
    let mut rng = Rng::new(7);
    let mut open = Vec::new();
    for round in 0..crowd(300, 3000) {
        let mut bytes: Vec<u8> = (0..rng.below(3000)).map(|_| rng.bits() as u8).collect();
        let mut raw = match round % 3 {
            // Noise from the beginning, noise after the preface, and a frame's noise.
            0 => Raw::connect(&scene.endpoint()).await.unwrap(),
            1 => Raw::http2(&scene.endpoint()).await.unwrap(),
            _ => {
                bytes = frame(
                    rng.below(12) as u8,
                    rng.bits() as u8,
                    rng.below(4) as u32,
                    &bytes,
                );
                Raw::http2(&scene.endpoint()).await.unwrap()
            }
        };
        // The server may have closed already.
        let _ = raw.send(&bytes).await;
        // Every fourth stays open, half of a request in it.
        if round % 4 == 0 {
            open.push(raw);
        }
    }
    scene.end("random bytes", 100.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_come_byte_by_byte() {
    let scene = Scene::start().await;
    let headers = frame(kind::HEADERS, END_HEADERS, 1, &call_headers(RANGE, &[]));
    let http1 = b"GET /version HTTP/1.1\r\nHost: x\r\nX-Slow: ".to_vec();
    let mut slow = Vec::new();
    for number in 0..crowd(300, 3000) {
        slow.push(if number % 2 == 0 {
            (
                Raw::http2(&scene.endpoint()).await.unwrap(),
                headers.clone(),
            )
        } else {
            (
                Raw::connect(&scene.endpoint()).await.unwrap(),
                http1.clone(),
            )
        });
    }
    for at in 0..20 {
        for (raw, bytes) in &mut slow {
            let _ = raw.send(&bytes[at..=at]).await;
        }
        tokio::time::sleep(SECOND / 10).await;
    }
    scene.end("slow requests", 100.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections() {
    let scene = Scene::start().await;
    let count = crowd(1500, 9000);
    let mut idle = Vec::new();
    for number in 0..count {
        idle.push(if number % 2 == 0 {
            Raw::connect(&scene.endpoint()).await.unwrap()
        } else {
            Raw::http2(&scene.endpoint()).await.unwrap()
        });
    }
    tokio::time::sleep(SECOND).await;
    scene.end(&format!("{count} idle connections"), 250.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_watchers_on_one_stream() {
    let scene = Scene::start().await;
    let clients = Clients::new(&scene.server().url());
    let count = crowd(10_000, 100_000);
    let mut stream = WatchStream::open(&clients, watch_key("w0", 0))
        .await
        .unwrap();
    stream.expect().await;
    for number in 1..count {
        stream
            .create(watch_key(&format!("w{}", number % 100), 0))
            .await;
        stream.expect().await;
    }
    // A hundredth of them is told.
    clients.clone().put("w7", "v").await.unwrap();
    for _ in 0..count / 100 {
        assert_eq!(stream.expect().await.events.len(), 1);
    }
    scene
        .end(&format!("{count} watchers on a stream"), 150.0)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_watch_streams() {
    let scene = Scene::start().await;
    let count = crowd(1000, 10_000);
    let mut streams = Vec::new();
    let mut clients = Vec::new();
    for number in 0..count {
        if number % 100 == 0 {
            clients.push(Clients::new(&scene.server().url()));
        }
        let client = clients.last().unwrap();
        let mut stream = WatchStream::open(client, watch_prefix("w", 0))
            .await
            .unwrap();
        stream.expect().await;
        streams.push(stream);
    }
    clients[0].put("w7", "v").await.unwrap();
    for stream in &mut streams {
        assert_eq!(stream.expect().await.events.len(), 1);
    }
    scene.end(&format!("{count} watch streams"), 200.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_that_nobody_reads() {
    let scene = Scene::start().await;
    scene.fill(1000, 20_000).await;
    let mut open = Vec::new();
    for _ in 0..crowd(30, 200) {
        let mut raw = greedy(&scene.endpoint()).await;
        for stream in [1, 3, 5, 7] {
            raw.call(stream, RANGE, Some(EVERYTHING), true)
                .await
                .unwrap();
        }
        open.push(raw);
    }
    tokio::time::sleep(SECOND * 2).await;
    scene.end("lists of 20 MB that nobody reads", 250.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_that_nobody_reads() {
    let scene = Scene::start().await;
    let mut open = Vec::new();
    for _ in 0..crowd(30, 200) {
        let mut raw = greedy(&scene.endpoint()).await;
        raw.call(1, WATCH, Some(WATCH_ALL), false).await.unwrap();
        open.push(raw);
    }
    scene.fill(2000, 20_000).await;
    scene.end("watches of 40 MB that nobody reads", 350.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_that_nobody_reads() {
    let scene = Scene::start().await;
    scene.fill(1000, 20_000).await;
    let mut open = Vec::new();
    for _ in 0..crowd(30, 200) {
        let mut raw = greedy(&scene.endpoint()).await;
        raw.call(1, SNAPSHOT, Some(&[]), true).await.unwrap();
        open.push(raw);
    }
    tokio::time::sleep(SECOND).await;
    scene
        .end("snapshots of 20 MB that nobody reads", 250.0)
        .await;
}

/// Headers that never end: a field in each CONTINUATION.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_without_end() {
    let scene = Scene::start().await;
    let mut attackers = Vec::new();
    for _ in 0..crowd(10, 50) {
        let endpoint = scene.endpoint();
        attackers.push(tokio::spawn(async move {
            let mut raw = Raw::http2(&endpoint).await.unwrap();
            let first = call_headers(RANGE, &[]);
            let _ = raw.frame(kind::HEADERS, 0, 1, &first).await;
            // A new literal field of 16,000 bytes.
            let mut field = vec![0, 1, b'x', 0x7f, 0x81, 0x7c];
            field.extend(vec![b'y'; 16_000]);
            for _ in 0..3000 {
                if raw.frame(kind::CONTINUATION, 0, 1, &field).await.is_err() {
                    break;
                }
            }
            raw
        }));
    }
    let mut open = Vec::new();
    for attacker in attackers {
        open.push(attacker.await.unwrap());
    }
    scene.end("headers of 48 MB", 400.0).await;
}

/// Headers that are short on their way and long when they are read: one field, and thousands of references to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_that_grow() {
    let scene = Scene::start().await;
    let mut open = Vec::new();
    for _ in 0..crowd(10, 100) {
        let mut raw = Raw::http2(&scene.endpoint()).await.unwrap();
        // A field of 4,000 bytes that enters the table.
        let mut headers = call_headers(WATCH, &[]);
        headers.extend([0x40, 1, b'x', 0x7f, 0xa1, 0x1e]);
        headers.resize(headers.len() + 4000, b'y');
        let _ = raw.frame(kind::HEADERS, END_HEADERS, 1, &headers).await;
        for number in 1..100 {
            // Every other list is too long, the rest is nearly so.
            let references = if number % 2 == 0 { 3800 } else { 16_000 };
            let mut headers = call_headers(WATCH, &[]);
            headers.resize(headers.len() + references, 0xbe);
            let stream = number * 2 + 1;
            let sent = raw.frame(kind::HEADERS, END_HEADERS, stream, &headers);
            if sent.await.is_err() {
                break;
            }
        }
        open.push(raw);
    }
    tokio::time::sleep(SECOND).await;
    scene.end("headers of 16 MB in 4 KB", 150.0).await;
}

/// Compressed messages that would be large, and messages that say they are.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bombs() {
    let scene = Scene::start().await;
    let bomb = RawCall::new(RANGE, message(1, &gzip(&vec![0; 100_000_000])))
        .header("grpc-encoding", "gzip");
    let boast = RawCall::new(RANGE, vec![0, 0, 31, 255, 255, 1]);
    let mut calls = tokio::task::JoinSet::new();
    for number in 0..crowd(200, 2000) {
        let call = if number % 2 == 0 { &bomb } else { &boast };
        let (call, endpoint) = (call.clone(), scene.endpoint());
        calls.spawn(async move { call.send(&endpoint).await });
    }
    let answers = calls.join_all().await;
    for (number, answer) in answers.iter().enumerate() {
        // Too long when it is taken apart, and shorter than announced.
        let right = ["status 8: grpc: received message after", "status 2: "];
        assert!(
            right.iter().any(|text| answer.contains(text)),
            "{number}: {answer}"
        );
    }
    scene.end("bombs of 100 MB", 250.0).await;
}

/// A transaction of a megabyte that is nothing but transactions in transactions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deepest_transaction() {
    let scene = Scene::start().await;
    let mut reversed: Vec<u8> = Vec::new();
    while reversed.len() < 1_000_000 {
        for key in [0x22, 0x12] {
            let mut length = reversed.len();
            let mut head = vec![key];
            while length >= 128 {
                head.push((length % 128) as u8 | 128);
                length /= 128;
            }
            head.push(length as u8);
            reversed.extend(head.iter().rev());
        }
    }
    reversed.reverse();
    let call = RawCall::new(TXN, message(0, &reversed));
    for _ in 0..crowd(50, 500) {
        let answer = call.send(&scene.endpoint()).await;
        assert!(
            answer.contains("too%20many%20operations") || answer.contains("too many operations"),
            "{answer}"
        );
    }
    scene.end("deep transactions", 150.0).await;
}

/// Calls that are taken back at once (CVE-2023-44487).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rapid_resets() {
    let scene = Scene::start().await;
    let mut resets = 0;
    for _ in 0..crowd(20, 200) {
        let mut raw = Raw::http2(&scene.endpoint()).await.unwrap();
        let headers = call_headers(RANGE, &[]);
        let mut bytes = Vec::new();
        for number in 0..5000_u32 {
            let stream = number * 2 + 1;
            bytes.extend(frame(kind::HEADERS, END_HEADERS, stream, &headers));
            bytes.extend(frame(
                kind::DATA,
                END_STREAM,
                stream,
                &message(0, EVERYTHING),
            ));
            // Every other call is taken back so much later that it has begun.
            let late = if number % 2 == 0 { 0 } else { 2000 };
            if let Some(stream) = stream.checked_sub(late) {
                bytes.extend(frame(kind::RST_STREAM, 0, stream, &[0, 0, 0, 8]));
            }
        }
        for part in bytes.chunks(100_000) {
            if raw.send(part).await.is_err() {
                break;
            }
            resets += 1;
        }
    }
    assert!(resets > 0);
    scene.end("rapid resets", 150.0).await;
}

/// A map of headers has room for 24,576 names. The server adds its own to those of a request: that of the host, the time limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_with_as_many_names_as_a_map_takes() {
    let scene = Scene::start().await;
    let names: Vec<String> = (0..24_576).map(|number| format!("x{number}")).collect();
    let mut fields = vec![("grpc-timeout", "9S")];
    fields.extend(names.iter().map(|name| (name.as_str(), "")));
    for (host, path) in [("/x.sock", RANGE), ("localhost", "/unknown")] {
        let full = (24_570..=24_576).map(|count| (count, kind::RST_STREAM));
        for (count, answer) in full.chain([(4000, kind::HEADERS)]) {
            let mut raw = Raw::http2(&scene.endpoint()).await.unwrap();
            let mut bytes = frame(kind::HEADERS, END_STREAM, 1, &[]);
            for piece in call_headers_to(host, path, &fields[..count]).chunks(16_384) {
                bytes.extend(frame(kind::CONTINUATION, 0, 1, piece));
            }
            bytes.extend(frame(kind::CONTINUATION, END_HEADERS, 1, &[]));
            raw.send(&bytes).await.unwrap();
            let got = raw.next_of(answer, 30 * SECOND).await;
            assert!(matches!(got, Got::Frame(_)), "{count} names: {got:?}");
        }
    }
    scene.end("headers of 24576 names", 100.0).await;
}

/// Frames that cost an answer each, which nobody reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn floods_of_small_frames() {
    let scene = Scene::start().await;
    let floods = [
        frame(kind::SETTINGS, 0, 0, &[]),
        frame(kind::SETTINGS, 0, 0, &[0, 4, 0, 0, 255, 255]),
        frame(kind::PING, 0, 0, &[0; 8]),
        frame(kind::PING, ACK, 0, &[0; 8]),
        frame(kind::WINDOW_UPDATE, 0, 0, &[0, 0, 0, 1]),
        frame(kind::WINDOW_UPDATE, 0, 0, &[0x7f, 255, 255, 255]),
        frame(kind::DATA, 0, 1, &[]),
        frame(kind::DATA, END_STREAM, 1, &[]),
        frame(9, 0, 1, &[]),
        // PRIORITY of a stream nobody knows, and a kind nobody knows.
        frame(2, 0, 999, &[0, 0, 0, 0, 1]),
        frame(77, 255, 3, &[0; 100]),
    ];
    let mut open = Vec::new();
    for flood in floods {
        let mut raw = Raw::http2(&scene.endpoint()).await.unwrap();
        raw.call(1, WATCH, Some(WATCH_ALL), false).await.unwrap();
        let bytes = flood.repeat(1000);
        for _ in 0..crowd(100, 1000) {
            // Either the server closes, or it stops reading.
            let sent = tokio::time::timeout(SECOND / 4, raw.send(&bytes)).await;
            if !matches!(sent, Ok(Ok(()))) {
                break;
            }
        }
        open.push(raw);
    }
    scene.end("floods of small frames", 150.0).await;
}

/// Windows that are closed, opened by a byte and closed again while many answers wait for them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn windows_of_nothing() {
    let scene = Scene::start().await;
    scene.fill(200, 20_000).await;
    let mut open = Vec::new();
    for _ in 0..crowd(20, 100) {
        let mut raw = Raw::http2(&scene.endpoint()).await.unwrap();
        let window = |size: u8| frame(kind::SETTINGS, 0, 0, &[0, 4, 0, 0, 0, size]);
        raw.send(&window(0)).await.unwrap();
        for number in 0..50 {
            raw.call(number * 2 + 1, RANGE, Some(EVERYTHING), true)
                .await
                .unwrap();
        }
        let games = [window(1), window(0)].concat().repeat(1000);
        let _ = tokio::time::timeout(SECOND, raw.send(&games)).await;
        open.push(raw);
    }
    scene.end("windows of nothing", 250.0).await;
}

/// Windows that are too small, and that grow beyond the allowed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn window_games() {
    let scene = Scene::start().await;
    scene.fill(200, 20_000).await;
    let mut open = Vec::new();
    for _ in 0..crowd(20, 100) {
        let mut raw = Raw::http2(&scene.endpoint()).await.unwrap();
        // Each stream may send one byte.
        raw.frame(kind::SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 1])
            .await
            .unwrap();
        for number in 0..50 {
            raw.call(number * 2 + 1, RANGE, Some(EVERYTHING), true)
                .await
                .unwrap();
        }
        for _ in 0..20 {
            let _ = raw.frame(kind::WINDOW_UPDATE, 0, 1, &[0, 0, 0, 1]).await;
        }
        open.push(raw);
    }
    // The window of one stream overflows: that stream is reset or the client sent away, others go on.
    let mut raw = Raw::http2(&scene.endpoint()).await.unwrap();
    raw.call(1, WATCH, Some(WATCH_ALL), false).await.unwrap();
    for _ in 0..3 {
        let _ = raw
            .frame(kind::WINDOW_UPDATE, 0, 1, &[0x7f, 255, 255, 255])
            .await;
    }
    let end = loop {
        match raw.next(SECOND * 10).await {
            Got::Frame(frame) if matches!(frame.kind, kind::RST_STREAM | kind::GOAWAY) => {
                break frame;
            }
            Got::Frame(_) => {}
            other => panic!("{other:?}"),
        }
    };
    // FLOW_CONTROL_ERROR
    assert_eq!(
        end.payload.last_chunk::<4>().map(|code| code[3]),
        Some(3),
        "{end:?}"
    );
    scene.end("windows of one byte", 250.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_leases() {
    let scene = Scene::start().await;
    let count = crowd(10_000, 200_000);
    let mut tasks = tokio::task::JoinSet::new();
    for part in 0..50 {
        let mut clients = Clients::new(&scene.server().url());
        tasks.spawn(async move {
            for number in (part..count).step_by(50) {
                let request = pb::LeaseGrantRequest {
                    id: number as i64 + 1,
                    ttl: 600,
                };
                clients.lease.lease_grant(request).await.unwrap();
            }
            let ids = (part..count)
                .step_by(50)
                .map(|number| pb::LeaseKeepAliveRequest {
                    id: number as i64 + 1,
                });
            let ids: Vec<_> = ids.collect();
            let expected = ids.len();
            let stream = clients
                .lease
                .lease_keep_alive(tokio_stream::iter(ids))
                .await;
            let mut stream = stream.unwrap().into_inner();
            let mut renewed = 0;
            while let Some(response) = stream.message().await.unwrap() {
                assert_eq!(response.ttl, 600);
                renewed += 1;
            }
            assert_eq!(renewed, expected);
        });
    }
    tasks.join_all().await;
    scene.end(&format!("{count} leases"), 150.0).await;
}

/// Clients take no more descriptors than are left for them: files, other members and those who are there already go
/// on, and the others are served when there is room.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_connections_than_descriptors() {
    let builder = Server::builder(own::etcd()).wrapper(&["prlimit", "--nofile=190:190"]);
    let scene = Scene::on(builder).await;
    let mut idle = Vec::new();
    for _ in 0..300 {
        idle.push(Raw::http2(&scene.endpoint()).await.unwrap());
    }
    // The files of the member can still be opened.
    let mut waiting = Clients::new(&scene.server().url());
    let late = tokio::spawn(async move { waiting.put("late", "v").await });
    tokio::time::sleep(SECOND).await;
    assert!(!late.is_finished());
    drop(idle);
    late.await.unwrap().unwrap();
    scene.end("more connections than descriptors", 100.0).await;
}

/// A WebSocket is a connection for as long as it is open, though it speaks HTTP only in the beginning.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_web_sockets_than_descriptors() {
    let builder = Server::builder(own::etcd()).wrapper(&["prlimit", "--nofile=190:190"]);
    let scene = Scene::on(builder).await;
    let handshake =
        b"GET /v3/watch HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
        Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    let mut open = Vec::new();
    for _ in 0..60 {
        let mut raw = Raw::connect(&scene.endpoint()).await.unwrap();
        raw.send(handshake).await.unwrap();
        open.push(raw);
    }
    let mut waiting = Clients::new(&scene.server().url());
    let late = tokio::spawn(async move { waiting.put("late", "v").await });
    tokio::time::sleep(SECOND).await;
    assert!(!late.is_finished());
    drop(open);
    late.await.unwrap().unwrap();
    scene.end("more WebSockets than descriptors", 100.0).await;
}

#[test]
fn too_few_descriptors_to_start() {
    let mut programs = vec![own::etcd()];
    programs.extend(testkit::interop::etcd(testkit::Version::V37));
    for program in programs {
        let builder = Server::builder(&program).wrapper(&["prlimit", "--nofile=150:150"]);
        let error = builder.start().unwrap_err().to_string();
        assert!(
            error.contains("file descriptor limit of etcd process is too low; please set higher"),
            "{error}"
        );
        assert!(
            error.contains("\"limit\":150,\"recommended-limit\":150"),
            "{error}"
        );
        assert!(error.contains("exit status: 1"), "{error}");
    }
}

/// Messages of a megabyte whose last byte never comes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_that_never_end() {
    let scene = Scene::start().await;
    let mut open = Vec::new();
    for _ in 0..crowd(8, 40) {
        let endpoint = scene.endpoint();
        open.push(Unfinished::begin(&endpoint, RANGE, 80, 1_000_000).await);
    }
    let mut refused = 0;
    for unfinished in &mut open {
        refused += unfinished.refused(SECOND).await;
    }
    assert!(refused > 0, "all of 640 MB are held");
    scene.end("unfinished messages of 640 MB", 500.0).await;
}
