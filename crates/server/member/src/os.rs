//! [`Runtime`] and [`Network`] on the operating system's clocks, threads and sockets.

// The only module of the member that reads real clocks for its decisions.
#![allow(clippy::disallowed_methods)]

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use api::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use api::raftpb::Message;
use bytes::Bytes;
use transport::{
    BoxFuture, ForwardError, HashKv, HashKvError, IntegrityReport, LeaseError, PromoteError,
    SnapshotToSend, SpaceReport, Versions,
};

use crate::network::PeerFuture;
use crate::{Network, Runtime, tasks::large_range_pool};

/// Spawns tasks on the member's background runtime. Timers run on the runtime of the task that waits.
pub(crate) struct OsRuntime(pub tokio::runtime::Handle);

impl Runtime for OsRuntime {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn unix_time(&self) -> Duration {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        now.unwrap_or_default()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        drop(self.0.spawn(threads::task(task)));
    }

    fn spawn_blocking(&self, name: &'static str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        threads::spawn(name, work).map(drop)
    }

    fn lower_priority(&self) {
        large_range_pool::lower_thread_priority();
    }
}

/// A [`Network`] that speaks etcd's peer protocol.
pub(crate) struct SocketNetwork {
    pub id: u64,
    pub cluster_id: u64,
    pub transport: transport::Transport,
    pub client: transport::PeerClient,
}

impl Network for SocketNetwork {
    fn connect(&self, sink: Arc<dyn transport::Sink>) {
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
    ) -> PeerFuture<'a, Vec<i64>> {
        Box::pin(self.client.renew_leases(urls, ids, timeout))
    }

    fn lease_time_to_live<'a>(
        &'a self,
        url: &'a str,
        request: LeaseTimeToLiveRequest,
        timeout: Duration,
    ) -> PeerFuture<'a, LeaseTimeToLiveResponse, ForwardError<LeaseError>> {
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

    fn integrity<'a>(
        &'a self,
        id: u64,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, IntegrityReport> {
        Box::pin(self.client.integrity(id, urls, timeout))
    }

    fn space<'a>(
        &'a self,
        id: u64,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, Option<SpaceReport>> {
        Box::pin(self.client.space((self.cluster_id, id), urls, timeout))
    }

    fn space_from_metrics<'a>(
        &'a self,
        id: u64,
        client_urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, SpaceReport> {
        Box::pin(self.client.space_from_metrics(id, client_urls, timeout))
    }

    fn downgrade_enabled<'a>(
        &'a self,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, bool> {
        Box::pin(self.client.downgrade_enabled(urls, timeout))
    }

    fn record<'a>(
        &'a self,
        urls: &'a [String],
        wanted: (&'a [u8], u32),
        timeout: Duration,
    ) -> PeerFuture<'a, Option<Bytes>> {
        Box::pin(self.client.record(urls, self.cluster_id, wanted, timeout))
    }

    fn backup<'a>(
        &'a self,
        urls: &'a [String],
        request: &'static str,
        timeout: Duration,
    ) -> PeerFuture<'a, Option<Bytes>> {
        Box::pin(self.client.backup(urls, self.cluster_id, request, timeout))
    }

    fn notify_of_shutdown<'a>(
        &'a self,
        urls: &'a [String],
        reason: &'a str,
        timeout: Duration,
    ) -> PeerFuture<'a, ()> {
        let notice = (self.id, reason);
        Box::pin(
            self.client
                .notify_of_shutdown(urls, self.cluster_id, notice, timeout),
        )
    }
}
