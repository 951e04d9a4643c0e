//! Overload: when more than 5,000 committed entries await apply, a member delays new proposals,
//! then rejects them with etcd's error, and later recovers automatically.

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::{Server, own, wait};
use tokio::task::JoinSet;
use tonic::{Code, Status};

/// How long a member delays a proposal before it rejects it.
const MAX_DELAY: Duration = Duration::from_secs(3);
/// Number of unapplied entries above which a member delays proposals.
const MAX_BACKLOG: u64 = 5000;

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.as_bytes().to_vec().into(),
        value: b"v".to_vec().into(),
        ..Default::default()
    }
}

/// Waits until `count` committed entries follow index `applied`.
async fn wait_for_backlog(clients: &mut Clients, applied: u64, count: u64) {
    let committed = async {
        while commit_index(clients).await < applied + count {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(wait::TIMEOUT, committed)
        .await
        .expect("the entries are committed");
}

async fn commit_index(clients: &mut Clients) -> u64 {
    let status = clients.maintenance.status(pb::StatusRequest {}).await;
    status.unwrap().into_inner().raft_index
}

async fn assert_delayed_and_rejected<T>(call: impl Future<Output = Result<T, Status>>) {
    let start = Instant::now();
    let status = call.await.map(drop).unwrap_err();
    assert_eq!(status.code(), Code::Unknown, "{status}");
    assert_eq!(status.message(), "etcdserver: too many requests");
    assert!(start.elapsed() >= MAX_DELAY, "{:?}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_member_delays_proposals_before_it_rejects_them() {
    // The election timeout raises the request timeout to 105 seconds.
    let builder = Server::builder(own::etcd()).arg("--election-timeout=50000");
    let server = tokio::task::block_in_place(|| builder.syncs().start()).unwrap();
    server.wait_storage_version();
    let mut clients = Clients::new(&server.url());
    clients.kv.put(put("early")).await.unwrap();
    clients.grant(6, 600).await.unwrap();
    clients.grant(7, 600).await.unwrap();
    let applied = commit_index(&mut clients).await;

    // After an auth change, apply waits for a database commit.
    server.syncs().hang("snap/db");
    let mut admitted = JoinSet::new();
    let mut other = clients.clone();
    let role = pb::AuthRoleAddRequest { name: "r".into() };
    admitted.spawn(async move { other.auth.role_add(role).await.map(drop) });
    wait_for_backlog(&mut clients, applied, 1).await;
    for part in 0..10 {
        let clients = Clients::new(&server.url());
        for number in 0..MAX_BACKLOG / 10 {
            let mut clients = clients.clone();
            let key = format!("flood/{part}/{number}");
            admitted.spawn(async move { clients.kv.put(put(&key)).await.map(drop) });
        }
    }
    wait_for_backlog(&mut clients, applied, MAX_BACKLOG + 1).await;

    // Requests that free resources are not held back, so they succeed once apply continues.
    let mut other = clients.clone();
    admitted.spawn(async move {
        let revoke = other.lease.lease_revoke(pb::LeaseRevokeRequest { id: 7 });
        let compact = other.kv.compact(pb::CompactionRequest {
            revision: 2,
            physical: false,
        });
        tokio::try_join!(revoke, compact).map(drop)
    });
    wait_for_backlog(&mut clients, applied, MAX_BACKLOG + 3).await;
    let lease = pb::LeaseGrantRequest { ttl: 600, id: 8 };
    tokio::join!(
        assert_delayed_and_rejected(clients.kv.put(put("late"))),
        assert_delayed_and_rejected(clients.lease.lease_grant(lease)),
    );

    // Serializable reads and renewals do not wait for apply.
    let read = pb::RangeRequest {
        key: b"early".to_vec().into(),
        serializable: true,
        ..Default::default()
    };
    clients.kv.range(read).await.unwrap();
    let renewer = client::Client::new(client::Config::new([server.endpoint()]))
        .await
        .unwrap();
    let mut stream = renewer.lease_keep_alive_stream().await.unwrap();
    stream
        .send(&pb::LeaseKeepAliveRequest { id: 6 })
        .await
        .unwrap();
    assert_eq!(stream.message().await.unwrap().unwrap().ttl, 600);

    server.syncs().clear();
    for result in admitted.join_all().await {
        result.unwrap();
    }
    clients.kv.put(put("late")).await.unwrap();
}
