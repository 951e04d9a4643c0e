//! A streaming call to one member, which can be restarted at another one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use client::{Client, Encoded, Messages, Requests};
use futures_util::future::BoxFuture;
use http::HeaderMap;
use member_api::method::Method;
use prost::Message;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::{Member, Upstream, metadata, path, unresponsive};

/// How long a stream waits for the connection to one member before it tries the next.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);
/// Delay before a failed stream is opened again.
const RESTART_DELAY: Duration = Duration::from_millis(50);

/// A streaming call. It makes progress only while [`Self::next`] is awaited, and dropping it cancels the call.
pub(crate) struct MemberStream {
    target: Target,
    state: State,
    /// Requests that the transport has not accepted yet. The caller bounds it by the responses it is waiting for.
    outbox: VecDeque<Encoded>,
    /// The request side is closed after the outbox is empty.
    half_close: bool,
    has_responded: bool,
}

#[derive(Clone)]
struct Target {
    upstream: Arc<Upstream>,
    method: Method,
    metadata: HeaderMap,
    /// The member that the stream used last, which a restart avoids.
    previous: Option<Arc<Member>>,
}

enum State {
    Opening(BoxFuture<'static, Result<Box<Open>, Status>>),
    Open(Box<Open>),
    Failed(Status),
}

struct Open {
    member: Arc<Member>,
    requests: Option<Requests<Encoded>>,
    responses: Messages<Encoded>,
    _connection: Arc<Client>,
}

impl MemberStream {
    /// Starts a call with the metadata in `headers`.
    pub fn new(
        upstream: &Arc<Upstream>,
        method: Method,
        headers: &HeaderMap,
    ) -> Result<Self, Status> {
        let target = Target {
            upstream: Arc::clone(upstream),
            method,
            metadata: metadata(headers)?,
            previous: None,
        };
        Ok(Self {
            state: State::Opening(Box::pin(target.clone().open(Duration::ZERO))),
            target,
            outbox: VecDeque::new(),
            half_close: false,
            has_responded: false,
        })
    }

    /// Queues a request.
    pub fn send(&mut self, request: &impl Message) {
        let request = Encoded(request.encode_to_vec().into());
        self.outbox.push_back(request);
    }

    /// Queues the last request.
    pub fn send_last(&mut self, request: &impl Message) {
        self.send(request);
        self.half_close = true;
    }

    /// Returns whether any response has arrived since the call was last started.
    pub const fn has_responded(&self) -> bool {
        self.has_responded
    }

    /// Cancels the call and starts it again, at another member if there is one. Queued requests are dropped.
    pub fn restart(&mut self) {
        if let State::Open(open) = &self.state {
            self.target.previous = Some(Arc::clone(&open.member));
        }
        self.state = State::Opening(Box::pin(self.target.clone().open(RESTART_DELAY)));
        self.outbox.clear();
        self.half_close = false;
        self.has_responded = false;
    }

    /// Returns whether a call that failed with this status may succeed after [`Self::restart`].
    pub fn is_retryable(&self, status: &Status) -> bool {
        if status.message() == api::Error::NotSupportedForLearner.text() {
            return self.target.upstream.member_count() > 1;
        }
        match status.code() {
            // A client that requires a leader must see this error, unless another member has one.
            Code::Unavailable => {
                status.message() != api::Error::NoLeader.text()
                    || self
                        .target
                        .upstream
                        .has_serving_member
                        .load(Ordering::Relaxed)
            }
            Code::Cancelled | Code::Internal => true,
            // etcd ends streams with this while it shuts down.
            Code::Unknown => status.message() == "context canceled",
            _ => false,
        }
    }

    /// Returns the next response, or `None` when the member has finished the call without an error.
    /// Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let open = match &mut self.state {
                State::Open(open) => open,
                State::Failed(status) => return Err(status.clone()),
                State::Opening(opening) => {
                    self.state = opening.await.map_or_else(State::Failed, State::Open);
                    continue;
                }
            };
            if self.half_close && self.outbox.is_empty() {
                open.requests = None;
            }
            // A transfer that has begun cannot continue elsewhere, so it waits for its member.
            let is_transfer = matches!(self.target.method, Method::Snapshot | Method::RangeStream);
            let is_pinned = is_transfer && self.has_responded;
            tokio::select! {
                biased;
                sent = send(open.requests.as_ref(), self.outbox.front()) => {
                    self.outbox.pop_front();
                    match sent.map_err(Status::from) {
                        // The call is over, and its response side has the reason.
                        Err(status) if status.code() == Code::Unavailable => open.requests = None,
                        sent => sent?,
                    }
                }
                response = open.responses.message() => {
                    let response = response?.map(|response| response.0);
                    self.has_responded |= response.is_some();
                    return Ok(response);
                }
                () = open.member.unresponsive(), if !is_pinned => {
                    return Err(unresponsive());
                }
            }
        }
    }

    /// Like [`Self::next`], but decodes the response. For calls that a member closes only when it
    /// shuts down.
    pub async fn next_decoded<M: Message + Default>(&mut self) -> Result<M, Status> {
        let ended = || Status::unavailable("grpcproxy: member ended the stream");
        let malformed = |_| Status::data_loss("grpcproxy: malformed response from member");
        M::decode(self.next().await?.ok_or_else(ended)?).map_err(malformed)
    }
}

async fn send(
    requests: Option<&Requests<Encoded>>,
    request: Option<&Encoded>,
) -> Result<(), client::Error> {
    match requests.zip(request) {
        Some((requests, request)) => requests.send(request).await,
        None => std::future::pending().await,
    }
}

impl Target {
    /// Tries the responsive members in turn until one is connected.
    async fn open(self, delay: Duration) -> Result<Box<Open>, Status> {
        if !delay.is_zero() {
            sleep(delay).await;
        }
        loop {
            let mut members = self.upstream.responsive_members();
            let start = rand::random_range(0..members.len());
            members.rotate_left(start);
            let previous = self.previous.as_ref();
            members.sort_by_key(|member| previous.is_some_and(|p| Arc::ptr_eq(p, member)));
            for member in members {
                let connection = member.connection(self.method)?;
                let client = connection.with_headers(self.metadata.clone());
                let Ok(call) = timeout(CONNECT_TIMEOUT, client.relay_both(path(self.method))).await
                else {
                    continue;
                };
                let (requests, responses) = call?.split();
                return Ok(Box::new(Open {
                    member,
                    requests: Some(requests),
                    responses,
                    _connection: connection,
                }));
            }
        }
    }
}
