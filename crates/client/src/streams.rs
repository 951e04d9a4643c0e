//! Calls with any number of answers, and of requests.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;

use api::Code;
use bytes::Bytes;
use http::Response;
use hyper::body::Incoming;
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::balancer::Choice;
use crate::body::RequestBody;
use crate::call::{Answer, before};
use crate::connection::Lost;
use crate::frame::{decode, encode};
use crate::liveness::Liveness;
use crate::retry::{Repeat, finished};
use crate::rpc::{LEASE_KEEP_ALIVE, OBSERVE};
use crate::{Client, Error, Event, Status};

/// Requests of a stream that wait for the connection.
const QUEUE: usize = 64;

type Head = Pin<Box<dyn Future<Output = Result<Response<Incoming>, Lost>> + Send>>;

/// The answers of a call that has many.
pub struct Messages<A> {
    client: Client,
    state: State,
    member: Member,
    end: Option<Instant>,
    /// For calls that can be made again while nothing has come.
    again: Option<Again>,
    answers: PhantomData<fn() -> A>,
}

enum State {
    Waiting(Head),
    Open(Answer),
    Over(Option<Error>),
}

/// The member that serves a stream.
struct Member {
    liveness: Arc<Liveness>,
    /// Completes when the stream should fail, so that its owner opens one to another member.
    stalled: Pin<Box<dyn Future<Output = Status> + Send>>,
}

impl Member {
    fn new(client: &Client, liveness: Arc<Liveness>, can_resume: bool) -> Self {
        let (client, monitored) = (client.clone(), Arc::clone(&liveness));
        let stalled = Box::pin(async move {
            if !can_resume {
                return std::future::pending().await;
            }
            client.stalled(&monitored).await
        });
        Self { liveness, stalled }
    }

    /// Runs `work` until the deadline or a stall.
    async fn limit<T>(
        &mut self,
        end: Option<Instant>,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        tokio::select! {
            biased;
            result = before(end, work) => result,
            status = &mut self.stalled => {
                // A completed future must not be polled again.
                self.stalled = Box::pin(std::future::pending());
                Err(status)
            }
        }
    }
}

struct Again {
    method: &'static str,
    body: Bytes,
    attempt: u32,
    repeat: bool,
}

/// Sends the requests of a stream. The request side ends when it is dropped.
pub struct Requests<Q> {
    queue: mpsc::Sender<Bytes>,
    limit: usize,
    /// Set for lease renewals, which must detect a stall before the lease expires.
    urgent: Option<Arc<Liveness>>,
    kind: PhantomData<fn(Q)>,
}

/// A stream in both directions.
pub struct Duplex<Q, A> {
    requests: Requests<Q>,
    answers: Messages<A>,
}

impl<A: Message + Default> Messages<A> {
    /// The next answer; `None` when the server has ended the stream without an error. Giving this up halfway loses
    /// nothing.
    pub async fn message(&mut self) -> Result<Option<A>, Error> {
        loop {
            let next = match &mut self.state {
                State::Waiting(head) => {
                    match self.member.limit(self.end, async { Ok(head.await) }).await {
                        Ok(Ok(response)) => {
                            let limit = self.client.shared.config.receive_limit();
                            self.state = State::Open(Answer::new(response, limit));
                            continue;
                        }
                        Ok(Err(lost)) => Err((lost.status, lost.unprocessed)),
                        Err(status) => Err((status, false)),
                    }
                }
                State::Open(answer) => match self.member.limit(self.end, answer.next()).await {
                    Ok(next) => Ok(next),
                    Err(status) => Err((status, false)),
                },
                State::Over(error) => return error.take().map_or(Ok(None), Err),
            };
            match next {
                Ok(Some(message)) => {
                    self.again = None;
                    return decode(message).map(Some).map_err(Error::Rpc);
                }
                Ok(None) => self.state = State::Over(None),
                Err((status, unprocessed)) => match self.again(&status, unprocessed).await {
                    Ok(true) => {}
                    Ok(false) => self.state = State::Over(Some(finished(status, self.end))),
                    Err(error) => self.state = State::Over(Some(error)),
                },
            }
        }
    }

    /// Steers new requests away from this stream's member until it responds again.
    pub(crate) fn mark_suspect(&self) {
        self.member.liveness.mark_suspect();
    }

    /// Makes the call again if nothing has come yet and the failure allows it.
    async fn again(&mut self, status: &Status, unprocessed: bool) -> Result<bool, Error> {
        let Some(again) = &mut self.again else {
            return Ok(false);
        };
        again.attempt += 1;
        if again.attempt >= self.client.shared.config.max_attempts {
            return Ok(false);
        }
        let is_repeated = again.repeat && self.client.may_repeat(status, Repeat::Safe);
        if self.client.is_token_cause_of(status) {
            let token = self.client.shared.token.get();
            self.client.renew_token(token, self.end).await?;
        } else if !unprocessed && !is_repeated {
            return Ok(false);
        }
        self.client.pause(again.attempt, self.end).await?;
        let body = RequestBody::One(Some(again.body.clone()));
        let (head, member) = self.client.open(again.method, body, self.end).await?;
        (self.state, self.member) = (State::Waiting(head), member);
        Ok(true)
    }
}

impl<Q: Message> Requests<Q> {
    /// Sends a request; waits while many others do. Fails when the stream is over: its answers say why.
    pub async fn send(&self, request: &Q) -> Result<(), Error> {
        let request = encode(request, self.limit)?;
        let over = |_| Status::new(Code::Unavailable, "EOF");
        self.queue.send(request).await.map_err(over)?;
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
    /// Sends the first of these as soon as there is room, and takes it out. Giving this up halfway loses nothing.
    pub(crate) async fn send_first(&self, outbox: &mut VecDeque<Q>) {
        // When the stream is over its answers say so, and nothing is lost: who sends begins anew then.
        let Ok(room) = self.queue.reserve().await else {
            return std::future::pending().await;
        };
        if let Some(request) = outbox.pop_front()
            && let Ok(request) = encode(&request, self.limit)
        {
            room.send(request);
            self.record_sent();
        }
    }
}

impl<Q: Message, A: Message + Default> Duplex<Q, A> {
    /// See [`Requests::send`].
    pub async fn send(&self, request: &Q) -> Result<(), Error> {
        self.requests.send(request).await
    }

    /// See [`Messages::message`].
    pub async fn message(&mut self) -> Result<Option<A>, Error> {
        self.answers.message().await
    }

    /// Both directions, to be used by two tasks.
    pub fn split(self) -> (Requests<Q>, Messages<A>) {
        (self.requests, self.answers)
    }
}

impl Client {
    /// Sends a request on a connection that is there in time. The answer's head is left to wait for: servers send it
    /// with the first message.
    async fn open(
        &self,
        method: &'static str,
        body: RequestBody,
        end: Option<Instant>,
    ) -> Result<(Head, Member), Error> {
        let mut connection = match self.pick(Choice::RoundRobin, end).await {
            Ok(connection) => connection,
            Err(status) => {
                self.shared.config.observer.observe(&Event::StreamFailed {
                    method,
                    error: &status,
                });
                return Err(finished(status, end));
            }
        };
        let headers = self.options.headers(self.shared.token.get(), end);
        // A download would have to start over, so it stays with its member.
        let can_resume = matches!(body, RequestBody::Many(_)) || method == OBSERVE;
        let member = Member::new(self, Arc::clone(&connection.liveness), can_resume);
        Ok((Box::pin(connection.send(method, headers, body)), member))
    }

    /// Makes a call with many answers.
    pub(crate) async fn server_stream<Q: Message, A>(
        &self,
        method: &'static str,
        repeat: Repeat,
        request: &Q,
    ) -> Result<Messages<A>, Error> {
        let end = self.options.end();
        self.freshen_token(end).await?;
        let body = encode(request, self.shared.config.send_limit())?;
        let (head, member) = self
            .open(method, RequestBody::One(Some(body.clone())), end)
            .await?;
        Ok(Messages {
            client: self.clone(),
            state: State::Waiting(head),
            member,
            end,
            again: Some(Again {
                method,
                body,
                attempt: 0,
                repeat: repeat == Repeat::Safe,
            }),
            answers: PhantomData,
        })
    }

    /// Makes a call with many requests and answers.
    pub(crate) async fn duplex<Q: Message, A>(
        &self,
        method: &'static str,
    ) -> Result<Duplex<Q, A>, Error> {
        let end = self.options.end();
        self.freshen_token(end).await?;
        self.open_duplex(method, end).await
    }

    /// As [`Self::duplex`], with the current token.
    pub(crate) async fn open_duplex<Q: Message, A>(
        &self,
        method: &'static str,
        end: Option<Instant>,
    ) -> Result<Duplex<Q, A>, Error> {
        let (queue, requests) = mpsc::channel(QUEUE);
        let (head, member) = self.open(method, RequestBody::Many(requests), end).await?;
        Ok(Duplex {
            requests: Requests {
                queue,
                limit: self.shared.config.send_limit(),
                urgent: (method == LEASE_KEEP_ALIVE).then(|| Arc::clone(&member.liveness)),
                kind: PhantomData,
            },
            answers: Messages {
                client: self.clone(),
                state: State::Waiting(head),
                member,
                end,
                again: None,
                answers: PhantomData,
            },
        })
    }
}
