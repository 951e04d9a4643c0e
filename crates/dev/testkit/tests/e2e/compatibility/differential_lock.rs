//! Differential test of the Lock and Election services over gRPC.
//!
//! Stele and etcd 3.7 receive the same calls in the same order. Responses, headers, status codes,
//! error messages and the remaining keys must be equal.

use std::fmt::Debug;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::v3electionpb::election_client::ElectionClient;
use api::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use api::v3lockpb::lock_client::LockClient;
use api::v3lockpb::{LockRequest, UnlockRequest};
use bytes::Bytes;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Server, need, own, wait};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

/// How long to observe a call that is expected to block.
const BLOCKED_WAIT: Duration = Duration::from_millis(250);

/// Clients of one server, and a transcript of its responses.
struct Side {
    locks: LockClient<Channel>,
    elections: ElectionClient<Channel>,
    clients: Clients,
    transcript: Vec<String>,
}

/// A call that is expected to block.
type Waiter = JoinHandle<String>;

fn show<M: Debug>(result: Result<Response<M>, Status>) -> String {
    match result {
        Ok(response) => format!("{:?}", response.into_inner()),
        Err(status) => format!("{:?}: {}", status.code(), status.message()),
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn leader_key(name: &str, key: &str, rev: i64, lease: i64) -> LeaderKey {
    LeaderKey {
        name: bytes(name),
        key: bytes(key),
        rev,
        lease,
    }
}

impl Side {
    fn new(server: &Server) -> Self {
        let channel = Endpoint::from_shared(server.url()).unwrap().connect_lazy();
        Self {
            locks: LockClient::new(channel.clone()),
            elections: ElectionClient::new(channel),
            clients: Clients::new(&server.url()),
            transcript: Vec::new(),
        }
    }

    fn record(&mut self, label: &str, response: &str) {
        self.transcript.push(format!("{label} -> {response}"));
    }

    async fn grant(&mut self, ids: &[i64]) {
        for id in ids {
            self.clients.grant(*id, 300).await.unwrap();
        }
    }

    async fn revoke(&mut self, id: i64) {
        let request = pb::LeaseRevokeRequest { id };
        self.clients.lease.lease_revoke(request).await.unwrap();
    }

    async fn lock(&mut self, name: &str, lease: i64) {
        let name = bytes(name);
        let label = format!("lock {name:?} {lease}");
        let response = show(self.locks.lock(LockRequest { name, lease }).await);
        self.record(&label, &response);
    }

    async fn unlock(&mut self, key: &str) {
        let request = UnlockRequest { key: bytes(key) };
        let response = show(self.locks.unlock(request).await);
        self.record(&format!("unlock {key}"), &response);
    }

    /// Calls Lock in the background, and returns once the waiter's key exists.
    async fn lock_later(&mut self, name: &str, lease: i64) -> Waiter {
        let mut locks = self.locks.clone();
        let name_bytes = bytes(name);
        let waiter = tokio::spawn(async move {
            let name = name_bytes;
            show(locks.lock(LockRequest { name, lease }).await)
        });
        self.wait_for_key(&format!("{name}/{lease:x}"), true).await;
        waiter
    }

    async fn campaign(&mut self, name: &str, lease: i64, value: &str) {
        let response = self.campaign_now(name, lease, value).await;
        self.record(&format!("campaign {name:?} {lease} {value:.9}"), &response);
    }

    fn campaign_now(
        &mut self,
        name: &str,
        lease: i64,
        value: &str,
    ) -> impl Future<Output = String> + use<> {
        let mut elections = self.elections.clone();
        let name = bytes(name);
        let value = bytes(value);
        async move {
            let request = CampaignRequest { name, lease, value };
            show(elections.campaign(request).await)
        }
    }

    async fn campaign_later(&mut self, name: &str, lease: i64, value: &str) -> Waiter {
        let waiter = tokio::spawn(self.campaign_now(name, lease, value));
        self.wait_for_key(&format!("{name}/{lease:x}"), true).await;
        waiter
    }

    async fn proclaim(&mut self, leader: impl Into<Option<LeaderKey>>, value: &str) {
        let leader = leader.into();
        let value = bytes(value);
        let label = format!("proclaim {leader:?} {value:?}");
        let response = show(
            self.elections
                .proclaim(ProclaimRequest { leader, value })
                .await,
        );
        self.record(&label, &response);
    }

    async fn resign(&mut self, leader: impl Into<Option<LeaderKey>>) {
        let leader = leader.into();
        let label = format!("resign {leader:?}");
        let response = show(self.elections.resign(ResignRequest { leader }).await);
        self.record(&label, &response);
    }

    async fn leader(&mut self, name: &str) {
        let request = LeaderRequest { name: bytes(name) };
        let response = show(self.elections.leader(request).await);
        self.record(&format!("leader {name}"), &response);
    }

    /// Waits until the key exists or is absent, as given by `exists`.
    async fn wait_for_key(&mut self, key: &str, exists: bool) {
        let start = std::time::Instant::now();
        while self.clients.get(key, 0).await.unwrap().0.is_some() != exists {
            assert!(start.elapsed() < wait::TIMEOUT, "{key}: not {exists}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Records whether a call is still blocked after a short wait.
    async fn record_if_blocked(&mut self, label: &str, waiter: &Waiter) {
        tokio::time::sleep(BLOCKED_WAIT).await;
        self.record(
            label,
            if waiter.is_finished() {
                "answered"
            } else {
                "waits"
            },
        );
    }

    async fn record_response(&mut self, label: &str, waiter: Waiter) {
        let response = tokio::time::timeout(wait::TIMEOUT, waiter).await;
        let response = response.expect("no response").unwrap();
        self.record(label, &response);
    }

    /// Records the contents of the store.
    async fn record_store(&mut self) {
        let everything = pb::RangeRequest {
            key: bytes("\0"),
            range_end: bytes("\0"),
            ..Default::default()
        };
        let response = show(self.clients.kv.range(everything).await);
        self.record("store", &response);
    }
}

/// Runs the scenario against both servers and compares the transcripts line by line.
fn assert_same(scenario: &impl AsyncFn(&mut Side)) {
    let theirs = Server::fresh(need!(interop::etcd(Version::V37)));
    let ours = Server::fresh(own::etcd());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (ours, theirs) = runtime.block_on(async {
        let mut ours = Side::new(&ours);
        let mut theirs = Side::new(&theirs);
        tokio::join!(scenario(&mut ours), scenario(&mut theirs));
        (ours.transcript, theirs.transcript)
    });
    for (our, their) in ours.iter().zip(&theirs) {
        assert_eq!(our, their, "left: Stele, right: etcd");
    }
    assert_eq!(ours.len(), theirs.len());
    if std::env::var_os("STELE_SHOW").is_some() {
        println!("{}", ours.join("\n"));
    }
}

#[test]
fn uncontended_locks() {
    assert_same(&async |side| {
        side.grant(&[255, -7]).await;
        side.lock("lk", 255).await;
        side.lock("lk", 255).await;
        side.lock("", 255).await;
        side.lock("a/b", -7).await;
        side.lock("\u{e9}", 255).await;
        for lease in [999, -5, i64::MIN] {
            side.lock("lk", lease).await;
        }
        side.record_store().await;
        side.unlock("lk/ff").await;
        side.unlock("lk/ff").await;
        side.unlock("").await;
        side.unlock("nothing").await;
        side.record_store().await;
    });
}

#[test]
fn caller_without_lease_is_granted_one() {
    assert_same(&async |side| {
        let request = LockRequest {
            name: bytes("auto"),
            lease: 0,
        };
        let response = side.locks.lock(request).await.unwrap().into_inner();
        let key = String::from_utf8(response.key.to_vec()).unwrap();
        side.record("lock", &format!("{:?}", response.header));
        let id = i64::from_str_radix(key.strip_prefix("auto/").unwrap(), 16).unwrap();
        let (_, granted, keys) = side.clients.time_to_live(id).await.unwrap();
        side.record(
            "its lease",
            &format!("{granted} s, {}", keys == [key.as_str()]),
        );
        let request = CampaignRequest {
            name: bytes("e"),
            lease: 0,
            value: bytes("v"),
        };
        let response = side.elections.campaign(request).await.unwrap().into_inner();
        let leader = response.leader.unwrap();
        side.record("campaign", &format!("{:?} {}", response.header, leader.rev));
        // Proclaim and Resign also grant a lease if the leader key has none.
        let without = LeaderKey {
            lease: 0,
            ..leader.clone()
        };
        let request = ProclaimRequest {
            leader: Some(without.clone()),
            value: bytes("w"),
        };
        let response = show(side.elections.proclaim(request).await);
        side.record("proclaim", &response);
        let (_, _, keys) = side.clients.time_to_live(leader.lease).await.unwrap();
        side.record("keys of the first lease", &format!("{keys:?}"));
        let request = ResignRequest {
            leader: Some(without),
        };
        let response = show(side.elections.resign(request).await);
        side.record("resign", &response);
        let leases = side.clients.lease.lease_leases(pb::LeaseLeasesRequest {});
        let leases = leases.await.unwrap().into_inner().leases.len();
        side.record("leases", &leases.to_string());
    });
}

#[test]
fn lock_passes_to_waiters_in_order() {
    assert_same(&async |side| {
        side.grant(&[1, 2, 3, 4]).await;
        side.lock("l", 1).await;
        let second = side.lock_later("l", 2).await;
        let third = side.lock_later("l", 3).await;
        let fourth = side.lock_later("l", 4).await;
        side.record_if_blocked("second", &second).await;
        side.record_store().await;
        side.unlock("l/1").await;
        side.record_response("second", second).await;
        side.record_if_blocked("third", &third).await;
        // Once the third has left, only the holder is ahead of the fourth.
        third.abort();
        side.wait_for_key("l/3", false).await;
        side.record_if_blocked("fourth", &fourth).await;
        side.record_store().await;
        side.revoke(2).await;
        side.record_response("fourth", fourth).await;
        side.record_store().await;
    });
}

#[test]
fn waiter_with_revoked_lease_does_not_acquire_lock() {
    assert_same(&async |side| {
        side.grant(&[1, 2]).await;
        side.lock("l", 1).await;
        let second = side.lock_later("l", 2).await;
        // A key under the lock's prefix that belongs to no waiter.
        side.clients.put("l/other", "x").await.unwrap();
        side.revoke(2).await;
        side.record_if_blocked("second", &second).await;
        side.unlock("l/1").await;
        side.record_response("second", second).await;
        side.record_store().await;
    });
}

#[test]
fn timed_out_waiter_leaves_queue() {
    assert_same(&async |side| {
        side.grant(&[1, 2]).await;
        side.lock("l", 1).await;
        side.campaign("e", 1, "v").await;
        let mut request = Request::new(LockRequest {
            name: bytes("l"),
            lease: 2,
        });
        request.set_timeout(BLOCKED_WAIT);
        side.locks.lock(request).await.unwrap_err();
        side.wait_for_key("l/2", false).await;
        let mut request = Request::new(CampaignRequest {
            name: bytes("e"),
            lease: 2,
            value: bytes("w"),
        });
        request.set_timeout(BLOCKED_WAIT);
        side.elections.campaign(request).await.unwrap_err();
        side.wait_for_key("e/2", false).await;
        side.record_store().await;
        side.lock("l", 1).await;
    });
}

#[test]
fn elections() {
    assert_same(&async |side| {
        side.grant(&[1, 2, 3]).await;
        side.leader("e").await;
        side.campaign("e", 1, "one").await;
        side.campaign("e", 1, "one").await;
        side.campaign("e", 1, "uno").await;
        side.leader("e").await;
        side.campaign("e", 99, "v").await;
        side.campaign("e", -1, "v").await;
        side.campaign("", 1, "").await;
        side.campaign("big", 1, &"x".repeat(1_600_000)).await;
        side.record_store().await;
        // Locks and elections share one namespace.
        let second = side.lock_later("e", 2).await;
        let third = side.campaign_later("e", 3, "three").await;
        side.record_if_blocked("second", &second).await;
        side.resign(leader_key("e", "e/1", 3, 1)).await;
        side.record_if_blocked("second", &second).await;
        side.resign(leader_key("e", "e/1", 2, 1)).await;
        side.record_response("second", second).await;
        side.leader("e").await;
        side.campaign("e", 2, "two").await;
        side.record_if_blocked("third", &third).await;
        third.abort();
        side.wait_for_key("e/3", false).await;
        side.record_store().await;
        let third = side.campaign_later("e", 3, "drei").await;
        let fourth = tokio::spawn(side.campaign_now("e", 3, "vier"));
        side.record_if_blocked("third", &third).await;
        side.record_if_blocked("fourth", &fourth).await;
        side.revoke(2).await;
        side.record_response("third", third).await;
        side.record_response("fourth", fourth).await;
        side.leader("e").await;
        side.record_store().await;
    });
}

#[test]
fn proclaiming_and_resigning() {
    assert_same(&async |side| {
        side.grant(&[1, 2]).await;
        side.campaign("e", 1, "one").await;
        let key = |rev| leader_key("e", "e/1", rev, 1);
        side.proclaim(key(2), "two").await;
        side.proclaim(key(3), "three").await;
        side.proclaim(None::<LeaderKey>, "v").await;
        side.proclaim(LeaderKey::default(), "v").await;
        side.proclaim(leader_key("e", "", 2, 1), "v").await;
        side.proclaim(leader_key("", "e/1", 2, 1), "no name").await;
        side.proclaim(leader_key("e", "e/1", 2, 99), "v").await;
        side.proclaim(leader_key("e", "e/1", 9, 99), "v").await;
        side.proclaim(leader_key("e", "e/1", 2, 2), "other lease")
            .await;
        side.proclaim(leader_key("e", "e/new", 0, 1), "new").await;
        side.proclaim(leader_key("e", "e/1", -1, 1), "v").await;
        side.record_store().await;
        side.resign(None::<LeaderKey>).await;
        side.resign(leader_key("e", "", 2, 1)).await;
        side.resign(leader_key("e", "e/1", 2, 99)).await;
        side.resign(key(2)).await;
        side.resign(key(0)).await;
        side.proclaim(key(2), "too late").await;
        side.record_store().await;
    });
}

/// Forwards the messages of an Observe call. It runs in the background, because etcd does not send
/// the response headers until it has a first message.
fn observe(side: &Side, name: &str) -> mpsc::UnboundedReceiver<String> {
    let (sender, receiver) = mpsc::unbounded_channel();
    let mut elections = side.elections.clone();
    let name = bytes(name);
    tokio::spawn(async move {
        let mut stream = match elections.observe(LeaderRequest { name }).await {
            Ok(response) => response.into_inner(),
            Err(status) => return drop(sender.send(show::<()>(Err(status)))),
        };
        loop {
            let message = stream.message().await;
            let finished = !matches!(message, Ok(Some(_)));
            if sender.send(format!("{message:?}")).is_err() || finished {
                return;
            }
        }
    });
    receiver
}

/// Records the observer's next message.
async fn record_next(side: &mut Side, observer: &mut mpsc::UnboundedReceiver<String>) {
    let next = tokio::time::timeout(wait::TIMEOUT, observer.recv()).await;
    let response = format!("{:?}", next.expect("nothing to observe"));
    side.record("observer", &response);
}

async fn record_silence(side: &mut Side, observer: &mut mpsc::UnboundedReceiver<String>) {
    let next = tokio::time::timeout(BLOCKED_WAIT, observer.recv()).await;
    side.record("observer", &format!("{:?}", next.ok()));
}

#[test]
fn observing() {
    assert_same(&async |side| {
        side.grant(&[1, 2]).await;
        let early = &mut observe(side, "e");
        record_silence(side, early).await;
        side.clients.put("e", "not in line").await.unwrap();
        side.clients.put("e0", "nor this").await.unwrap();
        side.campaign("e", 1, "one").await;
        record_next(side, early).await;
        let second = side.campaign_later("e", 2, "two").await;
        let late = &mut observe(side, "e");
        record_next(side, late).await;
        side.proclaim(leader_key("e", "e/1", 4, 1), "uno").await;
        record_next(side, early).await;
        record_next(side, late).await;
        // A candidate that is not the leader proclaims.
        side.proclaim(leader_key("e", "e/2", 5, 2), "zwei").await;
        record_silence(side, early).await;
        side.resign(leader_key("e", "e/1", 4, 1)).await;
        side.record_response("second", second).await;
        record_next(side, early).await;
        record_next(side, late).await;
        side.revoke(2).await;
        record_silence(side, early).await;
        side.clients.put("e/x", "by hand").await.unwrap();
        record_next(side, early).await;
        record_next(side, late).await;
        let revision = side.clients.revision().await.unwrap();
        side.clients.compact(revision, true).await.unwrap();
        side.clients.put("e/x", "after compaction").await.unwrap();
        record_next(side, early).await;
    });
}

/// On shutdown, waiting callers get `Unavailable` and can fail over. etcd drops the connections
/// after a delay instead.
#[test]
fn shutdown_fails_waiting_calls() {
    if own::is_real() {
        return;
    }
    let mut server = Server::fresh(own::etcd());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (waiter, mut observer) = runtime.block_on(async {
        let mut side = Side::new(&server);
        side.grant(&[1, 2]).await;
        side.lock("l", 1).await;
        side.campaign("e", 1, "one").await;
        let mut observer = observe(&side, "e");
        record_next(&mut side, &mut observer).await;
        (side.lock_later("l", 2).await, observer)
    });
    server.stop();
    let (waiter, observer) =
        runtime.block_on(async { (waiter.await.unwrap(), observer.recv().await.unwrap()) });
    assert_eq!(waiter, "Unavailable: etcdserver: server stopped");
    assert!(
        observer.contains("etcdserver: server stopped"),
        "{observer}"
    );
}
