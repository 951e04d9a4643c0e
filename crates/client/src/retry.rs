//! Which calls are tried again, and when. The rules are those of Go's client; `docs/reference/rust-client.md` has them in a table.

use std::sync::Arc;
use std::time::Duration;

use api::Code;
use bytes::Bytes;
use prost::Message;
use tokio::time::Instant;

use crate::balancer::Choice;
use crate::body::RequestBody;
use crate::call::{Answer, before};
use crate::connection::Connection;
use crate::frame::{decode, encode};
use crate::liveness::Liveness;
use crate::{Client, Error, Event, Peer, Status};

/// Share by which pauses differ.
const JITTER: f64 = 0.1;
/// How often a request is sent that no server has looked at.
const MAX_UNPROCESSED: usize = 10;
/// Upper bound of the growing pause between retries of a [`Client::idempotent`] call.
const MAX_IDEMPOTENT_PAUSE: Duration = Duration::from_millis(500);

/// What a call's repetition would do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Nothing that matters: tried again while members are not available.
    Safe,
    /// Change something a second time: tried again only if it cannot have been done.
    Unsafe,
    /// As `Safe`, but a token cannot help: this call gets one.
    Login,
}

impl Client {
    /// Makes a call, several times if need be.
    pub(crate) async fn unary<Q: Message, A: Message + Default>(
        &self,
        method: &'static str,
        repeat: Repeat,
        request: &Q,
    ) -> Result<A, Error> {
        let end = self.options.end();
        let body = encode(request, self.shared.config.send_limit());
        let repeat = match repeat {
            Repeat::Unsafe if self.options.idempotent => Repeat::Safe,
            repeat => repeat,
        };
        let (mut attempt, mut counted) = (0, 0);
        loop {
            let mut peer = Arc::default();
            let token = self.shared.token.get();
            self.shared.config.observer.observe(&Event::Attempt {
                target: &self.shared.target,
                method,
                attempt,
            });
            // Other calls wait for a login, so it goes to a member that is known to respond.
            let choice = match (repeat, attempt) {
                (Repeat::Login, 0) => Choice::LastActive,
                _ => Choice::RoundRobin,
            };
            let answer = self
                .attempt(method, &body, repeat, choice, end, &mut peer)
                .await;
            let status = match answer.and_then(decode) {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            self.shared.config.observer.observe(&Event::AttemptFailed {
                target: &self.shared.target,
                peer: &peer,
                method,
                attempt,
                error: &status,
            });
            let is_outage = self.options.idempotent && self.is_transient(&status);
            let again = if is_outage || status.is_context() {
                !is_over(end)
            } else if repeat != Repeat::Login && self.is_token_cause_of(&status) {
                self.renew_refused(token, end).await?;
                true
            } else {
                self.may_repeat(&status, repeat)
            };
            attempt = attempt.saturating_add(1);
            counted += u32::from(!is_outage);
            if !again || counted >= self.shared.config.max_attempts {
                return Err(finished(status, end));
            }
            self.pause(attempt, end).await?;
        }
    }

    /// Sends a request once; more often only while no server has looked at it.
    async fn attempt(
        &self,
        method: &'static str,
        body: &Result<Bytes, Status>,
        repeat: Repeat,
        choice: Choice,
        end: Option<Instant>,
        peer: &mut Arc<Peer>,
    ) -> Result<Bytes, Status> {
        let mut sent = 0;
        loop {
            let mut connection = self.pick(choice, end).await?;
            *peer = Arc::clone(&connection.peer);
            let body = RequestBody::One(Some(body.clone()?));
            let headers = self.options.headers(self.shared.token.get(), end);
            let limit = self.shared.config.receive_limit();
            let liveness = Arc::clone(&connection.liveness);
            let may_resend = sent < MAX_UNPROCESSED;
            let exchange = std::pin::pin!(async {
                match connection.send(method, headers, body).await {
                    Ok(response) => Answer::new(response, limit).only().await.map(Some),
                    Err(lost) if lost.unprocessed && may_resend => Ok(None),
                    Err(lost) => Err(lost.status),
                }
            });
            let exchange = async {
                tokio::select! {
                    biased;
                    result = exchange => result,
                    status = self.stalled(&liveness), if repeat != Repeat::Unsafe => Err(status),
                }
            };
            if let Some(answer) = before(end, exchange).await? {
                return Ok(answer);
            }
            sent += 1;
            tokio::task::yield_now().await;
        }
    }

    /// Waits until a request should leave its stalled member, and returns the error to fail with.
    pub(crate) async fn stalled(&self, liveness: &Liveness) -> Status {
        let shared = &self.shared;
        if shared.balancer.endpoint_count() == 1 && shared.config.sync_interval.is_zero() {
            // Probes are pointless without another member to move to.
            return std::future::pending().await;
        }
        // Boxed, because a probe is a whole call and would double the size of every request's future.
        Box::pin(shared.balancer.failover_due(liveness)).await;
        Status::new(Code::Unavailable, "the member stopped responding")
    }

    /// Whether a failure is part of a cluster's normal operation, so that a retry can succeed.
    pub(crate) fn is_transient(&self, status: &Status) -> bool {
        match status.etcd() {
            Some(api::Error::NotSupportedForLearner) => self.shared.balancer.endpoint_count() > 1,
            Some(api::Error::TooManyRequests) => true,
            _ => {
                status.code == Code::Unavailable
                    || status.message.starts_with("stream terminated")
                    || status.message == "raft proposal dropped"
            }
        }
    }

    pub(crate) async fn pick(
        &self,
        choice: Choice,
        end: Option<Instant>,
    ) -> Result<Connection, Status> {
        if is_over(end) {
            return Err(Status::deadline());
        }
        let picked = self.shared.balancer.pick(choice, end).await;
        picked.map_err(|error| Status::new(Code::DeadlineExceeded, error))
    }

    /// Whether this call can be made again after this failure.
    pub(crate) fn may_repeat(&self, status: &Status, repeat: Repeat) -> bool {
        let error = status.etcd();
        if error == Some(api::Error::NotSupportedForLearner) && self.endpoints().len() > 1 {
            // Another endpoint may be a voting member.
            return true;
        }
        status.code == Code::Unavailable
            && match repeat {
                Repeat::Safe | Repeat::Login => {
                    error.is_none_or(|error| error.code() == Code::Unavailable)
                }
                Repeat::Unsafe => matches!(
                    status.message.as_str(),
                    "there is no address available" | "there is no connection available"
                ),
            }
    }

    /// Pauses after each round over a quorum of the endpoints.
    pub(crate) async fn pause(&self, attempt: u32, end: Option<Instant>) -> Result<(), Error> {
        let quorum = self.endpoints().len() as u32 / 2 + 1;
        let mut pause = self.shared.config.retry_pause;
        if !attempt.is_multiple_of(quorum) || pause == Duration::ZERO {
            return Ok(());
        }
        if self.options.idempotent {
            // These calls wait out a whole outage, and must not flood the members meanwhile.
            pause = pause.max(
                pause
                    .saturating_mul(attempt / quorum)
                    .min(MAX_IDEMPOTENT_PAUSE),
            );
        }
        let pause = pause.mul_f64(rand::random_range(1.0 - JITTER..1.0 + JITTER));
        before(end, async {
            tokio::time::sleep(pause).await;
            Ok(())
        })
        .await
        .map_err(|_| Error::DeadlineExceeded)
    }
}

pub(crate) fn is_over(end: Option<Instant>) -> bool {
    end.is_some_and(|end| Instant::now() >= end)
}

/// What the caller is told: the end of its own time as such.
pub(crate) fn finished(status: Status, end: Option<Instant>) -> Error {
    if status.is_context() && is_over(end) {
        Error::DeadlineExceeded
    } else {
        Error::Rpc(status)
    }
}
