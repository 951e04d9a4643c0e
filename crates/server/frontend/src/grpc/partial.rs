//! The server's memory limit for partially received requests.

use api::Error;
use threads::Charge;

/// Maximum total size of partial requests. A request that arrives in one frame is never counted, so
/// small requests are served even if clients leave many large ones incomplete.
const MAX_PARTIAL_BYTES: usize = 128 << 20;

/// One call's share of the limit, released on drop.
#[derive(Debug, Default)]
pub(crate) struct PartialRequest(Charge<Self>);

impl PartialRequest {
    /// Records that the call buffers `bytes` in total and is waiting for more.
    ///
    /// # Errors
    /// `TooManyRequests` if the limit is exceeded.
    pub fn hold(&mut self, bytes: usize) -> Result<(), Error> {
        self.0.set(bytes.max(self.0.bytes()));
        if Charge::<Self>::total() > MAX_PARTIAL_BYTES {
            return Err(Error::TooManyRequests);
        }
        Ok(())
    }

    /// Releases the bytes once the request is complete.
    pub fn release(&mut self) {
        self.0.set(0);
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
