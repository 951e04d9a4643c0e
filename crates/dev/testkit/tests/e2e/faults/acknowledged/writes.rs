//! Writes that were refused or abandoned while they waited for a leader never apply.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::inject::links::Cut;
use testkit::{Cluster, Server, own, scrape, wait};
use tonic::Code;

use super::{clients, cluster, eventually, metric, put, until, until_leaderless, value};

/// Returns two members, of which the second is down.
async fn without_quorum() -> Cluster {
    let mut cluster = cluster(2, &[]);
    cluster.servers[0].wait_storage_version();
    cluster.servers[1].kill();
    until_leaderless(&cluster.servers[0]).await;
    cluster
}

/// Returns the number of writes in progress. While they wait for a leader, they are no pending proposals.
fn pending(server: &Server) -> u64 {
    let metrics = scrape::scrape(&server.endpoint());
    let count = |name: &str| {
        let writes = metrics[name].samples.iter().filter(|((_, labels), _)| {
            ["Put", "MemberUpdate"].contains(&labels["grpc_method"].as_str())
        });
        writes.map(|(_, count)| count).sum::<f64>()
    };
    (count("grpc_server_started_total") - count("grpc_server_handled_total")) as u64
}

/// Sends a put of the key `json` over HTTP/1.
fn send_json_put(server: &Server) -> TcpStream {
    let mut json = TcpStream::connect(server.endpoint()).unwrap();
    let body = r#"{"key":"anNvbg=="}"#;
    let head = "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length:";
    write!(json, "{head} {}\r\n\r\n{body}", body.len()).unwrap();
    json
}

/// Restores the quorum, and waits for a write that follows anything that is still queued.
async fn recover(cluster: &mut Cluster) {
    cluster.servers[1].respawn();
    put(&mut clients(&cluster.servers[0]), "later", "v").await;
}

/// Raft's ticks stop during a pause, whereas the request's timeout runs on.
#[tokio::test(flavor = "multi_thread")]
async fn put_that_is_refused_after_a_pause_never_applies() {
    let mut cluster = without_quorum().await;
    let server = &cluster.servers[0];
    let mut writer = clients(server);
    let call = tokio::spawn(async move { writer.put("refused", "v").await });
    until("the put waits", async || {
        pending(server) == 1 || call.is_finished()
    })
    .await;
    server.pause();
    tokio::time::sleep(Duration::from_secs(6)).await;
    server.resume();
    assert_eq!(
        call.await.unwrap().unwrap_err().code(),
        Code::DeadlineExceeded
    );
    recover(&mut cluster).await;
    assert_eq!(value(&cluster.servers[0], "refused").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_whose_clients_have_left_are_withdrawn() {
    let mut cluster = without_quorum().await;
    let server = &cluster.servers[0];
    let mut writer = clients(server);
    let mut admin = clients(server).cluster;
    let peer_urls = vec![format!("https://{}", server.peer_endpoint())];
    let update = pb::MemberUpdateRequest {
        id: super::status(server).await.header.unwrap().member_id,
        peer_urls: peer_urls.clone(),
    };
    let calls =
        tokio::spawn(
            async move { tokio::join!(writer.put("grpc", "v"), admin.member_update(update)) },
        );
    let json = send_json_put(server);
    until("the writes wait", async || {
        pending(server) == 3 || calls.is_finished()
    })
    .await;
    calls.abort();
    drop(json);
    // Shorter than the request timeout, which would hide a missing withdrawal.
    wait::until(Duration::from_secs(3), || {
        (pending(server) == 0).then_some(())
    });

    recover(&mut cluster).await;
    let server = &cluster.servers[0];
    assert_eq!(
        [value(server, "grpc").await, value(server, "json").await],
        [None, None]
    );
    let list = pb::MemberListRequest { linearizable: true };
    let listed = eventually(async || clients(server).cluster.member_list(list).await).await;
    assert!(
        listed
            .get_ref()
            .members
            .iter()
            .all(|member| member.peer_urls != peer_urls)
    );
}

/// The client closes so soon that it could be a half-close.
#[tokio::test(flavor = "multi_thread")]
async fn json_put_that_is_held_for_a_dead_leader_is_withdrawn() {
    let mut cluster = Cluster::start_linked(&vec![own::etcd(); 3], &[]).await;
    // The member must still know its leader when the put arrives.
    cluster.servers[0].stop();
    cluster.servers[0].add_arg("--election-timeout=50000");
    cluster.servers[0].restart().unwrap();
    cluster.move_leader(1).await;
    let server = &cluster.servers[0];
    put(&mut clients(server), "k", "v").await;
    let id = cluster.member_id(0).await;
    let failures = || metric(server, "etcd_network_peer_sent_failures_total");
    cluster.links().isolate(0, id, Cut::Reset);
    until("no peer", async || {
        metric(server, "etcd_network_active_peers") == 0
    })
    .await;
    // The loss of this read's messages makes the member hold its writes.
    let before = failures();
    let mut reader = clients(server);
    tokio::spawn(async move { reader.revision().await });
    until("lost messages", async || failures() > before + 1).await;

    let mut json = send_json_put(server);
    json.shutdown(Shutdown::Write).unwrap();
    // Shorter than the 10 s after which any half-closed call ends.
    json.set_read_timeout(Some(Duration::from_secs(7))).unwrap();
    let closed = json.read(&mut [0]);
    assert_ne!(super::status(server).await.leader, 0);
    cluster.links().heal();
    put(&mut clients(server), "later", "v").await;
    assert_eq!(value(server, "json").await, None);
    assert_eq!(closed.unwrap(), 0);
}
