//! A follower forwards concurrent lease renewals, in batches to a Stele leader and one by one to etcd.

use std::path::Path;

use api::etcdserverpb::LeaseKeepAliveRequest;
use client::{Client, Config};
use testkit::grpc::Clients;
use testkit::{Cluster, Version, interop, need, own};

const LEASES: i64 = 60;

/// Every third lease does not exist, and the others have different TTLs.
fn ttl(id: i64) -> i64 {
    if id % 3 == 0 { 0 } else { 1000 + id }
}

async fn each_renewal_gets_its_own_ttl(leader: &Path) {
    let cluster = Cluster::start(&[leader, &own::etcd()], &[]);
    cluster.move_leader(0).await;
    let mut clients = Clients::new(&cluster.servers[0].url());
    for id in (1..=LEASES).filter(|id| ttl(*id) > 0) {
        clients.grant(id, ttl(id)).await.unwrap();
    }
    let follower = Client::new(Config::new([cluster.servers[1].endpoint()]))
        .await
        .unwrap();
    let mut renewals = tokio::task::JoinSet::new();
    for id in 1..=LEASES {
        let mut stream = follower.lease_keep_alive_stream().await.unwrap();
        renewals.spawn(async move {
            for _ in 0..10 {
                stream.send(&LeaseKeepAliveRequest { id }).await.unwrap();
                let response = stream.message().await.unwrap().unwrap();
                assert_eq!((response.id, response.ttl), (id, ttl(id)));
            }
        });
    }
    renewals.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_reach_a_stele_leader() {
    each_renewal_gets_its_own_ttl(&own::etcd()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_reach_an_etcd_leader() {
    each_renewal_gets_its_own_ttl(&need!(interop::etcd(Version::V37))).await;
}
