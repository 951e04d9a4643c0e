//! The backup request, which only Stele members serve.

use std::time::Duration;

use bytes::Bytes;
use go_compat::Hex;
use http::{Method, Request, StatusCode};

use super::queries::{MAX_RESPONSE_BYTES, unexpected};
use super::{ClientError, PeerClient, full};
use crate::headers;

impl PeerClient {
    /// Sends `body` to a member of cluster `cluster`, and returns its report on backups. Returns
    /// `None` if it writes none.
    pub async fn backup(
        &self,
        urls: &[String],
        cluster: u64,
        body: &'static str,
        timeout: Duration,
    ) -> Result<Option<Bytes>, ClientError> {
        self.try_urls(urls, |url| async move {
            let mut request = Request::new(full(body.into()));
            *request.method_mut() = Method::POST;
            let cluster = headers::value(&Hex(cluster));
            request.headers_mut().insert(headers::CLUSTER_ID, cluster);
            let sent = self.fetch(
                &url,
                "/members/backup",
                request,
                timeout,
                MAX_RESPONSE_BYTES,
            );
            let response = sent.await?;
            match response.status() {
                StatusCode::OK => Ok(Some(response.into_body())),
                StatusCode::NOT_FOUND => Ok(None),
                _ => Err(unexpected(&response)),
            }
        })
        .await
    }
}
