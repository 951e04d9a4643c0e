//! The member's view of its peers. Production uses sockets ([`crate::os`]); the simulator provides a simulated network.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb::LeaseTimeToLiveRequest;
use api::raftpb::Message;
use peer_transport::routes::{RouteRequest, RouteResponse};
use peer_transport::{
    BoxFuture, ClientError, ForwardError, HashKv, HashKvError, LeaseError, LeaseLookup,
    PromoteError, SnapshotToSend, Versions,
};

/// The pending response to a request to a peer.
pub type PeerFuture<'a, T, E = ClientError> = BoxFuture<'a, Result<T, E>>;

/// Raft's transport, and requests to other members. The methods are those of [`peer_transport::Transport`] and [`peer_transport::PeerClient`].
pub trait Network: Send + Sync + 'static {
    /// Delivers everything that arrives to `sink` from now on.
    fn connect(&self, sink: Arc<dyn peer_transport::Sink>);
    /// Sends raft messages; never blocks, may drop them.
    fn send(&self, messages: Vec<Message>);
    /// Sends a database, and reports the outcome to the sink.
    fn send_snapshot(&self, snapshot: SnapshotToSend);
    /// Starts exchanging messages with a member.
    fn add_peer(&self, id: u64, urls: &[String]);
    /// Changes a member's URLs.
    fn update_peer(&self, id: u64, urls: &[String]);
    /// Stops exchanging messages with a member.
    fn remove_peer(&self, id: u64);
    /// Stops exchanging messages with all members for which `keep` returns false.
    fn retain_peers(&self, keep: &dyn Fn(u64) -> bool);
    /// Returns the time since which a member has been continuously reachable.
    fn active_since(&self, id: u64) -> Option<Instant>;
    /// Returns whether the member with this ID is known to be etcd.
    fn is_etcd(&self, id: u64) -> bool;
    /// Returns whether any member is known to be etcd.
    fn has_etcd_peer(&self) -> bool;
    /// Returns the number of reachable members.
    fn active_peers(&self) -> usize;

    /// Fetches a member's release and versions.
    fn versions<'a>(&'a self, urls: &'a [String], timeout: Duration) -> PeerFuture<'a, Versions>;
    /// Fetches a member's view of the membership.
    fn members<'a>(
        &'a self,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, Vec<membership::Member>>;
    /// Forwards the promotion of a learner to the leader.
    fn promote<'a>(
        &'a self,
        url: &'a str,
        id: u64,
        token: Option<&'a str>,
        timeout: Duration,
    ) -> PeerFuture<'a, Vec<membership::Member>, ForwardError<PromoteError>>;
    /// Forwards the renewal of a lease to the leader.
    fn renew_lease<'a>(
        &'a self,
        url: &'a str,
        id: i64,
        timeout: Duration,
    ) -> PeerFuture<'a, i64, ForwardError<LeaseError>>;
    /// Forwards several renewals to a Stele leader.
    fn renew_leases<'a>(
        &'a self,
        urls: &'a [String],
        ids: &'a [i64],
        timeout: Duration,
    ) -> PeerFuture<'a, Vec<lease::Verdict>>;
    /// Forwards a query for a lease's remaining time to the leader.
    fn lease_time_to_live<'a>(
        &'a self,
        url: &'a str,
        request: LeaseTimeToLiveRequest,
        timeout: Duration,
    ) -> PeerFuture<'a, LeaseLookup, ForwardError<LeaseError>>;
    /// Fetches a member's hash at a revision.
    fn hash_kv<'a>(
        &'a self,
        url: &'a str,
        revision: i64,
        timeout: Duration,
    ) -> PeerFuture<'a, HashKv, ForwardError<HashKvError>>;
    /// Returns whether a member reports a downgrade. The member responds only after a linearizable
    /// read.
    fn downgrade_enabled<'a>(
        &'a self,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, bool>;
    /// Sends a request on a route of an extension.
    fn request<'a>(
        &'a self,
        url: &'a str,
        request: RouteRequest,
        timeout: Duration,
    ) -> PeerFuture<'a, RouteResponse>;
}

/// The network as raft's transport.
pub(crate) struct RaftTransport(pub Arc<dyn Network>);

impl consensus::Transport for RaftTransport {
    fn send(&self, messages: Vec<Message>) {
        self.0.send(messages);
    }
}
