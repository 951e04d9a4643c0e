//! The non-Raft peer API and its types.

use api::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use lease::Verdict;
use membership::Member;

use crate::io::BoxFuture;
use crate::routes::{self, Route, RouteRequest, RouteResponse};

/// A member's versions, as reported by `/version`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versions {
    /// Release of the server.
    pub server: String,
    /// The cluster version; `None` while it is undecided (`not_decided`).
    pub cluster: Option<String>,
    /// The storage version; `None` if it is `unknown`, or omitted as in 3.5.
    pub storage: Option<String>,
}

/// The hash of the key-value history up to a revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HashKv {
    /// Current revision of the member.
    pub revision: i64,
    /// The hash.
    pub hash: u32,
    /// Revision of the last compaction; -1 before the first.
    pub compact_revision: i64,
    /// The revision that was hashed; 0 if not reported, as in 3.5.
    pub hash_revision: i64,
}

/// Why a hash could not be computed. The messages are part of the wire protocol.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashKvError {
    /// The requested revision is compacted.
    #[error("mvcc: required revision has been compacted")]
    Compacted,
    /// The requested revision does not exist yet.
    #[error("mvcc: required revision is a future revision")]
    FutureRevision,
    /// Any other error.
    #[error("{0}")]
    Other(String),
}

/// The leader's response to a query for a lease. It extends etcd's `LeaseInternalResponse`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LeaseLookup {
    /// The remaining TTL, and the keys if they were requested.
    #[prost(message, required, tag = "1")]
    pub lease: LeaseTimeToLiveResponse,
    /// The revision of the permissions that came with the keys. It is 0 without authentication, and
    /// from etcd, which ignores this field.
    #[prost(uint64, tag = "100")]
    pub auth_revision: u64,
}

/// Why a forwarded lease request failed. The messages are part of the wire protocol.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    /// The member timed out waiting to apply the committed entries.
    #[error("waiting for node to catch up its applied index has timed out")]
    CatchUpTimeout,
    /// There is no such lease.
    #[error("lease not found")]
    NotFound,
    /// The member is not the leader.
    #[error("not a primary lessor")]
    NotPrimary,
    /// Any other error.
    #[error("{0}")]
    Other(String),
}

/// Why a learner was not promoted. The messages are part of the wire protocol.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromoteError {
    /// There is no such member.
    #[error("membership: ID not found")]
    NotFound,
    /// The member is already a voter.
    #[error("membership: can only promote a learner member")]
    NotLearner,
    /// The learner lags behind the leader.
    #[error("etcdserver: can only promote a learner member which is in sync with leader")]
    NotReady,
    /// Any other error. Its message is not sent to the peer.
    #[error("{0}")]
    Other(String),
}

/// The member's implementation of the non-Raft peer endpoints. The transport handles paths,
/// headers, status codes and encoding. A method's future is dropped if the requesting peer
/// disconnects.
pub trait PeerApi: Send + Sync + 'static {
    /// Returns the member's versions.
    fn versions(&self) -> Versions;
    /// Returns this member's view of the member list, in ascending ID order.
    fn members(&self) -> Vec<Member>;
    /// Promotes a learner like the client API call, forwarding the request if this member is not
    /// the leader. `token` is the client's auth token, if any.
    fn promote(
        &self,
        id: u64,
        token: Option<String>,
    ) -> BoxFuture<'_, Result<Vec<Member>, PromoteError>>;
    /// Hashes the key-value history up to `revision`; 0 means the current revision.
    fn hash_kv(&self, revision: i64) -> BoxFuture<'_, Result<HashKv, HashKvError>>;
    /// Returns the route of the member's own that `path` belongs to, if any.
    fn route(&self, _path: &str) -> Option<Route> {
        None
    }
    /// Handles a request on a route that [`PeerApi::route`] has returned.
    fn serve(&self, _request: RouteRequest) -> BoxFuture<'_, RouteResponse> {
        Box::pin(std::future::ready(routes::not_found()))
    }
    /// Renews a lease locally, after waiting up to 1 s for the committed entries to be applied.
    /// Returns the TTL in seconds.
    fn renew_lease(&self, id: i64, is_from_etcd: bool) -> BoxFuture<'_, Result<i64, LeaseError>>;
    /// Renews those of the leases that need no wait of their own. Returns a verdict for each ID.
    fn renew_leases(&self, ids: Vec<i64>) -> BoxFuture<'_, Vec<Verdict>> {
        Box::pin(std::future::ready(vec![Verdict::RenewAlone; ids.len()]))
    }
    /// Returns a lease's remaining TTL, and its keys if requested. Waits like
    /// [`PeerApi::renew_lease`]. The response header is ignored.
    fn lease_time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> BoxFuture<'_, Result<LeaseLookup, LeaseError>>;
    /// Returns whether a downgrade is in progress, after a linearizable read. The error is that of
    /// the read.
    fn downgrade_enabled(&self) -> BoxFuture<'_, Result<bool, String>>;
}
