//! Who leads next, and how soon, after the leader has crashed, hung or stopped.

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Builder, Cluster, Server, need, own, wait};

use super::corruption::{eventually, status};

/// The election timeout of the tests in which it must not expire.
const ELECTION_SECONDS: i64 = 10;

fn start_with_long_timeout() -> Cluster {
    let timeout = format!("--election-timeout={ELECTION_SECONDS}000");
    Cluster::start_with(&vec![own::etcd(); 3], &[&timeout], Builder::syncs)
}

/// Stops the apply of member `hung`: an auth change waits for the database.
async fn hang_apply(cluster: &Cluster, hung: usize) {
    cluster.servers[hung].syncs().hang("/member/snap/db");
    let mut clients = Clients::new(&cluster.servers[(hung + 1) % 3].url());
    let request = pb::AuthRoleAddRequest {
        name: format!("role{hung}"),
    };
    clients.auth.role_add(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_leader_is_replaced_early_and_leases_get_the_saved_time() {
    let mut cluster = start_with_long_timeout();
    let old = cluster.leader().await;
    let mut clients = Clients::new(&cluster.servers[(old + 1) % 3].url());
    clients.grant(1, 600).await.unwrap();
    cluster.servers[old].kill();
    let began = Instant::now();
    cluster.leader().await;
    let (ttl, _, _) = clients.time_to_live(1).await.unwrap();
    let took = began.elapsed();
    assert!(took.as_secs() + 2 < ELECTION_SECONDS as u64, "{took:?}");
    assert!(ttl > 600 + ELECTION_SECONDS, "{ttl}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_whose_database_hangs_yields_without_load() {
    let cluster = Cluster::start_with(&vec![own::etcd(); 3], &[], Builder::syncs);
    let old = cluster.leader().await;
    hang_apply(&cluster, old).await;
    let began = Instant::now();
    while cluster.leader().await == old {
        assert!(began.elapsed() < wait::TIMEOUT, "it still leads");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    cluster.servers[old].wait_for_log("this member is stuck");
    cluster.servers[old].syncs().clear();
    cluster.servers[old].wait_for_log("this member is no longer stuck");
}

/// As after an etcd leader with a hung WAL, either follower may win the election.
#[tokio::test(flavor = "multi_thread")]
async fn slow_leader_is_replaced_next_to_an_etcd_member_whose_database_hangs() {
    let etcd = need!(interop::etcd(Version::V37));
    let binaries = [own::etcd(), etcd.clone(), etcd];
    // The first leader must stay until its WAL hangs, on a busy machine too.
    let cluster = Cluster::start_with(&binaries, &["--election-timeout=4000"], Builder::syncs);
    // Setting the storage version makes apply wait for the database.
    cluster
        .servers
        .iter()
        .for_each(Server::wait_storage_version);
    cluster.move_leader(0).await;
    let hung = 1;
    let healthy = 2;
    let old = cluster.member_id(0).await;
    hang_apply(&cluster, hung).await;
    cluster.servers[0].syncs().hang("/member/wal");
    let mut clients = Clients::new(&cluster.servers[healthy].url());
    clients.put("k", "v").await.unwrap();
    cluster.servers[0].wait_for_log("the log does not become durable");
    let began = Instant::now();
    loop {
        let status = clients.maintenance.status(pb::StatusRequest {}).await;
        if ![0, old].contains(&status.unwrap().into_inner().leader) {
            break;
        }
        assert!(began.elapsed() < wait::TIMEOUT, "it has no successor");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_leader_passes_over_a_voter_that_does_not_apply() {
    let mut cluster = start_with_long_timeout();
    let old = cluster.leader().await;
    let healthy = (old + 1) % 3;
    let hung = (old + 2) % 3;
    // The other voter has then been connected for longer.
    cluster.servers[healthy].kill();
    cluster.servers[healthy].restart().unwrap();
    hang_apply(&cluster, hung).await;
    // A voter reports that it is up to date until it learns that the auth change is committed.
    let committed = status(&cluster.servers[old]).await.raft_index;
    eventually(async || {
        let known = status(&cluster.servers[hung]).await.raft_index;
        (known >= committed).then_some(()).ok_or(known)
    })
    .await;
    cluster.servers[old].stop();
    assert_eq!(cluster.leader().await, healthy);
}
