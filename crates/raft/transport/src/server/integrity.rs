//! Handlers for the data integrity endpoints, which etcd does not have.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use go_compat::Hex;
use http::{HeaderValue, Method, Request, StatusCode};
use http_body::Body as HttpBody;

use super::endpoints::read_body;
use super::{PeerServer, Reply, reject_wrong_method, reply};
use crate::body::Body;
use crate::{headers, integrity};

/// Length to which a shutdown reason is truncated.
const MAX_REASON_CHARS: usize = 1024;

impl PeerServer {
    /// `GET /members/digests`: the digests of recent log spans, and the member's condition.
    pub(super) fn digests<B>(&self, request: &Request<B>) -> Reply {
        reject_wrong_method(request, &Method::GET).unwrap_or_else(|| {
            let report = self.api.integrity();
            let id = self.members.shared().config.id_hex().to_string();
            // Numbers always serialize.
            let body = serde_json::to_string(&(id, report.digests)).unwrap_or_default();
            let mut reply = self.with_cluster_id(reply::json(body));
            if let Some(condition) = report.condition {
                let name = HeaderValue::from_static(condition.name());
                reply.headers_mut().insert(integrity::HEADER, name);
            }
            reply
        })
    }

    /// `GET /members/records/<position>/<checksum>`: one record, for a member that repairs its own copy.
    pub(super) async fn record<B: Send>(&self, request: Request<B>) -> Reply {
        if let Some(rejection) = self.reject_foreign(&request, &Method::GET) {
            return rejection;
        }
        let Some((position, checksum)) = parse_record_path(request.uri().path()) else {
            return reply::error(
                StatusCode::BAD_REQUEST,
                "invalid record position or checksum",
            );
        };
        drop(request);
        match self.api.record(position, checksum).await {
            Some(record) => {
                let kind = HeaderValue::from_static("application/protobuf");
                self.with_cluster_id(reply::with_type(Body::text(record), kind))
            }
            None => reply::error(StatusCode::NOT_FOUND, "no record with this checksum"),
        }
    }

    /// `POST /members/given-up`: the sender is shutting down because its data is corrupt.
    pub(super) async fn corruption_notice<B>(&self, request: Request<B>) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        if let Some(rejection) = self.reject_foreign(&request, &Method::POST) {
            return rejection;
        }
        let body = match read_body(request.into_body()).await {
            Ok(body) => body,
            Err(rejection) => return rejection,
        };
        let notice = serde_json::from_slice::<(String, String)>(&body).ok();
        let Some((id, reason)) = notice.and_then(|(id, text)| Some((Hex::parse(&id)?, text)))
        else {
            return reply::error(StatusCode::BAD_REQUEST, "error unmarshalling request");
        };
        self.api
            .on_corruption_notice(id, reason.chars().take(MAX_REASON_CHARS).collect());
        reply::no_content()
    }

    /// Returns an error response if the request has the wrong method or lacks this cluster's ID.
    pub(super) fn reject_foreign<B>(&self, request: &Request<B>, method: &Method) -> Option<Reply> {
        let remote_cluster = headers::text(request.headers(), &headers::CLUSTER_ID);
        let is_foreign =
            remote_cluster != self.members.shared().config.cluster_id_hex().to_string();
        let mismatch = || reply::error(StatusCode::PRECONDITION_FAILED, headers::CLUSTER_MISMATCH);
        reject_wrong_method(request, method).or_else(|| is_foreign.then(mismatch))
    }
}

fn parse_record_path(path: &str) -> Option<(Vec<u8>, u32)> {
    let (position, checksum) = path.strip_prefix("/members/records/")?.split_once('/')?;
    Some((
        URL_SAFE_NO_PAD.decode(position).ok()?,
        checksum.parse().ok()?,
    ))
}
