//! What a member knows and serves when it starts without a leader.

use api::etcdserverpb as pb;
use testkit::ports::Port;
use testkit::{Server, own, web};
use tonic::Status;

use super::{clients, cluster, put};

/// Leaves only the commits that a change forces.
const FLAGS: [&str; 3] = [
    "--backend-batch-interval=1h",
    "--strict-reconfig-check=false",
    "--bcrypt-cost=4",
];

async fn local_read(server: &Server) -> Result<i64, Status> {
    server.wait_for_log("found no leader");
    let read = pb::RangeRequest {
        key: "k".into(),
        serializable: true,
        ..Default::default()
    };
    Ok(clients(server).kv.range(read).await?.into_inner().count)
}

/// Of two members, both must have voted for the leader.
#[tokio::test(flavor = "multi_thread")]
async fn votes_survive_a_kill() {
    let mut cluster = cluster(2, &[]);
    let leader = cluster.leader().await;
    let elected = super::status(&cluster.servers[leader]).await;
    for server in &mut cluster.servers {
        server.kill();
        let dir = server.data_dir().join("member/wal");
        let stored = wal::verify(&disk::RealFs, &dir, &wal::WalSnapshot::default()).unwrap();
        let has_reelection = elected.leader == 0 || stored.term > elected.raft_term;
        assert!(
            has_reelection || stored.vote == elected.leader,
            "{stored:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn auth_enable_survives_a_kill_of_all_members() {
    let mut cluster = cluster(2, &FLAGS);
    let leader = cluster.leader().await;
    let etcdctl = cluster.servers[leader].etcdctl(own::etcdctl());
    etcdctl.ok(&["--command-timeout=60s", "user", "add", "root:secret"]);
    etcdctl.ok(&[
        "--command-timeout=60s",
        "user",
        "grant-role",
        "root",
        "root",
    ]);
    let mut admin = clients(&cluster.servers[leader]).auth;
    admin.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    cluster.servers[1 - leader].kill();
    cluster.servers[leader].kill();

    for (index, server) in cluster.servers.iter_mut().enumerate() {
        server.respawn();
        let error = local_read(server).await.unwrap_err();
        // The follower has the entry, but may not know that it is committed.
        let is_unsure = index != leader && error.message() == api::Error::NoLeader.text();
        assert!(
            is_unsure || error.message() == api::Error::UserEmpty.text(),
            "{error}"
        );
        server.kill();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_of_one_of_two_members_survives_a_kill_of_both() {
    for removes_itself in [false, true] {
        let mut cluster = cluster(2, &FLAGS);
        let leader = cluster.leader().await;
        let removed = if removes_itself { leader } else { 1 - leader };
        let id = cluster.member_id(removed).await;
        let mut admin = clients(&cluster.servers[leader]).cluster;
        admin
            .member_remove(pb::MemberRemoveRequest { id })
            .await
            .unwrap();
        cluster.servers[1 - removed].kill();
        cluster.servers[removed].kill();
        cluster.servers[1 - removed].restart().unwrap();
        put(&mut clients(&cluster.servers[1 - removed]), "k", "v").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_never_had_the_data_serves_no_read_and_no_snapshot() {
    let client = Port::reserve();
    let peer = Port::reserve();
    let absent = Port::reserve();
    let [own_url, absent_url] =
        [&peer, &absent].map(|port| format!("http://127.0.0.1:{}", port.number()));
    let mut server = Server::builder(own::etcd())
        .arg("--name=a")
        .arg(format!("--initial-advertise-peer-urls={own_url}"))
        .arg(format!("--initial-cluster=a={own_url},b={absent_url}"))
        .spawn_at(client, peer);
    for _start in 0..2 {
        let error = local_read(&server).await.unwrap_err();
        assert_eq!(error.message(), api::Error::NoLeader.text());
        let error = clients(&server).flush_to_disk().await.unwrap_err();
        assert_eq!(error.message(), api::Error::NoLeader.text());
        assert_eq!(web::get(&server.endpoint(), "/livez").status, 200);
        server.stop();
        server.respawn();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_data_serves_it_unless_its_log_ends_in_an_auth_change() {
    let mut cluster = cluster(2, &["--election-timeout=2000"]);
    let leader = cluster.leader().await;
    put(&mut clients(&cluster.servers[1 - leader]), "k", "v").await;
    cluster.servers[1 - leader].stop();
    // The restarted member cannot know that no other member has committed this entry.
    let mut admin = clients(&cluster.servers[leader]).auth;
    let role = pb::AuthRoleAddRequest { name: "r".into() };
    let was_appended = admin.role_add(role).await.unwrap_err().code() == tonic::Code::Unavailable;
    cluster.servers[leader].stop();

    for (index, server) in cluster.servers.iter_mut().enumerate() {
        server.add_arg("--election-timeout=500");
        server.respawn();
        let expected = (index != leader || !was_appended).then_some(1);
        assert_eq!(local_read(server).await.ok(), expected);
        server.kill();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_restarts_while_it_replaces_a_lost_volume_serves_no_data() {
    let mut cluster = cluster(2, &[]);
    put(&mut clients(&cluster.servers[0]), "k", "v").await;
    cluster.servers[0].stop();
    cluster.servers[1].kill();
    let server = &mut cluster.servers[0];
    server.add_arg("--election-timeout=500");
    // An empty marker means that only the log is short, and that the database is current.
    for (marker, serves) in [("lost-volume\n", false), ("", true)] {
        std::fs::write(server.data_dir().join("member/incomplete-log"), marker).unwrap();
        server.respawn();
        assert_eq!(local_read(server).await.is_ok(), serves);
        assert_eq!(clients(server).flush_to_disk().await.is_ok(), serves);
        server.kill();
    }
    // The flag removes the first of a wiped member's two markers, and the second still holds.
    let dir = server.data_dir().join("member");
    std::fs::write(dir.join("incomplete-log"), "lost-volume\n").unwrap();
    std::fs::write(dir.join("unpublished"), "").unwrap();
    server.add_arg("--integrity-report-only");
    server.respawn();
    let error = local_read(server).await.unwrap_err();
    assert_eq!(error.message(), api::Error::NoLeader.text());
}
