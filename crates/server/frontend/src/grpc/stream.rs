//! Logic common to all streaming methods.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use api::Error;
use member_api::Frontend;
use tonic::Status;

use super::body::ResponseBody;
use super::call::Call;
use super::services::{Needs, ResponseSender, Services, with_timeout};
use super::tally::Tally;

/// Number of consecutive checks without a leader after which a stream that requires one fails.
const MAX_LEADERLESS_CHECKS: u32 = 3;

/// A stream that has passed the common checks.
pub(super) struct OpenStream<F> {
    pub services: Arc<Services<F>>,
    pub tally: Arc<Tally>,
    needs: Needs,
    timeout: Option<Duration>,
    requires_leader: bool,
}

impl<F: Frontend> OpenStream<F> {
    pub fn new(services: Arc<Services<F>>, call: &Call, needs: Needs, tally: Arc<Tally>) -> Self {
        Self {
            services,
            tally,
            needs,
            timeout: call.timeout,
            requires_leader: call.requires_leader(),
        }
    }

    /// Shortens the client's timeout by the time since the stream was opened, for work that starts
    /// late.
    pub fn deduct_elapsed_time(&mut self) {
        if let Some(timeout) = &mut self.timeout {
            *timeout = timeout.saturating_sub(self.tally.started().elapsed());
        }
    }

    /// Returns a response body that runs `work` and streams the messages it sends.
    pub fn body<W>(
        self,
        call: Call,
        work: impl FnOnce(Arc<Services<F>>, Call, ResponseSender) -> W,
    ) -> ResponseBody
    where
        W: Future<Output = Result<(), Status>> + Send + 'static,
    {
        ResponseBody::stream(|outbox| {
            let sender = ResponseSender {
                outbox,
                tally: Arc::clone(&self.tally),
            };
            let work = work(Arc::clone(&self.services), call, sender);
            self.run(work)
        })
    }

    /// Runs `work` under the client's timeout, and records the result.
    pub fn run<W>(self, work: W) -> impl Future<Output = Result<(), Status>> + Send + 'static
    where
        W: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let Self {
            services,
            tally,
            needs,
            timeout,
            requires_leader,
        } = self;
        let leader = requires_leader.then(|| Arc::clone(&services));
        // Each wrapping future reserves twice the size of the inner one, so box it to keep them
        // small.
        let work = Box::pin(work);
        let work = async move {
            if needs == Needs::Nothing {
                return work.await;
            }
            tokio::select! {
                biased;
                error = services.member.quarantined() => Err(error.into()),
                result = work => result,
            }
        };
        async move {
            let work = run_while_leader_exists(leader, work);
            let result = with_timeout(timeout, work).await;
            tally.end(result.as_ref().err());
            result
        }
    }
}

/// Runs a stream's work. If the client requires a leader (`services` is set), the stream fails
/// after three consecutive checks without one, an election timeout apart.
async fn run_while_leader_exists<F: Frontend>(
    services: Option<Arc<Services<F>>>,
    work: impl Future<Output = Result<(), Status>>,
) -> Result<(), Status> {
    match services {
        None => work.await,
        Some(services) => tokio::select! {
            result = work => result,
            () = leader_lost(&services) => Err(Error::NoLeader.into()),
        },
    }
}

async fn leader_lost<F: Frontend>(services: &Services<F>) {
    let mut misses = 0;
    while misses < MAX_LEADERLESS_CHECKS {
        tokio::time::sleep(services.settings.election_timeout).await;
        misses = if services.member.has_or_expects_leader() {
            0
        } else {
            misses + 1
        };
    }
}
