//! Client for the non-Raft peer endpoints.

use std::str::FromStr as _;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest};
use api::leasepb::LeaseInternalRequest;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{FuturesOrdered, FuturesUnordered};
use go_compat::Hex;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use membership::{Member, Version};
use prost::Message as _;
use serde_json::Value;
use tokio::runtime::Handle;

use super::http::IdentifyCluster;
use super::{ClientError, ForwardError, HttpPool, RequestBody, full};
use crate::io::Dialer;
use crate::lease_batch::LeaseBatch;
use crate::routes::{RouteRequest, RouteResponse};
use crate::runtime::{PeerRuntime, run_on};
use crate::{
    HashKv, HashKvError, LeaseError, LeaseLookup, PeerUrl, PromoteError, Versions, headers,
};

/// Maximum response size for endpoints where etcd has no limit.
pub(crate) const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// etcd's size limit for lease responses, which may list all attached keys.
const MAX_LEASE_RESPONSE_BYTES: usize = 100 << 20;
/// Maximum length of an unexpected response's body that is included in an error.
const MAX_ERROR_BODY_BYTES: usize = 512;

/// A cluster as reported by one of its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteCluster {
    /// The cluster ID.
    pub id: u64,
    /// The cluster's members.
    pub members: Vec<Member>,
}

/// A client for requests to other members. It needs no [`crate::Transport`] and can be used from
/// any runtime. Redirects are not followed.
#[derive(Clone)]
pub struct PeerClient {
    http: Arc<HttpPool>,
    runtime: Handle,
    cluster: Option<HeaderValue>,
}

impl PeerClient {
    /// Creates a client that runs its requests on `runtime`.
    pub fn new(runtime: &PeerRuntime, dialer: Arc<dyn Dialer>, dial_timeout: Duration) -> Self {
        Self {
            http: Arc::new(HttpPool::new(dialer, dial_timeout)),
            runtime: runtime.handle().clone(),
            cluster: None,
        }
    }

    /// Names cluster `id` in all requests, and rejects the responses of other clusters.
    #[must_use]
    pub fn for_cluster(mut self, id: u64) -> Self {
        self.cluster = Some(headers::value(&Hex(id)));
        self
    }

    async fn fetch(
        &self,
        url: &str,
        path: &str,
        mut request: Request<RequestBody>,
        timeout: Duration,
        max: usize,
    ) -> Result<Response<Bytes>, ClientError> {
        let url = PeerUrl::parse(url).map_err(ClientError::Url)?;
        if let Some(own) = &self.cluster {
            request
                .headers_mut()
                .insert(headers::CLUSTER_ID, own.clone());
        }
        let http = Arc::clone(&self.http);
        let path = path.to_owned();
        let fetch = async move { http.fetch(&url, &path, request, timeout, max).await };
        let response = run_on(&self.runtime, fetch)
            .await
            .unwrap_or_else(|| Err(ClientError::Io("context canceled".to_owned())))?;
        match &self.cluster {
            // The same error as from a peer that checks the request.
            Some(own) if headers::names_other_cluster(response.headers(), own) => {
                Err(ClientError::Status {
                    status: StatusCode::PRECONDITION_FAILED,
                    body: headers::CLUSTER_MISMATCH.to_owned(),
                })
            }
            _ => Ok(response),
        }
    }

    async fn get(
        &self,
        url: &str,
        path: &str,
        timeout: Duration,
    ) -> Result<Response<Bytes>, ClientError> {
        let response = self
            .fetch(
                url,
                path,
                Request::new(full(Bytes::new())),
                timeout,
                MAX_RESPONSE_BYTES,
            )
            .await?;
        if response.status() == StatusCode::OK {
            Ok(response)
        } else {
            Err(unexpected(&response))
        }
    }

    async fn post(
        &self,
        url: &str,
        path: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, ClientError> {
        let mut request = Request::new(full(body.into()));
        *request.method_mut() = Method::POST;
        let kind = HeaderValue::from_static("application/protobuf");
        request.headers_mut().insert(header::CONTENT_TYPE, kind);
        request.extensions_mut().insert(IdentifyCluster);
        self.fetch(url, path, request, timeout, MAX_LEASE_RESPONSE_BYTES)
            .await
    }

    /// Returns the first non-empty member list, in the lexicographic order of `urls`.
    ///
    /// All URLs are queried concurrently, because initial members that start together accept
    /// connections long before they respond. Failures are logged if `log` is set.
    pub async fn get_members(
        &self,
        urls: &[String],
        timeout: Duration,
        log: bool,
    ) -> Result<RemoteCluster, ClientError> {
        let mut urls = urls.to_vec();
        urls.sort_unstable();
        let query = async |url: String| {
            let result = self.members_of(&url, timeout).await;
            (url, result)
        };
        let mut results: FuturesOrdered<_> = urls.into_iter().map(query).collect();
        while let Some((url, result)) = results.next().await {
            match result {
                Ok(cluster) if !cluster.members.is_empty() => return Ok(cluster),
                Ok(_) => {}
                Err((context, error)) => {
                    if log {
                        tracing::warn!(address = format!("{url}/members"), %error, "{context}");
                    }
                }
            }
        }
        Err(ClientError::NoResponse)
    }

    async fn members_of(
        &self,
        url: &str,
        timeout: Duration,
    ) -> Result<RemoteCluster, (&'static str, ClientError)> {
        let response = self
            .get(url, "/members", timeout)
            .await
            .map_err(|error| ("failed to get cluster response", error))?;
        let members = Member::list_from_json(response.body()).map_err(|error| {
            (
                "failed to unmarshal cluster response",
                ClientError::InvalidResponse(error),
            )
        })?;
        let id = headers::text(response.headers(), &headers::CLUSTER_ID);
        let Some(id) = Hex::parse(id) else {
            let error = ClientError::InvalidResponse(format!("no cluster ID: \"{id}\""));
            return Err(("failed to parse cluster ID", error));
        };
        Ok(RemoteCluster { id, members })
    }

    /// Fetches a member's versions from the first of its URLs that responds.
    pub async fn get_versions(
        &self,
        urls: &[String],
        timeout: Duration,
    ) -> Result<Versions, ClientError> {
        race_urls(urls, |url| async move {
            let response = self.get(&url, "/version", timeout).await?;
            parse_versions(response.body()).map_err(ClientError::InvalidResponse)
        })
        .await
    }

    /// Returns whether a member reports a downgrade in progress.
    pub async fn downgrade_enabled(
        &self,
        urls: &[String],
        timeout: Duration,
    ) -> Result<bool, ClientError> {
        race_urls(urls, |url| async move {
            let response = self.get(&url, "/downgrade/enabled", timeout).await?;
            match response.body().as_ref() {
                b"true" => Ok(true),
                b"false" => Ok(false),
                _ => Err(unexpected(&response)),
            }
        })
        .await
    }

    /// Tries the URLs in order. Returns the last error if all fail.
    async fn try_urls<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        urls: &[String],
        request: impl Fn(String) -> F,
    ) -> Result<T, ClientError> {
        let mut result = Err(ClientError::NoResponse);
        for url in urls {
            result = request(url.clone()).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Sends a request on one of the caller's own routes, as a member of cluster `cluster`.
    pub async fn request(
        &self,
        url: &str,
        cluster: u64,
        request: RouteRequest,
        timeout: Duration,
    ) -> Result<RouteResponse, ClientError> {
        let RouteRequest {
            route,
            suffix,
            body,
            ..
        } = request;
        let mut request = Request::new(full(body));
        *request.method_mut() = route.method();
        if route.needs_cluster_id {
            let cluster = headers::value(&go_compat::Hex(cluster));
            request.headers_mut().insert(headers::CLUSTER_ID, cluster);
        }
        let path = format!("{}{suffix}", route.path);
        self.fetch(url, &path, request, timeout, route.max_response_bytes)
            .await
    }

    /// Forwards a learner promotion to the leader at `url`. Returns the resulting member list.
    pub async fn promote(
        &self,
        url: &str,
        id: u64,
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Vec<Member>, ForwardError<PromoteError>> {
        let mut request = Request::new(full(Bytes::new()));
        *request.method_mut() = Method::POST;
        if let Some(token) = token.and_then(|token| HeaderValue::from_str(token).ok()) {
            request.headers_mut().insert(header::AUTHORIZATION, token);
        }
        let path = format!("/members/promote/{id}");
        let response = self
            .fetch(url, &path, request, timeout, MAX_RESPONSE_BYTES)
            .await?;
        let body = String::from_utf8_lossy(response.body());
        let error = match response.status() {
            StatusCode::OK => {
                let members = Member::list_from_json(response.body())
                    .map_err(ClientError::InvalidResponse)?;
                return Ok(members);
            }
            StatusCode::NOT_FOUND => PromoteError::NotFound,
            StatusCode::PRECONDITION_FAILED
                if body.contains(&PromoteError::NotReady.to_string()) =>
            {
                PromoteError::NotReady
            }
            StatusCode::PRECONDITION_FAILED
                if body.contains(&PromoteError::NotLearner.to_string()) =>
            {
                PromoteError::NotLearner
            }
            _ => {
                let text = format!("member promote: unknown error({})", body.trim_end());
                return Err(ClientError::InvalidResponse(text).into());
            }
        };
        Err(error.into())
    }

    /// Forwards a lease renewal to the leader at `url`. Returns the TTL in seconds.
    pub async fn renew_lease(
        &self,
        url: &str,
        id: i64,
        timeout: Duration,
    ) -> Result<i64, ForwardError<LeaseError>> {
        let body = LeaseKeepAliveRequest { id }.encode_to_vec();
        let response = self.post(url, "/leases", body, timeout).await?;
        lease_status(&response)?;
        let response = LeaseKeepAliveResponse::decode(response.into_body()).map_err(malformed)?;
        if response.id != id {
            return Err(ClientError::InvalidResponse("lease: renew id mismatch".to_owned()).into());
        }
        Ok(response.ttl)
    }

    /// Forwards several renewals to a Stele leader. Returns a verdict for each ID.
    pub async fn renew_leases(
        &self,
        urls: &[String],
        ids: &[i64],
        timeout: Duration,
    ) -> Result<Vec<lease::Verdict>, ClientError> {
        self.try_urls(urls, |url| async move {
            let values = ids.to_vec();
            let body = LeaseBatch { values }.encode_to_vec();
            let response = self.post(&url, "/leases/batch", body, timeout).await?;
            if response.status() != StatusCode::OK {
                return Err(unexpected(&response));
            }
            let ttls = LeaseBatch::decode(response.into_body()).map_err(malformed)?;
            if ttls.values.len() != ids.len() {
                return Err(ClientError::InvalidResponse(
                    "lease: batch size mismatch".to_owned(),
                ));
            }
            Ok(ttls.to_verdicts())
        })
        .await
    }

    /// Fetches a lease's remaining TTL from the leader at `url`. The response header is empty.
    pub async fn lease_time_to_live(
        &self,
        url: &str,
        request: LeaseTimeToLiveRequest,
        timeout: Duration,
    ) -> Result<LeaseLookup, ForwardError<LeaseError>> {
        let id = request.id;
        let body = LeaseInternalRequest {
            lease_time_to_live_request: Some(request),
        };
        let response = self
            .post(url, "/leases/internal", body.encode_to_vec(), timeout)
            .await?;
        lease_status(&response)?;
        match LeaseLookup::decode(response.into_body()).map_err(malformed)? {
            found if found.lease.id == id => Ok(found),
            _ => Err(ClientError::InvalidResponse("lease: TTL id mismatch".to_owned()).into()),
        }
    }

    /// Fetches the KV hash at `revision` from a member of cluster `cluster`.
    pub async fn hash_kv(
        &self,
        url: &str,
        cluster: u64,
        revision: i64,
        timeout: Duration,
    ) -> Result<HashKv, ForwardError<HashKvError>> {
        let body = if revision == 0 {
            "{}".to_owned()
        } else {
            format!("{{\"revision\":{revision}}}")
        };
        let mut request = Request::new(full(body.into()));
        let kind = HeaderValue::from_static("application/json");
        request.headers_mut().insert(header::CONTENT_TYPE, kind);
        request
            .headers_mut()
            .insert(headers::CLUSTER_ID, headers::value(&Hex(cluster)));
        let response = self
            .fetch(url, "/members/hashkv", request, timeout, MAX_RESPONSE_BYTES)
            .await?;
        if response.status() == StatusCode::OK {
            return Ok(parse_hash_kv(response.body()).map_err(ClientError::InvalidResponse)?);
        }
        let body = String::from_utf8_lossy(response.body());
        let error = [HashKvError::Compacted, HashKvError::FutureRevision]
            .into_iter()
            .find(|error| body.contains(&error.to_string()));
        Err(match error {
            Some(error) => ForwardError::Remote(error),
            None => unexpected(&response).into(),
        })
    }
}

/// Sends a query to all URLs of a member at once, because one of them may drop all packets. Returns
/// the first success, or the last error.
async fn race_urls<T, F: Future<Output = Result<T, ClientError>>>(
    urls: &[String],
    query: impl Fn(String) -> F,
) -> Result<T, ClientError> {
    let mut pending: FuturesUnordered<F> = urls.iter().cloned().map(query).collect();
    let mut last_error = ClientError::NoResponse;
    while let Some(result) = pending.next().await {
        match result {
            Ok(response) => return Ok(response),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Returns the error for a response with an unexpected status.
pub fn unexpected(response: &Response<Bytes>) -> ClientError {
    let body = response.body();
    let shown = &body[..body.len().min(MAX_ERROR_BODY_BYTES)];
    ClientError::Status {
        status: response.status(),
        body: String::from_utf8_lossy(shown).into_owned(),
    }
}

#[allow(clippy::needless_pass_by_value)] // for `map_err`
fn malformed(error: prost::DecodeError) -> ClientError {
    ClientError::InvalidResponse(error.to_string())
}

fn lease_status(response: &Response<Bytes>) -> Result<(), ForwardError<LeaseError>> {
    let body = String::from_utf8_lossy(response.body());
    let body_matches = |error: &LeaseError| body.trim_end() == error.to_string();
    Err(match response.status() {
        StatusCode::OK => return Ok(()),
        StatusCode::REQUEST_TIMEOUT if body_matches(&LeaseError::CatchUpTimeout) => {
            LeaseError::CatchUpTimeout.into()
        }
        StatusCode::NOT_FOUND if body_matches(&LeaseError::NotFound) => LeaseError::NotFound.into(),
        _ if body_matches(&LeaseError::NotPrimary) => LeaseError::NotPrimary.into(),
        _ => unexpected(response).into(),
    })
}

/// Parses a `/version` response. Before 3.6, etcd reports no storage version.
fn parse_versions(body: &[u8]) -> Result<Versions, String> {
    let value: Value = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    let text = |key: &str| value.get(key).and_then(Value::as_str).map(str::to_owned);
    let known = |key: &str| text(key).filter(|text| Version::from_str(text).is_ok());
    Ok(Versions {
        server: text("etcdserver").ok_or("missing field etcdserver in the response")?,
        cluster: known("etcdcluster"),
        storage: known("storage"),
    })
}

fn parse_hash_kv(body: &[u8]) -> Result<HashKv, String> {
    let value: Value = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    let number = |value: Option<&Value>| match value {
        None => Ok(0),
        Some(value) => value.as_i64().ok_or("non-numeric field in the response"),
    };
    let header = value
        .get("header")
        .ok_or("missing header in the response")?;
    Ok(HashKv {
        revision: number(header.get("revision"))?,
        hash: u32::try_from(number(value.get("hash"))?).map_err(|error| error.to_string())?,
        compact_revision: number(value.get("compact_revision"))?,
        hash_revision: number(value.get("hash_revision"))?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_all_releases_are_read() {
        let read = |text: &str| parse_versions(text.as_bytes());
        let new = read(r#"{"etcdserver":"3.7.3","etcdcluster":"not_decided","storage":"unknown"}"#);
        let want = Versions {
            server: "3.7.3".into(),
            cluster: None,
            storage: None,
        };
        assert_eq!(new, Ok(want));
        let old = read(r#"{"etcdserver":"3.5.35","etcdcluster":"3.5.0"}"#).unwrap();
        assert_eq!(old.cluster.as_deref(), Some("3.5.0"));
        assert!(read("{}").is_err());
        assert!(read("[").is_err());
    }

    #[test]
    fn hashes_are_read() {
        let body = br#"{"header":{"revision":2},"hash":3305255506,"compact_revision":-1}"#;
        let want = HashKv {
            revision: 2,
            hash: 3_305_255_506,
            compact_revision: -1,
            hash_revision: 0,
        };
        assert_eq!(parse_hash_kv(body), Ok(want));
        assert!(parse_hash_kv(br#"{"header":{},"hash":-1}"#).is_err());
        assert!(parse_hash_kv(br#"{"hash":1}"#).is_err());
    }
}
