//! Draining of request bodies that are responded to before they are fully read.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use hyper::body::{Body, Buf};

/// Maximum number of bytes that are read and discarded. Without draining, a client that is still
/// sending would treat the closed connection or HTTP/2 stream as a failure and ignore the response.
const MAX_DRAIN_BYTES: usize = 64 << 20;
/// Maximum time spent draining one request.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads and discards the rest of a request body.
pub async fn drain<B: Body + Unpin>(body: &mut B) {
    if body.is_end_stream() {
        return;
    }
    let reading = async {
        let mut left = MAX_DRAIN_BYTES;
        while let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await {
            let length = frame.data_ref().map_or(0, Buf::remaining);
            match left.checked_sub(length) {
                Some(rest) => left = rest,
                None => return,
            }
        }
    };
    // A slower client may miss the response.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, reading).await;
}
