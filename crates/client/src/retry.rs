//! Retry policy for unary calls. It follows Go's client; the crate's README has the rules.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::Code;
use bytes::Bytes;
use prost::Message;
use tokio::time::Instant;

use crate::transport::balancer::PickStrategy;
use crate::transport::body::RequestBody;
use crate::transport::connection::Connection;
use crate::transport::decode::decode;
use crate::transport::frame::encode;
use crate::transport::liveness::Liveness;
use crate::transport::response::{ResponseReader, with_deadline};
use crate::{Client, Error, Event, Peer, Status};

/// Relative jitter of the backoff.
const BACKOFF_JITTER: f64 = 0.1;
/// Maximum number of transparent resends of a request that no server has processed.
const MAX_UNPROCESSED_RESENDS: usize = 10;
/// Upper bound of the growing backoff between retries of a [`Client::idempotent`] call.
const MAX_IDEMPOTENT_BACKOFF: Duration = Duration::from_millis(500);

/// Whether a call is safe to repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Repeating is harmless, so the call is retried while members are unavailable.
    Safe,
    /// Repeating could apply a change twice, so the call is retried only if it cannot have been
    /// processed.
    Unsafe,
    /// Like `Safe`, but never triggers a token renewal, because this call is the login.
    Login,
}

impl Client {
    /// Makes a unary call, with retries.
    pub(crate) async fn unary<Q: Message, A: Message + Default + 'static>(
        &self,
        method: &'static str,
        repeat: Repeat,
        request: &Q,
    ) -> Result<A, Error> {
        let deadline = self.options.call_deadline();
        let body = encode(request, self.shared.config.send_limit());
        let repeat = match repeat {
            Repeat::Unsafe if self.options.idempotent => Repeat::Safe,
            repeat => repeat,
        };
        let mut attempt = 0;
        let mut counted = 0;
        loop {
            let mut peer = Arc::default();
            let token = self.shared.token.get();
            self.shared.config.observer.observe(&Event::Attempt {
                target: &self.shared.target,
                method,
                attempt,
            });
            // Other calls wait for a login, so it goes to a member that is known to respond.
            let strategy = match (repeat, attempt) {
                (Repeat::Login, 0) => PickStrategy::LastActive,
                _ => PickStrategy::RoundRobin,
            };
            let result = self
                .attempt(method, &body, repeat, strategy, deadline, &mut peer)
                .await;
            let status = match result.and_then(|encoded| decode(encoded, self.options.pairs)) {
                Ok(result) => return Ok(result),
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
            let should_retry = if is_outage || status.is_context() {
                !has_passed(deadline)
            } else if repeat != Repeat::Login && self.is_token_cause_of(&status) {
                self.renew_rejected(token, deadline).await?;
                true
            } else {
                self.may_retry(&status, repeat)
            };
            attempt = attempt.saturating_add(1);
            counted += u32::from(!is_outage);
            if !should_retry || counted >= self.shared.config.max_attempts {
                return Err(final_error(status, deadline));
            }
            self.back_off(attempt, deadline).await?;
        }
    }

    /// Makes one attempt. The request is resent only as long as no server has processed it.
    async fn attempt(
        &self,
        method: &'static str,
        body: &Result<Bytes, Status>,
        repeat: Repeat,
        strategy: PickStrategy,
        deadline: Option<Instant>,
        peer: &mut Arc<Peer>,
    ) -> Result<Bytes, Status> {
        let mut sent = 0;
        loop {
            let connection = self.pick(strategy, deadline).await?;
            *peer = Arc::clone(&connection.peer);
            self.shared.config.observer.observe(&Event::Routed {
                endpoint: &connection.endpoint,
            });
            let body = RequestBody::One(Some(body.clone()?));
            let headers = self.options.headers(self.shared.token.get(), deadline);
            let limit = self.receive_limit();
            let liveness = &connection.liveness;
            let may_resend = sent < MAX_UNPROCESSED_RESENDS;
            let responded = OnceLock::new();
            let exchange = std::pin::pin!(async {
                match connection.send(method, headers, body).await {
                    Ok(response) => {
                        responded.get_or_init(Instant::now);
                        ResponseReader::new(response, limit)
                            .single_message()
                            .await
                            .map(Some)
                    }
                    Err(failure) if failure.unprocessed && may_resend => Ok(None),
                    Err(failure) => Err(failure.status),
                }
            });
            let exchange = async {
                tokio::select! {
                    biased;
                    result = exchange => result,
                    status = self.response_stalled(liveness, &responded), if repeat != Repeat::Unsafe => Err(status),
                }
            };
            let result = with_deadline(deadline, exchange).await;
            if let Some(message) =
                result.inspect_err(|status| liveness.record_failure(status, deadline))?
            {
                return Ok(message);
            }
            sent += 1;
            tokio::task::yield_now().await;
        }
    }

    /// Like [`Self::stalled`], for a response whose headers may have arrived at `responded`.
    async fn response_stalled(&self, liveness: &Liveness, responded: &OnceLock<Instant>) -> Status {
        loop {
            let status = self.stalled(liveness).await;
            match responded.get() {
                Some(began) if liveness.resumes_download(*began).await => {}
                _ => return status,
            }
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
        strategy: PickStrategy,
        deadline: Option<Instant>,
    ) -> Result<Arc<Connection>, Status> {
        if has_passed(deadline) {
            return Err(Status::deadline());
        }
        let picked = self.shared.balancer.pick(strategy, deadline).await;
        picked.map_err(|error| Status::new(Code::DeadlineExceeded, error))
    }

    /// Whether the call may be retried after this failure.
    pub(crate) fn may_retry(&self, status: &Status, repeat: Repeat) -> bool {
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

    /// Sleeps for the backoff each time that a quorum's worth of endpoints has been tried.
    pub(crate) async fn back_off(
        &self,
        attempt: u32,
        deadline: Option<Instant>,
    ) -> Result<(), Error> {
        let quorum = self.endpoints().len() as u32 / 2 + 1;
        let mut backoff = self.shared.config.retry_pause;
        if !attempt.is_multiple_of(quorum) || backoff == Duration::ZERO {
            return Ok(());
        }
        if self.options.idempotent {
            // These calls wait out a whole outage, and must not flood the members meanwhile.
            backoff = backoff.max(
                backoff
                    .saturating_mul(attempt / quorum)
                    .min(MAX_IDEMPOTENT_BACKOFF),
            );
        }
        let backoff = with_jitter(backoff, BACKOFF_JITTER);
        with_deadline(deadline, async {
            tokio::time::sleep(backoff).await;
            Ok(())
        })
        .await
        .map_err(|_| Error::DeadlineExceeded)
    }
}

pub(crate) fn has_passed(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| Instant::now() >= deadline)
}

/// Converts the final status to the caller's error. A context error after the caller's deadline
/// becomes [`Error::DeadlineExceeded`].
pub(crate) fn final_error(status: Status, deadline: Option<Instant>) -> Error {
    if status.is_context() && has_passed(deadline) {
        Error::DeadlineExceeded
    } else {
        Error::Rpc(status)
    }
}

/// Lengthens or shortens a backoff by a random amount of up to `fraction` of it.
pub(crate) fn with_jitter(backoff: Duration, fraction: f64) -> Duration {
    backoff.mul_f64(1.0 + fraction * (2.0 * fastrand::f64() - 1.0))
}
