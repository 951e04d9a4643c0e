//! Lost members and lost quorums: `--force-new-cluster`, wiped directories, and voters missing from the database.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Cluster, Etcdctl, Server, need, own, wait};

async fn put(clients: &mut Clients, key: &str) {
    let start = Instant::now();
    while let Err(error) = clients.put(key, "value").await {
        assert!(start.elapsed() < wait::TIMEOUT, "put of {key}: {error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn members_of(clients: &mut Clients) -> Vec<u64> {
    let request = pb::MemberListRequest { linearizable: true };
    let response = clients.cluster.member_list(request).await.unwrap();
    response.into_inner().members.iter().map(|m| m.id).collect()
}

async fn ids(clients: &mut Clients) -> (u64, u64) {
    let request = pb::StatusRequest {};
    let status = clients.maintenance.status(request).await.unwrap();
    let header = status.into_inner().header.unwrap();
    (header.cluster_id, header.member_id)
}

/// Kills two of three members, and leaves the third with an uncommitted entry. That member then
/// forces a new cluster as the binary `survivor`, serves requests and restarts.
async fn force_new_cluster(binaries: &[PathBuf], remaining: usize, survivor: &Path, args: &[&str]) {
    let mut cluster = Cluster::start(binaries, args);
    let mut clients = Clients::new(&cluster.servers[remaining].url());
    for number in 0..60 {
        put(&mut clients, &format!("k{number}")).await;
    }
    let before = ids(&mut clients).await;
    for at in (0..binaries.len()).filter(|at| *at != remaining) {
        cluster.servers[at].kill();
    }
    // Without quorum, this put must not be acknowledged.
    let lost = tokio::time::timeout(Duration::from_secs(2), clients.put("lost", "value")).await;
    assert!(!matches!(lost, Ok(Ok(_))), "{lost:?}");
    let server = &mut cluster.servers[remaining];
    server.kill();
    server.add_arg("--force-new-cluster");
    server.restart_as(survivor).unwrap();
    let mut clients = Clients::new(&server.url());
    assert_eq!(
        ids(&mut clients).await,
        before,
        "cluster and member keep their ids"
    );
    assert_eq!(members_of(&mut clients).await, [before.1]);
    for number in 0..60 {
        let (kv, _) = clients.get(&format!("k{number}"), 0).await.unwrap();
        assert!(kv.is_some(), "k{number}");
    }
    put(&mut clients, "after").await;
    // Only the first start needs `--force-new-cluster`.
    server.stop();
    server.remove_arg("--force-new-cluster");
    server.restart().unwrap();
    let mut clients = Clients::new(&server.url());
    assert_eq!(members_of(&mut clients).await, [before.1]);
    let (kv, _) = clients.get("after", 0).await.unwrap();
    assert!(kv.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_forces_new_cluster() {
    let ours = own::etcd();
    let binaries = [ours.clone(), ours.clone(), ours.clone()];
    force_new_cluster(&binaries, 1, &ours, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_forces_new_cluster_after_snapshot() {
    let ours = own::etcd();
    let binaries = [ours.clone(), ours.clone(), ours.clone()];
    let args = ["--snapshot-count=20", "--snapshot-catchup-entries=5"];
    force_new_cluster(&binaries, 2, &ours, &args).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_forces_new_cluster_on_etcd_data_dir() {
    let real = need!(interop::etcd(Version::V37));
    let binaries = [real.clone(), real.clone(), real];
    force_new_cluster(&binaries, 0, &own::etcd(), &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_forces_new_cluster_on_stele_data_dir() {
    let real = need!(interop::etcd(Version::V37));
    let ours = own::etcd();
    let binaries = [ours.clone(), ours.clone(), ours];
    force_new_cluster(&binaries, 0, &real, &["--snapshot-count=25"]).await;
}

/// A member that has lost its data directory is not bootstrapped again. A removed member exits
/// immediately, with etcd's messages.
async fn lost_and_removed(binaries: &[PathBuf], target: usize) {
    let mut cluster = Cluster::start(binaries, &[]);
    let mut clients = Clients::new(&cluster.servers[target].url());
    put(&mut clients, "k").await;
    let (_, id) = ids(&mut clients).await;
    let server = &mut cluster.servers[target];
    server.stop();
    let dir = server.data_dir().to_path_buf();
    let aside = dir.with_extension("aside");
    std::fs::rename(&dir, &aside).unwrap();
    let error = server.restart().expect_err("a second bootstrap must fail");
    let text = format!("member {id:x} has already been bootstrapped");
    assert!(error.to_string().contains(&text), "{error}");
    if dir.exists() {
        std::fs::remove_dir_all(&dir).unwrap();
    }
    std::fs::rename(&aside, &dir).unwrap();
    server.restart().unwrap();
    let other = (target + 1) % binaries.len();
    let mut clients = Clients::new(&cluster.servers[other].url());
    let request = pb::MemberRemoveRequest { id };
    let start = Instant::now();
    while let Err(error) = clients.cluster.member_remove(request).await {
        assert!(start.elapsed() < wait::TIMEOUT, "{error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let server = &mut cluster.servers[target];
    for start in 0..2 {
        let exit_code = server
            .wait_exit(wait::TIMEOUT)
            .and_then(|status| status.code());
        let log = server.log();
        // An etcd member that stops during startup may report a failed listener.
        let is_expected = exit_code == Some(0)
            || exit_code == Some(1) && start > 0 && log.contains("listener failed");
        assert!(is_expected, "{exit_code:?} {log}");
        assert!(log.contains("the member has been permanently removed from the cluster"));
        assert!(log.contains("data-dir used by this member must be removed"));
        // After a restart, it learns of its removal from its own data or from its peers.
        server.respawn();
    }
    server.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_member_is_lost_and_removed_in_etcd_cluster() {
    let real = need!(interop::etcd(Version::V37));
    lost_and_removed(&[real.clone(), own::etcd(), real], 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_member_is_lost_and_removed_in_stele_cluster() {
    let real = need!(interop::etcd(Version::V37));
    lost_and_removed(&[own::etcd(), real, own::etcd()], 1).await;
}

/// A directory restored as one of three members can force a single-member cluster.
#[tokio::test(flavor = "multi_thread")]
async fn restored_member_forces_new_cluster() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let etcdutl = need!(interop::etcdutl(Version::V37));
    let source = Server::fresh(own::etcd());
    let mut clients = Clients::new(&source.url());
    for number in 0..20 {
        put(&mut clients, &format!("k{number}")).await;
    }
    let expected = clients.hash_kv(0).await.unwrap();
    source.etcdctl(&etcdctl).ok(&["snapshot", "save", "s.db"]);
    let restored = source.home().join("restored");
    let members =
        "--initial-cluster=m1=http://127.0.0.1:2380,m2=http://127.0.0.1:1,m3=http://127.0.0.1:2";
    let restore = [
        "snapshot",
        "restore",
        &source.home().join("s.db").display().to_string(),
        "--data-dir",
        &restored.display().to_string(),
        "--name=m1",
        members,
        "--initial-advertise-peer-urls=http://127.0.0.1:2380",
    ];
    Etcdctl::offline(&etcdutl).run(restore).ok();
    let server = Server::builder(own::etcd())
        .data_dir(&restored)
        .arg(members)
        .arg("--force-new-cluster");
    let mut server = server.start().unwrap();
    let mut clients = Clients::new(&server.url());
    assert_eq!(clients.hash_kv(0).await.unwrap(), expected);
    let (_, id) = ids(&mut clients).await;
    assert_eq!(members_of(&mut clients).await, [id]);
    put(&mut clients, "after").await;
    server.stop();
    server.remove_arg("--force-new-cluster");
    server.restart().unwrap();
    let mut clients = Clients::new(&server.url());
    assert_eq!(members_of(&mut clients).await, [id]);
    assert!(clients.get("after", 0).await.unwrap().0.is_some());
}

/// A member that rejoins with an empty data directory has the same ID but an empty log. The leader
/// assumes that it still has its entries: an etcd member panics, and a Stele member stops
/// participating. The next leader sends it everything.
async fn rejoin_with_empty_data_dir(binaries: &[PathBuf], wiped: usize) {
    const LOST_LOG_MESSAGE: &str = "Was the raft log corrupted, truncated, or lost?";
    let mut cluster = Cluster::start(binaries, &[]);
    let leader = (wiped + 1) % 3;
    let next = (wiped + 2) % 3;
    cluster.move_leader(leader).await;
    let mut clients = Clients::new(&cluster.servers[leader].url());
    for number in 0..20 {
        put(&mut clients, &format!("k{number}")).await;
    }
    cluster.assert_same_history().await;
    let is_etcd = binaries[wiped] != own::etcd();
    let server = &mut cluster.servers[wiped];
    server.kill();
    std::fs::remove_dir_all(server.data_dir()).unwrap();
    server.add_arg("--initial-cluster-state=existing");
    server.respawn();
    let logged = wait::until(wait::TIMEOUT, || {
        server.log().contains(LOST_LOG_MESSAGE).then_some(())
    });
    assert!(logged.is_some(), "{}", server.log());
    put(&mut clients, "without it").await;
    if is_etcd {
        let exit_status = server.wait_exit(wait::TIMEOUT);
        assert_eq!(exit_status.and_then(|status| status.code()), Some(2));
    }
    cluster.move_leader(next).await;
    if is_etcd {
        cluster.servers[wiped].respawn();
    }
    cluster.servers[wiped].wait_ready().unwrap();
    let mut clients = Clients::new(&cluster.servers[wiped].url());
    put(&mut clients, "with it").await;
    cluster.assert_same_history().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_rejoins_etcd_cluster_with_empty_data_dir() {
    let real = need!(interop::etcd(Version::V37));
    rejoin_with_empty_data_dir(&[real.clone(), own::etcd(), real], 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_rejoins_stele_cluster_with_empty_data_dir() {
    let real = need!(interop::etcd(Version::V37));
    rejoin_with_empty_data_dir(&[own::etcd(), real, own::etcd()], 1).await;
}

/// Member 0 rejects two learners, restarts with a higher limit and accepts another one, which
/// becomes a voter. No single limit explains its log. Returns the cluster and the ID of the new
/// voter.
async fn cluster_with_raised_learner_limit() -> (Cluster, u64) {
    let ours = own::etcd();
    let args = ["--max-learners=9", "--strict-reconfig-check=false"];
    let mut cluster = Cluster::start(&[&ours], &args);
    restart_with_limit(&mut cluster.servers[0], 1);
    cluster.join(0, &ours, true).await;
    let mut clients = Clients::new(&cluster.servers[0].url());
    for port in [1, 2] {
        let request = pb::MemberAddRequest {
            peer_urls: vec![format!("http://127.0.0.1:{port}")],
            is_learner: true,
        };
        let error = clients.cluster.member_add(request).await.unwrap_err();
        assert!(error.message().contains("too many learner"), "{error}");
    }
    restart_with_limit(&mut cluster.servers[0], 3);
    let id = cluster.join(0, &ours, true).await;
    let mut clients = Clients::new(&cluster.servers[0].url());
    let request = pb::MemberPromoteRequest { id };
    let start = Instant::now();
    while let Err(error) = clients.cluster.member_promote(request).await {
        // An earlier attempt can take effect after it has timed out.
        if error
            .message()
            .ends_with("can only promote a learner member")
        {
            break;
        }
        assert!(start.elapsed() < wait::TIMEOUT, "{error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    put(&mut clients, "before").await;
    (cluster, id)
}

fn restart_with_limit(server: &mut Server, max_learners: usize) {
    server.stop();
    // The last occurrence of a flag wins.
    server.add_arg(&format!("--max-learners={max_learners}"));
    server.restart().unwrap();
}

/// Exit code and output of `etcdutl check`.
fn check(server: &Server) -> (Option<i32>, String) {
    let mut command = std::process::Command::new(own::etcdutl());
    let output = command
        .arg("check")
        .arg(server.data_dir())
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.code(), report)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_keeps_the_members_whatever_the_learner_limit_is() {
    let (mut cluster, voter) = cluster_with_raised_learner_limit().await;
    let server = &mut cluster.servers[0];
    let before = members_of(&mut Clients::new(&server.url())).await;
    assert!(before.len() == 3 && before.contains(&voter));
    for limit in [3, 1] {
        restart_with_limit(server, limit);
        let mut clients = Clients::new(&server.url());
        put(&mut clients, "after").await;
        assert_eq!(members_of(&mut clients).await, before, "limit {limit}");
        assert!(!server.log().contains("repaired the members"));
    }
    server.stop();
    let (code, report) = check(server);
    assert_eq!(code, Some(0), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_database_lost_a_voter_starts_only_when_forced() {
    let (mut cluster, voter) = cluster_with_raised_learner_limit().await;
    for server in cluster.servers.iter_mut().rev() {
        server.stop();
    }
    let server = &mut cluster.servers[0];
    let path = server.data_dir().join("member/snap/db");
    let voter = format!("{voter:x}");
    let fs = std::sync::Arc::new(disk::RealFs);
    let db = bbolt::Db::open(fs, &path, bbolt::Options::default()).unwrap();
    let mut tx = db.write().unwrap();
    let mut members = tx.bucket(b"members").unwrap().unwrap();
    assert!(members.delete(voter.as_bytes()).unwrap());
    tx.commit().unwrap();
    db.close().unwrap();

    let reason = format!("lacks voting members [{voter}]");
    let (code, report) = check(server);
    assert!(code == Some(1) && report.contains(&reason), "{report}");
    let error = server
        .restart()
        .expect_err("it must not start as a smaller cluster");
    assert!(error.to_string().contains(&reason), "{error}");

    server.add_arg("--force-new-cluster");
    for _ in 0..2 {
        server.restart().unwrap();
        let mut clients = Clients::new(&server.url());
        put(&mut clients, "after").await;
        assert_eq!(members_of(&mut clients).await.len(), 1);
        server.stop();
        server.remove_arg("--force-new-cluster");
    }
    let (code, report) = check(server);
    assert_eq!(code, Some(0), "{report}");
}
