//! Transcoding of JSON request bodies to framed gRPC messages.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use ::json_gateway::{DecodeError, MessageId, Schema, SplitError, Splitter};
use bytes::{Bytes, BytesMut};
use futures_channel::mpsc;
use futures_util::{Stream, StreamExt as _};
use http_body::Body;
use net::Incoming;
use tonic::{Code, Status};

use super::super::drain::drain;
use crate::grpc::{FRAME_HEADER, SMALL_BYTES, Upload, put_header};
use crate::offload::{self, Job};

/// Maximum size of a JSON value, as a multiple of the maximum message size. Base64 adds a third,
/// and whitespace and escapes add more.
const MAX_JSON_EXPANSION: usize = 4;
/// Longer values are transcoded on the `offload` threads.
const MAX_INLINE_BYTES: usize = 32 * 1024;
/// Bytes of input that are scanned before the thread's other clients run.
const YIELD_BYTES: usize = 64 * 1024;

/// The source of a request's JSON.
#[derive(Debug)]
pub(super) enum RequestBody {
    /// An HTTP request body, and its declared length.
    Http(Incoming, Option<usize>),
    /// The messages of a WebSocket.
    Socket(mpsc::Receiver<Bytes>),
}

impl RequestBody {
    /// Discards the rest of an HTTP body. Does nothing for a WebSocket.
    pub async fn drain(&mut self) {
        if let Self::Http(body, _) = self {
            drain(body).await;
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let body = match self {
            Self::Http(body, _) => body,
            Self::Socket(receiver) => return receiver.poll_next_unpin(cx).map(|data| data.map(Ok)),
        };
        loop {
            match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                None => return Poll::Ready(None),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Poll::Ready(Some(Ok(data)));
                    }
                }
                Some(Err(error)) => {
                    tracing::debug!(%error, "a request ended early");
                    return Poll::Ready(Some(Err(Status::new(
                        Code::Cancelled,
                        "context canceled",
                    ))));
                }
            }
        }
    }
}

/// A complete value that is too long to be transcoded on a frontend thread.
#[derive(Debug)]
enum LongValue {
    AwaitsMemory(Vec<u8>),
    Offloaded(Job<Result<Bytes, DecodeError>>),
}

/// Converts JSON values into framed messages as they arrive.
///
/// At most one incomplete value is buffered. As in etcd, invalid input closes the stream as if the
/// client had closed it, but is an error if it precedes the first message.
#[derive(Debug)]
pub(super) struct JsonFrames {
    body: RequestBody,
    schema: Arc<Schema>,
    message: MessageId,
    splitter: Splitter,
    /// The memory of the current value. All JSON requests count as one client, because each has a
    /// connection of its own, and together they must leave room for gRPC.
    upload: Upload,
    client: Option<SocketAddr>,
    long_value: Option<Box<LongValue>>,
    /// Bytes received but not yet scanned.
    rest: Bytes,
    /// Whether a message has been produced.
    started: bool,
    finished: bool,
    max: usize,
}

impl JsonFrames {
    /// Creates a stream of messages of at most `max` bytes.
    pub fn new(
        body: RequestBody,
        schema: Arc<Schema>,
        message: MessageId,
        max: usize,
        client: Option<SocketAddr>,
    ) -> Self {
        Self {
            body,
            schema,
            message,
            splitter: Splitter::new(max * MAX_JSON_EXPANSION),
            upload: Upload::default(),
            client,
            long_value: None,
            rest: Bytes::new(),
            started: false,
            finished: false,
            max,
        }
    }

    /// Returns the request of a call that takes a single message: the first value, or an empty
    /// message if there is none. Any further input is discarded. The call takes over the memory.
    pub async fn single(mut self) -> Result<(Bytes, Upload), Status> {
        let first = poll_fn(|cx| self.poll_value(cx)).await;
        if matches!(first, Some(Err(_))) {
            self.splitter = Splitter::new(0);
            self.upload.release();
        }
        self.body.drain().await;
        Ok((first.unwrap_or_else(|| Ok(framed(&[])))?, self.upload))
    }

    /// Polls for the next message.
    fn poll_value(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if let Some(value) = self.long_value.take() {
            return self.poll_long_value(cx, *value);
        }
        let mut scanned = 0;
        while !self.finished {
            if scanned >= YIELD_BYTES {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            scanned += self.rest.len();
            match self.take() {
                Ok(Some(value)) => return self.poll_encode(cx, value),
                Ok(None) => {}
                Err(error) => return Poll::Ready(self.reject(&error)),
            }
            let next = ready!(self.poll_input(cx));
            self.finished = !matches!(next, Some(Ok(_)));
            match next {
                Some(Ok(data)) => self.rest = data,
                Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                None => match self.splitter.end() {
                    Ok(None) => {}
                    Ok(Some(value)) => return self.poll_encode(cx, value),
                    Err(error) => return Poll::Ready(self.reject(&error)),
                },
            }
        }
        Poll::Ready(None)
    }

    /// Polls for more input. A value that has grown large first waits for memory.
    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let buffered = self.splitter.buffered_bytes();
        if buffered > SMALL_BYTES {
            let limit = self.max * MAX_JSON_EXPANSION;
            let needed = match &self.body {
                RequestBody::Http(_, Some(length)) => limit.min(*length),
                _ => limit,
            };
            if ready!(self.upload.poll_room(cx, needed, buffered))?
                && let RequestBody::Http(body, _) = &self.body
            {
                body.expect(needed);
            }
        }
        match self.body.poll_next(cx) {
            Poll::Pending => {
                let body = match &self.body {
                    RequestBody::Http(body, _) => Some(body),
                    RequestBody::Socket(_) => None,
                };
                let stall = self.upload.poll_stall(cx, buffered, body);
                stall.map(|end| Some(Err(end)))
            }
            next @ Poll::Ready(_) => next,
        }
    }

    /// Returns the next complete value in the received bytes.
    fn take(&mut self) -> Result<Option<Vec<u8>>, SplitError> {
        let mut input = &self.rest[..];
        let value = self.splitter.next(&mut input);
        let left = input.len();
        self.rest = self.rest.slice(self.rest.len() - left..);
        value
    }

    /// Begins to transcode a complete value. [`Self::poll_value`] continues with a long one.
    fn poll_encode(
        &mut self,
        cx: &mut Context<'_>,
        value: Vec<u8>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        if value.len() > MAX_INLINE_BYTES {
            return self.poll_long_value(cx, LongValue::AwaitsMemory(value));
        }
        let message = transcode(&self.schema, self.message, &value);
        Poll::Ready(self.emit(message))
    }

    /// Polls for the message of a long value, and keeps the value while it is pending.
    fn poll_long_value(
        &mut self,
        cx: &mut Context<'_>,
        value: LongValue,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        let mut job = match value {
            LongValue::Offloaded(job) => job,
            LongValue::AwaitsMemory(json) => {
                // A value that has arrived in one piece has no reservation yet.
                let length = json.len();
                if self.upload.poll_room(cx, length, length)?.is_pending() {
                    self.long_value = Some(Box::new(LongValue::AwaitsMemory(json)));
                    return Poll::Pending;
                }
                // The message is shorter than its JSON.
                self.upload.complete(2 * length);
                let schema = Arc::clone(&self.schema);
                let message = self.message;
                offload::run(self.client, length, move || {
                    transcode(&schema, message, &json)
                })
            }
        };
        let Poll::Ready(message) = Pin::new(&mut job).poll(cx)? else {
            self.long_value = Some(Box::new(LongValue::Offloaded(job)));
            return Poll::Pending;
        };
        Poll::Ready(self.emit(message))
    }

    fn emit(&mut self, message: Result<Bytes, DecodeError>) -> Option<Result<Bytes, Status>> {
        match message {
            Ok(message) => {
                self.started = true;
                Some(Ok(message))
            }
            Err(error) => self.fail(Code::InvalidArgument, error.to_string()),
        }
    }

    fn fail(&mut self, code: Code, text: String) -> Option<Result<Bytes, Status>> {
        self.finished = true;
        if self.started {
            tracing::warn!(
                error = text,
                "a stream of the gateway is no longer understood"
            );
            return None;
        }
        Some(Err(Status::new(code, text)))
    }

    fn reject(&mut self, error: &SplitError) -> Option<Result<Bytes, Status>> {
        match error {
            SplitError::TooLong(limit) => {
                let text = format!(
                    "grpc: received message larger than max ({limit} of JSON vs. {})",
                    self.max
                );
                self.fail(Code::ResourceExhausted, text)
            }
            other => self.fail(Code::InvalidArgument, other.to_string()),
        }
    }
}

impl Stream for JsonFrames {
    type Item = Result<Bytes, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let next = ready!(this.poll_value(cx));
        // The reader of a stream accounts for each complete message itself.
        this.upload.release();
        Poll::Ready(next)
    }
}

/// Returns the framed message that a JSON value describes.
fn transcode(schema: &Schema, message: MessageId, json: &[u8]) -> Result<Bytes, DecodeError> {
    Ok(framed(&schema.decode(message, json)?))
}

/// Prefixes a message with its gRPC frame header.
fn framed(message: &[u8]) -> Bytes {
    let mut buffer = BytesMut::with_capacity(FRAME_HEADER + message.len());
    put_header(&mut buffer, message.len());
    buffer.extend_from_slice(message);
    buffer.freeze()
}
