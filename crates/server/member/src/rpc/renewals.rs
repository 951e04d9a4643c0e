//! Batched forwarding of lease renewals to the leader.
//!
//! etcd's protocol needs one HTTP request for each renewal. A follower instead keeps one request in
//! flight, and sends the renewals that arrive meanwhile together in the next. The leader renews only
//! the leases that need no waiting, so that no lease delays another. Every other outcome, including
//! a leader without this route, leaves the renewal to etcd's protocol.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use lease::Renewal;

use crate::Member;
use crate::propose::waiter::{Slot, WakeBatch};

/// Maximum number of renewals in a batch, and of those that wait for the next one.
const MAX_BATCH_RENEWALS: usize = 4096;
/// How long renewals are forwarded one by one after a batch has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The state that a member's renewals share.
#[derive(Debug, Default)]
pub(crate) struct Renewals {
    queue: Mutex<Queue>,
    /// On a leader, the applied index below which renewals do not wait for apply.
    pub skip_wait_until: AtomicU64,
    /// Signals the first renewal of a batch.
    queued: tokio::sync::Notify,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Batch,
    /// When a batch last failed.
    failed_at: Option<Instant>,
}

/// Lease IDs, and the callers that wait for their TTLs.
#[derive(Debug, Default)]
struct Batch(Vec<(i64, Arc<Slot<Option<i64>>>)>);

impl Batch {
    /// Completes the renewals. Those without a positive TTL did not take place.
    fn complete(&mut self, ttls: &[i64]) {
        let mut wakes = WakeBatch::default();
        for (i, (_, slot)) in self.0.drain(..).enumerate() {
            slot.complete(ttls.get(i).copied().filter(|ttl| *ttl > 0), &mut wakes);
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
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Member {
    /// Renews a lease at the leader as part of a batch. Returns `None` if the caller must forward the
    /// renewal on its own.
    pub(crate) async fn renew_in_batch(&self, id: i64) -> Option<i64> {
        let renewed = {
            let mut queue = self.renewals.queue();
            let is_paused = |failed_at| self.runtime.since(failed_at) < RETRY_INTERVAL;
            let is_full = queue.waiting.0.len() >= MAX_BATCH_RENEWALS;
            if is_full || queue.failed_at.is_some_and(is_paused) || self.is_stopping() {
                return None;
            }
            if queue.waiting.0.is_empty() {
                self.renewals.queued.notify_one();
            }
            let (slot, renewed) = Slot::new();
            queue.waiting.0.push((id, slot));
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
        let Some(urls) = self.leader_urls().filter(|_| !batch.0.is_empty()) else {
            return;
        };
        let ids: Vec<i64> = batch.0.iter().map(|(id, _)| *id).collect();
        // Short, because all renewals of this member wait for it, and a lease can expire soon.
        let timeout = self.limits.election_timeout / 4;
        let forwarded = self.network.renew_leases(&urls, &ids, timeout);
        match self.runtime.timeout(timeout, forwarded).await {
            Some(Ok(ttls)) => batch.complete(&ttls),
            Some(Err(_)) | None => {
                let mut queue = self.renewals.queue();
                queue.failed_at = Some(self.runtime.now());
                queue.waiting.complete(&[]);
            }
        }
    }

    /// Renews leases for a peer that considers this member the leader. Returns a TTL for each, or 0
    /// if it was not renewed.
    pub(crate) async fn renew_batch_for_peer(&self, ids: &[i64]) -> Vec<i64> {
        // etcd's failpoints delay single renewals.
        let may_sleep = failpoint::may_sleep!(beforeServeHTTPLeaseRenew)
            || failpoint::may_sleep!(beforeCheckpointInLeaseRenew);
        if may_sleep || !self.confirm_leadership_for_renewal().await {
            return vec![0; ids.len()];
        }
        failpoint::pass!(beforeServeHTTPLeaseRenew);
        failpoint::pass!(beforeCheckpointInLeaseRenew);
        let (mut lessor, now) = (self.lessor(), self.now());
        let renew = |id: &i64| match lessor.renew(*id, now) {
            Ok(Renewal::Renewed {
                ttl,
                clear_checkpoint: false,
            }) => ttl,
            _ => 0,
        };
        ids.iter().map(renew).collect()
    }
}
