//! Handlers for the non-Raft peer endpoints.

use std::fmt::Write as _;
use std::time::Duration;

use api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, ResponseHeader};
use api::leasepb::LeaseInternalRequest;
use bytes::{Bytes, BytesMut};
use go_compat::{Escape, push_json_string};
use http::{HeaderValue, Method, Request, StatusCode, header};
use http_body::Body as HttpBody;
use membership::Member;

use super::listen::Handler as _;
use super::raft::next_data;
use super::{PeerServer, Reply, reject_wrong_method, reply};
use crate::body::Body;
use crate::lease_batch::LeaseBatch;
use crate::routes::{Route, RouteRequest};
use crate::{HashKv, LeaseError, PromoteError, Versions, headers};

/// Maximum size of a request body on these endpoints.
const MAX_BODY_BYTES: usize = 64 << 10;

impl PeerServer {
    /// `GET /version`.
    pub(super) fn versions<B>(&self, request: &Request<B>) -> Reply {
        reject_wrong_method(request, &Method::GET)
            .unwrap_or_else(|| reply::json(versions_json(&self.api.versions())))
    }

    /// `GET /members`: this member's view of the member list.
    pub(super) fn member_list<B>(&self, request: &Request<B>) -> Reply {
        reject_wrong_method(request, &Method::GET)
            .unwrap_or_else(|| self.with_cluster_id(members_json(&self.api.members())))
    }

    /// A route that etcd does not have.
    pub(super) async fn added_route<B>(&self, route: Route, request: Request<B>) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        if let Some(rejection) = reject_wrong_method(&request, &route.method()) {
            return rejection;
        }
        let cluster = self.members.shared().config.cluster_id_hex().to_string();
        if route.needs_cluster_id
            && headers::text(request.headers(), &headers::CLUSTER_ID) != cluster
        {
            return reply::error(StatusCode::PRECONDITION_FAILED, headers::CLUSTER_MISMATCH);
        }
        let suffix = request.uri().path().strip_prefix(route.path);
        let suffix = suffix.unwrap_or_default().to_owned();
        let mut body = Bytes::new();
        if route.is_post {
            match read_body(request.into_body(), self.read_timeout()).await {
                Ok(read) => body = read,
                Err(rejection) => return rejection,
            }
        }
        let response = self
            .api
            .serve(RouteRequest {
                route,
                suffix,
                body,
                is_verified: self.verifies_peers,
            })
            .await;
        match response.status() {
            StatusCode::OK => self.with_cluster_id(response.map(Body::text)),
            StatusCode::NO_CONTENT => reply::no_content(),
            status => reply::error(status, &String::from_utf8_lossy(response.body())),
        }
    }

    /// `POST /members/promote/<id>`.
    pub(super) async fn promote<B: Send>(&self, request: &Request<B>) -> Reply {
        if let Some(rejection) = reject_wrong_method(request, &Method::POST) {
            return rejection;
        }
        let id = request
            .uri()
            .path()
            .strip_prefix("/members/promote/")
            .unwrap_or_default();
        let authorization = request.headers().get(header::AUTHORIZATION);
        let token = authorization
            .and_then(|token| token.to_str().ok())
            .map(str::to_owned);
        let reply = self.promote_member(id, token).await;
        self.with_cluster_id(reply)
    }

    async fn promote_member(&self, text: &str, token: Option<String>) -> Reply {
        let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        let Some(id) = digits.then(|| text.parse().ok()).flatten() else {
            let text = format!("member {text} not found in cluster");
            return reply::error(StatusCode::NOT_FOUND, &text);
        };
        let error = match self.api.promote(id, token).await {
            Ok(members) => return members_json(&members),
            Err(error) => error,
        };
        let status = match &error {
            PromoteError::NotFound => StatusCode::NOT_FOUND,
            PromoteError::NotLearner | PromoteError::NotReady => StatusCode::PRECONDITION_FAILED,
            PromoteError::Other(error) => {
                tracing::warn!("member-id" = %go_compat::Hex(id), error, "failed to promote a member");
                let mut reply = reply::json("{\"message\":\"Internal Server Error\"}".to_owned());
                *reply.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
                return reply;
            }
        };
        reply::error(status, &error.to_string())
    }

    /// `GET /members/hashkv`: the hash of the key-value history.
    pub(super) async fn hash_kv<B>(&self, request: Request<B>) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        if let Some(rejection) = reject_wrong_method(&request, &Method::GET) {
            return rejection;
        }
        let body = match read_body(request.into_body(), self.read_timeout()).await {
            Ok(body) => body,
            Err(rejection) => return rejection,
        };
        let revision = match revision_of(&body) {
            Ok(revision) => revision,
            Err(error) => {
                tracing::warn!(error, "failed to unmarshal request");
                return reply::error(StatusCode::BAD_REQUEST, "error unmarshalling request");
            }
        };
        match self.api.hash_kv(revision).await {
            Ok(hash) => self.with_cluster_id(reply::json(hash_kv_json(&hash))),
            Err(error) => {
                tracing::warn!("requested-revision" = revision, %error, "failed to get hashKV");
                reply::error(StatusCode::BAD_REQUEST, &error.to_string())
            }
        }
    }

    /// `POST /leases`: renews a lease.
    pub(super) async fn renew_lease<B>(&self, request: Request<B>) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        let is_from_etcd = headers::is_from_etcd(request.headers());
        let request: LeaseKeepAliveRequest = match read_message(request, self.read_timeout()).await
        {
            Ok(request) => request,
            Err(rejection) => return rejection,
        };
        let id = request.id;
        failpoint::pass_async!(beforeServeHTTPLeaseRenew);
        match self.api.renew_lease(id, is_from_etcd).await {
            Ok(ttl) => reply::protobuf(&LeaseKeepAliveResponse {
                id,
                ttl,
                ..Default::default()
            }),
            Err(error) => lease_error(&error, StatusCode::BAD_REQUEST),
        }
    }

    /// `POST /leases/batch`: renews several leases. etcd does not have this route.
    pub(super) async fn renew_leases<B>(&self, request: Request<B>) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        match read_message(request, self.read_timeout()).await {
            Ok(LeaseBatch { values: ids }) => {
                failpoint::pass_async!(beforeServeHTTPLeaseRenew);
                let verdicts = self.api.renew_leases(ids).await;
                reply::protobuf(&LeaseBatch::from_verdicts(&verdicts))
            }
            Err(rejection) => rejection,
        }
    }

    /// `POST /leases/internal`: the remaining TTL of a lease.
    pub(super) async fn lease_time_to_live<B>(&self, request: Request<B>) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        let request: LeaseInternalRequest = match read_message(request, self.read_timeout()).await {
            Ok(request) => request,
            Err(rejection) => return rejection,
        };
        let Some(request) = request.lease_time_to_live_request else {
            return reply::error(StatusCode::BAD_REQUEST, "error unmarshalling request");
        };
        match self.api.lease_time_to_live(request).await {
            Ok(mut found) => {
                found.lease.header = Some(ResponseHeader::default());
                reply::protobuf(&found)
            }
            Err(error) => lease_error(&error, StatusCode::INTERNAL_SERVER_ERROR),
        }
    }

    /// `GET /downgrade/enabled`.
    pub(super) async fn downgrade_enabled<B: Send>(&self, request: &Request<B>) -> Reply {
        if let Some(rejection) = reject_wrong_method(request, &Method::GET) {
            return rejection;
        }
        self.with_cluster_id(match self.api.downgrade_enabled().await {
            Ok(enabled) => reply::with_type(
                Body::text(enabled.to_string()),
                HeaderValue::from_static("text/plain"),
            ),
            Err(error) => reply::error(
                StatusCode::INTERNAL_SERVER_ERROR,
                &format!("failed linearized read: {error}"),
            ),
        })
    }
}

/// Reads a body of at most [`MAX_BODY_BYTES`].
async fn read_body<B>(mut body: B, timeout: Duration) -> Result<Bytes, Reply>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let mut bytes = BytesMut::new();
    loop {
        match next_data(&mut body, timeout).await {
            Ok(None) => return Ok(bytes.freeze()),
            Ok(Some(data)) if bytes.len() + data.len() <= MAX_BODY_BYTES => {
                bytes.extend_from_slice(&data);
            }
            Ok(Some(_)) => {
                return Err(reply::error(
                    StatusCode::PAYLOAD_TOO_LARGE,
                    "request body too large",
                ));
            }
            Err(_) => return Err(reply::error(StatusCode::BAD_REQUEST, "error reading body")),
        }
    }
}

/// Reads and decodes the protobuf body of a `POST`.
async fn read_message<B, M>(request: Request<B>, timeout: Duration) -> Result<M, Reply>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
    M: prost::Message + Default,
{
    if request.method() != Method::POST {
        return Err(reply::not_allowed(None));
    }
    let body = read_body(request.into_body(), timeout).await?;
    M::decode(body)
        .map_err(|_| reply::error(StatusCode::BAD_REQUEST, "error unmarshalling request"))
}

fn lease_error(error: &LeaseError, other: StatusCode) -> Reply {
    let status = match error {
        LeaseError::CatchUpTimeout => StatusCode::REQUEST_TIMEOUT,
        LeaseError::NotFound => StatusCode::NOT_FOUND,
        LeaseError::NotPrimary | LeaseError::Other(_) => other,
    };
    reply::error(status, &error.to_string())
}

fn members_json(members: &[Member]) -> Reply {
    reply::json(Member::list_to_json(members) + "\n")
}

fn versions_json(versions: &Versions) -> String {
    let mut json = String::from("{\"etcdserver\":");
    push_json_string(&mut json, &versions.server, Escape::Html);
    json.push_str(",\"etcdcluster\":");
    let cluster = versions.cluster.as_deref().unwrap_or("not_decided");
    push_json_string(&mut json, cluster, Escape::Html);
    json.push_str(",\"storage\":");
    push_json_string(
        &mut json,
        versions.storage.as_deref().unwrap_or("unknown"),
        Escape::Html,
    );
    json.push('}');
    json
}

/// Formats a hash response, omitting zero fields.
fn hash_kv_json(hash: &HashKv) -> String {
    let mut json = String::from("{\"header\":{");
    let number = |json: &mut String, name: &str, value: i64| {
        if value != 0 {
            if !json.ends_with('{') {
                json.push(',');
            }
            // Writing to a `String` cannot fail.
            let _ = write!(json, "\"{name}\":{value}");
        }
    };
    number(&mut json, "revision", hash.revision);
    json.push('}');
    number(&mut json, "hash", hash.hash.into());
    number(&mut json, "compact_revision", hash.compact_revision);
    number(&mut json, "hash_revision", hash.hash_revision);
    json.push('}');
    json
}

/// Parses the revision from a JSON request; absent means 0.
fn revision_of(body: &[u8]) -> Result<i64, String> {
    let value: serde_json::Value =
        serde_json::from_slice(body).map_err(|error| error.to_string())?;
    let object = value.as_object().ok_or("not a JSON object")?;
    match object.get("revision") {
        None | Some(serde_json::Value::Null) => Ok(0),
        Some(revision) => revision.as_i64().ok_or_else(|| "not a revision".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_written_without_zeros() {
        let hash = HashKv {
            revision: 2,
            hash: 3_305_255_506,
            compact_revision: -1,
            hash_revision: 2,
        };
        assert_eq!(
            hash_kv_json(&hash),
            "{\"header\":{\"revision\":2},\"hash\":3305255506,\"compact_revision\":-1,\"hash_revision\":2}"
        );
        assert_eq!(hash_kv_json(&HashKv::default()), "{\"header\":{}}");
    }

    #[test]
    fn revisions_are_read_from_json() {
        assert_eq!(revision_of(b"{\"revision\":5}"), Ok(5));
        assert_eq!(revision_of(b"{}"), Ok(0));
        for bad in [
            &b""[..],
            b"[]",
            b"{\"revision\":\"5\"}",
            b"{\"revision\":1.5}",
        ] {
            assert!(revision_of(bad).is_err());
        }
    }

    #[test]
    fn unknown_versions_use_placeholders() {
        let versions = Versions {
            server: "3.7.3".into(),
            cluster: None,
            storage: Some("3.5.0".into()),
        };
        assert_eq!(
            versions_json(&versions),
            "{\"etcdserver\":\"3.7.3\",\"etcdcluster\":\"not_decided\",\"storage\":\"3.5.0\"}"
        );
    }
}
