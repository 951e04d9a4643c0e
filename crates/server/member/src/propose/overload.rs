//! Backoff for proposals that an overloaded member cannot take yet.
//!
//! etcd rejects them at once with `too many requests`, which its clients do not retry and
//! Kubernetes reports as a server error. This member first waits for the overload to pass.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::Runtime;

const FIRST_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// Total delay after which a proposal is rejected. It is below the request timeout, and below the
/// five seconds for which `etcdctl` waits, so that clients learn that nothing was written.
const MAX_DELAY: Duration = Duration::from_secs(3);
/// Maximum total size of the delayed proposals. Further ones are rejected at once.
const MAX_DELAYED_BYTES: usize = 256 << 20;
/// Memory that a delayed call uses apart from its request.
const CALL_OVERHEAD_BYTES: usize = 16 << 10;

/// The proposals that are being delayed.
#[derive(Debug, Default)]
pub(crate) struct Delayed {
    bytes: AtomicUsize,
}

/// One proposal's share of [`Delayed`], released on drop.
struct Share<'a>(&'a Delayed, usize);

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.0.bytes.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Delayed {
    /// Repeats `attempt`, for a proposal of `bytes`, while it fails with `TooManyRequests`.
    pub async fn retry(
        &self,
        runtime: &dyn Runtime,
        bytes: usize,
        mut attempt: impl FnMut() -> Result<(), api::Error>,
    ) -> Result<(), api::Error> {
        let share = Share(self, bytes + CALL_OVERHEAD_BYTES);
        let has_room = self.bytes.fetch_add(share.1, Ordering::Relaxed) < MAX_DELAYED_BYTES;
        let (deadline, mut pause) = (runtime.now() + MAX_DELAY, FIRST_PAUSE);
        while has_room && runtime.now() < deadline {
            runtime.sleep(pause).await;
            match attempt() {
                Err(api::Error::TooManyRequests) => pause = MAX_PAUSE.min(2 * pause),
                result => return result,
            }
        }
        Err(api::Error::TooManyRequests)
    }
}
