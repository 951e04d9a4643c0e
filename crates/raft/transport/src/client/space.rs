//! Requests for the size of a member's database.

use std::time::Duration;

use bytes::Bytes;
use go_compat::Hex;
use http::{Request, StatusCode};
use prost::Message as _;

use super::queries::{MAX_RESPONSE_BYTES, unexpected};
use super::{ClientError, PeerClient, full};
use crate::{SpaceReport, headers, space};

impl PeerClient {
    /// Fetches the space report of member `id` of cluster `cluster`. Returns `None` if the member
    /// does not have the route, because it runs etcd or an older release of Stele.
    pub async fn space(
        &self,
        (cluster, id): (u64, u64),
        urls: &[String],
        timeout: Duration,
    ) -> Result<Option<SpaceReport>, ClientError> {
        self.try_urls(urls, |url| async move {
            let mut request = Request::new(full(Bytes::new()));
            let cluster = headers::value(&Hex(cluster));
            request.headers_mut().insert(headers::CLUSTER_ID, cluster);
            let response = self
                .fetch(&url, "/members/space", request, timeout, MAX_RESPONSE_BYTES)
                .await?;
            match response.status() {
                StatusCode::OK => {}
                StatusCode::NOT_FOUND => return Ok(None),
                _ => return Err(unexpected(&response)),
            }
            let report = SpaceReport::decode(response.into_body())
                .map_err(|error| ClientError::InvalidResponse(error.to_string()))?;
            if report.id != id {
                let text = format!("{url} is member {}", Hex(report.id));
                return Err(ClientError::InvalidResponse(text));
            }
            Ok(Some(report))
        })
        .await
    }

    /// Reads the sizes of member `id` from `/metrics` on one of its client URLs. etcd reports them
    /// on no peer route. Connections use the peer TLS configuration.
    pub async fn space_from_metrics(
        &self,
        id: u64,
        client_urls: &[String],
        timeout: Duration,
    ) -> Result<SpaceReport, ClientError> {
        self.try_urls(client_urls, |url| async move {
            let request = Request::new(full(Bytes::new()));
            let response = self
                .fetch(&url, "/metrics", request, timeout, MAX_RESPONSE_BYTES)
                .await?;
            if response.status() != StatusCode::OK {
                return Err(unexpected(&response));
            }
            space::from_metrics(id, &String::from_utf8_lossy(response.body())).ok_or_else(|| {
                let text = format!("{url}/metrics lacks the sizes of member {}", Hex(id));
                ClientError::InvalidResponse(text)
            })
        })
        .await
    }
}
