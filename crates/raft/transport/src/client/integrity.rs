//! Data integrity requests, which only Stele members serve.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use go_compat::Hex;
use http::{HeaderValue, Method, Request, StatusCode, header};

use super::queries::{MAX_RESPONSE_BYTES, unexpected};
use super::{ClientError, PeerClient, full};
use crate::{Condition, IntegrityReport, headers, integrity};

/// Maximum size of a fetched record. Far above any `--max-request-bytes` that etcd recommends.
const MAX_RECORD_BYTES: usize = 256 << 20;

impl PeerClient {
    /// Fetches the digests and condition of member `id` from the first of its URLs that responds.
    /// An etcd member yields an empty report.
    pub async fn integrity(
        &self,
        id: u64,
        urls: &[String],
        timeout: Duration,
    ) -> Result<IntegrityReport, ClientError> {
        self.try_urls(urls, |url| async move {
            let request = Request::new(full(Bytes::new()));
            let fetched = self.fetch(
                &url,
                "/members/digests",
                request,
                timeout,
                MAX_RESPONSE_BYTES,
            );
            let response = fetched.await?;
            match response.status() {
                StatusCode::OK => {}
                StatusCode::NOT_FOUND => return Ok(IntegrityReport::default()),
                _ => return Err(unexpected(&response)),
            }
            let (from, digests): (String, _) = serde_json::from_slice(response.body())
                .map_err(|error| ClientError::InvalidResponse(error.to_string()))?;
            if from != Hex(id).to_string() {
                return Err(ClientError::InvalidResponse(format!(
                    "{url} is member {from}"
                )));
            }
            let condition = response.headers().get(integrity::HEADER);
            let condition = condition.map(|name| Condition::parse(name.as_bytes()));
            Ok(IntegrityReport { digests, condition })
        })
        .await
    }

    /// Fetches the record at `position` of bucket `key` from a member of cluster `cluster`. Returns
    /// `None` if that member has no record with this checksum there. The caller must verify the
    /// bytes.
    pub async fn record(
        &self,
        urls: &[String],
        cluster: u64,
        (position, checksum): (&[u8], u32),
        timeout: Duration,
    ) -> Result<Option<Bytes>, ClientError> {
        let path = &format!(
            "/members/records/{}/{checksum}",
            URL_SAFE_NO_PAD.encode(position)
        );
        self.try_urls(urls, |url| async move {
            let mut request = Request::new(full(Bytes::new()));
            let cluster = headers::value(&Hex(cluster));
            request.headers_mut().insert(headers::CLUSTER_ID, cluster);
            let response = self
                .fetch(&url, path, request, timeout, MAX_RECORD_BYTES)
                .await?;
            match response.status() {
                StatusCode::OK => Ok(Some(response.into_body())),
                StatusCode::NOT_FOUND => Ok(None),
                _ => Err(unexpected(&response)),
            }
        })
        .await
    }

    /// Notifies a member of cluster `cluster` that member `id` is shutting down because its data is
    /// corrupt.
    pub async fn notify_of_shutdown(
        &self,
        urls: &[String],
        cluster: u64,
        (id, reason): (u64, &str),
        timeout: Duration,
    ) -> Result<(), ClientError> {
        // Strings always serialize.
        let body = serde_json::to_string(&(Hex(id).to_string(), reason)).unwrap_or_default();
        self.try_urls(urls, |url| {
            let mut request = Request::new(full(body.clone().into()));
            *request.method_mut() = Method::POST;
            let headers = request.headers_mut();
            headers.insert(headers::CLUSTER_ID, headers::value(&Hex(cluster)));
            let kind = HeaderValue::from_static("application/json");
            headers.insert(header::CONTENT_TYPE, kind);
            async move {
                let sent = self.fetch(
                    &url,
                    "/members/given-up",
                    request,
                    timeout,
                    MAX_RESPONSE_BYTES,
                );
                let response = sent.await?;
                if response.status() == StatusCode::NO_CONTENT {
                    Ok(())
                } else {
                    Err(unexpected(&response))
                }
            }
        })
        .await
    }
}
