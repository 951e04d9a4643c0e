//! Memory bound for the large unary responses of one client connection of the proxy.
//!
//! A member streams a list from its store, but the proxy has to buffer it whole. Without a bound, a client that requests
//! lists and does not read them would exhaust the proxy's memory.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Semaphore, watch};
use tonic::Status;

use super::LARGE_MESSAGE_BYTES;

/// Lists of one connection that are fetched concurrently. Their size is not known until they have arrived.
const MAX_CONCURRENT_LISTS: usize = 8;
/// Unsent bytes of lists at which a connection's next list waits.
const MAX_UNSENT_BYTES: usize = 64 << 20;

/// The lists that one client connection is fetching or has not read yet.
#[derive(Debug)]
pub struct ListBudget {
    fetching: Semaphore,
    /// Held by the first list that waits for the client to read.
    waiting: Semaphore,
    unsent_bytes: watch::Sender<usize>,
}

impl Default for ListBudget {
    fn default() -> Self {
        Self {
            fetching: Semaphore::new(MAX_CONCURRENT_LISTS),
            waiting: Semaphore::new(1),
            unsent_bytes: watch::Sender::new(0),
        }
    }
}

impl ListBudget {
    /// Runs `fetch` for a request that may return a list, once the connection has room for it.
    ///
    /// Most such requests return few keys, and must not wait for the client to read earlier lists. If
    /// the request `is_repeatable`, it is therefore tried first, and only a large response is dropped.
    pub(super) async fn fetch<F: Future<Output = Result<Bytes, Status>>>(
        &self,
        is_repeatable: bool,
        fetch: impl Fn() -> F,
    ) -> Result<Bytes, Status> {
        // No acquisition fails, because the semaphores are never closed.
        let permit = self.fetching.acquire().await;
        if self.has_room() {
            return fetch().await;
        }
        if is_repeatable {
            let response = fetch().await?;
            if response.len() <= LARGE_MESSAGE_BYTES || self.has_room() {
                return Ok(response);
            }
        }
        drop(permit);
        let first = self.waiting.acquire().await;
        let _permit = loop {
            let mut unsent = self.unsent_bytes.subscribe();
            // This cannot fail, because `self` owns the sender.
            let _ = unsent.wait_for(|bytes| *bytes < MAX_UNSENT_BYTES).await;
            let permit = self.fetching.acquire().await;
            if self.has_room() {
                break permit;
            }
        };
        drop(first);
        fetch().await
    }

    fn has_room(&self) -> bool {
        *self.unsent_bytes.borrow() < MAX_UNSENT_BYTES
    }

    /// Counts a response until the transport drops it.
    pub(super) fn charge(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        self.unsent_bytes.send_modify(|total| *total += bytes.len());
        let budget = Arc::clone(self);
        Bytes::from_owner(Charged { bytes, budget })
    }
}

struct Charged {
    bytes: Bytes,
    budget: Arc<ListBudget>,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Charged {
    fn drop(&mut self) {
        let unsent = &self.budget.unsent_bytes;
        unsent.send_modify(|total| *total -= self.bytes.len());
    }
}
