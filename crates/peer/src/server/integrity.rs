//! Routes about data integrity, which etcd does not have.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use gotext::Hex;
use http::{HeaderValue, Method, Request, StatusCode};
use http_body::Body as HttpBody;

use super::endpoints::read_body;
use super::{PeerServer, Reply, reply, unless};
use crate::body::Body;
use crate::{headers, integrity};

/// Characters of a shutdown reason that are kept.
const MAX_REASON_CHARS: usize = 1024;

impl PeerServer {
    /// `GET /members/digests`: what recent spans of the log changed here, and the member's condition.
    pub(super) fn digests<B>(&self, request: &Request<B>) -> Reply {
        unless(request, &Method::GET).unwrap_or_else(|| {
            let report = self.api.integrity();
            let id = self.members.shared().config.id_text().to_string();
            // Numbers always serialize.
            let body = serde_json::to_string(&(id, report.digests)).unwrap_or_default();
            let mut reply = self.identified(reply::json(body));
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
                self.identified(reply::with_type(Body::text(record), kind))
            }
            None => reply::error(StatusCode::NOT_FOUND, "no record with this checksum"),
        }
    }

    /// `POST /members/given-up`: the sender shuts down because its data is corrupt.
    pub(super) async fn given_up<B>(&self, request: Request<B>) -> Reply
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
        let Some((id, reason)) = notice.and_then(|(id, why)| Some((Hex::parse(&id)?, why))) else {
            return reply::error(StatusCode::BAD_REQUEST, "error unmarshalling request");
        };
        self.api
            .given_up(id, reason.chars().take(MAX_REASON_CHARS).collect());
        reply::no_content()
    }

    /// The rejection of a request with another method, or without this cluster's id.
    fn reject_foreign<B>(&self, request: &Request<B>, method: &Method) -> Option<Reply> {
        let theirs = headers::text(request.headers(), &headers::CLUSTER_ID);
        let is_foreign = theirs != self.members.shared().config.cluster_text().to_string();
        let mismatch = || reply::error(StatusCode::PRECONDITION_FAILED, headers::CLUSTER_MISMATCH);
        unless(request, method).or_else(|| is_foreign.then(mismatch))
    }
}

fn parse_record_path(path: &str) -> Option<(Vec<u8>, u32)> {
    let (position, checksum) = path.strip_prefix("/members/records/")?.split_once('/')?;
    Some((
        URL_SAFE_NO_PAD.decode(position).ok()?,
        checksum.parse().ok()?,
    ))
}
