//! Retries for a store that is busy.
//!
//! S3 responds with `SlowDown` for some seconds while it scales to a burst of requests, such as a
//! restore. Other failures get a few retries, which are over much sooner.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt as _, Limited};
use object_store::client::{
    HttpClient, HttpError, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use tokio::time::{Instant, sleep};

use super::RETRY_TIMEOUT;

/// The pause before the first retry, and the limit up to which it doubles.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// Maximum size of an error response that is read, in bytes.
const MAX_ERROR_BYTES: usize = 64 << 10;

/// Repeats each request that the store refuses as too frequent, for [`RETRY_TIMEOUT`].
#[derive(Debug)]
pub(super) struct Patient(pub HttpClient);

#[async_trait]
impl HttpService for Patient {
    #[allow(clippy::disallowed_methods)] // The simulator has no S3 client.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let started = Instant::now();
        let mut pause = FIRST_PAUSE;
        loop {
            let (response, is_busy) = examine(self.0.execute(request.clone()).await?).await;
            if !is_busy || started.elapsed() > RETRY_TIMEOUT {
                return Ok(response);
            }
            sleep(pause).await;
            pause = (pause * 2).min(MAX_PAUSE);
        }
    }
}

/// Reads a body that has at most an error message. One that is long or broken counts as empty.
pub(super) async fn read_short(body: HttpResponseBody) -> Bytes {
    let body = Limited::new(body, MAX_ERROR_BYTES).collect().await;
    body.unwrap_or_default().to_bytes()
}

/// Returns the response, and whether it asks the client to slow down.
async fn examine(response: HttpResponse) -> (HttpResponse, bool) {
    let status = response.status();
    let code = match status {
        // MinIO's codes are `SlowDownRead` and `SlowDownWrite`.
        StatusCode::SERVICE_UNAVAILABLE => "<Code>SlowDown",
        // This is the response of STS.
        StatusCode::BAD_REQUEST => "<Code>Throttling",
        _ => return (response, status == StatusCode::TOO_MANY_REQUESTS),
    };
    let (head, body) = response.into_parts();
    let body = read_short(body).await;
    let is_busy = String::from_utf8_lossy(&body).contains(code);
    (HttpResponse::from_parts(head, body.into()), is_busy)
}
