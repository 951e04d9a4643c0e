//! Cost tests on a manually polled connection: writes, wake-ups, allocations and fairness.

#![allow(missing_docs)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::{Future, Ready, ready};
use std::io::{self, Read as _};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http2::{Body, Call, Class, Content, Options, Service, StaticHeaders, Trace};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

mod wire;
use wire::{client_preface, frame};

thread_local! {
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: all requests are forwarded to the system allocator. The counter does not allocate and has
// no destructor.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`, which is also the system
        // allocator's.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: `memory` was allocated by the system allocator with this layout.
        unsafe { System.dealloc(memory, layout) }
    }
}

/// Headers of a POST, whose body is echoed.
const ECHO: &[u8] = b"\x83\x86\x84";
/// Headers of a GET, whose response is endless and whose request body is never read.
const ENDLESS: &[u8] = b"\x82\x86\x84";

/// Like [`ENDLESS`], with the path `/index.html`. Its response declares itself small.
const ENDLESS_SMALL: &[u8] = b"\x82\x86\x85";
/// Like [`ECHO`], with the path `/index.html`. Its response declares itself bulk.
const ECHO_BULK: &[u8] = b"\x83\x86\x85";

struct TestBody {
    request: Body,
    class: Option<Class>,
    is_endless: bool,
}

impl http_body::Body for TestBody {
    type Data = Bytes;
    type Error = http2::Aborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, http2::Aborted>>> {
        if self.class == Some(Class::Small) {
            return Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(&[1; 4096])))));
        }
        if self.is_endless {
            return Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(&[7; 4096])))));
        }
        let next = Pin::new(&mut self.request).poll_frame(cx);
        next.map(|next| next.map(|frame| Ok(frame.unwrap())))
    }
}

impl Content for TestBody {
    fn class(&self) -> Option<Class> {
        self.class
    }

    fn static_headers(&self) -> StaticHeaders {
        &[("content-type", "application/grpc")]
    }

    fn take_static_trailers(&mut self) -> Option<StaticHeaders> {
        let is_over = !self.is_endless && http_body::Body::is_end_stream(&self.request);
        is_over.then_some(&[("grpc-status", "0")])
    }
}

struct TestService;

impl Service for TestService {
    type Body = TestBody;
    type ResponseFuture = Ready<Response<TestBody>>;
    type Head = (bool, Option<Class>);

    fn read(&mut self, headers: Request<()>) -> Self::Head {
        let is_endless = headers.method() == "GET";
        let class = if is_endless {
            Class::Small
        } else {
            Class::Bulk
        };
        (is_endless, (headers.uri().path() != "/").then_some(class))
    }

    fn call(&mut self, call: Call<Self::Head>) -> Self::ResponseFuture {
        ready(Response::new(TestBody {
            request: call.body,
            is_endless: call.head.0,
            class: call.head.1,
        }))
    }
}

#[derive(Default)]
struct Traffic {
    unread: VecDeque<u8>,
    written: Vec<u8>,
    writes: usize,
    /// Bytes that the socket still accepts; `None` means no limit.
    room: Option<usize>,
}

/// A socket that never wakes its task.
struct Socket(Rc<RefCell<Traffic>>);

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let unread = &mut self.0.borrow_mut().unread;
        if unread.is_empty() {
            return Poll::Pending;
        }
        unread.make_contiguous();
        let count = unread.read(buffer.initialize_unfilled());
        Poll::Ready(count.map(|count| buffer.advance(count)))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut traffic = self.0.borrow_mut();
        let bytes = &bytes[..bytes.len().min(traffic.room.unwrap_or(usize::MAX))];
        if bytes.is_empty() {
            return Poll::Pending;
        }
        traffic.room = traffic.room.map(|room| room - bytes.len());
        traffic.written.extend(bytes);
        traffic.writes += 1;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[derive(Debug, PartialEq, Eq)]
struct PollCost {
    writes: usize,
    allocations: usize,
    woke_itself: bool,
}

struct Connection {
    serving: Pin<Box<dyn Future<Output = io::Result<()>>>>,
    traffic: Rc<RefCell<Traffic>>,
    streams: u32,
    /// Provides timers. It polls nothing.
    runtime: tokio::runtime::Runtime,
}

/// Encodes a SETTINGS frame that sets the initial stream window.
fn windows(size: u32) -> Vec<u8> {
    frame(4, 0, 0, &[&[0, 4], &size.to_be_bytes()[..]].concat())
}

impl Connection {
    fn with_windows(size: u32) -> Self {
        let traffic = Rc::default();
        let socket = Socket(Rc::clone(&traffic));
        let serving = Box::pin(async {
            let options = Options {
                varying: Some("grpc-timeout"),
                ..Options::default()
            };
            let stop = CancellationToken::new();
            http2::serve(socket, b"", TestService, &options, Trace::default(), stop).await
        });
        let mut connection = Self {
            serving,
            traffic,
            streams: 0,
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()
                .unwrap(),
        };
        connection.send(
            &[
                client_preface(),
                windows(size),
                frame(8, 0, 0, &[64, 0, 0, 0]),
            ]
            .concat(),
        );
        connection.poll_until_idle();
        connection
    }

    fn send(&self, bytes: &[u8]) {
        self.traffic.borrow_mut().unread.extend(bytes);
    }

    /// Sends the headers of a call and returns its stream ID.
    fn open(&mut self, headers: &[u8]) -> u32 {
        self.streams += 1;
        let stream = 2 * self.streams - 1;
        self.send(&frame(1, 4, stream, headers));
        stream
    }

    fn send_echo(&mut self) {
        let stream = self.open(ECHO);
        self.send(&frame(0, 1, stream, b"question"));
    }

    /// Returns the number of echo responses since the last call.
    fn take_responses(&self) -> usize {
        let written = &mut self.traffic.borrow_mut().written;
        let count = written
            .windows(8)
            .filter(|word| word == b"question")
            .count();
        written.clear();
        count
    }

    /// Lets the socket accept `bytes` more, and returns what was written.
    fn transmit(&mut self, bytes: usize) -> Vec<u8> {
        self.traffic.borrow_mut().room = Some(bytes);
        self.poll_until_idle();
        std::mem::take(&mut self.traffic.borrow_mut().written)
    }

    fn poll_once(&mut self) -> PollCost {
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(Arc::clone(&woken));
        let _entered = self.runtime.enter();
        ALLOCATIONS.set(0);
        let served = self.serving.as_mut().poll(&mut Context::from_waker(&waker));
        assert!(served.is_pending());
        PollCost {
            allocations: ALLOCATIONS.get(),
            writes: std::mem::take(&mut self.traffic.borrow_mut().writes),
            woke_itself: woken.0.load(Ordering::Relaxed),
        }
    }

    /// Polls until the connection is idle and returns the number of allocations.
    fn poll_until_idle(&mut self) -> usize {
        let cost = self.poll_once();
        cost.allocations
            + if cost.woke_itself {
                self.poll_until_idle()
            } else {
                0
            }
    }
}

#[test]
fn batched_calls_take_one_write_and_no_allocation_or_wake_up() {
    let mut connection = Connection::with_windows(1 << 20);
    let mut run_batch = || {
        (0..50).for_each(|_| connection.send_echo());
        let cost = connection.poll_once();
        assert_eq!(connection.take_responses(), 50);
        cost
    };
    // The first calls allocate the buffers that later calls reuse.
    (0..10).for_each(|_| _ = run_batch());
    let costs = [(); 20].map(|()| run_batch());
    let is_cheap = |cost: &PollCost| cost.writes == 1 && !cost.woke_itself;
    assert!(costs.iter().all(is_cheap), "{costs:?}");
    // The table of streams grows once more when removed entries have filled it. Its random hash
    // seed decides in which batch that happens.
    let allocations: usize = costs.iter().map(|cost| cost.allocations).sum();
    assert!(allocations <= 1, "{costs:?}");
}

#[test]
fn coalesces_tiny_unread_frames() {
    let mut connection = Connection::with_windows(0);
    let stream = connection.open(ENDLESS);
    connection.poll_until_idle();
    connection.send(&frame(0, 0, stream, b"x").repeat(60_000));
    let allocations = connection.poll_until_idle();
    assert!(allocations < 2000, "{allocations}");
}

#[test]
fn reads_resets_while_sending_long_responses() {
    let mut connection = Connection::with_windows(1 << 30);
    let streams: Vec<u32> = (0..300).map(|_| connection.open(ENDLESS)).collect();
    (0..10).for_each(|_| assert!(connection.poll_once().woke_itself));
    for stream in streams {
        connection.send(&frame(3, 0, stream, &[0, 0, 0, 8]));
    }
    assert!((0..10).any(|_| !connection.poll_once().woke_itself));
}

#[test]
fn yields_during_a_flood_of_control_frames() {
    let mut connection = Connection::with_windows(0);
    let flood = frame(8, 0, 0, &[0, 0, 0, 1]).repeat(100_000);
    connection.send(&flood);
    assert!(connection.poll_once().woke_itself);
    assert!(connection.traffic.borrow().unread.len() > flood.len() * 9 / 10);
}

#[test]
fn applies_only_the_last_window_setting_of_a_read() {
    let mut connection = Connection::with_windows(0);
    (0..1000).for_each(|_| connection.send_echo());
    connection.poll_until_idle();
    connection.send(&[windows(8), windows(0)].concat().repeat(100));
    assert!(
        !connection.poll_once().woke_itself,
        "no response may be woken"
    );
    assert_eq!(connection.take_responses(), 0);
    connection.send(&[windows(1), windows(8)].concat());
    connection.poll_until_idle();
    assert_eq!(connection.take_responses(), 1000);
}

/// Returns a connection whose socket is full, with 100 endless responses that have left their first
/// bytes behind.
fn congested() -> Connection {
    let mut connection = Connection::with_windows(1 << 30);
    (0..100).for_each(|_| _ = connection.open(ENDLESS));
    connection.transmit(8 << 20);
    connection
}

#[test]
fn small_response_overtakes_waiting_bulk_responses() {
    let mut connection = congested();
    connection.send_echo();
    connection.transmit(0);
    let written = connection.transmit(160 << 10);
    assert!(written.windows(8).any(|word| word == b"question"));
}

#[test]
fn small_responses_do_not_starve_bulk_responses() {
    let mut connection = congested();
    for _ in 0..500 {
        let stream = connection.open(ECHO);
        connection.send(&frame(0, 1, stream, &[1; 8192]));
    }
    connection.transmit(256 << 10);
    let written = connection.transmit(1 << 20);
    let share = |byte: u8| {
        written
            .chunks(64)
            .filter(|chunk| **chunk == [byte; 64])
            .count()
    };
    let small = share(1);
    let bulk = share(7);
    assert!(small > 2 * bulk && bulk > small / 10, "{small} {bulk}");
}

#[test]
fn response_that_declares_itself_bulk_waits_for_its_turn() {
    let mut connection = congested();
    let stream = connection.open(ECHO_BULK);
    connection.send(&frame(0, 1, stream, b"question"));
    connection.transmit(0);
    let has_echo = |written: Vec<u8>| written.windows(8).any(|word| word == b"question");
    assert!(!has_echo(connection.transmit(1 << 20)));
    assert!(has_echo(connection.transmit(8 << 20)));
}

#[test]
fn response_that_declares_itself_small_is_never_demoted() {
    let mut connection = congested();
    connection.open(ENDLESS_SMALL);
    connection.transmit(1 << 20);
    let written = connection.transmit(1 << 20);
    let small = written.chunks(64).filter(|chunk| **chunk == [1; 64]);
    assert!(64 * small.count() > written.len() / 2);
}
