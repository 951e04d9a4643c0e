//! Transcoding of gRPC responses to JSON.

use std::sync::Arc;

use ::json_gateway::{Malformed, MessageId, Renderer, Schema};
use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderValue, Response, header};
use http_body_util::BodyExt;
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Code, Status};

use super::super::reply::{self, Reply};
use super::errors::ErrorStyle;
use crate::grpc::{FRAME_HEADER, ResponseBody, read_status};

/// Larger responses are transcoded while they are sent, and have no `Content-Length`.
const MAX_BUFFERED_BYTES: usize = 1 << 20;

/// A gRPC response that is being transcoded.
pub(super) struct JsonResponse {
    body: ResponseBody,
    /// The final status, once it is known.
    status: Option<Status>,
    /// Bytes received but not yet consumed.
    buffer: BytesMut,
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
        if length > MAX_BUFFERED_BYTES {
            return Ok(self.large_message(length));
        }
        let message = self.take(length).await.ok_or_else(malformed)?;
        let mut body = String::new();
        Renderer::whole(&self.schema, self.message, &message, &mut body)
            .map_err(|_| malformed())?;
        Ok(with_grpc_metadata(reply::json(body)))
    }

    /// Transcodes a large message while it is sent.
    fn large_message(mut self, length: usize) -> Reply {
        let body = ResponseBody::text_stream(|out| async move {
            let mut renderer = Renderer::new(Arc::clone(&self.schema), self.message);
            let mut left = length;
            while left > 0 {
                if self.buffer.is_empty() && !self.receive().await {
                    return Err(malformed());
                }
                let chunk = self.buffer.split_to(self.buffer.len().min(left));
                left -= chunk.len();
                let mut text = String::new();
                renderer.push(&chunk, &mut text).map_err(|_| malformed())?;
                if !text.is_empty() {
                    out.send(text.into()).await;
                }
            }
            let mut text = String::new();
            renderer.finish(&mut text).map_err(|_| malformed())?;
            out.send(text.into()).await;
            Ok(())
        });
        with_grpc_metadata(streamed(body))
    }

    /// Transcodes a stream to one line per message. Returns once the first message or the final
    /// status has arrived.
    pub async fn stream(mut self) -> Reply {
        let Some(first) = self.line().await else {
            return self.empty_stream();
        };
        let body = ResponseBody::text_stream(|out| async move {
            out.send(first).await;
            while let Some(line) = self.line().await {
                out.send(line).await;
            }
            let status = self.final_status();
            if status.code() != Code::Ok {
                out.send(self.style.stream_line(&status).into()).await;
            }
            Ok(())
        });
        with_grpc_metadata(streamed(body))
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

    /// Returns the next message as a line, or `None` after the last one.
    async fn line(&mut self) -> Option<Bytes> {
        let length = self.next_length().await?;
        let message = self.take(length).await?;
        let mut line = String::from("{\"result\":");
        if let Err(Malformed) = Renderer::whole(&self.schema, self.message, &message, &mut line) {
            self.status = Some(malformed());
            self.body = ResponseBody::default();
            return None;
        }
        line.push_str("}\n");
        Some(line.into())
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

    async fn take(&mut self, length: usize) -> Option<Bytes> {
        while self.buffer.len() < length {
            if !self.receive().await {
                return None;
            }
        }
        Some(self.buffer.split_to(length).freeze())
    }

    /// Receives more data. Returns `false` at the end of the body.
    async fn receive(&mut self) -> bool {
        // The body's error type is `Infallible`.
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
