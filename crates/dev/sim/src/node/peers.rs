//! Simulated [`Network`]: everything that the member sends goes into an outbox, which the world
//! delivers, delays or loses. The target's production [`PeerApi`] serves each request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use api::raftpb::Message;
use bytes::Bytes;
use locks::Mutex;
use member::{Network, PeerFuture, Runtime};
use tokio::sync::oneshot;
use transport::{
    BoxFuture, ClientError, ForwardError, HashKv, HashKvError, IntegrityReport, LeaseError,
    PeerApi, PromoteError, Sink, SnapshotToSend, SpaceReport, Versions,
};

/// Hands a response to the task that waits for it. Dropping it breaks the connection.
pub type Respond = Box<dyn FnOnce() + Send>;

type Serve = Box<dyn FnOnce(Arc<dyn PeerApi>, bool) -> BoxFuture<'static, Respond> + Send>;

/// A request to a peer.
pub struct Request {
    /// The peer's URL.
    pub url: String,
    /// Computes the response on the peer. The flag is set if the peer stands in for etcd and lacks
    /// Stele's own routes.
    pub serve: Serve,
}

/// An item in a process's outbox.
pub enum Outgoing {
    /// A Raft message.
    Message(Message),
    /// A snapshot with its database.
    Snapshot(SnapshotToSend),
    /// A request to a peer.
    Request(Request),
    /// The response to a request of the member with this number.
    Response(usize, Respond),
}

/// One process's end of the network.
pub struct Peers {
    id: u64,
    runtime: Arc<dyn Runtime>,
    pub outbox: Mutex<Vec<Outgoing>>,
    /// Since when each peer has been reachable.
    pub active: Mutex<BTreeMap<u64, Instant>>,
    /// The receiver of incoming messages.
    pub sink: Mutex<Option<Arc<dyn Sink>>>,
    /// Injected bug: the space reports that this process receives show no claim.
    hides_claims: bool,
}

impl Peers {
    pub fn new(id: u64, runtime: Arc<dyn Runtime>, hides_claims: bool) -> Self {
        Self {
            id,
            runtime,
            outbox: Mutex::default(),
            active: Mutex::default(),
            sink: Mutex::default(),
            hides_claims,
        }
    }

    fn call<T, F>(
        &self,
        url: Option<&str>,
        timeout: Duration,
        serve: impl FnOnce(Arc<dyn PeerApi>, bool) -> F + Send + 'static,
    ) -> PeerFuture<'_, T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let (respond, response) = oneshot::channel();
        let serve: Serve = Box::new(|api, is_etcd| {
            Box::pin(async move {
                let result = serve(api, is_etcd).await;
                Box::new(move || drop(respond.send(result))) as Respond
            })
        });
        let url = url.unwrap_or_default().to_owned();
        self.outbox
            .lock()
            .push(Outgoing::Request(Request { url, serve }));
        Box::pin(async move {
            let response = self.runtime.timeout(timeout, response).await;
            response
                .and_then(Result::ok)
                .ok_or_else(|| ClientError::Io("no response".to_owned()))
        })
    }
}

/// Adapts a call whose response can itself be an error.
fn forwarded<'a, T: 'a, E: 'a>(
    call: PeerFuture<'a, Result<T, E>>,
) -> PeerFuture<'a, T, ForwardError<E>> {
    Box::pin(async move { call.await?.map_err(ForwardError::Remote) })
}

fn first(urls: &[String]) -> Option<&str> {
    urls.first().map(String::as_str)
}

impl Network for Peers {
    fn connect(&self, sink: Arc<dyn Sink>) {
        *self.sink.lock() = Some(sink);
    }

    fn send(&self, messages: Vec<Message>) {
        self.outbox
            .lock()
            .extend(messages.into_iter().map(Outgoing::Message));
    }

    fn send_snapshot(&self, snapshot: SnapshotToSend) {
        self.outbox.lock().push(Outgoing::Snapshot(snapshot));
    }

    // The simulated network routes by ID, and connects every pair of hosts.
    fn add_peer(&self, _: u64, _: &[String]) {}
    fn update_peer(&self, _: u64, _: &[String]) {}
    fn remove_peer(&self, _: u64) {}
    fn retain_peers(&self, _: &dyn Fn(u64) -> bool) {}

    fn active_since(&self, id: u64) -> Option<Instant> {
        self.active.lock().get(&id).copied()
    }

    fn active_peers(&self) -> usize {
        self.active.lock().len()
    }

    fn versions<'a>(&'a self, urls: &'a [String], timeout: Duration) -> PeerFuture<'a, Versions> {
        self.call(first(urls), timeout, async |api, _| api.versions())
    }

    fn members<'a>(
        &'a self,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, Vec<membership::Member>> {
        self.call(first(urls), timeout, async |api, _| api.members())
    }

    fn promote<'a>(
        &'a self,
        url: &'a str,
        id: u64,
        _: Option<&'a str>,
        timeout: Duration,
    ) -> PeerFuture<'a, Vec<membership::Member>, ForwardError<PromoteError>> {
        forwarded(self.call(Some(url), timeout, async move |api, _| {
            api.promote(id, None).await
        }))
    }

    fn renew_lease<'a>(
        &'a self,
        url: &'a str,
        id: i64,
        timeout: Duration,
    ) -> PeerFuture<'a, i64, ForwardError<LeaseError>> {
        forwarded(self.call(Some(url), timeout, async move |api, _| {
            api.renew_lease(id).await
        }))
    }

    fn renew_leases<'a>(
        &'a self,
        urls: &'a [String],
        ids: &'a [i64],
        timeout: Duration,
    ) -> PeerFuture<'a, Vec<i64>> {
        let ids = ids.to_vec();
        let call = self.call(first(urls), timeout, async move |api, is_etcd| {
            if is_etcd {
                return Err(ClientError::NoResponse);
            }
            Ok(api.renew_leases(ids).await)
        });
        Box::pin(async move { call.await? })
    }

    fn lease_time_to_live<'a>(
        &'a self,
        url: &'a str,
        request: LeaseTimeToLiveRequest,
        timeout: Duration,
    ) -> PeerFuture<'a, LeaseTimeToLiveResponse, ForwardError<LeaseError>> {
        forwarded(self.call(Some(url), timeout, async move |api, _| {
            api.lease_time_to_live(request).await
        }))
    }

    fn hash_kv<'a>(
        &'a self,
        url: &'a str,
        revision: i64,
        timeout: Duration,
    ) -> PeerFuture<'a, HashKv, ForwardError<HashKvError>> {
        forwarded(self.call(Some(url), timeout, async move |api, _| {
            api.hash_kv(revision).await
        }))
    }

    fn integrity<'a>(
        &'a self,
        _: u64,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, IntegrityReport> {
        self.call(first(urls), timeout, async |api, is_etcd| {
            if is_etcd {
                IntegrityReport::default()
            } else {
                api.integrity()
            }
        })
    }

    fn space<'a>(
        &'a self,
        _: u64,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, Option<SpaceReport>> {
        let hides_claims = self.hides_claims;
        self.call(first(urls), timeout, async move |api, is_etcd| {
            let mut report = api.space();
            report.has_turn &= !hides_claims;
            (!is_etcd).then_some(report)
        })
    }

    /// Simulated members have no client ports.
    fn space_from_metrics<'a>(
        &'a self,
        _: u64,
        _: &'a [String],
        _: Duration,
    ) -> PeerFuture<'a, SpaceReport> {
        Box::pin(std::future::ready(Err(ClientError::NoResponse)))
    }

    fn downgrade_enabled<'a>(
        &'a self,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, bool> {
        let call = self.call(first(urls), timeout, async |api, _| {
            api.downgrade_enabled().await
        });
        Box::pin(async move { call.await?.map_err(ClientError::InvalidResponse) })
    }

    fn record<'a>(
        &'a self,
        urls: &'a [String],
        (position, checksum): (&'a [u8], u32),
        timeout: Duration,
    ) -> PeerFuture<'a, Option<Bytes>> {
        let position = position.to_vec();
        self.call(first(urls), timeout, async move |api, is_etcd| {
            assert!(!is_etcd, "a member requested a record from etcd");
            api.record(position, checksum).await
        })
    }

    fn backup<'a>(
        &'a self,
        urls: &'a [String],
        request: &'static str,
        timeout: Duration,
    ) -> PeerFuture<'a, Option<Bytes>> {
        self.call(first(urls), timeout, async move |api, _| {
            api.backup(request.as_bytes()).map(Bytes::from)
        })
    }

    fn notify_of_shutdown<'a>(
        &'a self,
        urls: &'a [String],
        reason: &'a str,
        timeout: Duration,
    ) -> PeerFuture<'a, ()> {
        let (id, reason) = (self.id, reason.to_owned());
        self.call(first(urls), timeout, async move |api, is_etcd| {
            if !is_etcd {
                api.on_corruption_notice(id, reason);
            }
        })
    }
}
