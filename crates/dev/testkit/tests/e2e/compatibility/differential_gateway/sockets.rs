//! WebSocket support of the JSON gateway.

use std::time::{Duration, Instant};

use testkit::raw::http::{Connection, Until};
use testkit::{Server, Version, interop, need, own, wait};

use super::runner::{masked, normalize};

const HANDSHAKE: &str = "Host: localhost\r\nUpgrade: websocket\r\nConnection: keep-alive, Upgrade\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n";

const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;

/// A minimal WebSocket client.
struct Socket(Connection);

impl Socket {
    /// Sends the handshake. Returns the normalized response head, and the socket if the upgrade
    /// succeeded.
    fn open(server: &Server, method: &str, path: &str, headers: &str) -> (String, Option<Self>) {
        let mut connection = Connection::open(&server.endpoint());
        connection.send(format!("{method} {path} HTTP/1.1\r\n{headers}\r\n").as_bytes());
        let response = connection.read_response(Until::End);
        let head = connection
            .received()
            .windows(4)
            .position(|part| part == b"\r\n\r\n");
        connection.take(head.map_or(0, |at| at + 4));
        // Frames that arrive right after the head are not a response body.
        let first = normalize(&response)
            .lines()
            .take_while(|line| !line.contains('{'))
            .collect::<Vec<_>>()
            .join("\n");
        let socket = (response.status == 101).then_some(Self(connection));
        (first, socket)
    }

    fn send(&mut self, kind: u8, data: &[u8]) {
        let mut frame = vec![0x80 | kind];
        match u8::try_from(data.len()) {
            Ok(length) if length < 126 => frame.push(0x80 | length),
            _ => {
                frame.push(0x80 | 0x7e);
                frame.extend(
                    u16::try_from(data.len())
                        .expect("test frames are small")
                        .to_be_bytes(),
                );
            }
        }
        let mask = [1, 2, 3, 4];
        frame.extend(mask);
        frame.extend(
            data.iter()
                .zip(mask.iter().cycle())
                .map(|(byte, mask)| byte ^ mask),
        );
        self.0.send(&frame);
    }

    /// Returns the next frame, or `None` on timeout or if the connection is closed.
    fn receive(&mut self, timeout: Duration) -> Option<(u8, String)> {
        let start = Instant::now();
        loop {
            if let Some(frame) = self.take() {
                return Some(frame);
            }
            if self.0.is_closed() || start.elapsed() >= timeout {
                return None;
            }
            self.0.receive(timeout.saturating_sub(start.elapsed()));
        }
    }

    fn take(&mut self) -> Option<(u8, String)> {
        let bytes = self.0.received();
        let kind = bytes.first()? & 15;
        let (length, head) = match bytes.get(1)? {
            126 => (
                usize::from(u16::from_be_bytes([*bytes.get(2)?, *bytes.get(3)?])),
                4,
            ),
            short => (usize::from(*short), 2),
        };
        if bytes.len() < head + length {
            return None;
        }
        self.0.take(head);
        Some((
            kind,
            String::from_utf8_lossy(&self.0.take(length)).into_owned(),
        ))
    }
}

const WATCH: &str = r#"{"create_request":{"key":"Zm9v"}}"#;

/// A path, the frames to send, and the number of frames expected in response.
type Exchange = (&'static str, &'static [(u8, &'static str)], usize);

const EXCHANGES: &[Exchange] = &[
    ("/v3/watch", &[(TEXT, WATCH)], 1),
    ("/v3/watch", &[(BINARY, WATCH)], 1),
    (
        "/v3/watch",
        &[
            (TEXT, "{\"create_request\":"),
            (TEXT, "{\"key\":\"Zm9v\"}}"),
        ],
        1,
    ),
    (
        "/v3/watch",
        &[
            (TEXT, WATCH),
            (TEXT, WATCH),
            (TEXT, "{\"progress_request\":{}}"),
        ],
        3,
    ),
    ("/v3/watch", &[(TEXT, WATCH), (PING, "hello")], 2),
    (
        "/v3/watch",
        &[(
            TEXT,
            "{\"create_request\":{\"key\":\"Zm9v\",\"start_revision\":1}}",
        )],
        2,
    ),
    ("/v3/watch?method=GET", &[(TEXT, WATCH)], 1),
    ("/v3beta/watch", &[(TEXT, WATCH)], 1),
    (
        "/v3/lease/keepalive",
        &[(TEXT, "{\"ID\":77}"), (TEXT, "{\"ID\":\"78\"}")],
        2,
    ),
    ("/v3/nope", &[(TEXT, "{}")], 1),
];

fn run_exchange(server: &Server, (path, frames, response_count): &Exchange) -> String {
    let (head, socket) = Socket::open(server, "GET", path, HANDSHAKE);
    let mut transcript = vec![head];
    if let Some(mut socket) = socket {
        let mut receive = |socket: &mut Socket| match socket.receive(wait::TIMEOUT) {
            Some((kind, text)) => transcript.push(format!("{kind} {}", masked(&text))),
            None => transcript.push("nothing".to_owned()),
        };
        // If each request has one response, wait for it before sending the next: responses can
        // overtake each other.
        let lockstep = *response_count == frames.len();
        for (kind, text) in *frames {
            socket.send(*kind, text.as_bytes());
            if lockstep {
                receive(&mut socket);
            }
        }
        for _ in 0..if lockstep { 0 } else { *response_count } {
            receive(&mut socket);
        }
    }
    transcript.join("\n")
}

#[test]
fn websocket_streams_match_etcd() {
    let theirs = Server::fresh(need!(interop::etcd(Version::V37)));
    let ours = Server::fresh(own::etcd());
    for server in [&theirs, &ours] {
        let put = testkit::raw::http::request("POST", "/v3/kv/put", "", br#"{"key":"Zm9v"}"#);
        testkit::raw::http::exchange(&server.endpoint(), &put, Until::End);
    }
    for case in EXCHANGES {
        assert_eq!(
            run_exchange(&ours, case),
            run_exchange(&theirs, case),
            "left: Stele, for {case:?}"
        );
    }
}

#[test]
fn handshakes_match_etcd() {
    let theirs = Server::fresh(need!(interop::etcd(Version::V37)));
    let ours = Server::fresh(own::etcd());
    let cases = [
        ("GET", HANDSHAKE.to_owned()),
        ("POST", format!("{HANDSHAKE}Content-Length: 0\r\n")),
        ("GET", HANDSHAKE.replace("dGhlIHNhbXBsZSBub25jZQ==", "abc")),
        ("GET", HANDSHAKE.replace("Sec-WebSocket-Key", "X-Key")),
        ("GET", HANDSHAKE.replace("Version: 13", "Version: 8")),
        (
            "GET",
            HANDSHAKE.replace("Upgrade: websocket", "Upgrade: h2c"),
        ),
        (
            "GET",
            HANDSHAKE.replace("keep-alive, Upgrade", "keep-alive"),
        ),
        (
            "GET",
            format!("{HANDSHAKE}Sec-WebSocket-Protocol: Bearer, abc\r\n"),
        ),
        (
            "GET",
            format!("{HANDSHAKE}Sec-WebSocket-Protocol: chat\r\n"),
        ),
    ];
    for (method, headers) in cases {
        let handshake = |server: &Server| Socket::open(server, method, "/v3/watch", &headers).0;
        assert_eq!(
            handshake(&ours),
            handshake(&theirs),
            "left: Stele, for {method} {headers}"
        );
    }
}

/// A browser cannot set `Authorization`, so it passes the token as a subprotocol or in a cookie.
#[test]
fn websocket_tokens_match_etcd() {
    let theirs = Server::fresh(need!(interop::etcd(Version::V37)));
    let ours = Server::fresh(own::etcd());
    let run = |server: &Server| {
        let post = |path: &str, body: &str| {
            let request = testkit::raw::http::request("POST", path, "", body.as_bytes());
            testkit::raw::http::exchange(&server.endpoint(), &request, Until::End).text()
        };
        post("/v3/auth/user/add", r#"{"name":"root","password":"r"}"#);
        post("/v3/auth/role/add", r#"{"name":"root"}"#);
        post("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#);
        post("/v3/auth/enable", "");
        let login = post("/v3/auth/authenticate", r#"{"name":"root","password":"r"}"#);
        let token = crate::compatibility::differential_gateway::runner::between(
            &login,
            "\"token\":\"",
            "\"",
        )
        .unwrap_or_default();
        let forms = [
            String::new(),
            format!("Sec-WebSocket-Protocol: Bearer, {token}\r\n"),
            "Sec-WebSocket-Protocol: Bearer, nonsense\r\n".to_owned(),
            format!("Cookie: a=b; token={token}\r\n"),
            format!("Sec-WebSocket-Protocol: Bearer, nonsense\r\nCookie: token={token}\r\n"),
            format!("Authorization: {token}\r\n"),
        ];
        let responses = forms.map(|headers| {
            let headers = format!("{HANDSHAKE}{headers}");
            let (_, socket) = Socket::open(server, "GET", "/v3/watch", &headers);
            let mut socket = socket.expect("the handshake succeeds");
            socket.send(TEXT, WATCH.as_bytes());
            socket
                .receive(wait::TIMEOUT)
                .map(|(kind, text)| (kind, masked(&text)))
        });
        responses.to_vec()
    };
    assert_eq!(run(&ours), run(&theirs), "left: Stele");
}

/// etcd sends nothing and leaves the client waiting. Stele responds and closes the socket.
#[test]
fn unary_routes_respond_over_websockets() {
    let ours = Server::fresh(own::etcd());
    for (path, text, expected) in [
        ("/v3/kv/range", "{\"key\":\"Zm9v\"}", "{\"header\":"),
        (
            "/v3/kv/range",
            "{}",
            "{\"code\":3,\"message\":\"etcdserver: key is not provided\"}",
        ),
        (
            "/v3/watch",
            "xx",
            "{\"error\":{\"code\":3,\"message\":\"invalid JSON: ",
        ),
        ("/v3/maintenance/snapshot", "{}", "{\"result\":"),
    ] {
        if own::is_real() {
            return;
        }
        let (_, socket) = Socket::open(&ours, "GET", path, HANDSHAKE);
        let mut socket = socket.expect("the handshake succeeds");
        socket.send(TEXT, text.as_bytes());
        let (kind, response) = socket.receive(wait::TIMEOUT).expect("a response");
        assert_eq!(kind, TEXT);
        assert!(response.starts_with(expected), "{response}");
        if !path.ends_with("snapshot") {
            assert_eq!(
                socket.receive(wait::TIMEOUT).expect("a close frame").0,
                CLOSE
            );
        }
    }
}

/// Closing a socket cancels its watchers.
#[test]
fn closed_socket_releases_its_watchers() {
    let ours = Server::fresh(own::etcd());
    let watchers = || {
        let request = testkit::raw::http::request("GET", "/metrics", "", b"");
        let text = testkit::raw::http::exchange(&ours.endpoint(), &request, Until::End).text();
        let line = text
            .lines()
            .find(|line| line.starts_with("etcd_debugging_mvcc_watcher_total "));
        line.map(str::to_owned)
    };
    let (_, socket) = Socket::open(&ours, "GET", "/v3/watch", HANDSHAKE);
    let mut socket = socket.expect("the handshake succeeds");
    socket.send(TEXT, WATCH.as_bytes());
    assert!(socket.receive(wait::TIMEOUT).is_some());
    let metric_line = |count: u32| Some(format!("etcd_debugging_mvcc_watcher_total {count}"));
    assert_eq!(watchers(), metric_line(1));
    socket.send(CLOSE, b"");
    assert!(
        wait::until(wait::TIMEOUT, || (watchers() == metric_line(0))
            .then_some(()))
        .is_some()
    );
}
