//! Upgrades of clusters from old releases, with every mix of releases along the way.

use std::path::Path;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::old::{self, OldDirectory};
use testkit::ports::Port;
use testkit::{Cluster, Server, need, own, wait};

/// The peer ports that are recorded in the archives.
const PEER_PORTS: [u16; 2] = [24621, 24622];

/// Starts one of the two members on its recorded peer port, without waiting for it.
fn spawn(directory: &OldDirectory, at: usize, binary: &Path) -> Server {
    let name = format!("m{}", at + 1);
    let client = Port::reserve();
    let client_url = format!("http://127.0.0.1:{}", client.number());
    Server::builder(binary)
        .data_dir(directory.member(&name))
        .arg(format!("--name={name}"))
        .arg(format!("--advertise-client-urls={client_url}"))
        .arg("--snapshot-count=10")
        .spawn_at(client, Port::exactly(PEER_PORTS[at]))
}

/// Returns each member's name and whether it is a learner.
async fn members(clients: &mut Clients) -> Vec<(String, bool)> {
    let request = pb::MemberListRequest { linearizable: true };
    let list = clients.cluster.member_list(request).await.unwrap();
    let members = list.into_inner().members.into_iter();
    let mut members: Vec<_> = members.map(|m| (m.name, m.is_learner)).collect();
    members.sort();
    members
}

/// Retries a put until it succeeds, because a leader election may be in progress.
async fn put(clients: &mut Clients, key: &str) {
    let start = Instant::now();
    while let Err(error) = clients.put(key, "value").await {
        assert!(start.elapsed() < wait::TIMEOUT, "put of {key}: {error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until both members have the same history, and asserts that it is at least as long as the
/// archive's.
async fn assert_same_history(servers: &[Server; 2]) {
    let start = Instant::now();
    loop {
        let mut hashes = Vec::new();
        for server in servers {
            hashes.push(Clients::new(&server.url()).hash_kv(0).await);
        }
        if let [Ok(first), Ok(second)] = &hashes[..]
            && first == second
        {
            assert!(first.revision >= 30);
            return;
        }
        assert!(start.elapsed() < wait::TIMEOUT, "{hashes:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Asserts that both members serve requests and are voters.
async fn assert_healthy(servers: &mut [Server; 2], phase: &str) {
    for server in &mut *servers {
        server.wait_ready().unwrap();
    }
    let voters = [("m1".to_owned(), false), ("m2".to_owned(), false)];
    for (at, server) in servers.iter().enumerate() {
        let mut clients = Clients::new(&server.url());
        put(&mut clients, &format!("{phase}/{at}")).await;
        let found = members(&mut clients).await;
        assert_eq!(found, voters, "{phase}, member {at}");
        let kv = clients.get("c12", 0).await.unwrap().0;
        assert!(kv.is_some(), "{phase}, member {at}");
    }
    assert_same_history(servers).await;
}

/// Starts all members as Stele at once, then replaces them with etcd one by one.
async fn all_at_once(archive: &str) {
    let real = need!(interop::etcd(Version::V37));
    let directory = old::unpack(archive);
    let mut servers = [0, 1].map(|at| spawn(&directory, at, &own::etcd()));
    assert_healthy(&mut servers, "ours").await;
    for at in 0..2 {
        servers[at].stop();
        servers[at].restart_as(&real).unwrap();
        assert_healthy(&mut servers, &format!("real {at}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_members_of_3_4_start_together() {
    all_at_once("3.4.15-two-members").await;
}

/// Both databases wrongly record the second voter as a learner.
#[tokio::test(flavor = "multi_thread")]
async fn two_members_of_3_5_start_together() {
    all_at_once("3.5.16-two-members").await;
}

/// Rolling upgrade: the remaining 3.5 member keeps running alongside Stele.
#[tokio::test(flavor = "multi_thread")]
async fn members_of_3_5_are_replaced_one_by_one() {
    let old_release = need!(interop::etcd(Version::V35));
    let directory = old::unpack("3.5.16-two-members");
    let mut servers = [0, 1].map(|at| spawn(&directory, at, &old_release));
    assert_healthy(&mut servers, "old").await;
    for at in [1, 0] {
        servers[at].stop();
        servers[at].restart_as(own::etcd()).unwrap();
        assert_healthy(&mut servers, &format!("ours {at}")).await;
    }
}

/// Entries in the current format crash 3.4 members, so Stele proposes none while such a member
/// exists.
#[tokio::test(flavor = "multi_thread")]
async fn members_of_3_4_are_replaced_one_by_one() {
    let old_release = need!(interop::etcd(Version::V34));
    let directory = old::unpack("3.4.15-two-members");
    let mut servers = [0, 1].map(|at| spawn(&directory, at, &old_release));
    assert_healthy(&mut servers, "old").await;
    for at in [1, 0] {
        servers[at].stop();
        servers[at].restart_as(own::etcd()).unwrap();
        assert_healthy(&mut servers, &format!("ours {at}")).await;
        // Also add a user: the current entry format has a hash where 3.4 expects the password.
        let request = pb::AuthUserAddRequest {
            name: format!("user{at}"),
            password: "password".to_owned(),
            ..Default::default()
        };
        let mut clients = Clients::new(&servers[at].url());
        clients.auth.user_add(request).await.unwrap();
        assert_healthy(&mut servers, &format!("with a user {at}")).await;
    }
}

/// Below cluster version 3.5, a restarted member does not know the term of its database until it
/// applies a new entry. Here that entry can be committed only after a snapshot has been sent.
#[tokio::test(flavor = "multi_thread")]
async fn restarted_leader_of_a_3_4_cluster_sends_the_snapshot_that_its_quorum_needs() {
    let old_release = need!(interop::etcd(Version::V34));
    let mut cluster = Cluster::start(&[&old_release; 3], &["--snapshot-count=10"]);
    let [leader, lagging, old] = &mut cluster.servers[..] else {
        unreachable!("there are three members");
    };
    leader.stop();
    leader.add_arg("--snapshot-catchup-entries=1");
    leader.restart_as(own::etcd()).unwrap();
    lagging.stop();
    let mut clients = Clients::new(&leader.url());
    for number in 0..50 {
        put(&mut clients, &format!("k{number}")).await;
    }
    old.kill();
    leader.stop();
    leader.respawn();
    lagging.respawn_as(own::etcd());
    lagging.wait_for_log("applied snapshot");
    put(&mut Clients::new(&lagging.url()), "after").await;
}
