//! Admission of large writes.
//!
//! The log and the apply thread are FIFO queues. Large writes wait in front of them instead, so that
//! a small write is never behind more than a few. No other request waits for a turn.
//!
//! Each request costs only its own work, and a connection has no share, because a proxy or an API
//! server carries many clients on one.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::upload::SMALL_BYTES;

/// Total size of the large writes that run concurrently.
const WINDOW_BYTES: u32 = 2 << 20;
/// Time after which a write runs anyway. The window must not limit throughput while earlier writes
/// wait for a slow disk, a distant member or an election.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// The window of a member's large writes.
#[derive(Debug)]
pub(super) struct Admission(Arc<Semaphore>);

impl Default for Admission {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(WINDOW_BYTES as usize)))
    }
}

impl Admission {
    /// Waits until a write of `bytes` may run. The caller keeps the result until it has finished.
    pub async fn wait_for_turn(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        if bytes <= SMALL_BYTES {
            return None;
        }
        let cost = u32::try_from(bytes).map_or(WINDOW_BYTES, |bytes| bytes.min(WINDOW_BYTES));
        let permit = Arc::clone(&self.0).acquire_many_owned(cost);
        // Boxed, to keep the future of every call small.
        let permit = Box::pin(tokio::time::timeout(MAX_WAIT, permit));
        permit.await.ok()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn full_window_delays_only_large_writes_and_only_briefly() {
        let admission = Admission::default();
        let held = admission.wait_for_turn(usize::MAX).await;
        assert!(held.is_some());
        assert!(
            admission
                .wait_for_turn(SMALL_BYTES)
                .now_or_never()
                .is_some()
        );
        assert!(
            admission
                .wait_for_turn(SMALL_BYTES + 1)
                .now_or_never()
                .is_none()
        );
        assert!(admission.wait_for_turn(SMALL_BYTES + 1).await.is_none());
        drop(held);
        assert!(admission.wait_for_turn(SMALL_BYTES + 1).await.is_some());
    }
}
