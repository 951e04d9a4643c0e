//! Simulated [`Network`]: everything that the member sends goes into an outbox, which the world
//! delivers, delays or loses. The target's production [`PeerApi`] serves each request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb::LeaseTimeToLiveRequest;
use api::raftpb::Message;
use auto_defrag::{METRICS_ROUTE, SPACE_ROUTE, SpaceReport};
use auto_join::Announcement;
use member::{Network, PeerFuture, Runtime};
use peer_transport::queues::Activity;
use peer_transport::routes::{self, RouteRequest, RouteResponse};
use peer_transport::{
    BoxFuture, ClientError, ForwardError, HashKv, HashKvError, LeaseError, LeaseLookup, PeerApi,
    PromoteError, Sink, SnapshotToSend, Versions,
};
use primitives::Mutex;
use prost::Message as _;
use tokio::sync::oneshot;

use crate::garbling::Garbler;

/// Hands a response to the task that waits for it. Dropping it breaks the connection.
pub type Respond = Box<dyn FnOnce() + Send>;

/// The process that serves a request.
pub enum Target {
    /// A member. The flag is set if it stands in for etcd and lacks Stele's own routes.
    Member(Arc<dyn PeerApi>, bool),
    /// A process with `--auto-join` that runs no member.
    StandIn(Announcement),
}

type Serve = Box<dyn FnOnce(Target) -> BoxFuture<'static, Respond> + Send>;

/// A request to a peer.
pub struct Request {
    /// The peer's URL.
    pub url: String,
    /// Whether the peer serves it without comparing cluster IDs.
    pub is_for_any_cluster: bool,
    /// Computes the response on the peer.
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
    runtime: Arc<dyn Runtime>,
    pub outbox: Mutex<Vec<Outgoing>>,
    /// The state of the connections to each peer, by ID.
    pub activity: Mutex<BTreeMap<u64, Activity>>,
    /// The peers that stood in for etcd when they last opened a stream.
    pub etcd_ids: Mutex<BTreeSet<u64>>,
    /// Whether this process stands in for etcd, and so forwards renewals as etcd does.
    pub is_etcd: bool,
    /// The receiver of incoming messages.
    pub sink: Mutex<Option<Arc<dyn Sink>>>,
    garbler: Arc<Garbler>,
    /// Injected bug: the space reports that this process receives show no claim.
    hides_claims: bool,
}

impl Peers {
    pub fn new(runtime: &Arc<dyn Runtime>, garbler: &Arc<Garbler>, hides_claims: bool) -> Self {
        Self {
            runtime: Arc::clone(runtime),
            garbler: Arc::clone(garbler),
            outbox: Mutex::default(),
            activity: Mutex::default(),
            etcd_ids: Mutex::default(),
            is_etcd: false,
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
        self.call_any(url, false, timeout, async |target| match target {
            Target::Member(api, is_etcd) => Some(serve(api, is_etcd).await),
            Target::StandIn(_) => None,
        })
    }

    /// Like [`Peers::call`], but also reaches a stand-in. A result of `None` is an error.
    fn call_any<T, F>(
        &self,
        url: Option<&str>,
        is_for_any_cluster: bool,
        timeout: Duration,
        serve: impl FnOnce(Target) -> F + Send + 'static,
    ) -> PeerFuture<'_, T>
    where
        T: Send + 'static,
        F: Future<Output = Option<T>> + Send + 'static,
    {
        let (respond, response) = oneshot::channel();
        let serve: Serve = Box::new(|target| {
            Box::pin(async move {
                let result = serve(target).await;
                Box::new(move || drop(respond.send(result))) as Respond
            })
        });
        let url = url.unwrap_or_default().to_owned();
        self.outbox.lock().push(Outgoing::Request(Request {
            url,
            is_for_any_cluster,
            serve,
        }));
        Box::pin(async move {
            let response = self.runtime.timeout(timeout, response).await;
            response
                .and_then(Result::ok)
                .flatten()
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
        self.activity.lock().get(&id)?.since()
    }

    fn is_etcd(&self, id: u64) -> bool {
        self.etcd_ids.lock().contains(&id)
    }

    fn has_etcd_peer(&self) -> bool {
        !self.etcd_ids.lock().is_empty()
    }

    fn active_peers(&self) -> usize {
        self.activity
            .lock()
            .values()
            .filter_map(Activity::since)
            .count()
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
        let is_from_etcd = self.is_etcd;
        forwarded(self.call(Some(url), timeout, async move |api, _| {
            api.renew_lease(id, is_from_etcd).await
        }))
    }

    fn renew_leases<'a>(
        &'a self,
        urls: &'a [String],
        ids: &'a [i64],
        timeout: Duration,
    ) -> PeerFuture<'a, Vec<lease::Verdict>> {
        if self.is_etcd {
            return Box::pin(async { Err(ClientError::NoResponse) });
        }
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
    ) -> PeerFuture<'a, LeaseLookup, ForwardError<LeaseError>> {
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

    fn request<'a>(
        &'a self,
        url: &'a str,
        mut request: RouteRequest,
        timeout: Duration,
    ) -> PeerFuture<'a, RouteResponse> {
        let route = request.route;
        let hides_claims = self.hides_claims;
        if route == METRICS_ROUTE {
            // Simulated members have no client ports.
            return Box::pin(std::future::ready(Err(ClientError::NoResponse)));
        }
        self.garbler.edit_request(&mut request);
        let call = self.call_any(
            Some(url),
            !route.needs_cluster_id,
            timeout,
            async move |target| {
                let (api, is_etcd) = match target {
                    Target::Member(api, is_etcd) => (api, is_etcd),
                    Target::StandIn(announcement) => return Some(announcement.respond(route.path)),
                };
                if is_etcd {
                    assert_ne!(
                        route,
                        integrity::RECORD_ROUTE,
                        "a member requested a record from etcd"
                    );
                    return Some(routes::not_found());
                }
                // Simulated peers have certificates, as a cluster with authentication needs.
                let request = RouteRequest {
                    is_verified: true,
                    ..request
                };
                let response = api.serve(request).await;
                if route == SPACE_ROUTE && hides_claims {
                    let mut report =
                        SpaceReport::decode(response.into_body()).expect("a space report");
                    report.has_turn = false;
                    return Some(routes::protobuf(report.encode_to_vec()));
                }
                Some(response)
            },
        );
        Box::pin(async move {
            let mut response = call.await?;
            self.garbler.edit_response(route.path, &mut response);
            Ok(response)
        })
    }
}
