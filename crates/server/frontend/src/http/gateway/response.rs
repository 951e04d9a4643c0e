//! Transcoding of gRPC responses to JSON.
//!
//! Each message of a stream is one line, and clients expect it in one HTTP chunk or WebSocket frame,
//! which begins with its length. A long message is therefore encoded twice: once to measure its line, and
//! once while that is sent. A slow client then holds only a small part of it, whatever its size.

use std::sync::Arc;

use ::json_gateway::{LengthCounter, MessageId, Renderer, Schema};
use futures_util::{StreamExt as _, stream};
use http::{HeaderValue, Response, header};
use http2::Aborted;
use in_flight::InFlight;
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Code, Status};

use super::super::reply::{self, Reply};
use super::errors::ErrorStyle;
use super::messages::{Messages, malformed};
use crate::grpc::{Piece, ResponseBody};

/// Larger unary responses are transcoded while they are sent, and have no `Content-Length`.
const MAX_BUFFERED_BYTES: usize = 1 << 20;
/// Bytes of a message that are transcoded at a time. This replaces [`MAX_BUFFERED_BYTES`] while the
/// pool for responses is full.
const STEP_BYTES: usize = 16 * 1024;
/// Bytes of a message that are measured before the thread's other clients run.
const YIELD_BYTES: usize = 64 * 1024;
/// The text before and after each message of a stream.
const LINE: [&str; 2] = ["{\"result\":", "}\n"];

/// A gRPC response that is being transcoded.
pub(super) struct JsonResponse {
    messages: Messages,
    schema: Arc<Schema>,
    message: MessageId,
    style: ErrorStyle,
    /// This call's slot under the gateway's concurrency limit, if there is one.
    _permit: Option<OwnedSemaphorePermit>,
}

/// The position of a response body.
enum Position {
    /// Between two messages of a stream.
    Between,
    /// After the frame header of a stream's message of this length.
    Before(usize),
    Inside(Box<Partial>),
    End,
}

/// A message that is transcoded while it is sent.
struct Partial {
    renderer: Renderer,
    /// Text that has not been returned yet.
    text: String,
    /// The bytes of the message that have not been transcoded.
    unread: usize,
    /// The bytes of the line that have not been returned, or `None` in a unary response.
    unsent: Option<usize>,
}

impl JsonResponse {
    pub fn new(
        response: Response<ResponseBody>,
        schema: Arc<Schema>,
        message: MessageId,
        style: ErrorStyle,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Self {
        Self {
            messages: Messages::new(response),
            schema,
            message,
            style,
            _permit: permit,
        }
    }

    /// Transcodes the single message of a unary call.
    pub async fn unary(mut self) -> Result<Reply, Status> {
        let length = self.messages.next_length().await?;
        if length > MAX_BUFFERED_BYTES || (length > STEP_BYTES && InFlight::responses().is_full()) {
            let partial = self.begin(length, None);
            return Ok(self.into_reply(Position::Inside(partial)));
        }
        let body = self.whole(length, ["", ""]).await?;
        Ok(with_grpc_metadata(reply::json(body)))
    }

    /// Transcodes a stream to one line per message. Returns once the first message or the final
    /// status has arrived.
    pub async fn stream(mut self) -> Reply {
        let status = match self.messages.next_length().await {
            Ok(first) => return self.into_reply(Position::Before(first)),
            Err(status) => status,
        };
        let mut reply = self
            .last_line(&status)
            .map_or_else(reply::empty, reply::json);
        *reply.status_mut() = self.style.http_status(&status);
        // As in etcd, HTTP/1.1 sends even this as a chunk. The other versions drop the header.
        let chunked = HeaderValue::from_static("chunked");
        reply
            .headers_mut()
            .insert(header::TRANSFER_ENCODING, chunked);
        reply
    }

    fn into_reply(self, start: Position) -> Reply {
        let next = |(mut this, position): (Box<Self>, Position)| async move {
            let next = this.next_piece(position).await?;
            Ok(next.map(|(piece, position)| (piece, (this, position))))
        };
        let pieces = stream::try_unfold((Box::new(self), start), next).boxed();
        with_grpc_metadata(streamed(ResponseBody::text_stream(pieces)))
    }

    /// Returns the next piece of the body and the position after it. Fails if a message is cut off.
    async fn next_piece(
        &mut self,
        position: Position,
    ) -> Result<Option<(Piece, Position)>, Aborted> {
        let length = match position {
            Position::Between => self.messages.next_length().await,
            Position::Before(length) => Ok(length),
            Position::Inside(partial) => {
                return self.advance(partial).await.map(Some).map_err(|_| Aborted);
            }
            Position::End => return Ok(None),
        };
        let first = match length {
            // Boxed, to keep idle streams small.
            Ok(length) => Box::pin(self.begin_line(length)).await,
            Err(status) => Err(status),
        };
        Ok(match first {
            Ok(first) => Some(first),
            Err(status) => self
                .last_line(&status)
                .map(|line| (whole_line(line), Position::End)),
        })
    }

    /// Returns the first piece of the line for a message of `length` bytes.
    async fn begin_line(&mut self, length: usize) -> Result<(Piece, Position), Status> {
        if length <= STEP_BYTES {
            let line = self.whole(length, LINE).await?;
            return Ok((whole_line(line), Position::Between));
        }
        let line_length = self.measure(length).await?;
        self.advance(self.begin(length, Some(line_length))).await
    }

    /// Returns the line that reports the final status of a stream, if that is an error.
    fn last_line(&self, status: &Status) -> Option<String> {
        (status.code() != Code::Ok).then(|| self.style.stream_line(status))
    }

    /// Transcodes the next message at once, between a prefix and a suffix.
    async fn whole(
        &mut self,
        length: usize,
        [prefix, suffix]: [&str; 2],
    ) -> Result<String, Status> {
        let message = self.messages.take(length, length).await?;
        let mut text = String::from(prefix);
        Renderer::whole(&self.schema, self.message, &message, &mut text)
            .map_err(|_| malformed())?;
        text.push_str(suffix);
        Ok(text)
    }

    /// Returns the length of the line for the next message, without consuming the message.
    async fn measure(&mut self, length: usize) -> Result<usize, Status> {
        let mut chunks = self.messages.preview(length).await?;
        let mut counter = LengthCounter::new(Arc::clone(&self.schema), self.message);
        let mut since_yield = 0;
        while let Some(chunk) = chunks.next().await.transpose()? {
            counter.push(&chunk).map_err(|_| malformed())?;
            since_yield += chunk.len();
            drop(chunk);
            if since_yield >= YIELD_BYTES {
                since_yield = 0;
                tokio::task::yield_now().await;
            }
        }
        Ok(LINE[0].len() + counter.finish().map_err(|_| malformed())? + LINE[1].len())
    }

    /// Starts a message of `length` bytes. `line_length` is set in a stream.
    fn begin(&self, length: usize, line_length: Option<usize>) -> Box<Partial> {
        Box::new(Partial {
            renderer: Renderer::new(Arc::clone(&self.schema), self.message),
            text: line_length.map_or("", |_| LINE[0]).to_owned(),
            unread: length,
            unsent: line_length,
        })
    }

    /// Returns the next piece of a message that has begun.
    async fn advance(&mut self, mut partial: Box<Partial>) -> Result<(Piece, Position), Status> {
        let mut text = std::mem::take(&mut partial.text);
        while text.len() < STEP_BYTES / 2 && partial.unread > 0 {
            let step = self
                .messages
                .take(1, partial.unread.min(STEP_BYTES))
                .await?;
            partial.unread -= step.len();
            let pushed = partial.renderer.push(&step, &mut text);
            pushed.map_err(|_| malformed())?;
        }
        // A previous pair that is found corrupt in only one of the two passes changes the line's length.
        if partial.unread > 0 {
            if let Some(unsent) = &mut partial.unsent {
                let rest = unsent.checked_sub(text.len());
                *unsent = rest.filter(|rest| *rest > 0).ok_or_else(malformed)?;
            }
            let text = text.into();
            let rest = partial.unsent.unwrap_or(0);
            return Ok((Piece { text, rest }, Position::Inside(partial)));
        }
        let unsent = partial.unsent;
        let renderer = partial.renderer;
        renderer.finish(&mut text).map_err(|_| malformed())?;
        let next = match unsent {
            None => Position::End,
            Some(unsent) if unsent == text.len() + LINE[1].len() => {
                text.push_str(LINE[1]);
                Position::Between
            }
            Some(_) => return Err(malformed()),
        };
        let text = text.into();
        Ok((Piece { text, rest: 0 }, next))
    }
}

fn whole_line(line: String) -> Piece {
    let text = line.into();
    Piece { text, rest: 0 }
}

fn streamed(body: ResponseBody) -> Reply {
    let mut reply = Response::new(body);
    let json = HeaderValue::from_static("application/json");
    reply.headers_mut().insert(header::CONTENT_TYPE, json);
    reply
}

/// Adds the header with which etcd marks the response of a gRPC method.
fn with_grpc_metadata(mut reply: Reply) -> Reply {
    let value = HeaderValue::from_static("application/grpc");
    reply
        .headers_mut()
        .insert("grpc-metadata-content-type", value);
    reply
}
