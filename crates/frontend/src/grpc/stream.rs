//! What streams have in common.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use api::Error;
use service::Frontend;
use tonic::Status;

use super::body::ResponseBody;
use super::call::Call;
use super::services::{Needs, Sender, Services, within};
use super::tally::Tally;

/// Checks without a leader after which a stream that needs one ends.
const LEADERLESS_CHECKS: u32 = 3;

/// A stream whose client may have it.
pub(super) struct Opened<F> {
    pub services: Arc<Services<F>>,
    pub tally: Arc<Tally>,
    needs: Needs,
    timeout: Option<Duration>,
    requires_leader: bool,
}

impl<F: Frontend> Opened<F> {
    pub fn new(services: Arc<Services<F>>, call: &Call, needs: Needs, tally: Arc<Tally>) -> Self {
        Self {
            services,
            tally,
            needs,
            timeout: call.timeout,
            requires_leader: call.requires_leader(),
        }
    }

    /// A body that does the stream's work, which sends the messages.
    pub fn body<W>(
        self,
        call: Call,
        work: impl FnOnce(Arc<Services<F>>, Call, Sender) -> W,
    ) -> ResponseBody
    where
        W: Future<Output = Result<(), Status>> + Send + 'static,
    {
        ResponseBody::stream(|outlet| {
            let sender = Sender {
                outlet,
                tally: Arc::clone(&self.tally),
            };
            let work = work(Arc::clone(&self.services), call, sender);
            self.run(work)
        })
    }

    /// Does the stream's work once the member can answer, for as long as the client wants; counts how it ends.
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
        // Whatever is put around a future has room for it twice: a box keeps that small.
        let work = Box::pin(work);
        let work = async move {
            services.settle(needs).await?;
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
            let result = within(timeout, while_led(leader, work)).await;
            tally.end(result.as_ref().err());
            result
        }
    }
}

/// Runs a stream's work. When the client asked for a leader (`services` is set), the stream ends once there has
/// been none for three looks in a row, one each election timeout.
async fn while_led<F: Frontend>(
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
    let mut without = 0;
    while without < LEADERLESS_CHECKS {
        tokio::time::sleep(services.settings.election_timeout).await;
        without = if services.member.has_leader() {
            0
        } else {
            without + 1
        };
    }
}
