//! Tests of responses that the waking thread sends in place of the connection's own thread.

#![allow(missing_docs)]

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{Request, Response};
use http_body::Frame;
use http2::{Call, Content, Options, Service, Trace};
use threads::{InlineTask, poll_inline};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_util::sync::CancellationToken;

mod wire;

/// A response body whose chunks the test supplies.
struct Feed(UnboundedReceiver<Bytes>);

impl http_body::Body for Feed {
    type Data = Bytes;
    type Error = http2::Aborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, http2::Aborted>>> {
        let next = self.0.poll_recv(cx);
        next.map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}

impl Content for Feed {}

/// Passes the feed of each call to the test. Only `POST` calls may run inline.
struct Feeds(Sender<UnboundedSender<Bytes>>);

impl Service for Feeds {
    type Body = Feed;
    type ResponseFuture = std::future::Ready<Response<Feed>>;
    type Head = bool;

    fn read(&mut self, headers: Request<()>) -> bool {
        headers.method() == http::Method::POST
    }

    fn may_run_inline(head: &bool) -> bool {
        *head
    }

    fn call(&mut self, _: Call<bool>) -> Self::ResponseFuture {
        let (sender, chunks) = unbounded_channel();
        self.0.send(sender).unwrap();
        std::future::ready(Response::new(Feed(chunks)))
    }
}

/// A connection whose own thread runs only when the test says so.
struct Connection {
    requests: DuplexStream,
    responses: Option<DuplexStream>,
    task: Pin<Box<dyn Future<Output = io::Result<()>>>>,
    is_woken: Arc<Flag>,
    feeds: Receiver<UnboundedSender<Bytes>>,
}

#[derive(Default)]
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

impl Connection {
    /// Opens a connection whose socket buffers `capacity` bytes.
    fn open(capacity: usize) -> Self {
        let (requests, input) = tokio::io::duplex(capacity);
        let (responses, output) = tokio::io::duplex(capacity);
        let server = tokio::io::join(input, output);
        let (sender, feeds) = channel();
        let task = Box::pin(InlineTask::new(async move {
            let options = Options::default();
            let stop = CancellationToken::new();
            http2::serve(server, b"", Feeds(sender), &options, Trace::default(), stop).await
        }));
        let mut connection = Self {
            requests,
            responses: Some(responses),
            task,
            is_woken: Arc::default(),
            feeds,
        };
        assert!(connection.poll_own_thread().is_pending());
        connection.send(&wire::client_preface());
        connection
    }

    fn poll_own_thread(&mut self) -> Poll<io::Result<()>> {
        let waker = Waker::from(Arc::clone(&self.is_woken));
        self.task.as_mut().poll(&mut Context::from_waker(&waker))
    }

    fn take_wakeup(&self) -> bool {
        self.is_woken.0.swap(false, Ordering::SeqCst)
    }

    /// Runs the connection's own thread for as long as it is woken. Returns what the client
    /// receives.
    fn settle(&mut self) -> Vec<u8> {
        let mut received = self.received();
        while self.take_wakeup() {
            assert!(self.poll_own_thread().is_pending());
            received.extend(self.received());
        }
        received
    }

    fn send(&mut self, bytes: &[u8]) {
        let write = self.requests.write_all(bytes);
        write.now_or_never().unwrap().unwrap();
        self.settle();
    }

    fn received(&mut self) -> Vec<u8> {
        let client = self.responses.as_mut().unwrap();
        let mut bytes = Vec::new();
        while client.read_buf(&mut bytes).now_or_never().is_some() {}
        bytes
    }

    fn call(&mut self, stream: u32, may_run_inline: bool) -> UnboundedSender<Bytes> {
        let method = if may_run_inline { 0x83 } else { 0x82 };
        self.send(&wire::frame(
            1,
            5,
            stream,
            &[method, 0x86, 0x84, 1, 1, b'a'],
        ));
        self.feeds.try_recv().unwrap()
    }
}

/// Runs a test with access to timers. The runtime polls nothing.
fn with_runtime(test: impl FnOnce()) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().unwrap();
    let _entered = runtime.enter();
    test();
}

#[test]
fn waking_thread_sends_the_response() {
    with_runtime(|| {
        let mut connection = Connection::open(1 << 16);
        let feed = connection.call(1, true);
        poll_inline(|| feed.send("event".into()).unwrap());
        assert_eq!(connection.received(), wire::frame(0, 0, 1, b"event"));
        assert!(!connection.take_wakeup());
    });
}

#[test]
fn other_calls_and_other_wakeups_wait_for_the_own_thread() {
    with_runtime(|| {
        let mut connection = Connection::open(1 << 16);
        let inline = connection.call(1, true);
        let other = connection.call(3, false);
        inline.send("plain".into()).unwrap();
        assert_eq!(connection.received(), b"");
        assert_eq!(connection.settle(), wire::frame(0, 0, 1, b"plain"));

        for feeds in [[&inline, &other], [&other, &inline]] {
            poll_inline(|| feeds.map(|feed| feed.send("mixed".into()).unwrap()));
            assert_eq!(connection.received(), b"");
            assert_eq!(
                connection.settle().len(),
                2 * wire::frame(0, 0, 1, b"mixed").len()
            );
        }
    });
}

#[test]
fn own_thread_sends_what_the_socket_did_not_accept() {
    with_runtime(|| {
        let mut connection = Connection::open(1000);
        let feed = connection.call(1, true);
        for byte in [1, 2] {
            poll_inline(|| feed.send(vec![byte; 5000].into()).unwrap());
        }
        let expected = [1, 2].map(|byte| wire::frame(0, 0, 1, &[byte; 5000]));
        assert_eq!(connection.settle(), expected.concat());
    });
}

#[test]
fn own_thread_closes_the_connection_after_a_failed_inline_write() {
    with_runtime(|| {
        let mut connection = Connection::open(1 << 16);
        let feed = connection.call(1, true);
        connection.responses = None;
        assert!(!connection.take_wakeup());
        poll_inline(|| feed.send("event".into()).unwrap());
        assert!(connection.take_wakeup() && !feed.is_closed());
        assert!(matches!(connection.poll_own_thread(), Poll::Ready(Err(_))));
        assert!(feed.is_closed());
    });
}
