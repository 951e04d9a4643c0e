//! The renewals that a follower has yet to forward, and the connections that its streams share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use lease::Verdict;
use primitives::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use super::Leases;
use crate::log::waiter::{Slot, WakeBatch};

/// Maximum number of renewals that wait for the next batch.
const MAX_WAITING_RENEWALS: usize = 1 << 16;
/// The number of connections to the leader that all streams share for single renewals, in addition to
/// one for each stream. The peer transport must keep this many idle connections.
const POOLED_CONNECTIONS: usize = 16;

/// Gathers the renewals of all streams into batches.
#[derive(Debug)]
pub(super) struct Queue {
    next: Mutex<Batch>,
    /// Signals the first renewal of a batch.
    queued: Notify,
    pool: Semaphore,
    /// Selects the leader's URL that is tried first. It moves on when that URL does not respond.
    turn: AtomicUsize,
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            next: Mutex::default(),
            queued: Notify::new(),
            pool: Semaphore::new(POOLED_CONNECTIONS),
            turn: AtomicUsize::new(0),
        }
    }
}

impl Leases {
    /// Adds leases to the next batch unless it is full, and returns a verdict for each.
    pub async fn renew_in_next_batch(&self, ids: &[i64]) -> Vec<Verdict> {
        let (slot, verdicts) = Slot::new();
        {
            let mut batch = self.queue.next.lock();
            if batch.ids.len() + ids.len() > MAX_WAITING_RENEWALS {
                return vec![Verdict::RenewAlone; ids.len()];
            }
            if batch.callers.is_empty() {
                self.queue.queued.notify_one();
            }
            batch.ids.extend(ids);
            batch.callers.push((ids.len(), slot));
        }
        verdicts.await
    }

    /// Waits until renewals are queued, and takes all of them.
    pub async fn next_batch(&self) -> Batch {
        self.queue.queued.notified().await;
        std::mem::take(&mut *self.queue.next.lock())
    }

    /// Takes one of the [`POOLED_CONNECTIONS`], if any is free.
    pub fn borrow_connection(&self) -> Option<SemaphorePermit<'_>> {
        self.queue.pool.try_acquire().ok()
    }

    /// Puts `urls` into the order in which to try them, and returns the turn of the first.
    pub fn order_urls(&self, urls: &mut [String]) -> usize {
        let turn = self.queue.turn.load(Ordering::Relaxed);
        urls.rotate_left(turn % urls.len().max(1));
        turn
    }

    /// Ends `turn`. Several requests that fail at the same URL move on only once.
    pub fn end_turn(&self, turn: usize) {
        self.queue.turn.fetch_max(turn + 1, Ordering::Relaxed);
    }
}

/// Renewals that are sent together. If it is dropped without a response, each is renewed alone.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    ids: Vec<i64>,
    /// The callers that wait, each with the number of its IDs.
    callers: Vec<(usize, Arc<Slot<Vec<Verdict>>>)>,
}

impl Batch {
    pub fn ids(&self) -> &[i64] {
        &self.ids
    }

    /// Passes the verdicts, one for each ID, to the callers.
    pub fn complete(&mut self, mut verdicts: impl Iterator<Item = Verdict>) {
        let mut wakes = WakeBatch::default();
        for (count, slot) in self.callers.drain(..) {
            let own = verdicts.by_ref().take(count).collect();
            slot.complete(own, &mut wakes);
        }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        self.complete(std::iter::repeat(Verdict::RenewAlone));
    }
}
