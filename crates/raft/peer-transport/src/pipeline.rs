//! Pipeline: sends messages by individual `POST`s when no stream is available.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::raftpb::Message;
use bytes::Bytes;
use go_compat::Hex;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use prost::Message as _;

use crate::client::{self, SendError};
use crate::headers;
use crate::link::Link;

/// Slowest upload that the timeout allows for. etcd has no timeout, and with a fixed one a large
/// append would never cross a slow link.
const MIN_UPLOAD_BYTES_PER_SECOND: u64 = 4 << 10;
/// Maximum size of a response body.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// Posts queued messages until the queue is empty.
pub(crate) async fn run_worker(link: Arc<Link>) {
    while let Some(message) = link.posts.next() {
        let sent = tokio::select! {
            sent = post(&link, &message) => sent,
            () = link.stop.cancelled() => continue,
        };
        match sent {
            Ok(bytes) => {
                link.activity.activate(Instant::now());
                link.shared.observer.sent(link.id, bytes);
            }
            Err(error) => {
                link.activity
                    .deactivate("write", "pipeline", &error.to_string());
                link.report_lost(&message);
                if matches!(error, SendError::Removed) {
                    link.shared.removed();
                }
            }
        }
    }
}

async fn post(link: &Link, message: &Message) -> Result<usize, SendError> {
    let url = link.picker.pick().ok_or(SendError::NoUrl)?;
    let body = Bytes::from(message.encode_to_vec());
    let length = body.len();
    let mut request = Request::new(client::full(body));
    *request.method_mut() = Method::POST;
    request.headers_mut().clone_from(&link.shared.headers);
    request.headers_mut().insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/protobuf"),
    );
    let upload_time = Duration::from_secs(length as u64 / MIN_UPLOAD_BYTES_PER_SECOND);
    let fetched = link
        .shared
        .http
        .fetch(
            &url,
            "/raft",
            request,
            link.shared.config.post_timeout + upload_time,
            MAX_RESPONSE_BYTES,
        )
        .await;
    let response = match fetched {
        Ok(response) => response,
        Err(error) => {
            link.picker.unreachable(&url);
            return Err(SendError::Io(error));
        }
    };
    check_response(link, &response)
        .map(|()| length)
        .inspect_err(|_| link.picker.unreachable(&url))
}

/// Interprets the response to a posted message or snapshot.
pub(crate) fn check_response(link: &Link, response: &Response<Bytes>) -> Result<(), SendError> {
    let body = String::from_utf8_lossy(response.body());
    let text = body.strip_suffix('\n').unwrap_or(&body);
    let cluster = Hex::parse(headers::text(response.headers(), &headers::CLUSTER_ID));
    match response.status() {
        StatusCode::NO_CONTENT => Ok(()),
        // Any proxy, or any server at a reused address, may respond with this status.
        StatusCode::FORBIDDEN if cluster == Some(link.shared.config.cluster_id) => {
            Err(SendError::Removed)
        }
        StatusCode::PRECONDITION_FAILED if text == headers::INCOMPATIBLE_VERSION => {
            log_incompatible(link);
            Err(SendError::Incompatible)
        }
        StatusCode::PRECONDITION_FAILED if text == headers::CLUSTER_MISMATCH => {
            log_cluster_mismatch(link, "");
            Err(SendError::ClusterMismatch)
        }
        StatusCode::PRECONDITION_FAILED => Err(SendError::Precondition(text.to_owned())),
        other => Err(SendError::Status(other)),
    }
}

pub(crate) fn log_incompatible(link: &Link) {
    tracing::warn!(
        "local-member-id" = %link.shared.config.id_hex(),
        "remote-peer-id" = %Hex(link.id),
        error = %SendError::Incompatible,
        "request sent was ignored by remote peer due to server version incompatibility"
    );
}

pub(crate) fn log_cluster_mismatch(link: &Link, remote_cluster: &str) {
    tracing::warn!(
        "remote-peer-id" = %Hex(link.id),
        "remote-peer-cluster-id" = remote_cluster,
        "local-member-id" = %link.shared.config.id_hex(),
        "local-member-cluster-id" = %link.shared.config.cluster_id_hex(),
        error = %SendError::ClusterMismatch,
        "request sent was ignored by remote peer due to cluster ID mismatch"
    );
}
