//! [`Network`] on sockets.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb::LeaseTimeToLiveRequest;
use api::raftpb::Message;
use peer_transport::routes::{RouteRequest, RouteResponse};
use peer_transport::{
    ForwardError, HashKv, HashKvError, LeaseError, LeaseLookup, PromoteError, SnapshotToSend,
    Versions,
};

use crate::{Network, PeerFuture};

/// A [`Network`] that speaks etcd's peer protocol.
pub(crate) struct SocketNetwork {
    pub cluster_id: u64,
    pub transport: peer_transport::Transport,
    pub client: peer_transport::PeerClient,
}

impl Network for SocketNetwork {
    fn connect(&self, sink: Arc<dyn peer_transport::Sink>) {
        self.transport.connect(sink);
    }

    fn send(&self, messages: Vec<Message>) {
        self.transport.send(messages);
    }

    fn send_snapshot(&self, snapshot: SnapshotToSend) {
        self.transport.send_snapshot(snapshot);
    }

    fn add_peer(&self, id: u64, urls: &[String]) {
        self.transport.add_peer(id, urls);
    }

    fn update_peer(&self, id: u64, urls: &[String]) {
        self.transport.update_peer(id, urls);
    }

    fn remove_peer(&self, id: u64) {
        self.transport.remove_peer(id);
    }

    fn retain_peers(&self, keep: &dyn Fn(u64) -> bool) {
        for id in self.transport.peers().into_iter().filter(|id| !keep(*id)) {
            self.transport.remove_peer(id);
        }
    }

    fn active_since(&self, id: u64) -> Option<Instant> {
        self.transport.active_since(id)
    }

    fn is_etcd(&self, id: u64) -> bool {
        self.transport.is_etcd(id)
    }

    fn has_etcd_peer(&self) -> bool {
        self.transport.has_etcd_peer()
    }

    fn active_peers(&self) -> usize {
        self.transport.active_peers()
    }

    fn versions<'a>(&'a self, urls: &'a [String], timeout: Duration) -> PeerFuture<'a, Versions> {
        Box::pin(self.client.get_versions(urls, timeout))
    }

    fn members<'a>(
        &'a self,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, Vec<membership::Member>> {
        Box::pin(async move { Ok(self.client.get_members(urls, timeout, false).await?.members) })
    }

    fn promote<'a>(
        &'a self,
        url: &'a str,
        id: u64,
        token: Option<&'a str>,
        timeout: Duration,
    ) -> PeerFuture<'a, Vec<membership::Member>, ForwardError<PromoteError>> {
        Box::pin(self.client.promote(url, id, token, timeout))
    }

    fn renew_lease<'a>(
        &'a self,
        url: &'a str,
        id: i64,
        timeout: Duration,
    ) -> PeerFuture<'a, i64, ForwardError<LeaseError>> {
        Box::pin(self.client.renew_lease(url, id, timeout))
    }

    fn renew_leases<'a>(
        &'a self,
        urls: &'a [String],
        ids: &'a [i64],
        timeout: Duration,
    ) -> PeerFuture<'a, Vec<lease::Verdict>> {
        Box::pin(self.client.renew_leases(urls, ids, timeout))
    }

    fn lease_time_to_live<'a>(
        &'a self,
        url: &'a str,
        request: LeaseTimeToLiveRequest,
        timeout: Duration,
    ) -> PeerFuture<'a, LeaseLookup, ForwardError<LeaseError>> {
        Box::pin(self.client.lease_time_to_live(url, request, timeout))
    }

    fn hash_kv<'a>(
        &'a self,
        url: &'a str,
        revision: i64,
        timeout: Duration,
    ) -> PeerFuture<'a, HashKv, ForwardError<HashKvError>> {
        Box::pin(self.client.hash_kv(url, self.cluster_id, revision, timeout))
    }

    fn downgrade_enabled<'a>(
        &'a self,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, bool> {
        Box::pin(self.client.downgrade_enabled(urls, timeout))
    }

    fn request<'a>(
        &'a self,
        url: &'a str,
        request: RouteRequest,
        timeout: Duration,
    ) -> PeerFuture<'a, RouteResponse> {
        Box::pin(self.client.request(url, self.cluster_id, request, timeout))
    }
}
