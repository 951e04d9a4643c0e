//! Two of three members lose their volumes, and bootstrap again with the old IDs.

use std::path::Path;

use testkit::interop::{self, Version};
use testkit::{Cluster, Server, need, own};

use super::{clients, put, status, value};

const IGNORES: &str = "ignoring a leader that has never seen this member run";
/// A member that misses [`write_past_the_log`] needs a snapshot.
const SHORT_LOG: [&str; 2] = ["--snapshot-count=10", "--snapshot-catchup-entries=5"];
const SURVIVOR: usize = 2;

async fn write_past_the_log(server: &Server, value: &str) {
    let mut clients = clients(server);
    for _ in 0..30 {
        put(&mut clients, "k", value).await;
    }
}

/// Returns a cluster whose last member runs Stele, and has the value `old`.
async fn start(others: &Path) -> Cluster {
    let cluster = Cluster::start(&[others, others, &own::etcd()], &SHORT_LOG);
    put(&mut clients(&cluster.servers[0]), "k", "old").await;
    value(&cluster.servers[SURVIVOR], "k").await;
    cluster
}

async fn bootstrap_again(cluster: &mut Cluster) {
    let pair = &mut cluster.servers[..SURVIVOR];
    pair.iter_mut().for_each(Server::kill);
    for server in &mut *pair {
        std::fs::remove_dir_all(server.data_dir()).unwrap();
        server.respawn();
    }
    for server in &mut *pair {
        server.wait_ready().unwrap();
    }
    write_past_the_log(&pair[0], "new").await;
}

/// Waits until the survivor has met the new leader, and follows its advice.
async fn assert_survives(mut cluster: Cluster) {
    cluster.servers[SURVIVOR].wait_for_log(IGNORES);
    write_past_the_log(&cluster.servers[0], "new").await;
    cluster.servers.iter_mut().for_each(Server::kill);
    let survivor = &mut cluster.servers[SURVIVOR];
    let mut recover = std::process::Command::new(own::etcdutl());
    recover
        .args(["recover", "--apply"])
        .arg(survivor.data_dir());
    let output = recover.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    survivor.restart().unwrap();
    assert_eq!(value(survivor, "k").await.as_deref(), Some("old"));
}

/// Both clusters are usually in their first term, so that no Raft message tells them apart.
#[tokio::test(flavor = "multi_thread")]
async fn a_paused_survivor_keeps_its_data() {
    for others in [own::etcd(), need!(interop::etcd(Version::V37))] {
        let mut cluster = start(&others).await;
        cluster.servers[SURVIVOR].pause();
        bootstrap_again(&mut cluster).await;
        cluster.servers[SURVIVOR].resume();
        assert_survives(cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_that_returns_keeps_its_data_whichever_term_is_higher() {
    for has_higher_term in [false, true] {
        let mut cluster = start(&own::etcd()).await;
        if has_higher_term {
            for leader in [0, 1, 0, SURVIVOR] {
                cluster.move_leader(leader).await;
            }
        }
        cluster.servers[SURVIVOR].stop();
        bootstrap_again(&mut cluster).await;
        if !has_higher_term {
            for at in [0, 1, 0, 1] {
                cluster.servers[at].restart().unwrap();
            }
        }
        cluster.servers[SURVIVOR].respawn();
        assert_survives(cluster).await;
    }
}

/// A longer log with a lower term shows the integrity checks that the two sides differ.
#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_does_not_withdraw_from_the_new_majority() {
    let mut cluster = start(&own::etcd()).await;
    for _ in 0..4 {
        write_past_the_log(&cluster.servers[SURVIVOR], "old").await;
    }
    let old_term = status(&cluster.servers[SURVIVOR]).await.raft_term;
    cluster.servers[SURVIVOR].kill();
    bootstrap_again(&mut cluster).await;
    for _ in 0..old_term {
        cluster.servers[..SURVIVOR]
            .iter_mut()
            .for_each(Server::kill);
        cluster.servers[..SURVIVOR]
            .iter_mut()
            .for_each(Server::respawn);
        put(&mut clients(&cluster.servers[0]), "k", "new").await;
    }
    cluster.servers[SURVIVOR].respawn();
    cluster.servers[SURVIVOR].wait_for_log("data differs from a peer");
    assert_survives(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_only_lagged_takes_the_snapshot_of_its_own_cluster() {
    for others in [own::etcd(), need!(interop::etcd(Version::V37))] {
        let mut cluster = start(&others).await;
        let (pair, [lagging]) = cluster.servers.split_at_mut(SURVIVOR) else {
            unreachable!("the cluster has three members");
        };
        lagging.stop();
        write_past_the_log(&pair[0], "stopped").await;
        lagging.restart().unwrap();
        assert_eq!(value(lagging, "k").await.as_deref(), Some("stopped"));
        lagging.wait_for_log("applied snapshot");

        lagging.pause();
        // The member then meets new processes, as after a second bootstrap.
        pair.iter_mut().for_each(Server::respawn);
        write_past_the_log(&pair[0], "paused").await;
        lagging.resume();
        assert_eq!(value(lagging, "k").await.as_deref(), Some("paused"));
    }
}
