//! Memory bound for the large unary responses of one client connection of the proxy.
//!
//! A member streams a list from its store, but the proxy has to buffer it whole. Without a bound, a client that requests
//! lists and does not read them would exhaust the proxy's memory.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

/// Lists of one connection that are fetched concurrently. Their size is not known until they have arrived.
const MAX_CONCURRENT_LISTS: usize = 8;
/// Unsent bytes of lists at which a connection's next list waits.
const MAX_UNSENT_BYTES: usize = 64 << 20;

/// The lists that one client connection is fetching or has not read yet.
#[derive(Debug)]
pub struct ListBudget {
    fetching: Semaphore,
    unsent_bytes: watch::Sender<usize>,
}

impl Default for ListBudget {
    fn default() -> Self {
        Self {
            fetching: Semaphore::new(MAX_CONCURRENT_LISTS),
            unsent_bytes: watch::Sender::new(0),
        }
    }
}

impl ListBudget {
    /// Waits until another list may be fetched.
    pub(super) async fn admit(&self) -> Option<SemaphorePermit<'_>> {
        // Neither fails: the semaphore is never closed, and `self` owns the sender.
        let permit = self.fetching.acquire().await.ok();
        let mut unsent = self.unsent_bytes.subscribe();
        let _ = unsent.wait_for(|bytes| *bytes < MAX_UNSENT_BYTES).await;
        permit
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
