//! Renewals on a follower, which forwards them to the leader.
//!
//! etcd's protocol needs one HTTP request for each renewal. For a Stele leader, the renewals of all
//! streams that arrive at about the same time share one.

use std::sync::Arc;
use std::time::Duration;

use api::Error;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use lease::{Outcome, Verdict};
use peer_transport::{ForwardError, LeaseError};

use crate::Member;
use crate::leases::Batch;

/// Maximum number of renewals in one request.
const MAX_BATCH_RENEWALS: usize = 4096;
/// Maximum number of batches in flight. They are spread over a round trip, so that a renewal waits
/// for only this fraction of one. A client that renews its leases in turn pays that wait for each.
const MAX_BATCHES: u32 = 16;
/// Minimum time between two batches in flight. On a fast network, the response comes sooner.
const MIN_BATCH_INTERVAL: Duration = Duration::from_millis(1);

impl Member {
    /// Renews leases as part of the next batch. Fails with `NotPrimaryLessor` if `leader` is replaced.
    pub(super) async fn forward_in_batch(
        &self,
        leader: u64,
        ids: &[i64],
    ) -> Result<Vec<Verdict>, Error> {
        if self.network.is_etcd(leader) || self.is_stopping() {
            return Ok(vec![Verdict::RenewAlone; ids.len()]);
        }
        let verdicts = self.leases.renew_in_next_batch(ids).await;
        let has_failed = verdicts.iter().all(|it| *it == Verdict::RenewAlone);
        if has_failed && self.log.leader() != leader {
            return Err(Error::NotPrimaryLessor);
        }
        Ok(verdicts)
    }

    /// Sends the batches. This is a task of its own, because a call is not polled while its client
    /// does not read, and would then hold up the renewals of all other clients.
    pub(crate) async fn forward_renewals(self: Arc<Self>) {
        let mut in_flight = FuturesUnordered::new();
        let mut round_trip = Duration::ZERO;
        loop {
            let has_room = in_flight.len() < MAX_BATCHES as usize;
            tokio::select! {
                biased;
                Some(took) = in_flight.next() => {
                    round_trip = took;
                    continue;
                }
                batch = self.leases.next_batch(), if has_room => {
                    in_flight.push(self.send_batch(batch));
                }
            }
            let interval = MIN_BATCH_INTERVAL.max(round_trip / MAX_BATCHES);
            let responses = async {
                while let Some(took) = in_flight.next().await {
                    round_trip = took;
                }
            };
            self.runtime.timeout(interval, responses).await;
        }
    }

    /// Sends a batch to the leader, and returns how long that took.
    async fn send_batch(&self, mut batch: Batch) -> Duration {
        let Some(mut urls) = self.leader_urls() else {
            return Duration::ZERO;
        };
        // All renewals in a batch wait for it, and a lease can expire soon. On the other hand, a new
        // connection and a fresh round take up to six round trips.
        let timeout = self.limits.election_timeout;
        let began = self.runtime.now();
        let turn = self.leases.order_urls(&mut urls);
        let requests = batch.ids().chunks(MAX_BATCH_RENEWALS);
        let requests = requests.map(|ids| self.network.renew_leases(&urls, ids, timeout));
        let responses = self.runtime.timeout(timeout, try_join_all(requests));
        if let Some(responses) = self.unless_leader_changes(responses).await {
            match responses {
                Some(Ok(verdicts)) => batch.complete(verdicts.into_iter().flatten()),
                Some(Err(_)) | None => self.leases.end_turn(turn),
            }
        }
        self.runtime.since(began)
    }

    /// Forwards one renewal in etcd's protocol. Fails with `NotPrimaryLessor` if it must be repeated.
    pub(super) async fn forward_alone(&self, id: i64) -> Result<Outcome, Error> {
        let mut urls = self.leader_urls().unwrap_or_default();
        for (turn, url) in (self.leases.order_urls(&mut urls)..).zip(urls) {
            let forwarded = self
                .network
                .renew_lease(&url, id, self.limits.request_timeout);
            match self.unless_leader_changes(forwarded).await {
                Some(Ok(ttl)) => return Ok(Outcome::Renewed(ttl)),
                Some(Err(ForwardError::Remote(LeaseError::NotFound))) => {
                    return Ok(Outcome::Gone);
                }
                Some(Err(error)) => {
                    tracing::debug!(url, %error, "failed to renew a lease at the leader");
                    if !matches!(error, ForwardError::Remote(_)) {
                        self.leases.end_turn(turn);
                    }
                }
                None => break,
            }
        }
        Err(Error::NotPrimaryLessor)
    }
}
