//! Leases end neither early nor late.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::inject::links::Shape;
use testkit::{Builder, Cluster, Server, own};
use tokio::task::JoinSet;

use super::{clients, eventually, put, until, until_leaderless};

/// Grants the leases 1 to `count`, except for those that an election loses.
async fn grant_all(server: &Server, count: i64, ttl: i64) {
    let clients = clients(server);
    let mut grants = JoinSet::new();
    for id in 1..=count {
        let mut clients = clients.clone();
        grants.spawn(async move { clients.grant(id, ttl).await });
    }
    grants.join_all().await;
}

async fn leases(server: &Server) -> BTreeSet<i64> {
    let list = async || {
        clients(server)
            .lease
            .lease_leases(pb::LeaseLeasesRequest {})
            .await
    };
    let listed = eventually(list).await.into_inner().leases;
    listed.iter().map(|lease| lease.id).collect()
}

/// Renews the leases from `count` down to 1, and returns their TTLs.
async fn renew_all(server: &Server, count: i64) -> Result<BTreeMap<i64, i64>, tonic::Status> {
    let requests = (1..=count).rev().map(|id| pb::LeaseKeepAliveRequest { id });
    let mut lease = clients(server).lease;
    let mut responses = lease
        .lease_keep_alive(tokio_stream::iter(requests))
        .await?
        .into_inner();
    let mut ttls = BTreeMap::new();
    while let Some(response) = responses.message().await? {
        ttls.insert(response.id, response.ttl);
    }
    Ok(ttls)
}

fn delay_links(cluster: &Cluster, millis: u64) {
    let round_trip = Duration::from_millis(millis);
    cluster.links().set_shape(Shape {
        round_trip,
        ..Shape::default()
    });
}

/// The leader loses its quorum just before the leases are due, and wins the next election too.
#[tokio::test(flavor = "multi_thread")]
async fn lease_renewed_after_a_reelection_is_not_revoked_for_the_old_term() {
    const COUNT: i64 = 400;
    const TTL: Duration = Duration::from_secs(5);
    let mut cluster = Cluster::start_linked(&[own::etcd(), own::etcd()], &[]).await;
    let leader = cluster.leader().await;
    grant_all(&cluster.servers[leader], COUNT, TTL.as_secs() as i64).await;
    let first_sent = Instant::now();
    let before = eventually(async || renew_all(&cluster.servers[leader], COUNT).await).await;
    tokio::time::sleep(TTL.mul_f64(0.92)).await;
    cluster.servers[1 - leader].kill();
    let was_due_with_quorum = first_sent.elapsed() >= TTL;
    // The longer log wins the election.
    let mut writer = clients(&cluster.servers[leader]);
    tokio::spawn(async move { writer.put("longest", "log").await });
    until_leaderless(&cluster.servers[leader]).await;
    delay_links(&cluster, 40);
    let respawned = Instant::now();
    cluster.servers[1 - leader].respawn();

    let server = &cluster.servers[leader];
    put(&mut clients(server), "elected", "again").await;
    let sent = Instant::now();
    let mut renewed = eventually(async || renew_all(server, COUNT).await).await;
    // No client could renew without a quorum, so the leader must not have logged an expiry.
    if !was_due_with_quorum && respawned.elapsed() < TTL {
        let lost = before
            .iter()
            .filter(|(id, ttl)| **ttl > 0 && renewed.get(id) == Some(&0));
        assert_eq!(lost.count(), 0, "leases have expired without a quorum");
    }
    renewed.retain(|_, ttl| *ttl > 0);
    until("the end of the TTL", async || {
        let alive = leases(server).await;
        let lost = renewed.keys().filter(|id| !alive.contains(id)).count();
        let is_due = sent.elapsed() >= TTL;
        assert!(lost == 0 || is_due, "{lost} renewed leases are gone");
        is_due
    })
    .await;
}

/// Sixteen revocations per two round trips would not finish before the wait times out.
#[tokio::test(flavor = "multi_thread")]
async fn expiry_keeps_up_between_distant_members() {
    let cluster = Cluster::start_linked(&[own::etcd(), own::etcd()], &[]).await;
    let leader = &cluster.servers[cluster.leader().await];
    delay_links(&cluster, 300);
    grant_all(leader, 2500, 2).await;
    until("all leases expire", async || {
        leases(leader).await.is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_follower_names_the_keys_of_a_lease_if_it_lacks_no_permissions() {
    let cluster = Cluster::start_with(&vec![own::etcd(); 3], &[], Builder::syncs);
    let leader = cluster.leader().await;
    let follower = &cluster.servers[(leader + 1) % 3];
    let leader = &cluster.servers[leader];
    follower.syncs().hang("/member/snap/db");
    // The follower's apply stops at an auth change, which waits for the database.
    let change = async || {
        let request = pb::AuthRoleAddRequest {
            name: "role".into(),
        };
        match clients(leader).auth.role_add(request).await {
            Err(status) if api::Error::from_status(&status) != api::Error::RoleAlreadyExist => {
                Err(status)
            }
            _ => Ok(()),
        }
    };
    eventually(change).await;
    let attach = async || {
        let request = pb::LeaseGrantRequest { id: 0, ttl: 600 };
        let lease = clients(leader)
            .lease
            .lease_grant(request)
            .await?
            .into_inner()
            .id;
        let request = pb::PutRequest {
            key: "key".into(),
            lease,
            ..Default::default()
        };
        clients(leader).kv.put(request).await.map(|_| lease)
    };
    let lease = eventually(attach).await;
    let (_, _, keys) = eventually(async || clients(follower).time_to_live(lease).await).await;
    assert_eq!(keys, ["key"]);
    follower.syncs().clear();
}
