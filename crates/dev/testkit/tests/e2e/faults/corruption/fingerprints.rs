//! Divergence in a cluster that writes nothing.

use testkit::inject::damage;
use testkit::{Cluster, Server, files, own};

use super::{
    CORRUPTED, HEALTHY, clients, error_with, errors_until, eventually, metric, put, status, value,
};

#[tokio::test(flavor = "multi_thread")]
async fn divergence_is_reported_without_writes_until_it_is_gone() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd()], &[]);
    let mut writer = clients(&cluster.servers[1]);
    // One member hashes these changes as they happen, and the other at its restart.
    for (key, value) in [("k", "old"), ("gone", "v"), ("k", HEALTHY)] {
        put(&mut writer, key, value).await;
    }
    eventually(async || writer.delete("gone").await).await;

    let replace = |cluster: &mut Cluster, from, to| {
        let server = &mut cluster.servers[1];
        server.stop();
        assert!(damage::replace(server.data_dir(), from, to) > 0);
        server.restart().unwrap();
    };
    replace(&mut cluster, HEALTHY, CORRUPTED);
    for server in &cluster.servers {
        error_with(server, "members have diverged").await;
        let alerts = async || {
            (metric(server, "stele_digest_mismatch_index") > 0)
                .then_some(())
                .ok_or("no alert")
        };
        eventually(alerts).await;
        assert!(
            value(server, "k").await.is_some(),
            "the member keeps serving"
        );
    }
    replace(&mut cluster, CORRUPTED, HEALTHY);
    errors_until(&cluster.servers[0], <[String]>::is_empty).await;
}

/// The other two usually repeat the term of the lost entries, so that only the indexes differ.
#[tokio::test(flavor = "multi_thread")]
async fn member_that_is_ahead_of_a_rolled_back_majority_is_reported() {
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    cluster.servers.iter_mut().for_each(Server::kill);
    for server in &cluster.servers[..2] {
        files::copy_dir(server.data_dir(), &server.home().join("copy"));
    }
    cluster.servers.iter_mut().for_each(Server::respawn);
    for _ in 0..30 {
        put(&mut clients(&cluster.servers[2]), "k", "lost").await;
    }
    let lost_term = status(&cluster.servers[2]).await.raft_term;
    cluster.servers[..2].iter_mut().for_each(Server::kill);
    cluster.servers[2].stop();
    for server in &mut cluster.servers[..2] {
        std::fs::remove_dir_all(server.data_dir()).unwrap();
        std::fs::rename(server.home().join("copy"), server.data_dir()).unwrap();
        server.respawn();
    }
    put(&mut clients(&cluster.servers[0]), "k", "new").await;
    while status(&cluster.servers[0]).await.raft_term < lost_term {
        cluster.move_leader(1 - cluster.leader().await).await;
    }
    cluster.servers[2].respawn();
    let reports = |server: &Server| server.log().contains("data differs from a peer's");
    eventually(async || {
        cluster
            .servers
            .iter()
            .find(|server| reports(server))
            .ok_or("no report")
    })
    .await;
}
