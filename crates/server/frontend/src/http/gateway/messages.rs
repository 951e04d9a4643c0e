//! Reading of the messages of a gRPC response, whole or in parts.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};
use futures_util::{StreamExt as _, stream};
use http::Response;
use http_body_util::BodyExt as _;
use in_flight::{Charge, InFlight};
use tonic::{Code, Status};

use crate::grpc::{FRAME_HEADER, Preview, ResponseBody, SMALL_BYTES, read_status};

/// The messages and the status of an in-process call.
pub(super) struct Messages {
    body: ResponseBody,
    /// The final status, once it is known.
    status: Option<Status>,
    /// Bytes received but not yet consumed.
    buffer: Bytes,
    /// The chunks that follow `buffer`, if a preview has received them.
    ahead: VecDeque<Bytes>,
    /// Counts the chunk that `buffer` is a part of, if it is large.
    charge: Charge,
}

impl Messages {
    pub fn new(response: Response<ResponseBody>) -> Self {
        let (parts, body) = response.into_parts();
        Self {
            body,
            status: read_status(&parts.headers),
            buffer: Bytes::new(),
            ahead: VecDeque::new(),
            charge: InFlight::responses().charge(0),
        }
    }

    /// Reads the next frame header, and returns the length of its message or else the final status.
    pub async fn next_length(&mut self) -> Result<usize, Status> {
        if !self.fill(FRAME_HEADER).await {
            return Err(self.status.clone().unwrap_or_else(malformed));
        }
        self.buffer.advance(1);
        Ok(self.buffer.get_u32() as usize)
    }

    /// Takes between `min` and `max` bytes of the current message.
    pub async fn take(&mut self, min: usize, max: usize) -> Result<Bytes, Status> {
        if !self.fill(min).await {
            return Err(self.truncation_error());
        }
        Ok(self.buffer.split_to(max.min(self.buffer.len())))
    }

    /// Returns a copy of the current message, which has `length` bytes and is still unread.
    pub async fn preview(&mut self, length: usize) -> Result<Preview, Status> {
        let first = self.buffer.slice(..length.min(self.buffer.len()));
        let mut received = first.len();
        let first = stream::iter([Ok(first)]);
        if let Some(rest) = self.body.preview() {
            return Ok(first.chain(rest).boxed());
        }
        // The other streams have their messages in memory, so the chunks are only references.
        while received < length {
            let data = self.receive().await;
            let data = data.ok_or_else(|| self.truncation_error())?;
            received += data.len();
            self.ahead.push_back(data);
        }
        Ok(first
            .chain(stream::iter(self.ahead.clone()).map(Ok))
            .boxed())
    }

    /// Receives data until `length` bytes are buffered. Returns `false` if the body ends first.
    async fn fill(&mut self, length: usize) -> bool {
        if self.buffer.len() >= length {
            return true;
        }
        let mut parts = Vec::new();
        let mut received = self.buffer.len();
        if received > 0 {
            parts.push(self.buffer.clone());
        }
        // An idle stream must not keep its last chunk.
        self.buffer = Bytes::new();
        self.charge.set(0);
        while received < length {
            let next = match self.ahead.pop_front() {
                None => self.receive().await,
                ahead => ahead,
            };
            let Some(data) = next else { return false };
            received += data.len();
            parts.push(data);
        }
        self.buffer = match &parts[..] {
            [only] => only.clone(),
            parts => parts.concat().into(),
        };
        if received > SMALL_BYTES {
            self.charge.set(received);
        }
        true
    }

    /// Returns the next chunk, or `None` at the end of the body.
    async fn receive(&mut self) -> Option<Bytes> {
        // Only a plain HTTP body can fail.
        while let Some(Ok(frame)) = self.body.frame().await {
            match frame.into_data() {
                Ok(data) => return Some(data),
                Err(frame) => self.status = frame.trailers_ref().and_then(read_status),
            }
        }
        None
    }

    /// Returns the error of a body that has ended inside a message.
    fn truncation_error(&self) -> Status {
        let status = self.status.clone();
        let error = status.filter(|status| status.code() != Code::Ok);
        error.unwrap_or_else(malformed)
    }
}

pub(super) fn malformed() -> Status {
    Status::new(Code::Internal, "the response cannot be encoded as JSON")
}
