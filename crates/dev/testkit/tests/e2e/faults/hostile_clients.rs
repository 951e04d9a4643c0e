//! Buggy and malicious clients. Memory must stay bounded, and a well-behaved client must still be
//! served.
//!
//! Each test prints its measurements (`--nocapture`). `STELE_LONG=1` uses more clients.

use std::time::Duration;

use api::etcdserverpb as pb;
use primitives::Rng;
use testkit::grpc::{Clients, WatchStream, watch_key, watch_prefix};
use testkit::isolation_fixture::{IsolationFixture, scaled};
use testkit::raw::call::{RawCall, UnfinishedCalls, gzip, message};
use testkit::raw::{
    ACK, END_HEADERS, END_STREAM, RawConnection, Received, call_headers, call_headers_to, frame,
    kind,
};
use testkit::{Server, own, wait};

const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
/// `RangeRequest { key: "\0", range_end: "\0" }`
const RANGE_ALL: &[u8] = &[0x0a, 1, 0, 0x12, 1, 0];
/// `WatchRequest { create_request: { key: "\0", range_end: "\0" } }`
const WATCH_ALL: &[u8] = &[0x0a, 6, 0x0a, 1, 0, 0x12, 1, 0];
const SECOND: Duration = Duration::from_secs(1);

/// Opens a connection with maximal HTTP/2 flow-control windows.
async fn connect_with_max_windows(endpoint: &str) -> RawConnection {
    let mut raw = RawConnection::http2(endpoint).await.unwrap();
    // Raise `SETTINGS_INITIAL_WINDOW_SIZE` and the connection window to their maximum.
    raw.frame(kind::SETTINGS, 0, 0, &[0, 4, 0x7f, 0xff, 0xff, 0xff])
        .await
        .unwrap();
    let more = (0x7fff_ffff_u32 - 65_535).to_be_bytes();
    raw.frame(kind::WINDOW_UPDATE, 0, 0, &more).await.unwrap();
    raw
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_bytes() {
    let scene = IsolationFixture::start().await;
    let mut rng = Rng::new(7);
    let mut open = Vec::new();
    for iteration in 0..scaled(300, 3000) {
        let mut bytes: Vec<u8> = (0..rng.below(3000)).map(|_| rng.bits() as u8).collect();
        let mut raw = match iteration % 3 {
            // Noise from the first byte, noise after the preface, or noise inside a frame.
            0 => RawConnection::connect(&scene.endpoint()).await.unwrap(),
            1 => RawConnection::http2(&scene.endpoint()).await.unwrap(),
            _ => {
                bytes = frame(
                    rng.below(12) as u8,
                    rng.bits() as u8,
                    rng.below(4) as u32,
                    &bytes,
                );
                RawConnection::http2(&scene.endpoint()).await.unwrap()
            }
        };
        // The server may have closed already.
        let _ = raw.send(&bytes).await;
        // Every fourth connection stays open with an incomplete request.
        if iteration % 4 == 0 {
            open.push(raw);
        }
    }
    scene.finish("random bytes", 100.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_sent_byte_by_byte() {
    let scene = IsolationFixture::start().await;
    let headers = frame(kind::HEADERS, END_HEADERS, 1, &call_headers(RANGE, &[]));
    let http1 = b"GET /version HTTP/1.1\r\nHost: x\r\nX-Slow: ".to_vec();
    let mut slow = Vec::new();
    for number in 0..scaled(300, 3000) {
        slow.push(if number % 2 == 0 {
            (
                RawConnection::http2(&scene.endpoint()).await.unwrap(),
                headers.clone(),
            )
        } else {
            (
                RawConnection::connect(&scene.endpoint()).await.unwrap(),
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
    scene.finish("slow requests", 100.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections() {
    let scene = IsolationFixture::start().await;
    let count = scaled(1500, 9000);
    let mut idle = Vec::new();
    for number in 0..count {
        idle.push(if number % 2 == 0 {
            RawConnection::connect(&scene.endpoint()).await.unwrap()
        } else {
            RawConnection::http2(&scene.endpoint()).await.unwrap()
        });
    }
    tokio::time::sleep(SECOND).await;
    scene
        .finish(&format!("{count} idle connections"), 250.0)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_watchers_on_one_stream() {
    let scene = IsolationFixture::start().await;
    let clients = Clients::new(&scene.server().url());
    let count = scaled(10_000, 100_000);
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
    // One watcher in a hundred gets the event.
    clients.clone().put("w7", "v").await.unwrap();
    for _ in 0..count / 100 {
        assert_eq!(stream.expect().await.events.len(), 1);
    }
    scene
        .finish(&format!("{count} watchers on a stream"), 150.0)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_watch_streams() {
    let scene = IsolationFixture::start().await;
    let count = scaled(1000, 10_000);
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
    scene.finish(&format!("{count} watch streams"), 200.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_range_responses() {
    let scene = IsolationFixture::start().await;
    scene.fill(1000, 20_000).await;
    let mut open = Vec::new();
    for _ in 0..scaled(30, 200) {
        let mut raw = connect_with_max_windows(&scene.endpoint()).await;
        for stream in [1, 3, 5, 7] {
            raw.call(stream, RANGE, Some(RANGE_ALL), true)
                .await
                .unwrap();
        }
        open.push(raw);
    }
    tokio::time::sleep(SECOND * 2).await;
    scene.finish("unread ranges of 20 MB", 250.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_watch_streams() {
    let scene = IsolationFixture::start().await;
    let mut open = Vec::new();
    for _ in 0..scaled(30, 200) {
        let mut raw = connect_with_max_windows(&scene.endpoint()).await;
        raw.call(1, WATCH, Some(WATCH_ALL), false).await.unwrap();
        open.push(raw);
    }
    scene.fill(2000, 20_000).await;
    scene.finish("unread watches of 40 MB", 350.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_snapshots() {
    let scene = IsolationFixture::start().await;
    scene.fill(1000, 20_000).await;
    let mut open = Vec::new();
    for _ in 0..scaled(30, 200) {
        let mut raw = connect_with_max_windows(&scene.endpoint()).await;
        raw.call(1, SNAPSHOT, Some(&[]), true).await.unwrap();
        open.push(raw);
    }
    tokio::time::sleep(SECOND).await;
    scene.finish("unread snapshots of 20 MB", 250.0).await;
}

/// Header blocks that never end, with one field per CONTINUATION frame.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endless_header_blocks() {
    let scene = IsolationFixture::start().await;
    let mut attackers = Vec::new();
    for _ in 0..scaled(10, 50) {
        let endpoint = scene.endpoint();
        attackers.push(tokio::spawn(async move {
            let mut raw = RawConnection::http2(&endpoint).await.unwrap();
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
    scene.finish("headers of 48 MB", 400.0).await;
}

/// HPACK bomb: one large field and thousands of references to it, small on the wire but huge when
/// decoded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hpack_bombs() {
    let scene = IsolationFixture::start().await;
    let mut open = Vec::new();
    for _ in 0..scaled(10, 100) {
        let mut raw = RawConnection::http2(&scene.endpoint()).await.unwrap();
        // A 4,000-byte field that is added to the dynamic table.
        let mut headers = call_headers(WATCH, &[]);
        headers.extend([0x40, 1, b'x', 0x7f, 0xa1, 0x1e]);
        headers.resize(headers.len() + 4000, b'y');
        let _ = raw.frame(kind::HEADERS, END_HEADERS, 1, &headers).await;
        for number in 1..100 {
            // Every second list exceeds the size limit; the others are just below it.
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
    scene.finish("headers of 16 MB in 4 KB", 150.0).await;
}

/// Messages that decompress to a huge size, and messages that only declare a large size.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn decompression_bombs() {
    let scene = IsolationFixture::start().await;
    let bomb = RawCall::new(RANGE, message(1, &gzip(&vec![0; 100_000_000])))
        .header("grpc-encoding", "gzip");
    let truncated = RawCall::new(RANGE, vec![0, 0, 31, 255, 255, 1]);
    let mut calls = tokio::task::JoinSet::new();
    for number in 0..scaled(200, 2000) {
        let call = if number % 2 == 0 { &bomb } else { &truncated };
        let call = call.clone();
        let endpoint = scene.endpoint();
        // The last call waits until the server has decompressed all the others.
        calls.spawn(async move { call.send_within(&endpoint, wait::TIMEOUT).await });
    }
    let responses = calls.join_all().await;
    for (number, response) in responses.iter().enumerate() {
        // One kind is too large after decompression, the other is shorter than declared.
        let expected = ["status 8: grpc: received message after", "status 2: "];
        assert!(
            expected.iter().any(|text| response.contains(text)),
            "{number}: {response}"
        );
    }
    scene.finish("bombs of 100 MB", 250.0).await;
}

/// A 1 MB transaction that consists only of nested transactions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deeply_nested_transactions() {
    let scene = IsolationFixture::start().await;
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
    for _ in 0..scaled(50, 500) {
        let response = call.send(&scene.endpoint()).await;
        assert!(
            response.contains("too%20many%20operations")
                || response.contains("too many operations"),
            "{response}"
        );
    }
    scene.finish("deep transactions", 150.0).await;
}

/// Calls that are reset immediately (CVE-2023-44487).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rapid_resets() {
    let scene = IsolationFixture::start().await;
    let mut resets = 0;
    for _ in 0..scaled(20, 200) {
        let mut raw = RawConnection::http2(&scene.endpoint()).await.unwrap();
        let headers = call_headers(RANGE, &[]);
        let mut bytes = Vec::new();
        for number in 0..5000_u32 {
            let stream = number * 2 + 1;
            bytes.extend(frame(kind::HEADERS, END_HEADERS, stream, &headers));
            bytes.extend(frame(
                kind::DATA,
                END_STREAM,
                stream,
                &message(0, RANGE_ALL),
            ));
            // Every second call is reset late enough that it has already started.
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
    scene.finish("rapid resets", 150.0).await;
}

/// A header map holds at most 24,576 names, and the server adds its own entries for the host and
/// the timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn header_names_at_map_capacity() {
    let scene = IsolationFixture::start().await;
    let names: Vec<String> = (0..24_576).map(|number| format!("x{number}")).collect();
    let mut fields = vec![("grpc-timeout", "9S")];
    fields.extend(names.iter().map(|name| (name.as_str(), "")));
    for (host, path) in [("/x.sock", RANGE), ("localhost", "/unknown")] {
        let full = (24_570..=24_576).map(|count| (count, kind::RST_STREAM));
        for (count, frame_kind) in full.chain([(4000, kind::HEADERS)]) {
            let mut raw = RawConnection::http2(&scene.endpoint()).await.unwrap();
            let mut bytes = frame(kind::HEADERS, END_STREAM, 1, &[]);
            for chunk in call_headers_to(host, path, &fields[..count]).chunks(16_384) {
                bytes.extend(frame(kind::CONTINUATION, 0, 1, chunk));
            }
            bytes.extend(frame(kind::CONTINUATION, END_HEADERS, 1, &[]));
            raw.send(&bytes).await.unwrap();
            let got = raw.next_of(frame_kind, 30 * SECOND).await;
            assert!(matches!(got, Received::Frame(_)), "{count} names: {got:?}");
        }
    }
    scene.finish("headers of 24576 names", 100.0).await;
}

/// Floods of small frames, from a client that never reads the responses to them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn floods_of_small_frames() {
    let scene = IsolationFixture::start().await;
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
        // PRIORITY for an unknown stream, and an unknown frame type.
        frame(2, 0, 999, &[0, 0, 0, 0, 1]),
        frame(77, 255, 3, &[0; 100]),
    ];
    let mut open = Vec::new();
    for flood in floods {
        let mut raw = RawConnection::http2(&scene.endpoint()).await.unwrap();
        raw.call(1, WATCH, Some(WATCH_ALL), false).await.unwrap();
        let bytes = flood.repeat(1000);
        for _ in 0..scaled(100, 1000) {
            // The server either closes the connection or stops reading.
            let sent = tokio::time::timeout(SECOND / 4, raw.send(&bytes)).await;
            if !matches!(sent, Ok(Ok(()))) {
                break;
            }
        }
        open.push(raw);
    }
    scene.finish("floods of small frames", 150.0).await;
}

/// Flow-control windows that toggle between zero and one byte while many responses are blocked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn zero_size_windows() {
    let scene = IsolationFixture::start().await;
    scene.fill(200, 20_000).await;
    let mut open = Vec::new();
    for _ in 0..scaled(20, 100) {
        let mut raw = RawConnection::http2(&scene.endpoint()).await.unwrap();
        let window = |size: u8| frame(kind::SETTINGS, 0, 0, &[0, 4, 0, 0, 0, size]);
        raw.send(&window(0)).await.unwrap();
        for number in 0..50 {
            raw.call(number * 2 + 1, RANGE, Some(RANGE_ALL), true)
                .await
                .unwrap();
        }
        let toggles = [window(1), window(0)].concat().repeat(1000);
        let _ = tokio::time::timeout(SECOND, raw.send(&toggles)).await;
        open.push(raw);
    }
    scene.finish("zero-size windows", 250.0).await;
}

/// Flow-control windows that are tiny, or that overflow.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiny_and_overflowing_windows() {
    let scene = IsolationFixture::start().await;
    scene.fill(200, 20_000).await;
    let mut open = Vec::new();
    for _ in 0..scaled(20, 100) {
        let mut raw = RawConnection::http2(&scene.endpoint()).await.unwrap();
        // Each stream may send one byte.
        raw.frame(kind::SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 1])
            .await
            .unwrap();
        for number in 0..50 {
            raw.call(number * 2 + 1, RANGE, Some(RANGE_ALL), true)
                .await
                .unwrap();
        }
        for _ in 0..20 {
            let _ = raw.frame(kind::WINDOW_UPDATE, 0, 1, &[0, 0, 0, 1]).await;
        }
        open.push(raw);
    }
    // Overflow one stream's window. The server resets the stream or sends GOAWAY; other clients are
    // unaffected.
    let mut raw = RawConnection::http2(&scene.endpoint()).await.unwrap();
    raw.call(1, WATCH, Some(WATCH_ALL), false).await.unwrap();
    for _ in 0..3 {
        let _ = raw
            .frame(kind::WINDOW_UPDATE, 0, 1, &[0x7f, 255, 255, 255])
            .await;
    }
    let end = loop {
        match raw.next(SECOND * 10).await {
            Received::Frame(frame) if matches!(frame.kind, kind::RST_STREAM | kind::GOAWAY) => {
                break frame;
            }
            Received::Frame(_) => {}
            other => panic!("{other:?}"),
        }
    };
    // FLOW_CONTROL_ERROR
    assert_eq!(
        end.payload.last_chunk::<4>().map(|code| code[3]),
        Some(3),
        "{end:?}"
    );
    scene.finish("windows of one byte", 250.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_leases() {
    let scene = IsolationFixture::start().await;
    let count = scaled(10_000, 200_000);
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
    scene.finish(&format!("{count} leases"), 150.0).await;
}

/// Client connections cannot use the reserved file descriptors. Files, peers and existing clients
/// keep working, and new clients are served once descriptors are free.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_connections_than_descriptors() {
    let builder = Server::builder(own::etcd()).wrapper(&["prlimit", "--nofile=190:190"]);
    let scene = IsolationFixture::start_with(builder).await;
    let mut idle = Vec::new();
    for _ in 0..300 {
        idle.push(RawConnection::http2(&scene.endpoint()).await.unwrap());
    }
    // The member can still open its files.
    let mut waiting = Clients::new(&scene.server().url());
    let late = tokio::spawn(async move { waiting.put("late", "v").await });
    tokio::time::sleep(SECOND).await;
    assert!(!late.is_finished());
    drop(idle);
    late.await.unwrap().unwrap();
    scene
        .finish("more connections than descriptors", 100.0)
        .await;
}

/// A WebSocket counts as a connection for as long as it is open, even after the HTTP upgrade.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_web_sockets_than_descriptors() {
    let builder = Server::builder(own::etcd()).wrapper(&["prlimit", "--nofile=190:190"]);
    let scene = IsolationFixture::start_with(builder).await;
    let handshake =
        b"GET /v3/watch HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
        Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    let mut open = Vec::new();
    for _ in 0..60 {
        let mut raw = RawConnection::connect(&scene.endpoint()).await.unwrap();
        raw.send(handshake).await.unwrap();
        open.push(raw);
    }
    let mut waiting = Clients::new(&scene.server().url());
    let late = tokio::spawn(async move { waiting.put("late", "v").await });
    tokio::time::sleep(SECOND).await;
    assert!(!late.is_finished());
    drop(open);
    late.await.unwrap().unwrap();
    scene
        .finish("more WebSockets than descriptors", 100.0)
        .await;
}

#[test]
fn too_few_descriptors_to_start() {
    let mut binaries = vec![own::etcd()];
    binaries.extend(testkit::interop::etcd(testkit::Version::V37));
    for binary in binaries {
        let builder = Server::builder(&binary).wrapper(&["prlimit", "--nofile=150:150"]);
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

/// Messages of 1 MB whose last byte is never sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_messages() {
    let scene = IsolationFixture::start().await;
    let mut open = Vec::new();
    for _ in 0..scaled(8, 40) {
        let endpoint = scene.endpoint();
        open.push(UnfinishedCalls::begin(&endpoint, RANGE, 80, 1_000_000).await);
    }
    tokio::time::timeout(wait::TIMEOUT, UnfinishedCalls::first_rejection(&mut open))
        .await
        .expect("the server buffered all 640 MB");
    scene.finish("unfinished messages of 640 MB", 500.0).await;
}
