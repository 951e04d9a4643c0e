//! What calls cost, counted on a connection that gets its turns by hand: writes, wake-ups, allocations, and how long others wait.

#![allow(missing_docs)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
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
use http2::{Body, Call, Content, Options, Service, Trace, Usual};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

mod wire;
use wire::{frame, greeting};

thread_local! {
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: everything is left to the system's allocator; the counter needs no memory and has no destructor.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: the caller promises what the system's allocator asks for.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: it came from the system's allocator, with this layout.
        unsafe { System.dealloc(memory, layout) }
    }
}

/// Headers of a POST, which is answered with what it sent,
const ECHO: &[u8] = b"\x83\x86\x84";
/// and of a GET, whose answer has no end and which nobody reads.
const ENDLESS: &[u8] = b"\x82\x86\x84";

struct Answer {
    request: Body,
    is_endless: bool,
}

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.is_endless {
            return Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(&[7; 4096])))));
        }
        let next = Pin::new(&mut self.request).poll_frame(cx);
        next.map(|next| next.map(|frame| Ok(frame.unwrap())))
    }
}

impl Content for Answer {
    fn usual_headers(&self) -> Usual {
        &[("content-type", "application/grpc")]
    }

    fn usual_trailers(&mut self) -> Option<Usual> {
        let is_over = !self.is_endless && http_body::Body::is_end_stream(&self.request);
        is_over.then_some(&[("grpc-status", "0")])
    }
}

struct Answers;

impl Service for Answers {
    type Body = Answer;
    type Answer = Ready<Response<Answer>>;
    type Head = bool;

    fn read(&mut self, headers: Request<()>) -> bool {
        headers.method() == "GET"
    }

    fn call(&mut self, call: Call<bool>) -> Self::Answer {
        ready(Response::new(Answer {
            request: call.body,
            is_endless: call.head,
        }))
    }
}

#[derive(Default)]
struct Traffic {
    unread: VecDeque<u8>,
    written: Vec<u8>,
    writes: usize,
}

/// Takes everything at once, and wakes nobody.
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
struct Turn {
    writes: usize,
    allocations: usize,
    wants_another: bool,
}

struct Connection {
    serving: Pin<Box<dyn Future<Output = io::Result<()>>>>,
    traffic: Rc<RefCell<Traffic>>,
    streams: u32,
}

/// Settings that give every stream this window.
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
            http2::serve(socket, b"", Answers, &options, Trace::default(), stop).await
        });
        let mut connection = Self {
            serving,
            traffic,
            streams: 0,
        };
        connection.send(&[greeting(), windows(size), frame(8, 0, 0, &[64, 0, 0, 0])].concat());
        connection.settle();
        connection
    }

    fn send(&self, bytes: &[u8]) {
        self.traffic.borrow_mut().unread.extend(bytes);
    }

    /// Sends the headers of a call; returns its stream.
    fn open(&mut self, headers: &[u8]) -> u32 {
        self.streams += 1;
        let stream = 2 * self.streams - 1;
        self.send(&frame(1, 4, stream, headers));
        stream
    }

    fn ask(&mut self) {
        let stream = self.open(ECHO);
        self.send(&frame(0, 1, stream, b"question"));
    }

    /// How many questions were answered since this was last asked.
    fn answers(&self) -> usize {
        let written = &mut self.traffic.borrow_mut().written;
        let count = written
            .windows(8)
            .filter(|word| word == b"question")
            .count();
        written.clear();
        count
    }

    fn turn(&mut self) -> Turn {
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(Arc::clone(&woken));
        ALLOCATIONS.set(0);
        let served = self.serving.as_mut().poll(&mut Context::from_waker(&waker));
        assert!(served.is_pending());
        Turn {
            allocations: ALLOCATIONS.get(),
            writes: std::mem::take(&mut self.traffic.borrow_mut().writes),
            wants_another: woken.0.load(Ordering::Relaxed),
        }
    }

    /// Gives turns until none is wanted; returns their allocations.
    fn settle(&mut self) -> usize {
        let turn = self.turn();
        turn.allocations + if turn.wants_another { self.settle() } else { 0 }
    }
}

#[test]
fn calls_that_come_together_take_one_write_and_no_allocation_or_wake_up() {
    let mut connection = Connection::with_windows(1 << 20);
    let mut round = || {
        (0..50).for_each(|_| connection.ask());
        let turn = connection.turn();
        assert_eq!(connection.answers(), 50);
        turn
    };
    // The first calls make room for those that follow.
    (0..10).for_each(|_| _ = round());
    let cheap = Turn {
        writes: 1,
        allocations: 0,
        wants_another: false,
    };
    assert_eq!(round(), cheap);
}

#[test]
fn bytes_that_come_one_by_one_and_are_not_read_are_kept_together() {
    let mut connection = Connection::with_windows(0);
    let stream = connection.open(ENDLESS);
    connection.settle();
    connection.send(&frame(0, 0, stream, b"x").repeat(100_000));
    let allocations = connection.settle();
    assert!(allocations < 2000, "{allocations}");
}

#[test]
fn a_client_is_heard_while_many_long_answers_flow() {
    let mut connection = Connection::with_windows(1 << 30);
    let streams: Vec<u32> = (0..300).map(|_| connection.open(ENDLESS)).collect();
    (0..10).for_each(|_| assert!(connection.turn().wants_another));
    for stream in streams {
        connection.send(&frame(3, 0, stream, &[0, 0, 0, 8]));
    }
    assert!((0..10).any(|_| !connection.turn().wants_another));
}

#[test]
fn others_have_their_turn_between_frames_that_ask_for_nothing() {
    let mut connection = Connection::with_windows(0);
    let flood = frame(8, 0, 0, &[0, 0, 0, 1]).repeat(100_000);
    connection.send(&flood);
    assert!(connection.turn().wants_another);
    assert!(connection.traffic.borrow().unread.len() > flood.len() * 9 / 10);
}

#[test]
fn of_windows_that_change_together_the_last_one_counts() {
    let mut connection = Connection::with_windows(0);
    (0..1000).for_each(|_| connection.ask());
    connection.settle();
    connection.send(&[windows(8), windows(0)].concat().repeat(100));
    assert!(!connection.turn().wants_another, "no answer is woken");
    assert_eq!(connection.answers(), 0);
    connection.send(&[windows(1), windows(8)].concat());
    connection.settle();
    assert_eq!(connection.answers(), 1000);
}
