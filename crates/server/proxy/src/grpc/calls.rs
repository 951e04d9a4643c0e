//! Calls that the proxy makes on its own behalf.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use http::HeaderMap;
use member_api::method::Method;
use pb::watch_request::RequestUnion;
use prost::Message;
use tonic::Status;

use super::decode;
use crate::upstream::{MemberStream, Upstream};

/// Makes a unary call with the metadata in `headers`.
pub(super) async fn call<A: Message + Default>(
    upstream: &Upstream,
    method: Method,
    headers: &HeaderMap,
    request: &impl Message,
) -> Result<A, Status> {
    let request = request.encode_to_vec().into();
    decode(&upstream.unary(method, headers, None, request).await?)
}

/// Renews a lease. Returns its TTL in seconds, which is 0 if it has expired.
pub(super) async fn renew(upstream: &Arc<Upstream>, id: i64) -> Result<i64, Status> {
    let mut stream = MemberStream::new(upstream, Method::LeaseKeepAlive, &HeaderMap::new())?;
    stream.send_last(&pb::LeaseKeepAliveRequest { id });
    let response: pb::LeaseKeepAliveResponse = stream.next_decoded().await?;
    Ok(response.ttl)
}

/// A watch stream with one watcher, which is not resumed after a failure.
pub(super) struct SingleWatch(MemberStream);

impl SingleWatch {
    pub fn start(
        upstream: &Arc<Upstream>,
        headers: &HeaderMap,
        create: pb::WatchCreateRequest,
    ) -> Result<Self, Status> {
        let mut stream = MemberStream::new(upstream, Method::Watch, headers)?;
        stream.send(&pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        });
        Ok(Self(stream))
    }

    /// Returns the next response. The cancellation of the watcher is an error. Cancel-safe.
    pub async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        let response: pb::WatchResponse = self.0.next_decoded().await?;
        if response.canceled {
            let reason = response.cancel_reason;
            return Err(Status::aborted(format!(
                "the member canceled the watcher: {reason}"
            )));
        }
        Ok(response)
    }
}

/// Returns the TTL of a granted lease, within the range that timers accept.
pub(super) fn granted_ttl(lease: &pb::LeaseGrantResponse) -> Duration {
    Duration::from_secs(lease.ttl.max(1).unsigned_abs()).min(go_compat::MAX_DURATION)
}
