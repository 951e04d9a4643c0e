//! Request bodies.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use primitives::{Mutex, MutexGuard};

use crate::intake::{Counters, Intake};

/// A queued chunk shorter than this absorbs the next one, because each chunk has memory overhead
/// that flow control does not count.
const COALESCE_BELOW_BYTES: usize = 1024;

/// A streaming request body. Unread data applies backpressure to the client.
#[derive(Debug, Default)]
pub struct Body(Kind);

#[derive(Debug, Default)]
enum Kind {
    #[default]
    Empty,
    /// The whole body arrived before the call started, as it does for nearly every call.
    Whole(Bytes),
    Streaming(Reader),
}

/// A body has ended early: the client reset the stream, the connection broke, or the response failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted;

impl std::fmt::Display for Aborted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the request was canceled")
    }
}

impl std::error::Error for Aborted {}

impl Body {
    pub(crate) fn whole(bytes: Bytes) -> Self {
        Self(if bytes.is_empty() {
            Kind::Empty
        } else {
            Kind::Whole(bytes)
        })
    }

    pub(crate) const fn streaming(inbox: Arc<Inbox>) -> Self {
        Self(Kind::Streaming(Reader(inbox)))
    }

    /// Lets the client send `bytes` beyond the stream's window, because the reader has room for them.
    pub fn expect(&self, bytes: usize) {
        if let Kind::Streaming(Reader(inbox)) = &self.0 {
            inbox.state.lock().expected = bytes;
            inbox.stream.wake_by_ref();
        }
    }

    /// Sets whether the reader has yet to act on any part of the request. If such a call is shed,
    /// the client is told that it may repeat it.
    pub fn set_unprocessed(&self, is_unprocessed: bool) {
        if let Kind::Streaming(Reader(inbox)) = &self.0 {
            inbox.state.lock().is_unprocessed = is_unprocessed;
        }
    }

    /// Returns what the connection has received.
    pub fn intake(&self) -> Intake {
        match &self.0 {
            Kind::Streaming(Reader(inbox)) => inbox.connection.load(),
            Kind::Empty | Kind::Whole(_) => Intake::default(),
        }
    }

    /// Pings the client. If it runs, [`Intake::reads`] grows within a round trip.
    pub fn probe(&self) {
        if let Kind::Streaming(Reader(inbox)) = &self.0 {
            inbox.state.lock().wants_probe = true;
            inbox.stream.wake_by_ref();
        }
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Aborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Aborted>>> {
        match &mut self.0 {
            Kind::Empty => Poll::Ready(None),
            Kind::Whole(bytes) => {
                let bytes = std::mem::take(bytes);
                self.0 = Kind::Empty;
                Poll::Ready(Some(Ok(Frame::data(bytes))))
            }
            Kind::Streaming(reader) => reader.0.poll(cx).map(|next| match next {
                Some(Ok(bytes)) => Some(Ok(Frame::data(bytes))),
                Some(Err(error)) => Some(Err(error)),
                None => None,
            }),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Empty => true,
            Kind::Whole(_) => false,
            Kind::Streaming(reader) => {
                let state = reader.0.state.lock();
                state.chunks.is_empty() && state.end == Some(End::Complete)
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Empty => SizeHint::with_exact(0),
            Kind::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Kind::Streaming(_) => SizeHint::default(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Complete,
    Aborted,
}

/// The buffer between a connection and the reader of one request. Flow control bounds its size.
#[derive(Debug)]
pub(crate) struct Inbox {
    state: Mutex<State>,
    /// Wakes the stream so that it can send a window update.
    stream: Waker,
    /// Number of consumed bytes at which the stream is woken.
    wake_threshold: usize,
    connection: Arc<Counters>,
}

/// The bytes that a reader has consumed, those that it newly [expects](Body::expect), and whether it
/// has asked for a [probe](Body::probe).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    pub consumed: usize,
    pub expected: usize,
    pub wants_probe: bool,
}

#[derive(Debug, Default)]
struct State {
    chunks: VecDeque<Vec<u8>>,
    end: Option<End>,
    reader: Option<Waker>,
    /// Bytes consumed since the last call to [`Inbox::take_progress`].
    read: usize,
    /// The length of the chunk that the reader took last. It counts as consumed only when the reader
    /// asks for more, so that a reader that waits for memory opens no window.
    in_hand: usize,
    /// See [`Body::expect`].
    expected: usize,
    wants_probe: bool,
    is_unprocessed: bool,
    /// Whether the reader was dropped, in which case incoming data is discarded.
    reader_dropped: bool,
}

impl Inbox {
    pub fn new(stream: Waker, wake_threshold: usize, connection: Arc<Counters>) -> Self {
        Self {
            state: Mutex::default(),
            stream,
            wake_threshold,
            connection,
        }
    }

    /// Appends received data.
    pub fn push(&self, bytes: &[u8]) {
        let mut state = self.state.lock();
        if state.reader_dropped {
            state.read += bytes.len();
            return;
        }
        match state.chunks.back_mut() {
            Some(last) if last.len() < COALESCE_BELOW_BYTES => last.extend_from_slice(bytes),
            _ => state.chunks.push_back(bytes.to_vec()),
        }
        wake(state);
    }

    /// Marks the request as complete.
    pub fn complete(&self) {
        self.end(End::Complete);
    }

    /// Marks the request as canceled.
    pub fn abort(&self) {
        self.end(End::Aborted);
    }

    fn end(&self, end: End) {
        let mut state = self.state.lock();
        state.end.get_or_insert(end);
        wake(state);
    }

    /// Returns whether the reader has consumed all data and is waiting for more.
    pub fn is_awaited(&self) -> bool {
        let state = self.state.lock();
        // New data always takes the reader's waker, so a stored waker implies an empty queue.
        state.reader.is_some() && state.end.is_none()
    }

    /// Returns whether data waits for the reader.
    pub fn has_queued(&self) -> bool {
        !self.state.lock().chunks.is_empty()
    }

    /// See [`Body::set_unprocessed`].
    pub fn is_unprocessed(&self) -> bool {
        self.state.lock().is_unprocessed
    }

    /// Returns what the reader has done since the last call.
    pub fn take_progress(&self) -> Progress {
        let mut state = self.state.lock();
        Progress {
            consumed: std::mem::take(&mut state.read),
            expected: std::mem::take(&mut state.expected),
            wants_probe: std::mem::take(&mut state.wants_probe),
        }
    }

    fn poll(&self, cx: &Context<'_>) -> Poll<Option<Result<Bytes, Aborted>>> {
        let mut state = self.state.lock();
        if state.end == Some(End::Aborted) {
            return Poll::Ready(Some(Err(Aborted)));
        }
        let before = state.read;
        state.read += std::mem::take(&mut state.in_hand);
        // A throttled stream may have no window left long before the threshold.
        let should_wake = (before < self.wake_threshold && state.read >= self.wake_threshold)
            || (state.read > before && self.connection.is_throttled.load(Relaxed));
        let next = match state.chunks.pop_front() {
            Some(bytes) => {
                state.in_hand = bytes.len();
                Poll::Ready(Some(Ok(bytes.into())))
            }
            None if state.end.is_some() => Poll::Ready(None),
            None => {
                match &mut state.reader {
                    Some(reader) => reader.clone_from(cx.waker()),
                    none => *none = Some(cx.waker().clone()),
                }
                Poll::Pending
            }
        };
        drop(state);
        if should_wake {
            self.stream.wake_by_ref();
        }
        next
    }
}

fn wake(mut state: MutexGuard<'_, State>) {
    let reader = state.reader.take();
    drop(state);
    if let Some(reader) = reader {
        reader.wake();
    }
}

/// The reading half. Dropping it counts all unread bytes as consumed.
#[derive(Debug)]
struct Reader(Arc<Inbox>);

impl Drop for Reader {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.reader_dropped = true;
        let queued: usize = state.chunks.drain(..).map(|chunk| chunk.len()).sum();
        let discarded = queued + std::mem::take(&mut state.in_hand);
        state.read += discarded;
        drop(state);
        if discarded > 0 {
            self.0.stream.wake_by_ref();
        }
    }
}
