//! Bodies of requests.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body::{Frame, SizeHint};

/// A piece that waits and is shorter than this takes the next one in: each costs memory that the windows do not count.
const SHORT: usize = 1024;

/// What a client sends with a request, as it arrives. What is not read keeps the client from sending more.
#[derive(Debug, Default)]
pub struct Body(Kind);

#[derive(Debug, Default)]
enum Kind {
    #[default]
    Empty,
    /// All of it came before the request was looked at, as with nearly every call.
    Whole(Bytes),
    Arriving(Reader),
}

/// The client took its request back, or the connection broke.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted;

impl std::fmt::Display for Aborted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the request was taken back")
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

    pub(crate) const fn arriving(inbox: Arc<Inbox>) -> Self {
        Self(Kind::Arriving(Reader(inbox)))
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
            Kind::Arriving(reader) => reader.0.poll(cx).map(|next| match next {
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
            Kind::Arriving(reader) => {
                let state = reader.0.lock();
                state.chunks.is_empty() && state.end == Some(End::Complete)
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Empty => SizeHint::with_exact(0),
            Kind::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Kind::Arriving(_) => SizeHint::default(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Complete,
    Aborted,
}

/// What stands between a connection and the reader of one of its requests. The windows of the protocol bound it.
#[derive(Debug)]
pub(crate) struct Inbox {
    state: Mutex<State>,
    /// Wakes the stream, so that its client may send more.
    stream: Waker,
    /// So many bytes have to be read before that is worth it.
    step: usize,
}

#[derive(Debug, Default)]
struct State {
    chunks: VecDeque<Vec<u8>>,
    end: Option<End>,
    reader: Option<Waker>,
    /// Bytes that were read since the connection last asked.
    read: usize,
    /// The reader is gone: what comes is thrown away.
    unread: bool,
}

impl Inbox {
    pub fn new(stream: Waker, step: usize) -> Self {
        Self {
            state: Mutex::default(),
            stream,
            step,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Each change is complete by itself.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// More has come.
    pub fn push(&self, bytes: &[u8]) {
        let mut state = self.lock();
        if state.unread {
            state.read += bytes.len();
            return;
        }
        match state.chunks.back_mut() {
            Some(last) if last.len() < SHORT => last.extend_from_slice(bytes),
            _ => state.chunks.push_back(bytes.to_vec()),
        }
        wake(state);
    }

    /// Nothing more will come.
    pub fn complete(&self) {
        self.end(End::Complete);
    }

    /// The request is taken back.
    pub fn abort(&self) {
        self.end(End::Aborted);
    }

    fn end(&self, end: End) {
        let mut state = self.lock();
        state.end.get_or_insert(end);
        wake(state);
    }

    /// Whether everything that came was read, and more is waited for.
    pub fn is_awaited(&self) -> bool {
        let state = self.lock();
        // Whatever comes takes the reader's waker.
        state.reader.is_some() && state.end.is_none()
    }

    /// How many bytes were read since the last call.
    pub fn take_read(&self) -> usize {
        std::mem::take(&mut self.lock().read)
    }

    fn poll(&self, cx: &Context<'_>) -> Poll<Option<Result<Bytes, Aborted>>> {
        let mut state = self.lock();
        if state.end == Some(End::Aborted) {
            return Poll::Ready(Some(Err(Aborted)));
        }
        let Some(bytes) = state.chunks.pop_front() else {
            if state.end.is_some() {
                return Poll::Ready(None);
            }
            match &mut state.reader {
                Some(reader) => reader.clone_from(cx.waker()),
                none => *none = Some(cx.waker().clone()),
            }
            return Poll::Pending;
        };
        let before = state.read;
        state.read += bytes.len();
        let worth_it = before < self.step && state.read >= self.step;
        drop(state);
        if worth_it {
            self.stream.wake_by_ref();
        }
        Poll::Ready(Some(Ok(bytes.into())))
    }
}

fn wake(mut state: MutexGuard<'_, State>) {
    let reader = state.reader.take();
    drop(state);
    if let Some(reader) = reader {
        reader.wake();
    }
}

/// The reading side; when it goes, what was not read counts as read.
#[derive(Debug)]
struct Reader(Arc<Inbox>);

impl Drop for Reader {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.unread = true;
        let left: usize = state.chunks.drain(..).map(|chunk| chunk.len()).sum();
        state.read += left;
        drop(state);
        if left > 0 {
            self.0.stream.wake_by_ref();
        }
    }
}
