//! Server-streaming and bidirectional calls.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;

use api::Code;
use bytes::Bytes;
use http::Response;
use hyper::body::Incoming;
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::retry::{Repeat, final_error};
use crate::rpc::{LEASE_KEEP_ALIVE, OBSERVE};
use crate::transport::balancer::PickStrategy;
use crate::transport::body::RequestBody;
use crate::transport::connection::{Connection, SendFailure, connection_closed};
use crate::transport::decode::{Pairs, decode};
use crate::transport::frame::encode;
use crate::transport::liveness::Liveness;
use crate::transport::response::{ResponseReader, with_deadline};
use crate::{Client, Error, Event, Status};

/// Capacity of a stream's queue of unsent requests.
const MAX_QUEUED_REQUESTS: usize = 64;

type PendingHeaders = Pin<Box<dyn Future<Output = Result<Response<Incoming>, SendFailure>> + Send>>;

/// The responses of a streaming call.
pub struct Messages<A> {
    client: Client,
    state: State,
    member: ServingMember,
    deadline: Option<Instant>,
    /// Set while the call can still be retried, that is, until the first response.
    retry: Option<RetryState>,
    /// See [`Duplex::in_parts`].
    in_parts: bool,
    /// [`decode`], which has a bound that the released methods lack.
    decode: fn(Bytes, Pairs) -> Result<A, Status>,
}

enum State {
    Waiting(PendingHeaders),
    Open(ResponseReader),
    Over(Option<Error>),
}

/// The member that serves a stream.
struct ServingMember {
    /// Keeps the connection monitored after a GOAWAY or the removal of its endpoint.
    connection: Arc<Connection>,
    /// Completes when the stream should fail, so that its owner opens one to another member.
    stalled: Pin<Box<dyn Future<Output = Status> + Send>>,
}

impl ServingMember {
    fn new(client: &Client, connection: Arc<Connection>, can_resume: bool) -> Self {
        let client = client.clone();
        let monitored = Arc::clone(&connection.liveness);
        let stalled = Box::pin(async move {
            if !can_resume {
                return std::future::pending().await;
            }
            client.stalled(&monitored).await
        });
        Self {
            connection,
            stalled,
        }
    }

    fn liveness(&self) -> &Arc<Liveness> {
        &self.connection.liveness
    }

    /// Runs `work` until the deadline or a stall.
    async fn limit<T>(
        &mut self,
        deadline: Option<Instant>,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        tokio::select! {
            biased;
            result = with_deadline(deadline, work) => result,
            status = &mut self.stalled => {
                // A completed future must not be polled again.
                self.stalled = Box::pin(std::future::pending());
                Err(status)
            }
        }
    }
}

struct RetryState {
    method: &'static str,
    body: Bytes,
    attempt: u32,
    is_safe: bool,
}

/// The sending half of a stream. Dropping it half-closes the stream.
pub struct Requests<Q> {
    queue: mpsc::Sender<Bytes>,
    limit: usize,
    /// Set for lease renewals, which must detect a stall before the lease expires.
    urgent: Option<Arc<Liveness>>,
    kind: PhantomData<fn(Q)>,
}

/// A bidirectional stream.
pub struct Duplex<Q, A> {
    requests: Requests<Q>,
    responses: Messages<A>,
}

impl<A: Message + Default> Messages<A> {
    /// Returns the next response, or `None` if the server has ended the stream without an error.
    /// Cancel safe.
    pub async fn message(&mut self) -> Result<Option<A>, Error> {
        loop {
            let next = match &mut self.state {
                State::Waiting(head) => {
                    match self
                        .member
                        .limit(self.deadline, async { Ok(head.await) })
                        .await
                    {
                        Ok(Ok(response)) => {
                            let limit = self.client.receive_limit();
                            let reader = ResponseReader::new(response, limit);
                            self.state = State::Open(reader.in_parts(self.in_parts));
                            continue;
                        }
                        Ok(Err(failure)) => Err((failure.status, failure.unprocessed)),
                        Err(status) => Err((status, false)),
                    }
                }
                State::Open(reader) => {
                    match self.member.limit(self.deadline, reader.next()).await {
                        Ok(next) => Ok(next),
                        Err(status) => Err((status, reader.was_refused())),
                    }
                }
                State::Over(error) => return error.take().map_or(Ok(None), Err),
            };
            if let Err((status, _)) = &next {
                self.member.liveness().record_failure(status, self.deadline);
            }
            match next {
                Ok(Some(message)) => {
                    self.retry = None;
                    let decoded = (self.decode)(message, self.client.options.pairs);
                    return decoded.map(Some).map_err(Error::Rpc);
                }
                Ok(None) => self.state = State::Over(None),
                Err((status, unprocessed)) => match self.try_retry(&status, unprocessed).await {
                    Ok(true) => {}
                    Ok(false) => self.state = State::Over(Some(final_error(status, self.deadline))),
                    Err(error) => self.state = State::Over(Some(error)),
                },
            }
        }
    }

    /// Steers new requests away from this stream's member until it responds again.
    pub(crate) fn mark_suspect(&self) {
        self.member.liveness().mark_suspect();
    }

    /// Retries the call if no response has arrived yet and the failure allows it. Returns whether
    /// it did.
    async fn try_retry(&mut self, status: &Status, unprocessed: bool) -> Result<bool, Error> {
        let Some(retry) = &mut self.retry else {
            return Ok(false);
        };
        retry.attempt += 1;
        if retry.attempt >= self.client.shared.config.max_attempts {
            return Ok(false);
        }
        let may_retry = retry.is_safe && self.client.may_retry(status, Repeat::Safe);
        if self.client.is_token_cause_of(status) {
            let token = self.client.shared.token.get();
            self.client.renew_token(token, self.deadline).await?;
        } else if !unprocessed && !may_retry {
            return Ok(false);
        }
        self.client.back_off(retry.attempt, self.deadline).await?;
        let body = RequestBody::One(Some(retry.body.clone()));
        let (head, member) = self.client.open(retry.method, body, self.deadline).await?;
        self.state = State::Waiting(head);
        self.member = member;
        Ok(true)
    }
}

impl<Q: Message> Requests<Q> {
    /// Sends a request, waiting while the queue is full. Fails if the stream has ended; the
    /// response side then reports the cause.
    pub async fn send(&self, request: &Q) -> Result<(), Error> {
        let request = encode(request, self.limit)?;
        let closed = |_| Status::new(Code::Unavailable, "EOF");
        self.queue.send(request).await.map_err(closed)?;
        self.record_sent();
        Ok(())
    }

    fn record_sent(&self) {
        if let Some(liveness) = &self.urgent {
            liveness.expect_response();
        }
    }
}

impl<Q: Message> Requests<Q> {
    /// Removes the first request from `outbox` and sends it as soon as the queue has room. Cancel
    /// safe.
    pub(crate) async fn send_first(&self, outbox: &mut VecDeque<Q>) {
        // If the stream has ended, the response side reports it, and the caller resends on a new
        // stream.
        let Ok(permit) = self.queue.reserve().await else {
            return std::future::pending().await;
        };
        if let Some(request) = outbox.pop_front()
            && let Ok(request) = encode(&request, self.limit)
        {
            permit.send(request);
            self.record_sent();
        }
    }
}

impl<Q: Message, A: Message + Default> Duplex<Q, A> {
    /// See [`Requests::send`].
    pub fn send(&self, request: &Q) -> impl Future<Output = Result<(), Error>> {
        // An `async fn` would hold `&self`, which is not `Sync`, and so could not be spawned.
        self.requests.send(request)
    }

    /// See [`Messages::message`].
    pub async fn message(&mut self) -> Result<Option<A>, Error> {
        self.responses.message().await
    }

    /// Makes a new stream return a large response as several, each with some of its fields, so that
    /// the response is never in memory as a whole.
    // Shared with `etcdctl`, and no part of the released API.
    #[doc(hidden)]
    #[must_use]
    pub fn in_parts(mut self) -> Self {
        self.responses.in_parts = true;
        self
    }

    /// Splits the stream into its halves, for use by two tasks.
    pub fn split(self) -> (Requests<Q>, Messages<A>) {
        (self.requests, self.responses)
    }
}

impl Client {
    /// Picks a connection before the deadline and sends the request. It does not wait for the
    /// response headers, because servers send them with the first message.
    async fn open(
        &self,
        method: &'static str,
        body: RequestBody,
        deadline: Option<Instant>,
    ) -> Result<(PendingHeaders, ServingMember), Error> {
        let connection = match self.pick(PickStrategy::RoundRobin, deadline).await {
            Ok(connection) => connection,
            Err(status) => {
                self.shared.config.observer.observe(&Event::StreamFailed {
                    method,
                    error: &status,
                });
                return Err(final_error(status, deadline));
            }
        };
        let headers = self.options.headers(self.shared.token.get(), deadline);
        // A download would have to start over, so it stays with its member.
        let can_resume = matches!(body, RequestBody::Many(_)) || method == OBSERVE;
        let head = Box::pin(connection.send(method, headers, body));
        Ok((head, ServingMember::new(self, connection, can_resume)))
    }

    /// Awaits `head` in a task, until the returned future is dropped.
    ///
    /// An unsent request stays in `head`, with the receiver of its queue. A caller that sends before
    /// it reads would otherwise fill that queue and wait forever.
    fn await_in_background(&self, head: PendingHeaders) -> PendingHeaders {
        let (mut sender, receiver) = oneshot::channel();
        self.shared.balancer.runtime().spawn(async move {
            tokio::select! {
                result = head => drop(sender.send(result)),
                () = sender.closed() => {}
            }
        });
        Box::pin(async {
            receiver.await.unwrap_or_else(|_| {
                Err(SendFailure {
                    unprocessed: false,
                    status: connection_closed(),
                })
            })
        })
    }

    /// Makes a server-streaming call.
    pub(crate) async fn server_stream<Q: Message, A: Message + Default + 'static>(
        &self,
        method: &'static str,
        repeat: Repeat,
        request: &Q,
    ) -> Result<Messages<A>, Error> {
        let deadline = self.options.call_deadline();
        self.refresh_token(deadline).await?;
        let body = encode(request, self.shared.config.send_limit())?;
        let (head, member) = self
            .open(method, RequestBody::One(Some(body.clone())), deadline)
            .await?;
        Ok(Messages {
            client: self.clone(),
            state: State::Waiting(head),
            member,
            deadline,
            retry: Some(RetryState {
                method,
                body,
                attempt: 0,
                is_safe: repeat == Repeat::Safe,
            }),
            in_parts: false,
            decode,
        })
    }

    /// Opens a bidirectional stream.
    pub(crate) async fn duplex<Q: Message, A: Message + Default + 'static>(
        &self,
        method: &'static str,
    ) -> Result<Duplex<Q, A>, Error> {
        let deadline = self.options.call_deadline();
        self.refresh_token(deadline).await?;
        self.open_duplex(method, deadline).await
    }

    /// Like [`Self::duplex`], but uses the current token without refreshing it.
    pub(crate) async fn open_duplex<Q: Message, A: Message + Default + 'static>(
        &self,
        method: &'static str,
        deadline: Option<Instant>,
    ) -> Result<Duplex<Q, A>, Error> {
        let (queue, requests) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let (head, member) = self
            .open(method, RequestBody::Many(requests), deadline)
            .await?;
        Ok(Duplex {
            requests: Requests {
                queue,
                limit: self.shared.config.send_limit(),
                urgent: (method == LEASE_KEEP_ALIVE).then(|| Arc::clone(member.liveness())),
                kind: PhantomData,
            },
            responses: Messages {
                client: self.clone(),
                state: State::Waiting(self.await_in_background(head)),
                member,
                deadline,
                retry: None,
                in_parts: false,
                decode,
            },
        })
    }
}
