//! RangeStream: a Range that is sent in chunks, all read at one revision.

use std::sync::Arc;

use api::Error;
use api::etcdserverpb as pb;
use api::etcdserverpb::range_request::SortTarget;
use bytes::{BufMut, Bytes, BytesMut};
use member_api::{Caller, DeferredRange, Frontend, Partial};
use tonic::Status;

use super::call::Call;
use super::chunks::Encoder;
use super::services::{ResponseSender, Services, single_message};
use super::validate;

/// Maximum number of keys in the first chunk.
const FIRST_CHUNK_KEYS: i64 = 10;

impl<F: Frontend> Services<F> {
    /// Streams chunks that merge into the response of the equivalent Range. Only the last chunk has
    /// the header, `more` and `count`. Like a Range, the stream may finish during a graceful stop.
    pub(super) async fn range_stream(
        self: Arc<Self>,
        mut call: Call,
        out: ResponseSender,
    ) -> Result<(), Status> {
        let result = self.send_range(&mut call, &out).await;
        self.record_stream(&call, &out.tally);
        result
    }

    async fn send_range(&self, call: &mut Call, out: &ResponseSender) -> Result<(), Status> {
        let request: pb::RangeRequest = single_message(call, &out.tally).await?;
        validate::range_stream(&request)?;
        let caller = call.caller();
        if request.count_only {
            failpoint::pass_async!(beforeRangeStreamChunk);
            let response = self.read_chunk(&caller, request).await?.response;
            out.send(&pb::RangeStreamResponse {
                range_response: Some(response),
            })
            .await;
            return Ok(());
        }
        if request.sort_target() != SortTarget::Key {
            let partial = self.read_chunk(&caller, request).await?;
            return self.send_sorted(partial, out).await;
        }
        let mut cursor = RangeCursor::new(request, self.settings.max_request_bytes);
        // The stream may outlive its token. Only the first read checks that, with its auth revision.
        let user = self.member.pin_identity(&caller).await;
        let mut reader = &caller;
        while let Some(next) = cursor.next_request() {
            // The failpoint precedes the read, so the read sees permissions that changed meanwhile.
            failpoint::pass_async!(beforeRangeStreamChunk);
            let partial = self.read_chunk(reader, next).await?;
            reader = &user;
            let deferred = partial.rest.pairs().map_or(0, DeferredRange::pairs);
            let keys = partial.response.kvs.len() + deferred;
            let mut encoder = Encoder::new(partial.map(|response| pb::RangeStreamResponse {
                range_response: Some(cursor.accept(response, keys as i64)),
            }))?;
            while let Some(chunk) = encoder.next_chunk(&*self.member).await? {
                out.outbox.send(chunk).await;
            }
            out.tally.sent(encoder.message_length());
            cursor.request.key = successor(encoder.last_key());
            cursor.adapt_chunk_size(encoder.message_length());
        }
        Ok(())
    }

    /// Begins a read, and repeats it after a leader change. Go's client does that for a Range, but not for a stream.
    async fn read_chunk(
        &self,
        caller: &Caller,
        request: pb::RangeRequest,
    ) -> Result<Partial<pb::RangeResponse>, Error> {
        loop {
            match self.member.begin_range(caller, request.clone()).await {
                Err(Error::LeaderChanged) => {}
                result => return result,
            }
        }
    }

    /// Sends a response that is not sorted by key, and so comes from one read, a batch at a time.
    async fn send_sorted(
        &self,
        partial: Partial<pb::RangeResponse>,
        out: &ResponseSender,
    ) -> Result<(), Status> {
        let Partial { mut response, rest } = partial;
        if let Some(range) = rest.pairs() {
            let mut left = range.pairs();
            while left > 0 {
                let next = self.member.read_deferred(range).await?;
                left -= next.len();
                let kvs = std::mem::replace(&mut response.kvs, next);
                if !kvs.is_empty() {
                    failpoint::pass_async!(beforeRangeStreamChunk);
                    let range_response = Some(pb::RangeResponse {
                        kvs,
                        ..Default::default()
                    });
                    out.send(&pb::RangeStreamResponse { range_response }).await;
                }
            }
        }
        failpoint::pass_async!(beforeRangeStreamChunk);
        let range_response = Some(response);
        out.send(&pb::RangeStreamResponse { range_response }).await;
        Ok(())
    }
}

/// The cursor of a RangeStream.
#[derive(Debug)]
struct RangeCursor {
    /// The next request, except for its limit.
    request: pb::RangeRequest,
    /// Number of keys left under the client's limit; `None` if it set no limit.
    remaining: Option<i64>,
    /// Number of keys in the next chunk; `None` reads everything at once.
    chunk: Option<i64>,
    /// The header of the first chunk, which applies to the whole response.
    header: Option<pb::ResponseHeader>,
    sent: i64,
    done: bool,
    max_request_bytes: usize,
}

impl RangeCursor {
    fn new(mut request: pb::RangeRequest, max_request_bytes: usize) -> Self {
        // Ranges are in key order by default.
        request.sort_order = 0;
        let remaining = (request.limit > 0).then_some(request.limit);
        let chunk = (request.limit >= 0).then_some(FIRST_CHUNK_KEYS);
        Self {
            request,
            remaining,
            chunk,
            header: None,
            sent: 0,
            done: false,
            max_request_bytes,
        }
    }

    fn next_request(&self) -> Option<pb::RangeRequest> {
        if self.done {
            return None;
        }
        let limit = match (self.chunk, self.remaining) {
            (None, _) => 0,
            (Some(chunk), None) => chunk,
            (Some(chunk), Some(remaining)) => chunk.min(remaining),
        };
        Some(pb::RangeRequest {
            limit,
            ..self.request.clone()
        })
    }

    /// Counts the `keys` of `response` and returns the chunk to send. The caller moves the start of
    /// the next request.
    fn accept(&mut self, mut response: pb::RangeResponse, keys: i64) -> pb::RangeResponse {
        let header = response.header.take();
        if self.header.is_none() {
            if self.request.revision <= 0 {
                self.request.revision = header.map_or(0, |header| header.revision);
            }
            // The revision is now fixed, so later chunks need no read index.
            self.request.serializable = true;
            self.header = header;
        }
        if let Some(remaining) = &mut self.remaining {
            *remaining -= keys;
        }
        if keys > 0 && response.more && self.remaining != Some(0) {
            response.more = false;
            response.count = 0;
        } else {
            self.done = true;
            response.header = self.header;
            response.count += self.sent;
        }
        self.sent += keys;
        response
    }

    /// Adapts the key count of the next chunk to the byte length of the chunk just sent.
    fn adapt_chunk_size(&mut self, length: usize) {
        if let Some(chunk) = &mut self.chunk {
            if length < self.max_request_bytes / 2 {
                *chunk = chunk.saturating_mul(2);
            } else if length > self.max_request_bytes.saturating_mul(2) {
                *chunk = (*chunk / 2).max(1);
            }
        }
    }
}

/// Returns the smallest key that is greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.put_slice(key);
    next.put_u8(0);
    next.freeze()
}
