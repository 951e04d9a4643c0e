//! Response bodies.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use http2::{Aborted, Class, ReceivedData};
use tonic::{Code, Status};

use super::chunks::Chunks;
use super::outbox::{Outbox, OutboxReceiver, new_outbox};
use super::wake_gated::WakeGated;

/// The body and trailers of a gRPC or plain HTTP response.
#[derive(Debug, Default)]
pub struct ResponseBody(Kind);

#[derive(Debug, Default)]
enum Kind {
    #[default]
    Done,
    /// Plain HTTP: bytes without trailers.
    Text(Bytes),
    /// One encoded message, then OK trailers.
    Message(Bytes),
    /// One large message that is encoded in chunks, then trailers.
    Chunks(Chunks),
    /// The messages that the stream's work sends, then trailers with its result.
    Stream(Box<Stream>),
    /// The messages of a [`Prelude`], then the body that it turns into.
    Prelude(Box<dyn Prelude>),
    /// The messages of a [`Feed`], then trailers with the stream's result.
    FeedStream(Box<FeedStream>),
    /// Plain HTTP: bytes that are produced while they are sent, without trailers.
    TextStream(TextStream),
    /// Only the OK trailers remain.
    Ok,
    /// Like `Done`, for a call that the client may repeat. HTTP/2 resets it with `REFUSED_STREAM`.
    Refused,
}

impl ResponseBody {
    /// Creates a plain HTTP body.
    pub fn text(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self(if bytes.is_empty() {
            Kind::Done
        } else {
            Kind::Text(bytes)
        })
    }

    /// Creates a body of one framed message; see [`super::frame::encode`].
    pub(crate) fn message(encoded: Bytes) -> Self {
        Self(Kind::Message(encoded))
    }

    /// Creates the body of a successful stream without further messages.
    pub(super) const fn ok() -> Self {
        Self(Kind::Ok)
    }

    /// Creates a body that starts with a prelude.
    pub(super) fn with_prelude(prelude: Box<dyn Prelude>) -> Self {
        Self(Kind::Prelude(prelude))
    }

    /// Creates the body of a call that was shed before it ran.
    pub(super) const fn refused() -> Self {
        Self(Kind::Refused)
    }

    /// Creates a body of one large message.
    pub(crate) fn chunks(chunks: Chunks) -> Self {
        Self(Kind::Chunks(chunks))
    }

    /// Creates a body that streams the messages that `work` sends.
    pub(super) fn stream<W>(work: impl FnOnce(Outbox) -> W) -> Self
    where
        W: Future<Output = Result<(), Status>> + Send + 'static,
    {
        Self(Kind::Stream(Box::new(Stream::new(work))))
    }

    /// Creates a body that streams the messages of `feed` until `work` completes.
    pub(super) fn from_feed(work: Work, feed: Box<dyn Feed>) -> Self {
        Self(Kind::FeedStream(Box::new(FeedStream {
            work: WakeGated::new(work),
            feed,
        })))
    }

    /// Returns a copy of the chunks that complete the current message, if the body can encode them twice.
    pub(crate) fn preview(&self) -> Option<Preview> {
        match &self.0 {
            Kind::FeedStream(stream) => stream.feed.preview(),
            _ => None,
        }
    }

    /// Adds a fast path that responds to requests without polling the stream's work.
    pub(super) fn with_inline_responder(mut self, responder: Box<dyn InlineResponder>) -> Self {
        if let Kind::Stream(stream) = &mut self.0 {
            stream.responder = Some(responder);
        }
        self
    }

    /// Keeps the work of a stream of tiny messages running while the transport cannot send them.
    /// Leases must not expire because their connection is congested.
    pub(super) fn running_ahead(mut self) -> Self {
        if let Kind::Stream(stream) = &mut self.0 {
            stream.receiver.extend();
            stream.runs_ahead = true;
        }
        self
    }

    /// Creates a plain HTTP body of unknown length. An error aborts the transfer, so that the client
    /// does not take the bytes for the whole response.
    pub(crate) fn text_stream(pieces: BoxStream<'static, Result<Piece, Aborted>>) -> Self {
        Self(Kind::TextStream(TextStream { pieces, rest: 0 }))
    }

    /// Converts a stream's poll result into a frame, and restores `stream` unless it has finished.
    fn stream_frame(
        &mut self,
        next: Poll<Result<Bytes, Status>>,
        stream: Kind,
    ) -> Poll<Option<Result<Frame<Bytes>, Aborted>>> {
        let frame = match next {
            Poll::Ready(Ok(bytes)) => Frame::data(bytes),
            Poll::Ready(Err(status)) => {
                self.0 = Kind::Done;
                return Poll::Ready(Some(Ok(Frame::trailers(trailers(&status)))));
            }
            Poll::Pending => {
                self.0 = stream;
                return Poll::Pending;
            }
        };
        self.0 = stream;
        Poll::Ready(Some(Ok(frame)))
    }
}

/// A part of a plain HTTP body.
#[derive(Debug)]
pub(crate) struct Piece {
    pub text: Bytes,
    /// See [`http2::Content::rest_of_message`].
    pub rest: usize,
}

struct TextStream {
    pieces: BoxStream<'static, Result<Piece, Aborted>>,
    /// The [`Piece::rest`] of the last piece.
    rest: usize,
}

impl std::fmt::Debug for TextStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TextStream").finish_non_exhaustive()
    }
}

/// The chunks that a body will return next; see [`ResponseBody::preview`].
pub(crate) type Preview = BoxStream<'static, Result<Bytes, Status>>;

/// A fast path that responds to a stream's requests while the stream's work is idle.
pub(super) trait InlineResponder: Send {
    /// Appends the response to the first request to `out`, if it fits into `room` bytes. Returns the
    /// number of request bytes consumed, or 0 to leave all requests to the stream's work.
    fn respond(&mut self, received: ReceivedData<'_>, room: usize, out: &mut Vec<u8>) -> usize;
}

/// The first part of a stream, which is cheaper to set up than the rest.
pub(super) trait Prelude: Send {
    /// Polls for the prelude's only message, and then for its end.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<PreludeStep>;

    /// Polls for the end of a prelude whose message has been taken.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()>;

    /// Returns the body for the rest of the stream.
    fn into_rest(self: Box<Self>) -> ResponseBody;
}

impl std::fmt::Debug for dyn Prelude {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Prelude").finish_non_exhaustive()
    }
}

/// The result of [`Prelude::poll_step`].
pub(super) enum PreludeStep {
    Message(Bytes),
    End,
}

/// A source of stream messages that bypasses the stream's work and its outbox.
pub(super) trait Feed: Send {
    /// Polls for the next encoded message, or for the stream's final status.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Status>>;

    /// Returns whether the feed has no further message until it wakes the waker of the last poll.
    fn is_idle(&self) -> bool;

    /// Returns whether the last result was a part of a message that is not complete yet.
    fn is_in_message(&self) -> bool;

    /// Returns a copy of the chunks that complete the current message, if there are any.
    fn preview(&self) -> Option<Preview>;
}

/// A stream whose messages come from a [`Feed`].
struct FeedStream {
    work: WakeGated<Work>,
    feed: Box<dyn Feed>,
}

impl std::fmt::Debug for FeedStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fed").finish_non_exhaustive()
    }
}

impl FeedStream {
    /// Polls for the next message, or for the stream's final status.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        // Poll the work first: a client that cancels the stream wants no further messages. A status
        // in the middle of a message would reach the client as a protocol error.
        if !self.feed.is_in_message()
            && let Poll::Ready(result) = Pin::new(&mut self.work).poll(cx)
        {
            return Poll::Ready(Err(result.err().unwrap_or_else(|| Status::ok(""))));
        }
        self.feed.poll_next(cx)
    }
}

/// The future that implements a streaming method. Its result is the stream's final status.
pub(super) type Work = Pin<Box<dyn Future<Output = Result<(), Status>> + Send>>;

/// A stream of messages. Its work has no task of its own and runs when the transport polls for
/// data, so a slow client applies backpressure and a disconnect cancels the work.
struct Stream {
    work: Option<Work>,
    receiver: OutboxReceiver,
    final_status: Status,
    /// Whether the work is pending and all of its messages have been taken.
    idle: bool,
    /// See [`ResponseBody::running_ahead`].
    runs_ahead: bool,
    responder: Option<Box<dyn InlineResponder>>,
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream")
            .field("working", &self.work.is_some())
            .finish_non_exhaustive()
    }
}

impl Stream {
    fn new<W>(work: impl FnOnce(Outbox) -> W) -> Self
    where
        W: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (outbox, receiver) = new_outbox();
        Self {
            work: Some(Box::pin(work(outbox))),
            receiver,
            final_status: Status::ok(""),
            idle: false,
            runs_ahead: false,
            responder: None,
        }
    }

    /// Polls for the next message, or for the stream's final status.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        self.idle = false;
        let mut paused = false;
        loop {
            let was_blocked = paused && self.receiver.is_blocking_work();
            if let Some(message) = self.receiver.take() {
                self.idle = paused && !was_blocked && self.receiver.is_empty();
                return Poll::Ready(Ok(message));
            }
            if self.work.is_none() {
                return Poll::Ready(Err(self.final_status.clone()));
            }
            match self.poll_work(cx) {
                Poll::Ready(()) => {}
                // The work may have sent a message before it returned `Pending`.
                Poll::Pending if self.receiver.is_empty() => return Poll::Pending,
                Poll::Pending => paused = true,
            }
        }
    }

    /// Polls the work, unless it has finished.
    fn poll_work(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(work) = &mut self.work {
            let result = ready!(work.as_mut().poll(cx));
            self.final_status = result.err().unwrap_or_else(|| Status::ok(""));
            self.work = None;
        }
        Poll::Ready(())
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Aborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Aborted>>> {
        let (frame, next) = match std::mem::take(&mut self.0) {
            Kind::Done | Kind::Refused => return Poll::Ready(None),
            Kind::Text(bytes) => (Frame::data(bytes), Kind::Done),
            Kind::Message(bytes) => (Frame::data(bytes), Kind::Ok),
            Kind::Chunks(mut chunks) => {
                let next = chunks.poll_next(cx);
                if let Poll::Ready(Err(status)) = &next
                    && chunks.resets_on(status.code())
                {
                    self.0 = Kind::Refused;
                    return Poll::Ready(Some(Ok(Frame::trailers(trailers(status)))));
                }
                return self.stream_frame(next, Kind::Chunks(chunks));
            }
            Kind::Stream(mut stream) => {
                let next = stream.poll_next(cx);
                return self.stream_frame(next, Kind::Stream(stream));
            }
            Kind::Prelude(mut prelude) => match prelude.poll_step(cx) {
                Poll::Ready(PreludeStep::Message(bytes)) => {
                    (Frame::data(bytes), Kind::Prelude(prelude))
                }
                Poll::Ready(PreludeStep::End) => {
                    *self = prelude.into_rest();
                    return self.poll_frame(cx);
                }
                Poll::Pending => {
                    self.0 = Kind::Prelude(prelude);
                    return Poll::Pending;
                }
            },
            Kind::FeedStream(mut stream) => {
                let next = stream.poll_next(cx);
                return self.stream_frame(next, Kind::FeedStream(stream));
            }
            Kind::TextStream(mut stream) => match stream.pieces.poll_next_unpin(cx)? {
                Poll::Ready(Some(Piece { text, rest })) => {
                    stream.rest = rest;
                    (Frame::data(text), Kind::TextStream(stream))
                }
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => {
                    self.0 = Kind::TextStream(stream);
                    return Poll::Pending;
                }
            },
            Kind::Ok => (Frame::trailers(trailers(&Status::ok(""))), Kind::Done),
        };
        self.0 = next;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.0, Kind::Done | Kind::Refused)
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Done => SizeHint::with_exact(0),
            Kind::Text(bytes) => SizeHint::with_exact(bytes.len() as u64),
            _ => SizeHint::default(),
        }
    }
}

/// Headers of every gRPC response.
const GRPC_HEADERS: http2::StaticHeaders = &[("content-type", "application/grpc")];
/// Trailers of a successful call.
const OK_TRAILERS: http2::StaticHeaders = &[("grpc-status", "0"), ("grpc-message", "")];
/// Trailers of a call whose client has stopped reading. Clients resume watches after this code.
const STALL_TRAILERS: http2::StaticHeaders = &[
    ("grpc-status", "14"),
    (
        "grpc-message",
        "etcdserver: response stalled while the member is short of memory",
    ),
];

impl http2::Content for ResponseBody {
    fn stall_trailers(&self) -> Option<http2::StaticHeaders> {
        (!self.static_headers().is_empty()).then_some(STALL_TRAILERS)
    }

    fn static_headers(&self) -> http2::StaticHeaders {
        match self.0 {
            // A Trailers-Only or plain HTTP response sets all its headers itself.
            Kind::Done | Kind::Refused | Kind::Text(_) | Kind::TextStream(_) => &[],
            Kind::Message(_)
            | Kind::Chunks(_)
            | Kind::Stream(_)
            | Kind::Prelude(_)
            | Kind::FeedStream(_)
            | Kind::Ok => GRPC_HEADERS,
        }
    }

    /// As in etcd, a stream sends its headers with its first message or its status.
    fn delays_headers(&self) -> bool {
        matches!(self.0, Kind::Stream(_) | Kind::FeedStream(_))
    }

    fn rest_of_message(&self) -> usize {
        match &self.0 {
            Kind::TextStream(stream) => stream.rest,
            _ => 0,
        }
    }

    fn take_static_trailers(&mut self) -> Option<http2::StaticHeaders> {
        matches!(self.0, Kind::Ok).then(|| {
            self.0 = Kind::Done;
            OK_TRAILERS
        })
    }

    fn has_backlog(&self) -> bool {
        matches!(&self.0, Kind::Chunks(chunks) if chunks.has_backlog())
    }

    fn is_refused(&self) -> bool {
        match &self.0 {
            Kind::Chunks(chunks) => chunks.resets_on(Code::Unavailable),
            kind => matches!(kind, Kind::Refused),
        }
    }

    fn is_idle(&self) -> bool {
        match &self.0 {
            Kind::Stream(stream) => stream.idle,
            Kind::FeedStream(stream) => stream.feed.is_idle(),
            _ => false,
        }
    }

    fn class(&self) -> Option<Class> {
        match &self.0 {
            // A list pauses after every chunk, and its chunks may be small.
            Kind::Chunks(_) => Some(Class::Bulk),
            // A busy keep-alive stream may never pause.
            Kind::Stream(stream) if stream.runs_ahead => Some(Class::Small),
            _ => None,
        }
    }

    fn poll_ahead(&mut self, cx: &mut Context<'_>) {
        if let Kind::Prelude(prelude) = &mut self.0
            && prelude.poll_end(cx).is_ready()
            && let Kind::Prelude(prelude) = std::mem::take(&mut self.0)
        {
            *self = prelude.into_rest();
        }
        if let Kind::Stream(stream) = &mut self.0
            && stream.runs_ahead
        {
            // The next poll for a frame finds the result.
            let _ = stream.poll_work(cx);
        }
    }

    fn respond_inline(
        &mut self,
        received: ReceivedData<'_>,
        room: usize,
        out: &mut Vec<u8>,
    ) -> usize {
        match &mut self.0 {
            Kind::Stream(stream) if stream.work.is_some() && stream.receiver.is_empty() => stream
                .responder
                .as_mut()
                .map_or(0, |responder| responder.respond(received, room, out)),
            _ => 0,
        }
    }
}

fn trailers(status: &Status) -> HeaderMap {
    let mut map = HeaderMap::with_capacity(2);
    super::status::write(status, &mut map);
    map
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http_body_util::BodyExt;

    use super::*;

    #[test]
    fn lists_are_bulk_and_keep_alive_responses_are_small() {
        use http2::Content as _;
        let list =
            ResponseBody::chunks(Chunks::from_stream(Box::pin(futures_util::stream::empty())));
        assert_eq!(list.class(), Some(Class::Bulk));
        let stream = ResponseBody::stream(|_| std::future::pending());
        assert_eq!(stream.class(), None);
        assert_eq!(stream.running_ahead().class(), Some(Class::Small));
    }

    /// The body must not spin within one poll when the task's cooperative budget is exhausted while
    /// messages are queued.
    #[test]
    fn busy_stream_does_not_hang_the_runtime() {
        const MESSAGES: usize = 10_000;
        let (done, finished) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .build()
                .unwrap();
            let frames = runtime.block_on(async {
                let body = ResponseBody::stream(|out| async move {
                    for _ in 0..MESSAGES {
                        out.send(Bytes::from_static(b"message")).await;
                    }
                    Ok(())
                });
                tokio::spawn(async move {
                    let mut body = std::pin::pin!(body);
                    let mut frames = 0;
                    while body.frame().await.is_some() {
                        frames += 1;
                    }
                    frames
                })
                .await
                .unwrap()
            });
            done.send(frames).unwrap();
        });
        let frames = finished
            .recv_timeout(Duration::from_mins(1))
            .expect("the stream hangs");
        assert_eq!(frames, MESSAGES + 1); // plus the trailers
    }
}
