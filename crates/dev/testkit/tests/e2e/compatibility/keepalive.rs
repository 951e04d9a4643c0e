//! Client and server pings. Stele and etcd 3.7 tolerate the same number of pings and send the same
//! GOAWAY (`--grpc-keepalive-min-time`, `--grpc-keepalive-interval`, `--grpc-keepalive-timeout`).

use std::path::PathBuf;
use std::time::Duration;

use testkit::interop::{self, Version};
use testkit::raw::{ACK, Frame, RawConnection, Received, frame, kind};
use testkit::{Server, need, own};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;

/// Timeout for any response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for a GOAWAY that is sent together with a ping acknowledgement.
const GOAWAY_WAIT: Duration = Duration::from_millis(100);

const RANGE: &str = "/etcdserverpb.KV/Range";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
/// `RangeRequest { key: "k" }`
const RANGE_K: &[u8] = &[0x0a, 1, b'k'];
/// `WatchRequest { create_request: { key: "k" } }`
const WATCH_K: &[u8] = &[0x0a, 3, 0x0a, 1, b'k'];

/// What a client does between two pings.
#[derive(Clone, Copy)]
enum Between {
    /// Nothing, with no open call.
    Idle,
    /// Nothing, while a watch is open.
    Watching,
    /// Sleeps, while a watch is open.
    Waiting(Duration),
    /// Sends a range request and reads the response.
    Reading,
}

/// Sends up to `count` pings and returns a description of the outcome.
async fn ping(endpoint: &str, between: Between, count: u32) -> String {
    let mut raw = RawConnection::http2(endpoint).await.unwrap();
    let mut stream = 1;
    if matches!(between, Between::Watching | Between::Waiting(_)) {
        raw.call(stream, WATCH, Some(WATCH_K), false).await.unwrap();
        raw.next_of(kind::DATA, RESPONSE_TIMEOUT).await;
        // The server has sent data, so the next ping does not count as a strike.
    }
    for number in 0..count {
        match between {
            Between::Waiting(time) => tokio::time::sleep(time).await,
            Between::Reading => {
                stream += 2;
                raw.call(stream, RANGE, Some(RANGE_K), true).await.unwrap();
                raw.next_of(kind::DATA, RESPONSE_TIMEOUT).await;
            }
            Between::Idle | Between::Watching => {}
        }
        let payload = u64::from(number).to_be_bytes();
        // If the server has closed the connection, the read below detects it.
        let _ = raw.frame(kind::PING, 0, 0, &payload).await;
        let response = loop {
            match raw.next(RESPONSE_TIMEOUT).await {
                Received::Frame(frame) if frame.kind == kind::PING && frame.flags & ACK == 0 => {
                    // Servers send their own pings to estimate the bandwidth-delay product.
                    let _ = raw.frame(kind::PING, ACK, 0, &frame.payload).await;
                }
                Received::Frame(frame) if matches!(frame.kind, kind::PING | kind::GOAWAY) => {
                    break Some(frame);
                }
                Received::Frame(_) => {}
                Received::Closed => break None,
                Received::TimedOut => panic!("a ping was not acknowledged"),
            }
        };
        let mut goaway = response;
        if let Some(Frame {
            kind: kind::PING, ..
        }) = goaway
        {
            // The server may acknowledge the offending ping before it sends GOAWAY.
            goaway = match raw.next_of(kind::GOAWAY, GOAWAY_WAIT).await {
                Received::Frame(frame) => Some(frame),
                Received::TimedOut => continue,
                Received::Closed => None,
            };
        }
        let Some(frame) = goaway else {
            return format!("closed without GOAWAY at ping {number}");
        };
        let end = raw.next_of(255, RESPONSE_TIMEOUT).await;
        return format!(
            "GOAWAY at ping {number}: {}, {end:?}",
            describe_goaway(&frame)
        );
    }
    "welcome".to_owned()
}

fn describe_goaway(frame: &Frame) -> String {
    let (numbers, text) = frame.payload.split_at(8);
    format!("{numbers:?} {}", String::from_utf8_lossy(text))
}

/// Returns the binaries of Stele and etcd.
fn both_binaries() -> Result<[PathBuf; 2], testkit::Skip> {
    Ok([own::etcd(), interop::etcd(Version::V37)?])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_pings_cause_goaway_like_etcd() {
    let mut outcomes = Vec::new();
    for binary in need!(both_binaries()) {
        let server = Server::fresh(binary);
        let endpoint = server.endpoint();
        outcomes.push([
            ping(&endpoint, Between::Idle, 6).await,
            ping(&endpoint, Between::Watching, 6).await,
            ping(&endpoint, Between::Reading, 8).await,
        ]);
    }
    assert_eq!(outcomes[0], outcomes[1]);
    assert!(outcomes[0][0].contains("ping 3: "), "{}", outcomes[0][0]);
    assert!(
        outcomes[0][1].contains("too_many_pings"),
        "{}",
        outcomes[0][1]
    );
    assert_eq!(outcomes[0][2], "welcome");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minimum_ping_interval_is_configurable() {
    let mut outcomes = Vec::new();
    for binary in need!(both_binaries()) {
        let server = Server::builder(&binary)
            .arg("--grpc-keepalive-min-time=200ms")
            .start()
            .unwrap();
        let endpoint = server.endpoint();
        let default = Server::builder(&binary)
            .arg("--grpc-keepalive-min-time=0")
            .start()
            .unwrap();
        outcomes.push([
            ping(&endpoint, Between::Waiting(Duration::from_millis(300)), 6).await,
            ping(&endpoint, Between::Waiting(Duration::from_millis(1)), 6).await,
            ping(
                &default.endpoint(),
                Between::Waiting(Duration::from_millis(300)),
                6,
            )
            .await,
        ]);
    }
    assert_eq!(outcomes[0], outcomes[1]);
    assert_eq!(outcomes[0][0], "welcome");
    assert!(
        outcomes[0][1].contains("too_many_pings"),
        "{}",
        outcomes[0][1]
    );
}

/// Acknowledges only the first two server pings. Returns the observed events and the elapsed time.
async fn observe_pings(endpoint: &str, time: Duration) -> (Vec<String>, Duration) {
    let mut raw = RawConnection::http2(endpoint).await.unwrap();
    let start = Instant::now();
    let mut events = Vec::new();
    let mut pings = 0;
    loop {
        let left = (start + time).saturating_duration_since(Instant::now());
        match raw.next(left).await {
            Received::Frame(frame) if frame.kind == kind::PING => {
                pings += 1;
                events.push("ping".to_owned());
                if pings <= 2 {
                    raw.frame(kind::PING, ACK, 0, &frame.payload).await.unwrap();
                }
            }
            Received::Frame(_) => {}
            Received::Closed => {
                events.push("closed".to_owned());
                return (events, start.elapsed());
            }
            Received::TimedOut => return (events, start.elapsed()),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_clients_are_pinged_and_closed_if_unresponsive() {
    let mut outcomes = Vec::new();
    for binary in need!(both_binaries()) {
        let server = Server::builder(&binary)
            .args(&[
                "--grpc-keepalive-interval=1s",
                "--grpc-keepalive-timeout=1s",
            ])
            .start()
            .unwrap();
        let (events, time) = observe_pings(&server.endpoint(), Duration::from_secs(12)).await;
        assert!(time > Duration::from_secs(3), "{binary:?}: {time:?}");
        outcomes.push(events);
        let never = Server::builder(&binary)
            .args(&["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=0"])
            .start()
            .unwrap();
        outcomes.push(
            observe_pings(&never.endpoint(), Duration::from_secs(3))
                .await
                .0,
        );
    }
    assert_eq!(outcomes[0], ["ping", "ping", "ping", "closed"]);
    assert!(outcomes[1].is_empty(), "{:?}", outcomes[1]);
    assert_eq!(outcomes[..2], outcomes[2..]);
}

/// Waits until `condition` accepts the columns of `/proc/net/tcp` for the server's end of a connection.
async fn until_server_socket(client: &TcpStream, condition: impl Fn(&[&str]) -> bool) {
    let ends = [client.peer_addr(), client.local_addr()]
        .map(|end| format!("0100007F:{:04X}", end.unwrap().port()));
    let ends = ends.join(" ");
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    loop {
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let row = table.lines().find(|row| row.contains(&ends));
        if row.is_some_and(|row| condition(&row.split_whitespace().collect::<Vec<_>>())) {
            return;
        }
        assert!(Instant::now() < deadline, "{row:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn accepted_connections_have_tcp_keepalive() {
    let server = Server::fresh(own::etcd());
    for endpoint in [server.endpoint(), server.peer_endpoint()] {
        let client = TcpStream::connect(endpoint).await.unwrap();
        // Timer 2 is the keep-alive timer. It counts hundredths of a second.
        until_server_socket(&client, |columns| {
            let left = columns[5].strip_prefix("02:");
            left.is_some_and(|left| u64::from_str_radix(left, 16).unwrap() <= 3000)
        })
        .await;
    }
}

#[tokio::test]
async fn ping_timeout_spares_a_slow_download_but_not_a_stalled_one() {
    const ESTABLISHED: &str = "01";
    let server = Server::builder(own::etcd())
        .args(&[
            "--grpc-keepalive-interval=1s",
            "--grpc-keepalive-timeout=2s",
        ])
        .start()
        .unwrap();
    let put = api::etcdserverpb::PutRequest {
        key: "k".into(),
        value: vec![0; 60_000].into(),
        ..Default::default()
    };
    let put = testkit::raw::call::message(0, &prost::Message::encode_to_vec(&put));
    testkit::raw::call::RawCall::new("/etcdserverpb.KV/Put", put)
        .send(&server.endpoint())
        .await;
    let download = async || {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(2048).unwrap();
        let mut stream = socket
            .connect(server.endpoint().parse().unwrap())
            .await
            .unwrap();
        let mut raw = RawConnection::over(&mut stream).await.unwrap();
        raw.call(1, RANGE, Some(RANGE_K), true).await.unwrap();
        stream
    };
    let mut slow = download().await;
    let stalled = download().await;
    for _ in 0..40 {
        slow.read_exact(&mut [0; 1000]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    slow.write_all(&frame(kind::PING, ACK, 0, &[0; 8]))
        .await
        .unwrap();
    until_server_socket(&slow, |columns| columns[3] == ESTABLISHED).await;
    until_server_socket(&stalled, |columns| columns[3] != ESTABLISHED).await;
}
