//! A tunnel or sidecar that carries a member's peer connections restarts, and refuses them meanwhile.

use std::path::PathBuf;
use std::time::Duration;

use api::etcdserverpb::StatusRequest;
use testkit::inject::links::Cut;
use testkit::interop::{self, Version};
use testkit::raw::http::{self, Connection, Until};
use testkit::{Cluster, Server, need, own};

use super::corruption::{clients, eventually, metric, put, status, value};

/// Long enough that only an early election changes the leader, and that a write stays recent enough
/// to be proposed again, even on a busy machine.
const LONG_TIMEOUT: &str = "--election-timeout=20000";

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

fn pending(server: &Server) -> u64 {
    metric(server, "etcd_server_proposals_pending")
}

/// Sends a put of the key `json` over HTTP/1.
fn send_json_put(server: &Server) -> Connection {
    let body = br#"{"key":"anNvbg=="}"#;
    let mut connection = Connection::open(&server.endpoint());
    connection.send(&http::request("POST", "/v3/kv/put", "", body));
    connection
}

#[tokio::test(flavor = "multi_thread")]
async fn deposed_leader_serves_its_reads_and_applies_its_awaited_writes_once() {
    let cluster = start(own::etcd()).await;
    let leader = &cluster.servers[0];
    let former = cluster.member_id(0).await;
    let before = clients(leader).revision().await.unwrap();
    stop_tunnel(&cluster, 0).await;
    let mut connection = clients(leader);
    let [mut reader, mut writer, mut leaver, mut silent] = [(); 4].map(|()| connection.clone());
    let read = tokio::spawn(async move { reader.revision().await });
    let write = tokio::spawn(async move { writer.put("awaited", "v").await });
    let abandoned = tokio::spawn(async move { leaver.put("abandoned", "v").await });
    // To the member, this is also a client whose cancellation was lost.
    let older = tokio::spawn(async move { silent.put("k", "older").await });
    let mut json = send_json_put(leader);
    until(async || pending(leader) == 4).await;
    // The server cannot tell this from a client that has given up.
    let mut half_closed = send_json_put(leader);
    half_closed.close_sending();
    until(async || {
        half_closed.receive(Duration::from_millis(1));
        pending(leader) == 5 || half_closed.is_closed()
    })
    .await;
    abandoned.abort();
    abandoned.await.unwrap_err();
    // The member reads the cancellation before a later call on the same connection.
    connection
        .maintenance
        .status(StatusRequest {})
        .await
        .unwrap();
    until(async || ![0, former].contains(&status(&cluster.servers[1]).await.leader)).await;
    put(&mut clients(&cluster.servers[1]), "k", "newer").await;
    cluster.links().start_tunnel().await;

    read.await.unwrap().unwrap();
    write.await.unwrap().unwrap();
    let response = tokio::task::block_in_place(|| json.read_response(Until::End));
    assert_eq!(response.status, 200);
    put(&mut clients(leader), "last", "v").await;
    assert_eq!(clients(leader).revision().await.unwrap(), before + 4);
    assert_eq!(value(leader, "k").await.unwrap(), "newer");
    older.abort();
}

/// A partition that outlasts the election timeout may also have swallowed the client's cancellation.
#[tokio::test(flavor = "multi_thread")]
async fn write_at_a_partitioned_leader_does_not_overwrite_a_later_one() {
    let cluster = Cluster::start_linked(&vec![own::etcd(); 3], &[]).await;
    let old = cluster.leader().await;
    let [leader, other] = [old, (old + 1) % 3].map(|at| &cluster.servers[at]);
    let id = cluster.member_id(old).await;
    leader.wait_storage_version();
    cluster.links().isolate(old, id, Cut::Stall);
    let mut writer = clients(leader);
    let write = tokio::spawn(async move { writer.put("k", "older").await });
    until(async || pending(leader) > 0 || write.is_finished()).await;
    if status(leader).await.leader != id {
        // On a slow machine, the member may have stepped down before it could append the write.
        return;
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    until(async || ![0, id].contains(&status(other).await.leader)).await;
    put(&mut clients(other), "k", "newer").await;
    cluster.links().heal();

    assert!(write.await.unwrap().is_err());
    assert_eq!(value(leader, "k").await.unwrap(), "newer");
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
