//! Transcoding of JSON request bodies to framed gRPC messages.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use ::json_gateway::{MessageId, Schema, SplitError, Splitter};
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use http_body::Body;
use net::Incoming;
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::super::drain::drain;
use crate::grpc::{FRAME_HEADER, PartialRequest, put_header};

/// Maximum size of a JSON value, as a multiple of the maximum message size. Base64 adds a third,
/// and whitespace and escapes add more.
const MAX_JSON_EXPANSION: usize = 4;

/// The source of a request's JSON.
#[derive(Debug)]
pub(super) enum RequestBody {
    /// An HTTP request body.
    Http(Incoming),
    /// The messages of a WebSocket.
    Socket(mpsc::Receiver<Bytes>),
}

impl RequestBody {
    /// Discards the rest of an HTTP body. Does nothing for a WebSocket.
    pub async fn drain(&mut self) {
        if let Self::Http(body) = self {
            drain(body).await;
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let body = match self {
            Self::Http(body) => body,
            Self::Socket(receiver) => return receiver.poll_recv(cx).map(|data| data.map(Ok)),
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
    /// Counts the splitter's buffer toward the limit for partial requests.
    partial: PartialRequest,
    /// Bytes received but not yet scanned.
    rest: Bytes,
    /// Whether a message has been produced.
    started: bool,
    finished: bool,
    max: usize,
}

impl JsonFrames {
    /// Creates a stream of messages of at most `max` bytes.
    pub fn new(body: RequestBody, schema: Arc<Schema>, message: MessageId, max: usize) -> Self {
        Self {
            body,
            schema,
            message,
            splitter: Splitter::new(max * MAX_JSON_EXPANSION),
            partial: PartialRequest::default(),
            rest: Bytes::new(),
            started: false,
            finished: false,
            max,
        }
    }

    /// Returns the request of a call that takes a single message: the first value, or an empty
    /// message if there is none. Any further input is discarded.
    pub async fn single(mut self) -> Result<Bytes, Status> {
        let first = self.next().await;
        self.body.drain().await;
        first.unwrap_or_else(|| Ok(framed(&[])))
    }

    /// Returns the next complete value in the received bytes.
    fn take(&mut self) -> Result<Option<Vec<u8>>, SplitError> {
        let mut input = &self.rest[..];
        let value = self.splitter.next(&mut input);
        let left = input.len();
        self.rest = self.rest.slice(self.rest.len() - left..);
        value
    }

    fn encode(&mut self, value: &[u8]) -> Option<Result<Bytes, Status>> {
        match self.schema.decode(self.message, value) {
            Ok(message) => {
                self.started = true;
                Some(Ok(framed(&message)))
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
        loop {
            if this.finished {
                return Poll::Ready(None);
            }
            match this.take() {
                Ok(Some(value)) => {
                    this.partial.release();
                    return Poll::Ready(this.encode(&value));
                }
                Ok(None) => {
                    if let Err(error) = this.partial.hold(this.splitter.buffered_bytes()) {
                        this.finished = true;
                        return Poll::Ready(Some(Err(error.into())));
                    }
                }
                Err(error) => return Poll::Ready(this.reject(&error)),
            }
            match ready!(this.body.poll_next(cx)) {
                Some(Ok(data)) => this.rest = data,
                Some(Err(status)) => {
                    this.finished = true;
                    return Poll::Ready(Some(Err(status)));
                }
                None => {
                    this.finished = true;
                    return Poll::Ready(match this.splitter.end() {
                        Ok(None) => None,
                        Ok(Some(value)) => this.encode(&value),
                        Err(error) => this.reject(&error),
                    });
                }
            }
        }
    }
}

/// Prefixes a message with its gRPC frame header.
fn framed(message: &[u8]) -> Bytes {
    let mut buffer = BytesMut::with_capacity(FRAME_HEADER + message.len());
    put_header(&mut buffer, message.len());
    buffer.extend_from_slice(message);
    buffer.freeze()
}
