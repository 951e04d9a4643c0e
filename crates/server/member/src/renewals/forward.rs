//! Renewals on a follower, which forwards them to the leader.
//!
//! etcd's protocol needs one HTTP request for each renewal. For a Stele leader, the renewals of all
//! streams that arrive during one request share the next one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use api::Error;
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use lease::Outcome;
use peer_transport::{ForwardError, LeaseError};
use primitives::Mutex;

use super::Outcomes;
use crate::Member;
use crate::propose::waiter::{Slot, WakeBatch};

/// Maximum number of renewals in one request.
const MAX_BATCH_RENEWALS: usize = 4096;
/// Maximum number of renewals that wait to be sent.
const MAX_WAITING_RENEWALS: usize = 16 * MAX_BATCH_RENEWALS;
/// Maximum number of batches in flight. They are spread over their timeout.
const MAX_BATCHES: u32 = 16;

/// The renewals that wait to be sent.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: Mutex<Batch>,
    /// Signals the first renewal of a batch.
    queued: tokio::sync::Notify,
    /// Selects the leader's URL that is tried first. It moves on when that URL does not respond.
    turn: AtomicUsize,
}

impl Queue {
    /// Puts `urls` into the order in which to try them, and returns the turn of the first.
    fn order(&self, urls: &mut [String]) -> usize {
        let turn = self.turn.load(Ordering::Relaxed);
        urls.rotate_left(turn % urls.len().max(1));
        turn
    }

    /// Ends `turn`. Several requests that fail at the same URL move on only once.
    fn move_on(&self, turn: usize) {
        self.turn.fetch_max(turn + 1, Ordering::Relaxed);
    }
}

/// Renewals that are sent together.
#[derive(Debug, Default)]
struct Batch {
    ids: Vec<i64>,
    /// The callers that wait, each with the number of its IDs.
    callers: Vec<(usize, Arc<Slot<Outcomes>>)>,
    /// The response, in the form of [`Member::renew_batch_for_peer`]. It is empty after a failure.
    ttls: Vec<i64>,
}

impl Drop for Batch {
    fn drop(&mut self) {
        let mut wakes = WakeBatch::default();
        let mut outcomes = self.ttls.iter().map(|ttl| match *ttl {
            0 => None,
            1.. => Some(Outcome::Renewed(*ttl)),
            _ => Some(Outcome::Gone),
        });
        for (count, slot) in &self.callers {
            slot.complete(outcomes.by_ref().take(*count).collect(), &mut wakes);
        }
    }
}

impl Member {
    /// Renews leases as part of the next batch. Fails with `NotPrimaryLessor` if `leader` is replaced.
    pub(super) async fn forward_in_batch(
        &self,
        leader: u64,
        ids: &[i64],
    ) -> Result<Outcomes, Error> {
        let (queue, is_etcd) = (&self.renewals.queue, self.network.is_etcd(Some(leader)));
        let renewed = {
            let mut batch = queue.waiting.lock();
            if is_etcd || batch.ids.len() + ids.len() > MAX_WAITING_RENEWALS || self.is_stopping() {
                return Ok(Outcomes::new());
            }
            if batch.callers.is_empty() {
                queue.queued.notify_one();
            }
            let (slot, renewed) = Slot::new();
            batch.ids.extend(ids);
            batch.callers.push((ids.len(), slot));
            renewed
        };
        let outcomes = renewed.await;
        if outcomes.iter().all(Option::is_none) && self.node.leader() != leader {
            return Err(Error::NotPrimaryLessor);
        }
        Ok(outcomes)
    }

    /// Sends the batches. This is a task of its own, because a call is not polled while its client
    /// does not read, and would then hold up the renewals of all other clients.
    pub(crate) async fn forward_renewals(self: Arc<Self>) {
        // All renewals in a batch wait for it, and a lease can expire soon. On the other hand, a new
        // connection and the leader's round take up to six round trips.
        let timeout = self.limits.election_timeout;
        let mut in_flight = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(()) = in_flight.next() => continue,
                () = self.renewals.queue.queued.notified() => in_flight.push(self.send_batch(timeout)),
            }
            let responses = async { while in_flight.next().await.is_some() {} };
            self.runtime.timeout(timeout / MAX_BATCHES, responses).await;
        }
    }

    async fn send_batch(&self, timeout: Duration) {
        let mut batch = std::mem::take(&mut *self.renewals.queue.waiting.lock());
        let Some(mut urls) = self.leader_urls() else {
            return;
        };
        let turn = self.renewals.queue.order(&mut urls);
        let requests = batch.ids.chunks(MAX_BATCH_RENEWALS);
        let requests = requests.map(|ids| self.network.renew_leases(&urls, ids, timeout));
        let responses = self.runtime.timeout(timeout, try_join_all(requests));
        match self.unless_leader_changes(responses).await {
            Some(Some(Ok(ttls))) => batch.ttls = ttls.concat(),
            Some(_) => self.renewals.queue.move_on(turn),
            None => {}
        }
    }

    /// Forwards one renewal in etcd's protocol. Fails with `NotPrimaryLessor` if it must be repeated.
    pub(super) async fn forward_alone(&self, id: i64) -> Result<Outcomes, Error> {
        let mut urls = self.leader_urls().unwrap_or_default();
        for (turn, url) in (self.renewals.queue.order(&mut urls)..).zip(urls) {
            let forwarded = self
                .network
                .renew_lease(&url, id, self.limits.request_timeout);
            match self.unless_leader_changes(forwarded).await {
                Some(Ok(ttl)) => return Ok(vec![Some(Outcome::Renewed(ttl))]),
                Some(Err(ForwardError::Remote(LeaseError::NotFound))) => {
                    return Ok(vec![Some(Outcome::Gone)]);
                }
                Some(Err(error)) => {
                    tracing::debug!(url, %error, "failed to renew a lease at the leader");
                    if !matches!(error, ForwardError::Remote(_)) {
                        self.renewals.queue.move_on(turn);
                    }
                }
                None => break,
            }
        }
        Err(Error::NotPrimaryLessor)
    }

    /// Renews a peer's batch. Returns a TTL for each lease, -1 if it does not exist, or 0 if it must
    /// be renewed alone.
    pub(crate) async fn renew_batch_for_peer(&self, ids: &[i64]) -> Vec<i64> {
        let deadline = self.runtime.now() + self.limits.request_timeout;
        let outcomes = self
            .renew_as_leader(ids, super::Mode::Batch, deadline)
            .await;
        let ttls = outcomes.unwrap_or_default().into_iter().map(|it| match it {
            Some(Outcome::Renewed(ttl)) => ttl,
            Some(Outcome::Gone) => -1,
            None => 0,
        });
        ttls.chain(std::iter::repeat(0)).take(ids.len()).collect()
    }
}
