//! gRPC pass-through, used by the proxy.
//!
//! Reading, framing, limits, times, counting and refusals are those of a member's own services; what a call asks and
//! what it is answered stay bytes.

mod budget;

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Request};
use metrics::Metrics;
use net::Incoming;
use service::method::{Kind, Method};
use tonic::{Code, Status};

use super::Answer;
use super::body::ResponseBody;
use super::call::Call;
use super::frame;
use super::outlet::Outlet;
use super::services::{finish, open, within};
use super::tally::Tally;
pub use budget::ListBudget;

/// A response of more bytes than this is never queued ahead of another one.
const LARGE_MESSAGE_BYTES: usize = 64 << 10;

/// Answers calls of the client API.
pub trait Relay: Send + Sync + 'static {
    /// Answers a unary call.
    fn unary(
        &self,
        call: &Asked,
        request: Bytes,
    ) -> impl Future<Output = Result<Bytes, Status>> + Send;

    /// Whether the response to a unary request may contain any number of keys.
    fn is_list(&self, method: Method, request: &Bytes) -> bool;

    /// Answers a streaming call; the stream ends with the result.
    fn stream(
        self: Arc<Self>,
        call: Asked,
        requests: Requests,
        answers: Answers,
    ) -> impl Future<Output = Result<(), Status>> + Send;
}

/// What is asked, but for the messages.
#[derive(Debug)]
pub struct Asked {
    /// The method.
    pub method: Method,
    /// The headers as they came, which have the client's metadata.
    pub headers: HeaderMap,
    /// How long the client is going to wait, if it said.
    pub timeout: Option<Duration>,
    /// From where the call comes.
    pub remote: Option<SocketAddr>,
}

/// The messages of a streaming call.
#[derive(Debug)]
pub struct Requests {
    messages: frame::Messages,
    tally: Arc<Tally>,
}

impl Requests {
    /// The next message; `None` after the last one. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let Some((message, length)) = self.messages.next_plain().await? else {
            return Ok(None);
        };
        self.tally.received(length);
        Ok(Some(message))
    }
}

/// Where the answers of a streaming call go.
#[derive(Debug)]
pub struct Answers {
    outlet: Outlet,
    tally: Arc<Tally>,
}

impl Answers {
    /// Sends a message; waits while the client cannot take more.
    pub async fn send(&self, message: &[u8]) {
        self.outlet.send(framed(message)).await;
        self.tally.sent(message.len());
        if message.len() > LARGE_MESSAGE_BYTES {
            // The outlet counts messages, not bytes. A stream that yields is polled again only after the outlet is empty.
            tokio::task::yield_now().await;
        }
    }
}

/// Serves a [`Relay`].
#[derive(Debug)]
pub struct Relayed<R> {
    relay: Arc<R>,
    metrics: Arc<Metrics>,
    max_receive_bytes: usize,
}

impl<R: Relay> Relayed<R> {
    /// Receives messages of up to so many bytes.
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
    ) -> Answer {
        match open(request, self.max_receive_bytes) {
            Ok(call) => Box::pin(async move {
                let tally = Tally::start(Arc::clone(&self.metrics), call.method);
                let (asked, messages) = split(*call, remote);
                if asked.method.info().kind == Kind::Unary {
                    self.unary(asked, messages, &tally, &budget).await
                } else {
                    self.stream(asked, messages, tally)
                }
            }),
            Err(refusal) => Box::pin(std::future::ready(*refusal)),
        }
    }

    async fn unary(
        &self,
        asked: Asked,
        mut messages: frame::Messages,
        tally: &Tally,
        budget: &Arc<ListBudget>,
    ) -> http::Response<ResponseBody> {
        let work = async {
            let Some((request, length)) = messages.next_plain().await? else {
                return Err(Status::new(Code::Internal, "unexpected EOF"));
            };
            tally.received(length);
            let is_list = self.relay.is_list(asked.method, &request);
            let _permit = if is_list { budget.admit().await } else { None };
            let answer = self.relay.unary(&asked, request).await?;
            frame::check_sendable(answer.len())?;
            tally.sent(answer.len());
            let message = framed(&answer);
            Ok(ResponseBody::message(if is_list {
                budget.charge(message)
            } else {
                message
            }))
        };
        finish(within(asked.timeout, work).await, tally)
    }

    fn stream(
        &self,
        asked: Asked,
        messages: frame::Messages,
        tally: Tally,
    ) -> http::Response<ResponseBody> {
        let tally = Arc::new(tally);
        let relay = Arc::clone(&self.relay);
        let timeout = asked.timeout;
        let requests = Requests {
            messages,
            tally: Arc::clone(&tally),
        };
        let body = ResponseBody::stream(|outlet| {
            let answers = Answers {
                outlet,
                tally: Arc::clone(&tally),
            };
            let work = Box::pin(relay.stream(asked, requests, answers));
            async move {
                let result = within(timeout, work).await;
                tally.end(result.as_ref().err());
                result
            }
        });
        http::Response::new(body)
    }
}

fn split(call: Call, remote: Option<SocketAddr>) -> (Asked, frame::Messages) {
    let (method, timeout) = (call.method, call.timeout);
    let (headers, messages) = call.into_parts();
    let asked = Asked {
        method,
        headers,
        timeout,
        remote,
    };
    (asked, messages)
}

fn framed(message: &[u8]) -> Bytes {
    let mut buffer = BytesMut::with_capacity(frame::HEADER + message.len());
    frame::put_header(&mut buffer, message.len());
    buffer.extend_from_slice(message);
    buffer.freeze()
}
