//! gRPC pass-through, used by the proxy.
//!
//! Framing, limits, timeouts, metrics and rejections are the same as in a member's services.
//! Request and response messages are not decoded, except by [`ListBudget`].

mod budget;

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, Request};
use in_flight::InFlight;
use member_api::method::{Kind, Method};
use metrics::Metrics;
use net::Incoming;
use tonic::{Code, Status};

use super::ResponseFuture;
use super::body::ResponseBody;
use super::call::Call;
use super::chunks::Chunks;
use super::content_type::ResponseType;
use super::frame;
use super::outbox::Outbox;
use super::services::{finish, open, with_timeout};
use super::tally::Tally;
pub use budget::ListBudget;

/// A response of more bytes than this is never queued ahead of another one.
const LARGE_MESSAGE_BYTES: usize = 64 << 10;
/// Maximum size of a unary response that is copied behind its frame header.
const MAX_COPIED_BYTES: usize = 1 << 20;
/// The part of a larger response that is copied, with the header. It fills whole HTTP/2 frames.
const FIRST_CHUNK_BYTES: usize = 128 << 10;

/// A handler for undecoded client API calls.
pub trait Relay: Send + Sync + 'static {
    /// Handles a unary call.
    fn unary(
        &self,
        call: &CallInfo,
        request: Bytes,
    ) -> impl Future<Output = Result<Bytes, Status>> + Send;

    /// Returns whether the response to a unary request may contain any number of keys.
    fn is_list(&self, method: Method, request: &Bytes) -> bool;

    /// Handles a streaming call. The result is the stream's final status.
    fn stream(
        self: Arc<Self>,
        call: CallInfo,
        requests: Requests,
        responses: Responses,
    ) -> impl Future<Output = Result<(), Status>> + Send;
}

/// The attributes of a call, excluding its messages.
#[derive(Debug)]
pub struct CallInfo {
    /// The method being called.
    pub method: Method,
    /// The unmodified request headers, which include the client's metadata.
    pub headers: HeaderMap,
    /// The client's timeout, if it sent one.
    pub timeout: Option<Duration>,
    /// The client's address.
    pub remote: Option<SocketAddr>,
}

/// The request messages of a streaming call.
#[derive(Debug)]
pub struct Requests {
    messages: frame::Messages,
    tally: Arc<Tally>,
}

impl Requests {
    /// Returns the next message, or `None` after the last one. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let Some((message, length)) = self.messages.next_encoded().await? else {
            return Ok(None);
        };
        self.tally.received(length);
        Ok(Some(message))
    }
}

/// The sink for the responses of a streaming call.
#[derive(Debug)]
pub struct Responses {
    outbox: Outbox,
    tally: Arc<Tally>,
}

impl Responses {
    /// Sends a message, waiting while the client applies backpressure.
    pub async fn send(&self, message: &Bytes) {
        self.send_parts(&[], message).await;
    }

    /// Sends a message that consists of a short `head` and a `body`. A large body is not copied, so
    /// many streams can share it.
    pub async fn send_parts(&self, head: &[u8], body: &Bytes) {
        let length = head.len() + body.len();
        let (copied, shared) = body.split_at(if length > LARGE_MESSAGE_BYTES {
            0
        } else {
            body.len()
        });
        let mut first = BytesMut::with_capacity(frame::HEADER_BYTES + head.len() + copied.len());
        frame::put_header(&mut first, length);
        first.extend_from_slice(head);
        first.extend_from_slice(copied);
        self.outbox.send(first.freeze()).await;
        for slice in shared.chunks(LARGE_MESSAGE_BYTES) {
            self.outbox.send(body.slice_ref(slice)).await;
        }
        self.tally.sent(length);
        if !shared.is_empty() {
            // Each slice keeps the whole body alive. A stream that yields is polled again only after
            // the outbox is empty.
            tokio::task::yield_now().await;
        }
    }
}

/// Serves a [`Relay`].
#[derive(Debug)]
pub struct RelayServer<R> {
    relay: Arc<R>,
    metrics: Arc<Metrics>,
    max_receive_bytes: usize,
}

impl<R: Relay> RelayServer<R> {
    /// Creates a server that accepts request messages of at most `max_receive_bytes`.
    pub fn new(relay: Arc<R>, metrics: Arc<Metrics>, max_receive_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            relay,
            metrics,
            max_receive_bytes,
        })
    }

    /// Responds to a request. `budget` is that of the request's connection.
    pub fn call(
        self: Arc<Self>,
        request: Request<Incoming>,
        remote: Option<SocketAddr>,
        budget: Arc<ListBudget>,
    ) -> ResponseFuture {
        let response_type = ResponseType::of(request.headers());
        response_type.apply(match open(request, self.max_receive_bytes) {
            Ok(mut call) => Box::pin(async move {
                call.set_remote(remote);
                let tally = Tally::start(Arc::clone(&self.metrics), call.method);
                let (info, messages) = split(*call, remote);
                if info.method.info().kind == Kind::Unary {
                    self.unary(info, messages, &tally, &budget).await
                } else {
                    self.stream(info, messages, tally)
                }
            }),
            Err(rejection) => Box::pin(std::future::ready(*rejection)),
        })
    }

    async fn unary(
        &self,
        info: CallInfo,
        mut messages: frame::Messages,
        tally: &Tally,
        budget: &Arc<ListBudget>,
    ) -> http::Response<ResponseBody> {
        let work = async {
            let Some((request, length)) = messages.next_encoded().await? else {
                return Err(Status::new(Code::Internal, "unexpected EOF"));
            };
            tally.received(length);
            // The members' limit on operations is unknown here, but some are certain to be rejected.
            match super::decoded_size::overhead(info.method, &request, usize::MAX) {
                Ok(0) => {}
                Ok(overhead) => messages.reserve_decoded(request.len(), overhead).await?,
                Err(_) if info.method == Method::Txn => return Err(api::Error::TooManyOps.into()),
                Err(error) => return Err(error.into()),
            }
            let is_list = self.relay.is_list(info.method, &request);
            let response = if is_list {
                // Boxed, to keep the future of every call small.
                let fetch = |request| Box::pin(self.relay.unary(&info, request));
                budget.fetch(info.method, request, fetch).await?
            } else {
                self.relay.unary(&info, request).await?
            };
            frame::check_sendable(response.len())?;
            tally.sent(response.len());
            let count = |bytes| if is_list { budget.charge(bytes) } else { bytes };
            Ok(if response.len() > MAX_COPIED_BYTES {
                large_body(count(response))
            } else {
                ResponseBody::message(count(framed(response.len(), &response)))
            })
        };
        finish(with_timeout(info.timeout, work).await, tally)
    }

    fn stream(
        &self,
        info: CallInfo,
        messages: frame::Messages,
        tally: Tally,
    ) -> http::Response<ResponseBody> {
        let tally = Arc::new(tally);
        let relay = Arc::clone(&self.relay);
        let method = info.method;
        let timeout = info.timeout;
        let requests = Requests {
            messages,
            tally: Arc::clone(&tally),
        };
        let body = ResponseBody::stream(|outbox| {
            let responses = Responses {
                outbox,
                tally: Arc::clone(&tally),
            };
            let work = Box::pin(relay.stream(info, requests, responses));
            async move {
                let result = with_timeout(timeout, work).await;
                tally.end(result.as_ref().err());
                result
            }
        });
        http::Response::new(match method {
            Method::LeaseKeepAlive => body.running_ahead(),
            _ => body,
        })
    }
}

fn split(call: Call, remote: Option<SocketAddr>) -> (CallInfo, frame::Messages) {
    let method = call.method;
    let timeout = call.timeout;
    let (headers, messages) = call.into_parts();
    let info = CallInfo {
        method,
        headers,
        timeout,
        remote,
    };
    (info, messages)
}

/// Returns the frame header of a message of `length` bytes, followed by its `first` bytes.
fn framed(length: usize, first: &[u8]) -> Bytes {
    [&frame::header(length), first].concat().into()
}

/// Returns the body for a message of more than [`MAX_COPIED_BYTES`], which shares most of it.
fn large_body(mut message: Bytes) -> ResponseBody {
    let length = message.len();
    let first = message.split_to(FIRST_CHUNK_BYTES - frame::HEADER_BYTES);
    let first = stream::iter([Ok((framed(length, &first), true))]);
    // The transport counts a chunk only once it has taken it.
    let charge = InFlight::responses().charge(length);
    let rest = stream::once(async move {
        drop(charge);
        Ok((message, false))
    });
    ResponseBody::chunks(Chunks::from_stream(first.chain(rest).boxed()))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn large_response_is_framed_without_a_copy() {
        let message = Bytes::from_iter((0..=MAX_COPIED_BYTES).map(|at| (at % 251) as u8));
        let mut body = large_body(message.clone());
        let mut next = async || body.frame().await.unwrap().unwrap();
        let first = next().await.into_data().unwrap();
        let rest = next().await.into_data().unwrap();
        assert_eq!(next().await.into_trailers().unwrap()["grpc-status"], "0");
        assert_eq!(rest.as_ptr_range().end, message.as_ptr_range().end);
        assert!([first, rest].concat() == framed(message.len(), &message));
    }
}
