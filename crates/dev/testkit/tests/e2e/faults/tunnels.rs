//! A tunnel or sidecar that carries a member's peer connections restarts, and refuses them meanwhile.

use std::path::PathBuf;
use std::time::Duration;

use api::etcdserverpb::StatusRequest;
use testkit::interop::{self, Version};
use testkit::{Cluster, Server, need, own};

use super::corruption::{clients, eventually, metric, put, status};

/// Long enough that only an early election changes the leader, even on a busy machine.
const LONG_TIMEOUT: &str = "--election-timeout=5000";

/// Starts a cluster that `first` leads.
async fn start(first: PathBuf) -> Cluster {
    let binaries = [first, own::etcd(), own::etcd()];
    let cluster = Cluster::start_linked(&binaries, &[LONG_TIMEOUT]).await;
    cluster.move_leader(0).await;
    for server in &cluster.servers[1..] {
        put(&mut clients(server), "k", "v").await;
        // A peer counts as down only after its streams have been open.
        until(async || count_streams(server) >= 4).await;
    }
    cluster
}

async fn until(mut condition: impl AsyncFnMut() -> bool) {
    eventually(async || condition().await.then_some(()).ok_or("not yet")).await;
}

fn count_streams(server: &Server) -> usize {
    server.log().matches("set message encoder").count()
}

async fn stop_tunnel(cluster: &Cluster, index: usize) {
    let id = cluster.member_id(index).await;
    cluster.links().stop_tunnel(index, id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deposed_leader_serves_its_reads_and_applies_its_awaited_writes_once() {
    let cluster = start(own::etcd()).await;
    let leader = &cluster.servers[0];
    let former = cluster.member_id(0).await;
    let before = clients(leader).revision().await.unwrap();
    stop_tunnel(&cluster, 0).await;
    let mut connection = clients(leader);
    let [mut reader, mut writer, mut leaver] = [(); 3].map(|()| connection.clone());
    let read = tokio::spawn(async move { reader.revision().await });
    let write = tokio::spawn(async move { writer.put("awaited", "v").await });
    let abandoned = tokio::spawn(async move { leaver.put("abandoned", "v").await });
    until(async || metric(leader, "etcd_server_proposals_pending") == 2).await;
    abandoned.abort();
    abandoned.await.unwrap_err();
    // The member reads the cancellation before a later call on the same connection.
    connection
        .maintenance
        .status(StatusRequest {})
        .await
        .unwrap();
    until(async || ![0, former].contains(&status(&cluster.servers[1]).await.leader)).await;
    cluster.links().start_tunnel().await;

    read.await.unwrap().unwrap();
    write.await.unwrap().unwrap();
    put(&mut clients(leader), "last", "v").await;
    assert_eq!(clients(leader).revision().await.unwrap(), before + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_serves_its_read_and_counts_no_leader_change() {
    let cluster = start(own::etcd()).await;
    let follower = &cluster.servers[1];
    let changes = || metric(follower, "etcd_server_leader_changes_seen_total");
    let before = changes();
    stop_tunnel(&cluster, 1).await;
    let mut reader = clients(follower);
    let read = tokio::spawn(async move { reader.revision().await });
    until(async || status(follower).await.leader == 0).await;
    cluster.links().start_tunnel().await;

    read.await.unwrap().unwrap();
    assert_eq!(changes(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_leader_is_not_deposed_and_loses_no_write() {
    let cluster = start(need!(interop::etcd(Version::V37))).await;
    let leader = &cluster.servers[0];
    let term = status(leader).await.raft_term;
    stop_tunnel(&cluster, 0).await;
    let mut writer = clients(leader);
    let write = tokio::spawn(async move { writer.put("awaited", "v").await });
    // The followers must have time to be refused. On a slow machine, the test merely proves less.
    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster.links().start_tunnel().await;

    write.await.unwrap().unwrap();
    assert_eq!(status(leader).await.raft_term, term);
}
