//! Transport tests without Raft: channel selection, unreachable peers, snapshots, and the non-Raft
//! endpoints.

#![allow(clippy::disallowed_methods)]

mod common;

use std::collections::HashSet;
use std::io::{self, Cursor, Read};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use api::etcdserverpb::LeaseTimeToLiveRequest;
use api::raftpb::{Entry, Message, MessageType, Snapshot, SnapshotMetadata};
use bytes::Bytes;
use consensus::StepError;
use peer_transport::{
    BoxError, BoxFuture, BoxIo, Config, Dialer, ForwardError, HashKvError, LeaseError, Listener,
    ListenerHandle, Observer, PeerApi, PeerClient, PeerRuntime, PeerServer, PeerUrl, PlainAcceptor,
    PlainDialer, PromoteError, Sink, SnapshotFile, SnapshotToSend, Transport,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio_util::sync::CancellationToken;

use common::{
    CLUSTER, TestApi, WAIT_TIMEOUT, listener, log_for_debugging, peer_config, wait_until,
};

const SECOND: Duration = Duration::from_secs(1);
/// Opens the `message` stream from member `a` to member `b`.
const STREAM_REQUEST: &[u8] = b"GET /raft/stream/message/b HTTP/1.1\r\nHost: h\r\n\
    X-Server-Version: 3.6.0\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: c1\r\n\
    X-Raft-To: a\r\n\r\n";

/// Records everything that a transport reports.
#[derive(Default)]
struct Recorded {
    messages: Mutex<Vec<Message>>,
    unreachable: Mutex<Vec<u64>>,
    snapshots: Mutex<Vec<(u64, bool)>>,
    files: Arc<Mutex<Vec<Vec<u8>>>>,
    full: AtomicBool,
    /// Disk capacity in bytes.
    disk: AtomicUsize,
    removed: AtomicBool,
    /// Bytes sent, as reported to the observer.
    sent: AtomicUsize,
    failed: AtomicUsize,
    active: Mutex<HashSet<u64>>,
}

struct RecordingFile {
    bytes: Vec<u8>,
    room: usize,
    files: Arc<Mutex<Vec<Vec<u8>>>>,
}

impl SnapshotFile for RecordingFile {
    fn write(&mut self, bytes: &[u8]) -> Result<(), BoxError> {
        self.bytes.extend_from_slice(bytes);
        if self.bytes.len() > self.room {
            Err("no space left on device".into())
        } else {
            Ok(())
        }
    }

    fn finish(self: Box<Self>) -> Result<u64, BoxError> {
        let length = self.bytes.len() as u64;
        self.files.lock().unwrap().push(self.bytes);
        Ok(length)
    }
}

struct RecordingSink(Arc<Recorded>);

impl Sink for RecordingSink {
    fn step(&self, message: Message) -> Result<(), StepError> {
        if self.0.full.load(Ordering::SeqCst) {
            return Err(StepError::Full);
        }
        self.0.messages.lock().unwrap().push(message);
        Ok(())
    }
    fn report_unreachable(&self, id: u64) {
        self.0.unreachable.lock().unwrap().push(id);
    }
    fn report_snapshot(&self, id: u64, ok: bool) {
        self.0.snapshots.lock().unwrap().push((id, ok));
    }
    fn is_removed(&self, _: u64) -> bool {
        false
    }
    fn receive_snapshot(&self, _: u64) -> Result<Box<dyn SnapshotFile>, BoxError> {
        Ok(Box::new(RecordingFile {
            bytes: Vec::new(),
            room: self.0.disk.load(Ordering::SeqCst),
            files: Arc::clone(&self.0.files),
        }))
    }
    fn removed(&self) {
        self.0.removed.store(true, Ordering::SeqCst);
    }
}

struct RecordingObserver(Arc<Recorded>);

impl Observer for RecordingObserver {
    fn sent(&self, _: u64, bytes: usize) {
        self.0.sent.fetch_add(bytes, Ordering::SeqCst);
    }
    fn send_failed(&self, _: u64) {
        self.0.failed.fetch_add(1, Ordering::SeqCst);
    }
    fn active(&self, id: u64, active: bool) {
        let mut all = self.0.active.lock().unwrap();
        assert!(
            if active {
                all.insert(id)
            } else {
                all.remove(&id)
            },
            "reported twice"
        );
    }
}

struct TestPeer {
    id: u64,
    url: String,
    transport: Transport,
    server: PeerServer,
    recorded: Arc<Recorded>,
    runtime: PeerRuntime,
    listening: Option<ListenerHandle>,
}

impl TestPeer {
    fn start(id: u64, change: impl FnOnce(&mut Config)) -> Self {
        let (listener, url) = listener();
        Self::start_on(id, listener, url, change)
    }

    fn start_on(
        id: u64,
        listener: TcpListener,
        url: String,
        change: impl FnOnce(&mut Config),
    ) -> Self {
        log_for_debugging();
        let runtime = PeerRuntime::start(1).unwrap();
        let mut config = peer_config(id, CLUSTER, &url);
        change(&mut config);
        let recorded = Arc::new(Recorded {
            disk: AtomicUsize::new(usize::MAX),
            ..Recorded::default()
        });
        let observer = Arc::new(RecordingObserver(Arc::clone(&recorded)));
        let transport = Transport::new(&runtime, config, Arc::new(PlainDialer), observer);
        transport.connect(Arc::new(RecordingSink(Arc::clone(&recorded))));
        let api: Arc<dyn PeerApi> = Arc::new(TestApi {
            members: vec![membership::Member::new(
                "m",
                std::slice::from_ref(&url),
                "t",
                None,
            )],
            cluster_version: "3.7.0",
        });
        let server = transport.server(api);
        let listening = transport
            .listen(Listener::Tcp(listener), Arc::new(PlainAcceptor), &server)
            .unwrap();
        Self {
            id,
            url,
            transport,
            server,
            recorded,
            runtime,
            listening: Some(listening),
        }
    }

    fn add_peer(&self, other: &Self) {
        self.transport
            .add_peer(other.id, std::slice::from_ref(&other.url));
    }

    /// Sends `request` on an in-memory connection with a small buffer. The caller's runtime serves
    /// it, so a loaded machine delays both ends alike.
    async fn request(&self, request: &[u8]) -> DuplexStream {
        let (mut near, far) = tokio::io::duplex(8 << 10);
        near.write_all(request).await.unwrap();
        let server = self.server.clone();
        let stop = CancellationToken::new();
        tokio::spawn(async move { server.serve_connection(Box::new(far), stop).await });
        near
    }

    /// Opens a stream to member `b`, and queues three messages of 1 MiB on it.
    async fn backlogged_stream(&self) -> DuplexStream {
        self.transport.add_peer(0xb, &[]);
        let mut stream = self.request(STREAM_REQUEST).await;
        stream.read_u8().await.unwrap();
        let mut big = message(0xa, 0xb, MessageType::MsgProp, 1);
        big.context = vec![0; 1 << 20].into();
        self.transport.send(vec![big; 3]);
        stream
    }

    fn received(&self) -> Vec<u64> {
        self.recorded
            .messages
            .lock()
            .unwrap()
            .iter()
            .map(|message| message.index)
            .collect()
    }

    /// Returns two peers with all four streams established.
    fn pair() -> (Self, Self) {
        let a = Self::start(0xa, |_| {});
        let b = Self::start(0xb, |_| {});
        a.add_peer(&b);
        b.add_peer(&a);
        wait_until("the streams are established", || {
            let both = [&a, &b];
            both.iter().all(|peer| {
                let before = peer.recorded.sent.load(Ordering::SeqCst);
                let to = if peer.id == 0xa { 0xb } else { 0xa };
                peer.transport
                    .send(vec![message(peer.id, to, MessageType::MsgApp, 0)]);
                std::thread::sleep(Duration::from_millis(20));
                // A POST or a complete frame takes at least 47 bytes, a compact frame 17.
                (1..30).contains(&(peer.recorded.sent.load(Ordering::SeqCst) - before))
            })
        });
        for peer in [&a, &b] {
            peer.recorded.messages.lock().unwrap().clear();
        }
        (a, b)
    }
}

impl Drop for TestPeer {
    fn drop(&mut self) {
        if let Some(listening) = self.listening.take() {
            listening.stop();
        }
        self.transport.stop();
        self.runtime.stop(SECOND);
    }
}

fn block_on(test: impl Future<Output = ()>) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap().block_on(test);
}

fn message(from: u64, to: u64, kind: MessageType, number: u64) -> Message {
    Message {
        r#type: kind as i32,
        to,
        from,
        term: 7,
        log_term: 7,
        index: number,
        ..Message::default()
    }
}

#[test]
fn messages_arrive_in_order_on_each_stream() {
    let (a, b) = TestPeer::pair();
    let count = 3000;
    for number in 0..count {
        let kind = if number % 2 == 0 {
            MessageType::MsgApp
        } else {
            MessageType::MsgHeartbeat
        };
        let mut message = message(0xa, 0xb, kind, number);
        // Without an entry, each append would be superseded by the next.
        message.entries = vec![Entry::default()];
        a.transport.send(vec![message]);
    }
    wait_until("all arrived", || b.received().len() == count as usize);
    let received = b.received();
    for parity in [0, 1] {
        let stream: Vec<u64> = received
            .iter()
            .copied()
            .filter(|n| n % 2 == parity)
            .collect();
        assert!(stream.is_sorted());
    }
    assert!(a.recorded.unreachable.lock().unwrap().is_empty());
    // The fields that compact frames omit are reconstructed correctly.
    let messages = b.recorded.messages.lock().unwrap();
    assert!(
        messages
            .iter()
            .all(|m| (m.from, m.to, m.term) == (0xa, 0xb, 7))
    );
}

#[test]
fn large_entries_arrive_intact() {
    let (a, b) = TestPeer::pair();
    let mut big = message(0xa, 0xb, MessageType::MsgApp, 5);
    big.entries = (0..3)
        .map(|number| Entry {
            index: 6 + number,
            term: 7,
            data: Bytes::from(vec![number as u8; 5_000_001]),
            ..Entry::default()
        })
        .collect();
    for kind in [MessageType::MsgApp, MessageType::MsgProp] {
        big.r#type = kind as i32;
        a.transport.send(vec![big.clone()]);
        wait_until("it arrived", || {
            b.recorded.messages.lock().unwrap().contains(&big)
        });
    }
}

#[test]
fn remote_is_reached_by_post_and_can_respond() {
    let a = TestPeer::start(0xa, |_| {});
    let b = TestPeer::start(0xb, |_| {});
    a.transport.add_remote(b.id, std::slice::from_ref(&b.url));
    // Messages to ID 0, the local member or an unknown ID are ignored.
    for to in [0, 0xa, 0xc] {
        a.transport
            .send(vec![message(0xa, to, MessageType::MsgApp, 1)]);
    }
    a.transport
        .send(vec![message(0xa, 0xb, MessageType::MsgVote, 2)]);
    wait_until("the message arrived", || b.received() == [2]);
    b.transport
        .send(vec![message(0xb, 0xa, MessageType::MsgVoteResp, 3)]);
    wait_until("the response arrived", || a.received() == [3]);
    assert!(a.recorded.unreachable.lock().unwrap().is_empty());
}

#[test]
fn former_remotes_do_not_lock_out_a_new_one() {
    let a = TestPeer::start(0xa, |_| {});
    let b = TestPeer::start(0xb, |_| {});
    for id in (100..200).chain([b.id]) {
        a.transport.add_remote(id, std::slice::from_ref(&b.url));
    }
    a.transport
        .send(vec![message(0xa, 0xb, MessageType::MsgAppResp, 2)]);
    wait_until("the message arrived", || b.received() == [2]);
}

#[test]
fn misaddressed_message_is_rejected_and_reported() {
    let a = TestPeer::start(0xa, |_| {});
    let b = TestPeer::start(0xb, |_| {});
    // Another member now listens at `c`'s URL.
    a.transport.add_remote(0xc, std::slice::from_ref(&b.url));
    a.transport
        .send(vec![message(0xa, 0xc, MessageType::MsgVote, 2)]);
    wait_until("it is reported", || {
        *a.recorded.unreachable.lock().unwrap() == [0xc]
    });
    assert!(b.received().is_empty());
}

#[test]
fn rejects_another_cluster() {
    let a = TestPeer::start(0xa, |_| {});
    let b = TestPeer::start(0xb, |config| config.cluster_id = 0xdead);
    a.add_peer(&b);
    b.add_peer(&a);
    a.transport
        .send(vec![message(0xa, 0xb, MessageType::MsgVote, 2)]);
    wait_until("it is reported", || {
        a.recorded.unreachable.lock().unwrap().contains(&0xb)
    });
    assert!(b.received().is_empty());
    assert_eq!(a.transport.active_since(0xb), None);
}

#[test]
fn rejects_a_release_that_is_too_old() {
    let a = TestPeer::start(0xa, |config| {
        config.min_cluster_version = membership::Version::new(3, 7, 0);
    });
    let b = TestPeer::start(0xb, |config| {
        config.version = membership::Version::new(3, 6, 5);
    });
    b.add_peer(&a);
    b.transport
        .send(vec![message(0xb, 0xa, MessageType::MsgVote, 2)]);
    wait_until("it is reported", || {
        b.recorded.unreachable.lock().unwrap().contains(&0xa)
    });
    assert!(a.received().is_empty());
}

#[test]
fn fails_over_to_the_next_url() {
    let a = TestPeer::start(0xa, |_| {});
    let b = TestPeer::start(0xb, |_| {});
    b.add_peer(&a);
    // Port 1 sorts before the real one.
    let urls = ["http://127.0.0.1:1".to_owned(), b.url.clone()];
    a.transport.add_peer(b.id, &urls);
    wait_until("the second is found", || {
        a.transport.active_since(b.id).is_some()
    });
    wait_until("messages arrive", || {
        a.transport
            .send(vec![message(0xa, 0xb, MessageType::MsgVote, 2)]);
        !b.received().is_empty()
    });
}

#[test]
fn a_moved_member_is_found_at_its_new_url() {
    let a = TestPeer::start(0xa, |_| {});
    let b = TestPeer::start(0xb, |_| {});
    a.transport
        .add_peer(b.id, &["http://127.0.0.1:1".to_owned()]);
    a.transport
        .send(vec![message(0xa, 0xb, MessageType::MsgVote, 1)]);
    wait_until("the peer is unreachable", || {
        !a.recorded.unreachable.lock().unwrap().is_empty()
    });
    a.transport.update_peer(b.id, std::slice::from_ref(&b.url));
    a.transport
        .send(vec![message(0xa, 0xb, MessageType::MsgVote, 2)]);
    wait_until("it is found", || b.received() == [2]);
    a.transport.remove_peer(b.id);
    a.transport
        .send(vec![message(0xa, 0xb, MessageType::MsgVote, 3)]);
    assert!(a.transport.peers().is_empty());
    std::thread::sleep(Duration::from_millis(50));
    assert_eq!(b.received(), [2]);
}

/// If a peer never responds, overflow is dropped and reported, and sending does not block.
#[test]
fn unresponsive_peer_costs_only_its_queue() {
    let a = TestPeer::start(0xa, |config| config.pipeline_queue = 64);
    let (silent, url) = listener();
    a.transport.add_peer(0xb, &[url]);
    let start = Instant::now();
    for number in 0..1000 {
        a.transport
            .send(vec![message(0xa, 0xb, MessageType::MsgVote, number)]);
    }
    assert!(start.elapsed() < Duration::from_secs(5));
    let dropped = a.recorded.unreachable.lock().unwrap().len();
    assert!(
        (900..=936).contains(&dropped),
        "{dropped} of 1000 dropped, 4 in flight and 64 queued"
    );
    assert_eq!(a.recorded.failed.load(Ordering::SeqCst), dropped);
    drop(silent);
}

/// If the peer stops reading, the stream's queue fills up and the stream is then closed.
#[test]
fn stalled_stream_is_closed() {
    use std::io::Write as _;
    let a = TestPeer::start(0xa, |config| {
        config.stream_queue = 100;
        config.read_timeout = SECOND;
        config.write_timeout = SECOND;
    });
    a.transport
        .add_peer(0xb, &["http://127.0.0.1:1".to_owned()]);
    let mut stuck = std::net::TcpStream::connect(a.url.trim_start_matches("http://")).unwrap();
    stuck.write_all(STREAM_REQUEST).unwrap();
    stuck.read_exact(&mut [0; 12]).unwrap();
    let mut big = message(0xa, 0xb, MessageType::MsgProp, 1);
    big.entries = vec![Entry {
        data: Bytes::from(vec![0; 1 << 20]),
        ..Entry::default()
    }];
    wait_until("messages are dropped", || {
        a.transport.send(vec![big.clone()]);
        !a.recorded.unreachable.lock().unwrap().is_empty()
    });
    // A full queue is reported immediately. Once the stream is closed, messages go by POST, which
    // takes a moment to fail.
    wait_until("the stream is closed", || {
        std::thread::sleep(Duration::from_millis(100));
        a.recorded.unreachable.lock().unwrap().clear();
        a.transport
            .send(vec![message(0xa, 0xb, MessageType::MsgVote, 2)]);
        a.recorded.unreachable.lock().unwrap().is_empty()
    });
    wait_until("the POST fails", || {
        !a.recorded.unreachable.lock().unwrap().is_empty()
    });
}

#[test]
fn stream_stays_open_while_a_message_takes_longer_than_the_write_timeout() {
    let a = TestPeer::start(0xa, |config| config.write_timeout = SECOND / 2);
    block_on(async {
        let mut stream = a.backlogged_stream().await;
        let mut chunk = vec![0; 8 << 10];
        for _ in 0..50 {
            tokio::time::sleep(SECOND / 20).await;
            stream.read_exact(&mut chunk).await.unwrap();
        }
        assert!(a.recorded.unreachable.lock().unwrap().is_empty());
    });
}

#[test]
fn listener_honours_timeouts_above_the_default() {
    let a = TestPeer::start(0xa, |config| {
        config.read_timeout = Duration::from_hours(1);
        config.write_timeout = Duration::from_hours(1);
    });
    let renewal = b"POST /leases HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\n\x08\x07";
    block_on(async {
        let mut stream = a.backlogged_stream().await;
        let mut paused = Vec::new();
        // One request pauses in its head, and one in its body.
        for sent in [10, renewal.len() - 1] {
            paused.push((a.request(&renewal[..sent]).await, &renewal[sent..]));
        }
        tokio::time::sleep(Duration::from_millis(5300)).await;
        for (mut connection, rest) in paused {
            connection.write_all(rest).await.unwrap();
            let mut status = [0; 12];
            connection.read_exact(&mut status).await.unwrap();
            assert_eq!(&status, b"HTTP/1.1 200");
        }
        stream.read_exact(&mut vec![0; 3 << 20]).await.unwrap();
    });
}

#[test]
fn full_receiver_drops_messages_and_recovers() {
    let (a, b) = TestPeer::pair();
    b.recorded.full.store(true, Ordering::SeqCst);
    for number in 0..100 {
        a.transport
            .send(vec![message(0xa, 0xb, MessageType::MsgApp, number)]);
    }
    std::thread::sleep(Duration::from_millis(100));
    b.recorded.full.store(false, Ordering::SeqCst);
    a.transport
        .send(vec![message(0xa, 0xb, MessageType::MsgApp, 500)]);
    wait_until("later ones arrive", || b.received() == [500]);
}

#[test]
fn paused_peer_neither_sends_nor_receives() {
    let (a, b) = TestPeer::pair();
    a.transport.pause(b.id);
    a.transport
        .send(vec![message(0xa, 0xb, MessageType::MsgApp, 1)]);
    b.transport
        .send(vec![message(0xb, 0xa, MessageType::MsgApp, 2)]);
    std::thread::sleep(Duration::from_millis(100));
    assert!(a.received().is_empty() && b.received().is_empty());
    a.transport.resume(b.id);
    a.transport
        .send(vec![message(0xa, 0xb, MessageType::MsgApp, 3)]);
    wait_until("delivery resumes", || b.received() == [3]);
}

#[test]
fn stopped_peer_becomes_inactive_and_active_after_restart() {
    let (a, b) = TestPeer::pair();
    assert_eq!(*a.recorded.active.lock().unwrap(), HashSet::from([0xb]));
    let url = b.url.clone();
    drop(b);
    wait_until("it is inactive", || a.transport.active_since(0xb).is_none());
    assert!(a.recorded.active.lock().unwrap().is_empty());
    let listener = TcpListener::bind(url.trim_start_matches("http://")).unwrap();
    let b = TestPeer::start_on(0xb, listener, url, |_| {});
    b.add_peer(&a);
    wait_until("it is active", || a.transport.active_since(0xb).is_some());
    wait_until("messages arrive", || {
        a.transport
            .send(vec![message(0xa, 0xb, MessageType::MsgApp, 9)]);
        !b.received().is_empty()
    });
    assert_eq!(
        (a.transport.active_peers(), a.transport.peers()),
        (1, vec![0xb])
    );
}

#[test]
fn late_failure_at_an_old_address_leaves_a_connected_peer_active() {
    let (a, b) = TestPeer::pair();
    let (old_address, old_url) = listener();
    a.transport.update_peer(b.id, &[old_url]);
    // This type always travels in a `POST`.
    a.transport
        .send(vec![message(0xa, 0xb, MessageType::MsgSnap, 1)]);
    drop(old_address);
    wait_until("the request has failed", || {
        a.recorded.snapshots.lock().unwrap().contains(&(0xb, false))
    });
    wait_until("it is active", || a.transport.active_since(0xb).is_some());
    assert_eq!(*a.recorded.active.lock().unwrap(), HashSet::from([0xb]));
}

/// A database that sets a flag when it is dropped.
struct Tracked<R>(R, Arc<AtomicBool>);

impl<R: Read> Read for Tracked<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.read(buf)
    }
}

impl<R> Drop for Tracked<R> {
    fn drop(&mut self) {
        self.1.store(true, Ordering::SeqCst);
    }
}

fn snapshot(
    from: u64,
    to: u64,
    database: impl Read + Send + 'static,
    length: u64,
) -> (SnapshotToSend, Arc<AtomicBool>) {
    let mut message = message(from, to, MessageType::MsgSnap, 0);
    message.snapshot = Some(Snapshot {
        data: Bytes::from_static(b"{}"),
        metadata: SnapshotMetadata {
            index: 44,
            term: 7,
            ..SnapshotMetadata::default()
        },
    });
    let dropped = Arc::new(AtomicBool::new(false));
    let snapshot = SnapshotToSend {
        message,
        database: Box::new(Tracked(database, Arc::clone(&dropped))),
        length,
    };
    (snapshot, dropped)
}

/// A reader that fails after the given number of bytes.
struct Failing(u64);

impl Read for Failing {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.0 == 0 {
            return Err(io::Error::other("bad sector"));
        }
        let count = (buf.len() as u64).min(self.0);
        self.0 -= count;
        Ok(count as usize)
    }
}

#[test]
fn databases_arrive_whole_or_not_at_all() {
    let a = TestPeer::start(0xa, |_| {});
    let b = TestPeer::start(0xb, |_| {});
    a.transport.add_remote(b.id, std::slice::from_ref(&b.url));
    let database: Vec<u8> = (0..10_000_019_u32).map(|n| (n / 251 + n) as u8).collect();
    let length = database.len() as u64;
    let attempts: Vec<(Box<dyn Read + Send>, u64, usize, bool)> = vec![
        (
            Box::new(Cursor::new(database.clone())),
            length,
            usize::MAX,
            true,
        ),
        // Shorter than announced, longer than announced, a read error on the sender, a full disk on
        // the receiver, and an empty database.
        (
            Box::new(Cursor::new(database.clone())),
            length + 1,
            usize::MAX,
            false,
        ),
        (
            Box::new(Cursor::new(database.clone())),
            length - 1,
            usize::MAX,
            false,
        ),
        (Box::new(Failing(3_000_000)), length, usize::MAX, false),
        (
            Box::new(Cursor::new(database.clone())),
            length,
            5_000_000,
            false,
        ),
        (Box::new(io::empty()), 0, usize::MAX, true),
    ];
    for (number, (reader, length, room, good)) in attempts.into_iter().enumerate() {
        b.recorded.disk.store(room, Ordering::SeqCst);
        let (snapshot, dropped) = snapshot(0xa, 0xb, reader, length);
        let files = b.recorded.files.lock().unwrap().len();
        a.transport.send_snapshot(snapshot);
        wait_until("the outcome is reported", || {
            a.recorded.snapshots.lock().unwrap().len() == number + 1
        });
        assert_eq!(
            a.recorded.snapshots.lock().unwrap()[number],
            (0xb, good),
            "attempt {number}"
        );
        wait_until("the database is released", || {
            dropped.load(Ordering::SeqCst)
        });
        let got = b.recorded.files.lock().unwrap();
        assert_eq!(got.len(), files + usize::from(good));
        if number == 0 {
            assert!(got[0] == database);
        }
    }
    assert_eq!(a.recorded.unreachable.lock().unwrap().len(), 4);
    assert_eq!(b.recorded.messages.lock().unwrap().len(), 2);
}

#[test]
fn snapshot_to_unknown_or_dead_peer_fails() {
    let a = TestPeer::start(0xa, |_| {});
    a.transport
        .add_peer(0xb, &["http://127.0.0.1:1".to_owned()]);
    for to in [0xb, 0xc] {
        let (snapshot, dropped) = snapshot(0xa, to, io::empty(), 0);
        a.transport.send_snapshot(snapshot);
        wait_until("it fails", || {
            a.recorded.snapshots.lock().unwrap().contains(&(to, false))
        });
        wait_until("the database is released", || {
            dropped.load(Ordering::SeqCst)
        });
    }
}

#[test]
fn removing_a_peer_aborts_its_snapshot_transfer() {
    let a = TestPeer::start(0xa, |_| {});
    let (silent, url) = listener();
    a.transport.add_peer(0xb, &[url]);
    let (snapshot, dropped) = snapshot(0xa, 0xb, io::repeat(7), 1 << 40);
    a.transport.send_snapshot(snapshot);
    std::thread::sleep(Duration::from_millis(100));
    assert!(!dropped.load(Ordering::SeqCst));
    a.transport.remove_peer(0xb);
    wait_until("the transfer is aborted", || {
        dropped.load(Ordering::SeqCst) && *a.recorded.snapshots.lock().unwrap() == [(0xb, false)]
    });
    drop(silent);
}

#[test]
fn peer_api_requests_round_trip() {
    let b = TestPeer::start(0xb, |_| {});
    let runtime = PeerRuntime::start(1).unwrap();
    let client = PeerClient::new(&runtime, Arc::new(PlainDialer), SECOND);
    let urls = ["http://127.0.0.1:1".to_owned(), b.url.clone()];
    let wait = Duration::from_secs(5);

    let cluster = runtime
        .block_on(client.get_members(&urls, wait, true))
        .unwrap();
    assert_eq!(
        (cluster.id, cluster.members[0].name.as_str()),
        (CLUSTER, "m")
    );
    let versions = runtime.block_on(client.get_versions(&urls, wait)).unwrap();
    assert_eq!(versions.cluster.as_deref(), Some("3.7.0"));
    assert_eq!(
        runtime.block_on(client.downgrade_enabled(&urls, wait)),
        Ok(false)
    );

    let promote = |id| runtime.block_on(client.promote(&b.url, id, Some("token"), wait));
    for (id, error) in [
        (1, PromoteError::NotFound),
        (2, PromoteError::NotLearner),
        (3, PromoteError::NotReady),
    ] {
        assert_eq!(promote(id), Err(error.into()));
    }
    // The details of other errors are not sent to the peer.
    let Err(ForwardError::Failed(error)) = promote(4) else {
        panic!()
    };
    assert!(
        error
            .to_string()
            .starts_with("member promote: unknown error("),
        "{error}"
    );
    let members = promote(u64::MAX).unwrap();
    assert_eq!(
        (members[0].id, members[0].name.as_str()),
        (u64::MAX, "token")
    );

    let hash = |revision| runtime.block_on(client.hash_kv(&b.url, CLUSTER, revision, wait));
    assert_eq!(hash(1), Err(ForwardError::Remote(HashKvError::Compacted)));
    assert_eq!(
        hash(9),
        Err(ForwardError::Remote(HashKvError::FutureRevision))
    );
    assert_eq!(hash(0).unwrap().hash_revision, 0);
    let four = hash(4).unwrap();
    assert_eq!(
        (
            four.revision,
            four.hash,
            four.compact_revision,
            four.hash_revision
        ),
        (5, 77, -1, 4)
    );
    assert!(
        runtime
            .block_on(client.hash_kv(&b.url, 1, 4, wait))
            .is_err()
    );

    let renew = |id| runtime.block_on(client.renew_lease(&b.url, id, wait));
    assert_eq!(renew(7), Ok(70));
    for (id, error) in [
        (0, LeaseError::NotPrimary),
        (1, LeaseError::CatchUpTimeout),
        (2, LeaseError::NotFound),
    ] {
        assert_eq!(renew(id), Err(error.into()));
    }
    let time_to_live = |id, keys| {
        let request = LeaseTimeToLiveRequest { id, keys };
        runtime.block_on(client.lease_time_to_live(&b.url, request, wait))
    };
    assert_eq!(
        time_to_live(5, true).unwrap().lease.keys,
        [Bytes::from_static(b"k")]
    );
    assert!(time_to_live(5, false).unwrap().lease.keys.is_empty());
    assert_eq!(time_to_live(2, true), Err(LeaseError::NotFound.into()));
    assert_eq!(time_to_live(3, true), Err(LeaseError::NotPrimary.into()));
}

#[test]
fn requests_to_unresponsive_peers_time_out() {
    let runtime = PeerRuntime::start(1).unwrap();
    let client = PeerClient::new(&runtime, Arc::new(PlainDialer), SECOND);
    let (silent, url) = listener();
    let start = Instant::now();
    let wait = Duration::from_millis(200);
    let dead = "http://127.0.0.1:1".to_owned();
    for urls in [
        vec![],
        vec![dead],
        vec![url.clone()],
        vec!["nonsense".to_owned()],
    ] {
        let error = runtime
            .block_on(client.get_members(&urls, wait, true))
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "could not retrieve cluster information from the given URLs"
        );
    }
    assert!(runtime.block_on(client.renew_lease(&url, 1, wait)).is_err());
    assert!(start.elapsed() < Duration::from_secs(10));
    drop(silent);
    // Requests also fail promptly after the runtime has stopped.
    runtime.stop(SECOND);
    let rest = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    assert!(rest.block_on(client.renew_lease(&url, 1, wait)).is_err());
}

#[test]
fn get_members_queries_all_urls_concurrently() {
    let runtime = PeerRuntime::start(1).unwrap();
    let client = PeerClient::new(&runtime, Arc::new(PlainDialer), SECOND);
    let silent = [listener(), listener()];
    let urls = silent.each_ref().map(|(_, url)| url.clone());
    // Longer than the test may take.
    let wait = Duration::from_hours(1);
    let query =
        std::thread::spawn(move || runtime.block_on(client.get_members(&urls, wait, false)));
    // Both connections arrive although neither listener has responded.
    let accepted = silent.map(|(listener, _)| listener.accept().unwrap().0);
    drop(accepted);
    assert!(query.join().unwrap().is_err());
}

/// Counts connections.
struct Counting(Arc<AtomicUsize>);

impl Dialer for Counting {
    fn dial<'a>(&'a self, url: &'a PeerUrl) -> BoxFuture<'a, io::Result<BoxIo>> {
        self.0.fetch_add(1, Ordering::SeqCst);
        PlainDialer.dial(url)
    }
}

#[test]
fn connections_are_reused() {
    let b = TestPeer::start(0xb, |_| {});
    let runtime = PeerRuntime::start(1).unwrap();
    let count = Arc::new(AtomicUsize::new(0));
    let client = PeerClient::new(&runtime, Arc::new(Counting(Arc::clone(&count))), SECOND);
    for _ in 0..20 {
        let ttl = runtime.block_on(client.renew_lease(&b.url, 7, Duration::from_secs(5)));
        assert_eq!(ttl, Ok(70));
    }
    let dialled = count.load(Ordering::SeqCst);
    assert!(dialled <= 3, "{dialled} connections for 20 requests");
}

/// Resolves every name to one URL, and fails while there is none.
#[derive(Default)]
struct Dns {
    target: Mutex<Option<PeerUrl>>,
    lookups: AtomicUsize,
}

impl Dns {
    fn point_to(&self, url: &str) {
        *self.target.lock().unwrap() = PeerUrl::parse(url).ok();
    }
}

impl Dialer for Dns {
    fn dial<'a>(&'a self, _: &'a PeerUrl) -> BoxFuture<'a, io::Result<BoxIo>> {
        self.lookups.fetch_add(1, Ordering::SeqCst);
        let target = self.target.lock().unwrap().clone();
        Box::pin(async move {
            PlainDialer
                .dial(&target.ok_or(io::ErrorKind::NotFound)?)
                .await
        })
    }
}

fn client_with_dns(runtime: &PeerRuntime, target: &str) -> (PeerClient, Arc<Dns>) {
    let dns = Arc::new(Dns::default());
    dns.point_to(target);
    let client = PeerClient::new(runtime, dns.clone(), 5 * SECOND);
    (client.for_cluster(CLUSTER), dns)
}

/// Serves a fixed response, which names `cluster` only on `named_path`. Returns the server's URL.
fn mock(
    runtime: &PeerRuntime,
    (status, body): (u16, &'static str),
    named_path: &'static str,
    cluster: &'static str,
) -> String {
    let (listener, url) = listener();
    let respond = move |path: &str, _: &str| {
        let mut response = http::Response::builder().status(status);
        if path == named_path {
            response = response.header("x-etcd-cluster-id", cluster);
        }
        response.body(Bytes::from(body)).unwrap()
    };
    runtime
        .stand_in(Listener::Tcp(listener), Arc::new(PlainAcceptor), respond)
        .unwrap();
    url
}

#[test]
fn no_request_succeeds_in_another_cluster_or_keeps_a_connection_to_it() {
    let own = TestPeer::start(0xb, |_| {});
    let foreign = TestPeer::start(0xb, |config| config.cluster_id = 0xc2);
    let (client, dns) = client_with_dns(&own.runtime, &foreign.url);
    let url = &own.url;
    let urls = std::slice::from_ref(&own.url);
    let lease = LeaseTimeToLiveRequest { id: 5, keys: false };
    let wait = WAIT_TIMEOUT;
    let successes = async || {
        [
            client.renew_lease(url, 7, wait).await.is_ok(),
            client.renew_leases(urls, &[7], wait).await.is_ok(),
            client.lease_time_to_live(url, lease, wait).await.is_ok(),
            client.promote(url, u64::MAX, Some("t"), wait).await.is_ok(),
            client.get_members(urls, wait, false).await.is_ok(),
            client.get_versions(urls, wait).await.is_ok(),
            client.downgrade_enabled(urls, wait).await.is_ok(),
        ]
    };
    assert_eq!(own.runtime.block_on(successes()), [false; 7]);
    dns.point_to(url);
    assert_eq!(own.runtime.block_on(successes()), [true; 7]);
}

#[test]
fn only_an_etcd_of_the_same_cluster_can_report_a_lease_as_expired() {
    let runtime = PeerRuntime::start(1).unwrap();
    for cluster in ["c1", "c2"] {
        let url = mock(&runtime, (404, "lease not found\n"), "/members", cluster);
        let (client, _) = client_with_dns(&runtime, &url);
        let renewal = runtime.block_on(client.renew_lease(&url, 7, WAIT_TIMEOUT));
        assert_eq!(renewal == Err(LeaseError::NotFound.into()), cluster == "c1");
    }
}

#[test]
fn only_the_own_cluster_can_report_a_removal() {
    let a = TestPeer::start(0xa, |config| config.pipeline_workers = 1);
    let post_twice = |id, named_path| {
        a.transport
            .add_peer(id, &[mock(&a.runtime, (403, ""), named_path, "c1")]);
        a.recorded.unreachable.lock().unwrap().clear();
        // The second failure shows that the first was handled completely.
        a.transport
            .send(vec![message(0xa, id, MessageType::MsgVote, 1); 2]);
        wait_until("both fail", || {
            a.recorded.unreachable.lock().unwrap().len() >= 2
        });
        a.recorded.removed.load(Ordering::SeqCst)
    };
    assert!(!post_twice(0xb, ""));
    assert!(post_twice(0xc, "/raft"));
}

#[test]
fn busy_connection_follows_dns_but_outlasts_its_outage() {
    let old = TestPeer::start(0xa, |_| {});
    let new = TestPeer::start(0xb, |_| {});
    let responder = |client: &PeerClient| {
        std::thread::sleep(SECOND / 10);
        let query = client.get_members(std::slice::from_ref(&old.url), WAIT_TIMEOUT, true);
        old.runtime.block_on(query).unwrap().members[0].peer_urls[0].clone()
    };
    let [(moved, _), (stranded, failing)] = [new.url.as_str(), ""].map(|next| {
        let (client, dns) = client_with_dns(&old.runtime, &old.url);
        assert_eq!(responder(&client), old.url);
        dns.point_to(next);
        (client, dns)
    });
    wait_until("both clients have dialled again", || {
        let has_failed = failing.lookups.load(Ordering::SeqCst) > 1;
        assert_eq!(responder(&stranded), old.url);
        responder(&moved) == new.url && has_failed
    });
}

#[test]
fn post_timeout_grows_with_the_message() {
    let a = TestPeer::start(0xa, |config| config.post_timeout = SECOND / 10);
    let (_silent, url) = listener();
    a.transport.add_peer(0xb, &[url]);
    let mut large = message(0xa, 0xb, MessageType::MsgVote, 1);
    large.context = vec![0; 8 << 10].into();
    let start = Instant::now();
    a.transport.send(vec![large]);
    wait_until("the POST times out", || {
        !a.recorded.unreachable.lock().unwrap().is_empty()
    });
    assert!(start.elapsed() >= 2 * SECOND);
}

#[test]
fn stalled_snapshot_fails_after_its_own_write_timeout() {
    let a = TestPeer::start(0xa, |config| {
        config.write_timeout = SECOND / 10;
        config.min_snapshot_write_timeout = 2 * SECOND;
    });
    let (_silent, url) = listener();
    a.transport.add_peer(0xb, &[url]);
    let (snapshot, dropped) = snapshot(0xa, 0xb, io::repeat(7), 1 << 40);
    let start = Instant::now();
    a.transport.send_snapshot(snapshot);
    wait_until("the transfer times out", || {
        dropped.load(Ordering::SeqCst) && *a.recorded.snapshots.lock().unwrap() == [(0xb, false)]
    });
    assert!(start.elapsed() >= 2 * SECOND);
}
