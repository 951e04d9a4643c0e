//! Process-wide memory limit for partially received requests.

use std::sync::atomic::{AtomicUsize, Ordering};

use api::Error;

/// Maximum total size of partial requests. A request that arrives in one frame is never counted, so
/// small requests are served even if clients leave many large ones incomplete.
const MAX_PARTIAL_BYTES: usize = 128 << 20;

/// Total size of all partial requests.
static TOTAL_BYTES: AtomicUsize = AtomicUsize::new(0);

/// One call's share of the limit, released on drop.
#[derive(Debug, Default)]
pub(crate) struct PartialRequest(usize);

impl PartialRequest {
    /// Records that the call buffers `bytes` in total and is waiting for more.
    ///
    /// # Errors
    /// `TooManyRequests` if the limit is exceeded.
    pub fn hold(&mut self, bytes: usize) -> Result<(), Error> {
        let more = bytes.saturating_sub(self.0);
        let total = TOTAL_BYTES.fetch_add(more, Ordering::Relaxed) + more;
        self.0 += more;
        if total > MAX_PARTIAL_BYTES {
            return Err(Error::TooManyRequests);
        }
        Ok(())
    }

    /// Releases the bytes once the request is complete.
    pub fn release(&mut self) {
        if self.0 > 0 {
            TOTAL_BYTES.fetch_sub(self.0, Ordering::Relaxed);
            self.0 = 0;
        }
    }
}

impl Drop for PartialRequest {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_capacity_when_requests_finish() {
        let mut first = PartialRequest::default();
        let mut second = PartialRequest::default();
        first.hold(MAX_PARTIAL_BYTES / 2).unwrap();
        // The same bytes are not counted twice.
        first.hold(MAX_PARTIAL_BYTES / 2 + 1).unwrap();
        assert_eq!(second.hold(MAX_PARTIAL_BYTES), Err(Error::TooManyRequests));
        drop(second);
        let mut third = PartialRequest::default();
        third.hold(MAX_PARTIAL_BYTES / 4).unwrap();
        first.release();
        third.hold(MAX_PARTIAL_BYTES / 2).unwrap();
    }
}
