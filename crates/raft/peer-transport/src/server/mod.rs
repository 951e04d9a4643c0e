//! Peer port server: request routing and handlers.

mod endpoints;
mod listen;
mod raft;
mod receive;
mod reply;
mod stand_in;

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body::Body as HttpBody;
use tokio::sync::Semaphore;

pub use listen::{Listener, ListenerHandle};

use crate::body::Body;
use crate::transport::PeerRegistry;
use crate::{PeerApi, headers};

/// A response to a peer.
pub type Reply = Response<Body>;

/// Maximum number of snapshots received concurrently.
const MAX_CONCURRENT_SNAPSHOTS: usize = 4;

/// Handles requests from other members. Clones share the same state. Requires HTTP/1.1 and a tokio
/// runtime with timers, which [`crate::Transport::listen`] provides.
#[derive(Clone)]
pub struct PeerServer {
    members: Arc<PeerRegistry>,
    api: Arc<dyn PeerApi>,
    receiving: Arc<Semaphore>,
    /// Whether the listener of this clone accepts only connections with a verified certificate.
    pub(crate) verifies_peers: bool,
}

impl PeerServer {
    pub(crate) fn new(members: Arc<PeerRegistry>, api: Arc<dyn PeerApi>) -> Self {
        Self {
            members,
            api,
            receiving: Arc::new(Semaphore::new(MAX_CONCURRENT_SNAPSHOTS)),
            verifies_peers: false,
        }
    }

    /// Handles one request. Unknown paths return 404.
    pub async fn handle<B>(&self, request: Request<B>) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        // The Raft paths have a stricter check. On most others, etcd sends no cluster ID.
        if request.uri().path().starts_with("/raft")
            || !request.headers().contains_key(headers::CLUSTER_ID)
        {
            return self.dispatch(request).await;
        }
        let own = headers::value(&self.members.shared().config.cluster_id_hex());
        if headers::names_other_cluster(request.headers(), &own) {
            return reply::error(StatusCode::PRECONDITION_FAILED, headers::CLUSTER_MISMATCH);
        }
        self.with_cluster_id(self.dispatch(request).await)
    }

    async fn dispatch<B>(&self, request: Request<B>) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        let path = request.uri().path();
        match path {
            "/raft" => self.raft(request).await,
            "/raft/probing" => probing(),
            "/raft/snapshot" => self.snapshot(request).await,
            "/members" => self.member_list(&request),
            "/members/hashkv" => self.hash_kv(request).await,
            "/leases" => self.renew_lease(request).await,
            "/leases/batch" => self.renew_leases(request).await,
            "/leases/internal" => self.lease_time_to_live(request).await,
            "/downgrade/enabled" => self.downgrade_enabled(&request).await,
            "/version" => self.versions(&request),
            _ if path.starts_with("/raft/stream/") => {
                let reply = self.stream(&request);
                // The caller has been looked up among the current and the removed members.
                failpoint::pass_async!(afterIsMemberExist);
                reply
            }
            _ if path.starts_with("/members/promote/") => self.promote(&request).await,
            _ => match self.api.route(path) {
                Some(route) => self.added_route(route, request).await,
                None => reply::not_found(),
            },
        }
    }
}

/// Responds with the current time, for clock drift detection. Accepts any method.
fn probing() -> Reply {
    let now = go_compat::format_rfc3339(go_compat::unix_nanos(SystemTime::now()));
    reply::text(format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n"))
}

/// Returns a 405 response unless the request uses `method`.
fn reject_wrong_method<B>(request: &Request<B>, method: &Method) -> Option<Reply> {
    (request.method() != method).then(|| reply::not_allowed(Some(method)))
}
