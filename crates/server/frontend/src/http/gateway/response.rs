//! Transcoding of gRPC responses to JSON.

use std::sync::Arc;

use ::json_gateway::{MessageId, Renderer, Schema};
use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderValue, Response, header};
use http_body_util::BodyExt;
use in_flight::{Charge, InFlight};
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Code, Status};

use super::super::reply::{self, Reply};
use super::errors::ErrorStyle;
use crate::grpc::{FRAME_HEADER, Outbox, ResponseBody, read_status};

/// Larger responses are transcoded while they are sent, and have no `Content-Length`.
const MAX_BUFFERED_BYTES: usize = 1 << 20;
/// Bytes of a message that are transcoded at a time. This replaces [`MAX_BUFFERED_BYTES`] while the
/// pool for responses is full.
const STEP_BYTES: usize = 16 * 1024;
/// The text around each message of a stream.
const LINE: [&str; 2] = ["{\"result\":", "}\n"];

/// A gRPC response that is being transcoded.
pub(super) struct JsonResponse {
    body: ResponseBody,
    /// The final status, once it is known.
    status: Option<Status>,
    /// Bytes received but not yet consumed.
    buffer: BytesMut,
    /// Counts the untranscoded part of a large message.
    charge: Charge,
    schema: Arc<Schema>,
    message: MessageId,
    style: ErrorStyle,
    /// This call's slot under the gateway's concurrency limit, if there is one.
    _permit: Option<OwnedSemaphorePermit>,
}

impl JsonResponse {
    pub fn new(
        response: Response<ResponseBody>,
        schema: Arc<Schema>,
        message: MessageId,
        style: ErrorStyle,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Self {
        let (parts, body) = response.into_parts();
        Self {
            body,
            status: read_status(&parts.headers),
            buffer: BytesMut::new(),
            charge: InFlight::responses().charge(0),
            schema,
            message,
            style,
            _permit: permit,
        }
    }

    /// Transcodes the single message of a unary call.
    pub async fn unary(mut self) -> Result<Reply, Status> {
        let Some(length) = self.next_length().await else {
            return Err(self.final_status());
        };
        if self.is_large(length) {
            let body = ResponseBody::text_stream(|out| async move {
                self.send_in_steps(length, ["", ""], &out).await
            });
            return Ok(with_grpc_metadata(streamed(body)));
        }
        let body = self.whole(length, ["", ""]).await?;
        Ok(with_grpc_metadata(reply::json(body)))
    }

    fn is_large(&self, length: usize) -> bool {
        length > MAX_BUFFERED_BYTES || (length > STEP_BYTES && self.charge.pool().is_full())
    }

    /// Transcodes the next message at once, between a prefix and a suffix.
    async fn whole(
        &mut self,
        length: usize,
        [prefix, suffix]: [&str; 2],
    ) -> Result<String, Status> {
        let message = self.take(length).await?;
        let mut text = String::from(prefix);
        Renderer::whole(&self.schema, self.message, &message, &mut text)
            .map_err(|_| malformed())?;
        text.push_str(suffix);
        Ok(text)
    }

    /// Transcodes the next message while it is sent, between a prefix and a suffix.
    async fn send_in_steps(
        &mut self,
        mut left: usize,
        [prefix, suffix]: [&str; 2],
        out: &Outbox,
    ) -> Result<(), Status> {
        let mut renderer = Renderer::new(Arc::clone(&self.schema), self.message);
        let mut text = String::from(prefix);
        while left > 0 {
            if self.buffer.is_empty() && !self.receive().await {
                return Err(self.truncated());
            }
            let step = self.buffer.len().min(left).min(STEP_BYTES);
            left -= step;
            let pushed = renderer.push(&self.buffer.split_to(step), &mut text);
            pushed.map_err(|_| malformed())?;
            (self.charge).set(self.buffer.len() + renderer.buffered_bytes());
            if !text.is_empty() {
                out.send(std::mem::take(&mut text).into()).await;
            }
        }
        self.charge.set(0);
        renderer.finish(&mut text).map_err(|_| malformed())?;
        out.send((text + suffix).into()).await;
        Ok(())
    }

    /// Transcodes a stream to one line per message. Returns once the first message or the final
    /// status has arrived.
    pub async fn stream(mut self) -> Reply {
        let Some(first) = self.next_length().await else {
            return self.empty_stream();
        };
        let body = ResponseBody::text_stream(|out| async move {
            let status = self.send_lines(first, &out).await?;
            if status.code() != Code::Ok {
                out.send(self.style.stream_line(&status).into()).await;
            }
            Ok(())
        });
        with_grpc_metadata(streamed(body))
    }

    /// Sends all messages, of which the first has `length` bytes. Returns the final status, or an
    /// error if a line is cut off.
    async fn send_lines(&mut self, mut length: usize, out: &Outbox) -> Result<Status, Status> {
        loop {
            if self.is_large(length) {
                // Boxed, to keep idle streams small.
                Box::pin(self.send_in_steps(length, LINE, out)).await?;
            } else {
                match self.whole(length, LINE).await {
                    Ok(line) => out.send(line.into()).await,
                    Err(status) => return Ok(status),
                }
            }
            match self.next_length().await {
                Some(next) => length = next,
                None => return Ok(self.final_status()),
            }
        }
    }

    fn empty_stream(self) -> Reply {
        let (style, status) = (self.style, self.final_status());
        if status.code() == Code::Ok {
            return Response::new(ResponseBody::text_stream(|_| async { Ok(()) }));
        }
        let line = style.stream_line(&status);
        let mut reply = streamed(ResponseBody::text_stream(|out| async move {
            out.send(line.into()).await;
            Ok(())
        }));
        *reply.status_mut() = style.http_status(&status);
        reply
    }

    /// Reads the next frame header and returns the message length, or `None` at the end.
    async fn next_length(&mut self) -> Option<usize> {
        while self.buffer.len() < FRAME_HEADER {
            if !self.receive().await {
                return None;
            }
        }
        self.buffer.advance(1);
        Some(self.buffer.get_u32() as usize)
    }

    async fn take(&mut self, length: usize) -> Result<Bytes, Status> {
        while self.buffer.len() < length {
            if !self.receive().await {
                return Err(self.truncated());
            }
        }
        Ok(self.buffer.split_to(length).freeze())
    }

    /// Receives more data. Returns `false` at the end of the body.
    async fn receive(&mut self) -> bool {
        if self.buffer.is_empty() {
            // An idle stream must not keep the allocation of its last message.
            self.buffer = BytesMut::new();
        }
        // Only a plain HTTP body can fail.
        while let Some(Ok(frame)) = self.body.frame().await {
            match frame.into_data() {
                Ok(data) if self.buffer.is_empty() => {
                    self.buffer = data.into();
                    return true;
                }
                Ok(data) => {
                    self.buffer.extend_from_slice(&data);
                    return true;
                }
                Err(frame) => {
                    if let Ok(trailers) = frame.into_trailers() {
                        self.status = read_status(&trailers);
                    }
                }
            }
        }
        false
    }

    /// Returns the error of a body that has ended inside a message.
    fn truncated(&self) -> Status {
        let status = self.status.clone();
        let error = status.filter(|status| status.code() != Code::Ok);
        error.unwrap_or_else(malformed)
    }

    /// Returns the final status.
    fn final_status(&self) -> Status {
        self.status.clone().unwrap_or_else(malformed)
    }
}

fn malformed() -> Status {
    Status::new(Code::Internal, "the response cannot be encoded as JSON")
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
