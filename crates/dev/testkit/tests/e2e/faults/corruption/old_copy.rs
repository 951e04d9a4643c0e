//! Members without `--auto-join` that are rolled back, as by a VM snapshot.

use std::path::PathBuf;

use api::raftpb::{Message, MessageType};
use prost::Message as _;
use testkit::interop::{self, Version};
use testkit::raw::http as raw_http;
use testkit::{Builder, Cluster, Server, need, own};

use super::logs::copy;
use super::lost_volume::await_campaigns;
use super::{clients, error_with, errors_until, eventually, put, starting_metric, status, value};

const NOTICED: &str = "is an old copy";
const CAUGHT_UP: &str = "voting again";

/// Rolls member 2 back to before a write that it has acknowledged. Returns whether it notices, which
/// needs a leader that outlasts the restart.
async fn roll_back(cluster: &mut Cluster) -> bool {
    let saved = tempfile::tempdir().unwrap();
    let server = &mut cluster.servers[2];
    server.stop();
    copy(server.data_dir(), &saved.path().join("data"));
    server.restart().unwrap();
    put(&mut clients(server), "acknowledged", "yes").await;
    server.kill();
    std::fs::remove_dir_all(server.data_dir()).unwrap();
    copy(&saved.path().join("data"), server.data_dir());
    server.restart().unwrap();
    server.log().contains(NOTICED)
}

async fn catches_up_and_votes_again(others: PathBuf) {
    let mut cluster = Cluster::start(&[others.clone(), others, own::etcd()], &[]);
    eventually(async || {
        roll_back(&mut cluster)
            .await
            .then_some(())
            .ok_or("unnoticed")
    })
    .await;
    cluster.servers[2].wait_for_log(CAUGHT_UP);
    cluster.assert_same_history().await;
    cluster.servers[0].kill();
    put(&mut clients(&cluster.servers[2]), "with-its-vote", "yes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_member_catches_up_with_our_leader() {
    catches_up_and_votes_again(own::etcd()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_member_catches_up_with_an_etcd_leader() {
    catches_up_and_votes_again(need!(interop::etcd(Version::V37))).await;
}

/// Sends the heartbeat that a member gets from `leader` after it was restored with its memory, until
/// the member has reacted.
async fn reveal_loss(server: &Server, leader: u64) {
    let count = || server.log().matches(NOTICED).count();
    let before = count();
    eventually(async || {
        if count() > before {
            return Ok(());
        }
        let status = status(server).await;
        let header = status.header.unwrap();
        // The status has the term of the last applied entry, and Raft ignores a heartbeat of an old term.
        let variables = testkit::web::get(&server.endpoint(), "/debug/vars");
        let variables: serde_json::Value = serde_json::from_slice(&variables.body).unwrap();
        let heartbeat = Message {
            r#type: MessageType::MsgHeartbeat as i32,
            to: header.member_id,
            from: leader,
            term: variables["raft.status"]["term"].as_u64().unwrap(),
            commit: status.raft_index + 1000,
            ..Message::default()
        };
        let cluster = header.cluster_id;
let release = api::RELEASE;
        let headers = format!(
            "X-Etcd-Cluster-ID: {cluster:x}\r\nX-Server-From: {leader:x}\r\nX-Server-Version: {release}\r\n\
             X-Min-Cluster-Version: 3.0.0\r\n"
        );
        let request = raw_http::request("POST", "/raft", &headers, &heartbeat.encode_to_vec());
        raw_http::exchange(&server.peer_endpoint(), &request, raw_http::Until::End);
        Err("unnoticed")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_member_stops_voting_whenever_it_has_lost_entries_and_also_after_a_restart() {
    let mut cluster = Cluster::start_with(&vec![own::etcd(); 3], &[], Builder::metrics_port);
    cluster.move_leader(0).await;
    let leader = cluster.member_id(0).await;
    reveal_loss(&cluster.servers[2], leader).await;
    cluster.servers[2].wait_for_log(CAUGHT_UP);
    put(&mut clients(&cluster.servers[2]), "k", "v").await;
    errors_until(&cluster.servers[2], <[String]>::is_empty).await;

    cluster.servers[..2].iter_mut().for_each(Server::kill);
    reveal_loss(&cluster.servers[2], leader).await;
    cluster.servers[1].respawn();
    error_with(&cluster.servers[2], "the write-ahead log is incomplete").await;
    for _ in 0..2 {
        await_campaigns(&cluster.servers[1], 2).await;
        assert_eq!(
            starting_metric(&cluster.servers[2], "stele_log_incomplete"),
            1
        );
        assert_eq!(
            starting_metric(&cluster.servers[1], "etcd_server_has_leader"),
            0
        );
        cluster.servers[2].kill();
        cluster.servers[2].respawn();
    }
    cluster.servers[0].restart().unwrap();
    cluster.servers[2].wait_for_log(CAUGHT_UP);
    assert_eq!(value(&cluster.servers[2], "k").await.as_deref(), Some("v"));
}
