//! Accounting of encoded but unsent response bytes across all connections of a server.
//!
//! HTTP/2 buffers about 400 KiB of a response before it applies backpressure, even if the client
//! reads nothing. One such call is cheap, but thousands cost gigabytes. Unsent chunks are therefore
//! counted, and above a limit a response produces its next chunk only after the previous one has
//! been sent. This barely affects clients that read.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use threads::Charge;

/// Total unsent bytes above which each response is limited to one chunk at a time.
const MAX_IN_FLIGHT_BYTES: usize = 64 << 20;
/// Smaller chunks are not counted, because tracking them costs more than holding them.
const MIN_TRACKED_BYTES: usize = 8 << 10;

/// Returns whether the limit is exceeded, in which case chunks should be small.
pub(super) fn is_over_limit() -> bool {
    Charge::<InFlight>::total() > MAX_IN_FLIGHT_BYTES
}

/// Tracks the unsent bytes of one response.
#[derive(Debug, Default)]
pub(super) struct InFlight(Arc<Counter>);

#[derive(Debug, Default)]
struct Counter {
    bytes: AtomicUsize,
    /// Woken when `bytes` decreases.
    waker: AtomicWaker,
}

/// A chunk that is counted until the transport sends it or its connection closes.
struct TrackedChunk {
    bytes: Bytes,
    counter: Arc<Counter>,
    charge: Charge<InFlight>,
}

impl AsRef<[u8]> for TrackedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for TrackedChunk {
    fn drop(&mut self) {
        // Before the wake-up, so that the woken response sees the lower total.
        self.charge.set(0);
        self.counter
            .bytes
            .fetch_sub(self.bytes.len(), Ordering::Release);
        self.counter.waker.wake();
    }
}

impl InFlight {
    /// Polls until this response may produce another chunk.
    pub fn poll_capacity(&self, cx: &Context<'_>) -> Poll<()> {
        let is_empty = || self.0.bytes.load(Ordering::Acquire) == 0;
        if !is_over_limit() || is_empty() {
            return Poll::Ready(());
        }
        self.0.waker.register(cx.waker());
        // The last chunk may have been dropped before the waker was registered.
        if is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Counts a chunk until it is dropped.
    pub fn track(&self, bytes: Bytes) -> Bytes {
        if bytes.len() < MIN_TRACKED_BYTES {
            return bytes;
        }
        let mut charge = Charge::default();
        charge.set(bytes.len());
        self.0.bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        let counter = Arc::clone(&self.0);
        Bytes::from_owner(TrackedChunk {
            bytes,
            counter,
            charge,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn allows_one_chunk_at_a_time_over_the_limit() {
        let cx = Context::from_waker(Waker::noop());
        let (greedy, modest) = (InFlight::default(), InFlight::default());
        let first = modest.track(vec![1; MIN_TRACKED_BYTES].into());
        assert_eq!(modest.poll_capacity(&cx), Poll::Ready(()));
        let large = greedy.track(vec![0; MAX_IN_FLIGHT_BYTES].into());
        assert!(is_over_limit());
        assert_eq!(modest.poll_capacity(&cx), Poll::Pending);
        // A slice keeps the whole chunk alive.
        let rest = first.slice(MIN_TRACKED_BYTES - 1..);
        drop(first);
        assert_eq!(modest.poll_capacity(&cx), Poll::Pending);
        drop(rest);
        assert_eq!(modest.poll_capacity(&cx), Poll::Ready(()));
        let second = modest.track(vec![1; MIN_TRACKED_BYTES].into());
        drop(large);
        assert_eq!(modest.poll_capacity(&cx), Poll::Ready(()));
        drop(second);
    }
}
