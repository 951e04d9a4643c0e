//! Batched forwarding of lease renewals to the leader.
//!
//! etcd's protocol needs one HTTP request for each renewal. A follower instead keeps one batch in
//! flight, and sends the renewals that arrive meanwhile together in the next. The leader renews only
//! the leases that need no waiting, so that no lease delays another. Every other outcome, including
//! a leader without this route, leaves the renewal to etcd's protocol.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use lease::Renewal;
use primitives::{Mutex, MutexGuard};

use crate::Member;
use crate::leadership::Witness;
use crate::propose::waiter::{Slot, WakeBatch};
use crate::rpc::lease_changes::LeaseChanges;

/// Maximum number of renewals in one request.
const MAX_BATCH_RENEWALS: usize = 4096;
/// Maximum number of renewals that wait to be sent.
const MAX_WAITING_RENEWALS: usize = 16 * MAX_BATCH_RENEWALS;
/// How long renewals are forwarded one by one to a leader after a batch has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The state that a member's renewals share.
#[derive(Debug, Default)]
pub(crate) struct Renewals {
    queue: Mutex<Queue>,
    /// On a leader, the applied index below which renewals do not wait for apply.
    pub skip_wait_until: AtomicU64,
    /// On a leader, the applied index below which renewals do not even wait for their own revocation.
    pub skip_revocations_until: AtomicU64,
    /// On a leader, the grants and revocations that its followers may apply first.
    pub changes: Mutex<LeaseChanges>,
    /// Held exclusively from the decision on a checkpoint until it is applied, and shared while one is
    /// cleared, so that the log has both in the order of the decisions.
    pub checkpoint_order: tokio::sync::RwLock<()>,
    /// Signals the first renewal of a batch.
    queued: tokio::sync::Notify,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Batch,
    /// The leader for which a batch last failed, and when.
    failed: Option<(u64, Instant)>,
}

/// Renewals that are sent together.
#[derive(Debug, Default)]
struct Batch {
    ids: Vec<i64>,
    /// The callers that wait for TTLs, each with the number of its IDs.
    callers: Vec<(usize, Arc<Slot<Vec<i64>>>)>,
}

impl Batch {
    /// Completes the renewals, with the TTLs of a prefix of the IDs.
    fn complete(&mut self, mut ttls: &[i64]) {
        let mut wakes = WakeBatch::default();
        self.ids.clear();
        for (count, slot) in self.callers.drain(..) {
            let (own, rest) = ttls.split_at(count.min(ttls.len()));
            slot.complete(own.to_vec(), &mut wakes);
            ttls = rest;
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        // The batch has failed, or there is no leader to send it to.
        self.complete(&[]);
    }
}

impl Renewals {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

impl Member {
    /// Renews leases at the leader as part of a batch. Returns the TTLs of a prefix of `ids`. The
    /// caller must forward the rest on its own, and those whose TTL is 0. A negative TTL means that
    /// the lease does not exist.
    pub(crate) async fn forward_in_batch(&self, ids: &[i64]) -> Vec<i64> {
        let renewed = {
            let mut queue = self.renewals.queue();
            let is_paused = |(leader, at)| {
                leader == self.node.leader() && self.runtime.since(at) < RETRY_INTERVAL
            };
            let is_full = queue.waiting.ids.len() + ids.len() > MAX_WAITING_RENEWALS;
            if is_full || queue.failed.is_some_and(is_paused) || self.is_stopping() {
                return Vec::new();
            }
            if queue.waiting.callers.is_empty() {
                self.renewals.queued.notify_one();
            }
            let (slot, renewed) = Slot::new();
            queue.waiting.ids.extend(ids);
            queue.waiting.callers.push((ids.len(), slot));
            renewed
        };
        renewed.await
    }

    /// Sends the batches. This is a task of its own, because a call is not polled while its client
    /// does not read, and would then hold up the renewals of all other clients.
    pub(crate) async fn forward_renewals(self: Arc<Self>) {
        loop {
            self.renewals.queued.notified().await;
            self.send_renewals().await;
        }
    }

    async fn send_renewals(&self) {
        let mut batch = std::mem::take(&mut self.renewals.queue().waiting);
        let leader = self.node.leader();
        let Some(urls) = self.leader_urls().filter(|_| !batch.ids.is_empty()) else {
            return;
        };
        // All renewals of this member wait for the batch, and a lease can expire soon. On the other
        // hand, a new connection and the leader's confirmation take up to six round trips.
        let timeout = self.limits.election_timeout;
        let requests = batch.ids.chunks(MAX_BATCH_RENEWALS);
        let requests = requests.map(|ids| self.network.renew_leases(&urls, ids, timeout));
        let responses = self.runtime.timeout(timeout, try_join_all(requests));
        // The callers send their renewals to the next leader.
        let Some(responses) = self.unless_leader_changes(responses).await else {
            return;
        };
        if let Some(Ok(ttls)) = responses {
            batch.complete(&ttls.concat());
        } else {
            let mut queue = self.renewals.queue();
            queue.failed = Some((leader, self.runtime.now()));
            queue.waiting.complete(&[]);
        }
    }

    /// Renews leases for a peer that considers this member the leader.
    pub(crate) async fn renew_batch_for_peer(&self, ids: &[i64]) -> Vec<i64> {
        if failpoint::may_sleep!(beforeServeHTTPLeaseRenew) {
            return vec![0; ids.len()];
        }
        failpoint::pass!(beforeServeHTTPLeaseRenew);
        self.renew_batch_locally(ids).await
    }

    /// Extends the leases, so that they do not expire while a slow quorum responds, and returns whether
    /// this member is confirmed as the leader. Only the acknowledgement depends on that. The caller
    /// then renews them again, because clients count the TTL from the response.
    pub(crate) async fn prepare_renewal(&self, ids: &[i64], witness: Witness) -> bool {
        {
            let (mut lessor, now) = (self.lessor(), self.now());
            for id in ids {
                let _ = lessor.renew(*id, now);
            }
        }
        self.confirm_leadership_for_renewal(witness).await
    }

    /// Returns the unapplied changes up to index `committed`; see [`LeaseChanges::pending`].
    pub(crate) fn pending_lease_changes(&self, committed: u64) -> Option<BTreeMap<i64, u64>> {
        let changes = self.renewals.changes.lock();
        changes.pending(self.applied(), committed)
    }

    /// Renews leases with one confirmation that this member is the leader. Returns a TTL for each, -1
    /// if it does not exist, or 0 if it must be renewed individually.
    pub(crate) async fn renew_batch_locally(&self, ids: &[i64]) -> Vec<i64> {
        // etcd's failpoints delay single renewals.
        let may_sleep = failpoint::may_sleep!(beforeCheckpointInLeaseRenew);
        let committed = self.node.status().committed;
        if may_sleep || !self.prepare_renewal(ids, Witness::None).await {
            return vec![0; ids.len()];
        }
        failpoint::pass!(beforeCheckpointInLeaseRenew);
        let pending = self.pending_lease_changes(committed);
        let (mut lessor, now) = (self.lessor(), self.now());
        // A client that misses a lease must not find its keys afterwards.
        let is_absence_final = pending.is_some() && !lessor.is_revoking();
        let renew = |id: &i64| match lessor.renew(*id, now) {
            _ if pending.as_ref().is_some_and(|it| it.contains_key(id)) => 0,
            Ok(Renewal::Renewed {
                ttl,
                clear_checkpoint: false,
            }) => ttl,
            Err(lease::Error::NotFound) if is_absence_final => -1,
            _ => 0,
        };
        ids.iter().map(renew).collect()
    }
}
