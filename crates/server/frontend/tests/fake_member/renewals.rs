//! Tests of keep-alive streams whose first request arrives together with their headers, as from the
//! Go client's `KeepAliveOnce`. A client library cannot guarantee that.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use member_api::{KeepAlive, KeepAliveReply};
use prost::Message;

use crate::fake::TestServer;
use crate::raw::framed;

/// Gives a positive ID the next higher TTL, and fails for ID 0. No other lease exists.
pub struct FakeRenewals {
    header: pb::ResponseHeader,
    ids: VecDeque<i64>,
}

impl FakeRenewals {
    pub fn new(header: pb::ResponseHeader) -> Self {
        let ids = VecDeque::new();
        Self { header, ids }
    }
}

impl KeepAlive for FakeRenewals {
    fn push(&mut self, id: i64) {
        self.ids.push_back(id);
    }

    fn poll_reply(&mut self, _: &mut Context<'_>) -> Poll<KeepAliveReply> {
        // That lease is answered only once the stream has read another request.
        if self.ids == [PATIENT_LEASE] {
            return Poll::Pending;
        }
        let id = self.ids.pop_front().unwrap();
        let header = Some(self.header);
        let ttl = if id > 0 { id + 1 } else { 0 };
        let response = (id != 0).then_some(pb::LeaseKeepAliveResponse { header, id, ttl });
        let result = response.ok_or(api::Error::NoLeader);
        Poll::Ready(KeepAliveReply { id, result })
    }

    fn bytes(&self) -> usize {
        0
    }
}

const PATIENT_LEASE: i64 = -1000;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    let stream = [0, 0, 0, u8::from(kind != SETTINGS)];
    [&length[1..], &[kind, flags], &stream, payload].concat()
}

fn request(id: i64) -> Vec<u8> {
    framed(false, &pb::LeaseKeepAliveRequest { id }.encode_to_vec())
}

/// A connection with one keep-alive stream.
struct Stream(TcpStream);

impl Stream {
    /// Sends the headers and `data` in one write.
    fn open(server: &TestServer, metadata: &[(&str, &str)], flags: u8, data: &[u8]) -> Self {
        let headers = [
            (":method", "POST"),
            (":scheme", "http"),
            (":authority", "localhost"),
            (":path", "/etcdserverpb.Lease/LeaseKeepAlive"),
            ("content-type", "application/grpc"),
        ];
        let mut block = Vec::new();
        for (name, value) in headers.iter().chain(metadata) {
            block.push(0);
            for text in [name, value] {
                block.push(text.len() as u8);
                block.extend(text.bytes());
            }
        }
        let frames = [
            http2::PREFACE.to_vec(),
            frame(SETTINGS, 0, &[]),
            frame(HEADERS, END_HEADERS, &block),
            frame(DATA, flags, data),
        ];
        let mut socket = TcpStream::connect(server.client).unwrap();
        let timeout = Some(Duration::from_mins(1));
        socket.set_read_timeout(timeout).unwrap();
        socket.write_all(&frames.concat()).unwrap();
        Self(socket)
    }

    fn send(&mut self, flags: u8, data: &[u8]) {
        self.0.write_all(&frame(DATA, flags, data)).unwrap();
    }

    /// Returns the TTL of the next response, or the encoded trailers.
    fn next(&mut self) -> Result<i64, String> {
        self.try_next().unwrap()
    }

    /// Like [`Stream::next`], on a connection that the server may have closed.
    fn try_next(&mut self) -> std::io::Result<Result<i64, String>> {
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head)?;
            let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
            self.0.read_exact(&mut payload)?;
            match head[3] {
                DATA => {
                    let response = pb::LeaseKeepAliveResponse::decode(&payload[5..]);
                    return Ok(Ok(response.unwrap().ttl));
                }
                HEADERS if head[4] & END_STREAM != 0 => {
                    return Ok(Err(String::from_utf8_lossy(&payload).into_owned()));
                }
                _ => {}
            }
        }
    }

    #[track_caller]
    fn expect_end(&mut self, part: &str) {
        let trailers = self.next().unwrap_err();
        assert!(trailers.contains(part), "{trailers:?}");
    }
}

/// The status code 0 in HPACK, after the length of its value.
const OK: &str = "grpc-status\u{1}0";

#[test]
fn half_close_ends_the_stream_before_or_after_the_response() {
    let server = TestServer::start();
    let mut early = Stream::open(&server, &[], END_STREAM, &request(4));
    assert_eq!(early.next(), Ok(5));
    early.expect_end(OK);

    let mut late = Stream::open(&server, &[], 0, &request(4));
    assert_eq!(late.next(), Ok(5));
    late.send(END_STREAM, &[]);
    late.expect_end(OK);
}

#[test]
fn further_requests_are_served_however_they_are_split() {
    let server = TestServer::start();
    let requests = [4, -1].map(request).concat();
    for split in 1..requests.len() {
        let mut stream = Stream::open(&server, &[], 0, &requests[..split]);
        stream.send(END_STREAM, &requests[split..]);
        assert_eq!([stream.next(), stream.next()], [Ok(5), Ok(0)], "{split}");
        stream.expect_end(OK);
    }
}

#[test]
fn requests_are_read_while_a_renewal_waits_and_do_not_overtake_it() {
    let server = TestServer::start();
    let mut stream = Stream::open(
        &server,
        &[],
        0,
        &[request(-1), request(PATIENT_LEASE)].concat(),
    );
    assert_eq!(stream.next(), Ok(0));
    stream.send(0, &request(4));
    assert_eq!([stream.next(), stream.next()], [Ok(0), Ok(5)]);
}

#[test]
fn deadline_applies_to_the_first_renewal_and_to_the_idle_stream() {
    let server = TestServer::start();
    let open = |timeout| Stream::open(&server, &[("grpc-timeout", timeout)], 0, &request(4));
    open("0n").expect_end("deadline exceeded");
    let mut idle = open("200m");
    // A loaded machine may exceed the deadline before the response.
    let trailers = idle.next().and_then(|_| idle.next()).unwrap_err();
    assert!(trailers.contains("deadline exceeded"), "{trailers:?}");
}

#[test]
fn idle_stream_notices_leader_loss_and_shutdown() {
    let mut server = TestServer::start();
    let mut needs_leader = Stream::open(&server, &[("hasleader", "true")], 0, &request(4));
    assert_eq!(needs_leader.next(), Ok(5));
    server.fake.leader.store(false, Ordering::SeqCst);
    needs_leader.expect_end("no leader");

    let mut stream = Stream::open(&server, &[], 0, &request(4));
    assert_eq!(stream.next(), Ok(5));
    let stopping = threads::spawn("stop", move || server.stop()).unwrap();
    stream.expect_end("server stopped");
    drop((needs_leader, stream));
    stopping.join().unwrap();
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the frontend uses the real clock"
)]
fn new_stream_still_renews_during_a_shutdown() {
    let mut server = TestServer::start();
    let address = server.client;
    let opened = Instant::now();
    let mut stream = Stream::open(&server, &[], 0, &request(-1));
    assert_eq!(stream.next(), Ok(0));
    let stopping = threads::spawn("stop", move || server.stop()).unwrap();
    while TcpStream::connect(address).is_ok() {
        std::thread::sleep(Duration::from_millis(5));
    }
    // On a slow machine, the stream is no longer new, and its connection may be closed.
    let _ = stream.0.write_all(&frame(DATA, 0, &request(4)));
    let response = stream.try_next().ok();
    assert!(response == Some(Ok(5)) || opened.elapsed() >= Duration::from_millis(500));
    drop(stream);
    stopping.join().unwrap();
}
