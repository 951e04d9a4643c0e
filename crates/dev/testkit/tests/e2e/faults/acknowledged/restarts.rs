//! What a member still knows after a crash.

use api::etcdserverpb as pb;
use testkit::own;

use super::{clients, cluster, put};

/// Leaves only the commits that a change forces.
const FLAGS: [&str; 3] = [
    "--backend-batch-interval=1h",
    "--strict-reconfig-check=false",
    "--bcrypt-cost=4",
];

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

    // In a leaf page, a value follows its key.
    let record = b"authEnabled\x01";
    let file = std::fs::read(cluster.servers[leader].data_dir().join("member/snap/db")).unwrap();
    assert!(file.windows(record.len()).any(|part| part == record));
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
