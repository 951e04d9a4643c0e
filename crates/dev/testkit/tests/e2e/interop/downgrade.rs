//! Cluster downgrade by one minor version, driven by etcd's `etcdctl`.

use std::path::Path;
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

/// Asserts that every member accepts writes and that all have the same history.
async fn assert_healthy(cluster: &Cluster, phase: usize) {
    for (at, clients) in cluster.clients().iter_mut().enumerate() {
        put(clients, &format!("{phase}/{at}")).await;
    }
    let hashes = cluster.hashes().await;
    let same = hashes.iter().all(|hash| hash.hash == hashes[0].hash);
    assert!(same, "phase {phase}: {hashes:?}");
}

async fn status(server: &Server) -> Option<pb::StatusResponse> {
    let mut clients = Clients::new(&server.url());
    let response = clients.maintenance.status(pb::StatusRequest {}).await;
    response.ok().map(tonic::Response::into_inner)
}

/// Waits until the status of every member satisfies `wanted`.
async fn wait_for_status<F: Fn(&pb::StatusResponse) -> bool>(
    servers: &[Server],
    label: &str,
    wanted: F,
) {
    let start = Instant::now();
    for server in servers {
        loop {
            let status = status(server).await;
            if status.as_ref().is_some_and(&wanted) {
                break;
            }
            assert!(
                start.elapsed() < wait::TIMEOUT,
                "{label}: {status:?}\n{}",
                server.log()
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn wait_for_storage_version(servers: &[Server], version: &str) {
    wait_for_status(servers, version, |status| status.storage_version == version).await;
}

fn is_downgrade_finished(status: &pb::StatusResponse) -> bool {
    status
        .downgrade_info
        .as_ref()
        .is_some_and(|job| !job.enabled)
}

/// Retries a command until it succeeds, because leadership may move at any time.
fn retry(tool: &Etcdctl, args: &[&str]) {
    let done = wait::until(wait::TIMEOUT, || {
        let output = tool.run(args.iter().copied());
        if output.code != 0 {
            println!("{args:?}: {}", output.err());
        }
        // "in progress" means that an earlier attempt succeeded and its response was lost.
        (output.code == 0 || output.err().contains("in progress")).then_some(())
    });
    assert!(done.is_some(), "{args:?} does not succeed");
}

async fn replace_all(cluster: &mut Cluster, next: &Path, phase: usize) {
    for at in 0..cluster.servers.len() {
        cluster.servers[at].stop();
        cluster.servers[at].restart_as(next).unwrap();
        assert_healthy(cluster, phase * 10 + at).await;
    }
}

/// A running mixed 3.7 cluster is downgraded, and each member is replaced by etcd 3.6 on the same
/// data directory. The cluster is then upgraded to Stele.
#[tokio::test(flavor = "multi_thread")]
async fn mixed_cluster_downgrades_to_3_6_and_upgrades_again() {
    let real = need!(interop::etcd(Version::V37));
    let old = need!(interop::etcd(Version::V36));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let mut cluster = Cluster::start(&[own::etcd(), real, own::etcd()], &[]);
    assert_healthy(&cluster, 0).await;
    wait_for_storage_version(&cluster.servers, "3.7.0").await;
    let tool = cluster.servers[0].etcdctl(&etcdctl);
    retry(&tool, &["downgrade", "validate", "3.6"]);
    retry(&tool, &["downgrade", "enable", "3.6"]);
    wait_for_storage_version(&cluster.servers, "3.6.0").await;
    for server in &cluster.servers {
        server.wait_for_log("The server is ready to downgrade");
    }
    replace_all(&mut cluster, &old, 1).await;
    wait_for_status(&cluster.servers, "job", is_downgrade_finished).await;
    replace_all(&mut cluster, &own::etcd(), 2).await;
    wait_for_storage_version(&cluster.servers, "3.7.0").await;
    assert_healthy(&cluster, 3).await;
}

/// Scripts replace the binary as soon as a status shows the lower storage version.
#[tokio::test(flavor = "multi_thread")]
async fn member_that_is_killed_once_it_shows_the_lower_version_starts_as_3_6() {
    let old = need!(interop::etcd(Version::V36));
    let mut server = Server::builder(own::etcd()).syncs().start().unwrap();
    server.wait_storage_version();
    let delay = Duration::from_millis(300);
    // The older release needs both the database's commit and the Raft snapshot, which takes longer.
    let delays = [("snap/db", Some(delay)), ("member/snap", Some(delay * 4))];
    server.syncs().combine(&delays);
    let tool = server.etcdctl(own::etcdctl());
    tool.ok(&["--command-timeout=60s", "downgrade", "enable", "3.6"]);
    wait_for_storage_version(std::slice::from_ref(&server), "3.6.0").await;
    server.kill();
    server.syncs().clear();
    server.restart_as(&old).unwrap();
}

/// The forced snapshot must not be skipped while another is being written: no later entry would
/// trigger it again.
#[test]
fn downgrade_snapshot_follows_snapshot_in_progress() {
    if own::is_real() {
        return; // Go's syncs bypass the preloaded library that delays them.
    }
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let builder = Server::builder(own::etcd()).arg("--snapshot-count=1");
    let server = builder.syncs().start().unwrap();
    server.wait_storage_version();
    let tool = server.etcdctl(&etcdctl);
    // Longer than the leader's version check interval.
    server.syncs().delay("snap/db", Duration::from_secs(7));
    for key in ["a", "b", "c"] {
        tool.ok(&["put", key, "value"]);
    }
    tool.ok(&["downgrade", "enable", "3.6"]);
    server.wait_for_log("forcing snapshot");
    server.syncs().clear();
    let forced = "\"snapshot-forced\":true}";
    let log = server.wait_for_log(forced);
    let line = log.lines().find(|line| line.contains(forced)).unwrap();
    let line: serde_json::Value = serde_json::from_str(line).unwrap();
    let index = &line["local-member-applied-index"];
    server.wait_for_log(&format!(
        "saved snapshot to disk\",\"snapshot-index\":{index}}}"
    ));
}

/// After a cancelled downgrade, the cluster returns to 3.7 automatically.
#[tokio::test(flavor = "multi_thread")]
async fn cancelled_downgrade_restores_version() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    wait_for_storage_version(&cluster.servers, "3.7.0").await;
    let tool = cluster.servers[2].etcdctl(&etcdctl);
    retry(&tool, &["downgrade", "enable", "3.6"]);
    wait_for_storage_version(&cluster.servers, "3.6.0").await;
    retry(&tool, &["downgrade", "cancel"]);
    wait_for_status(&cluster.servers, "job", is_downgrade_finished).await;
    wait_for_storage_version(&cluster.servers, "3.7.0").await;
    assert_healthy(&cluster, 0).await;
}

/// With `--act-as-release=3.6`, Stele acts as a 3.6 member: as leader it finishes the downgrade,
/// and the version stays 3.6.
#[tokio::test(flavor = "multi_thread")]
async fn acts_as_3_6_after_downgrade() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let args = ["--downgrade-check-time=1s", "--snapshot-count=30"];
    let mut server = Server::builder(own::etcd()).args(&args).start().unwrap();
    let mut clients = Clients::new(&server.url());
    put(&mut clients, "before").await;
    wait_for_storage_version(std::slice::from_ref(&server), "3.7.0").await;

    // Before the downgrade, the flag is rejected because the storage version is too new.
    server.stop();
    let acting = [&args[..], &["--act-as-release=3.6"]].concat();
    server.set_args(&acting);
    let error = server.restart().expect_err("3.6 cannot read data of 3.7");
    let text = error.to_string();
    assert!(
        text.contains(r#"version \"3.7.0\" is not supported"#),
        "{text}"
    );

    server.set_args(&args);
    server.restart().unwrap();
    retry(&server.etcdctl(&etcdctl), &["downgrade", "enable", "3.6"]);
    wait_for_storage_version(std::slice::from_ref(&server), "3.6.0").await;
    server.stop();
    server.set_args(&acting);
    server.restart().unwrap();
    let servers = std::slice::from_ref(&server);
    wait_for_status(servers, "release", |status| {
        status.version.starts_with("3.6.")
    })
    .await;
    wait_for_status(servers, "job", is_downgrade_finished).await;
    server.wait_for_log("the cluster has been downgraded");
    wait_for_storage_version(servers, "3.6.0").await;
    let mut clients = Clients::new(&server.url());
    assert!(clients.get("before", 0).await.unwrap().0.is_some());
}

/// Acting as 3.6, Stele runs alongside etcd 3.6 and is downgraded with it to 3.5. etcd 3.5 then
/// starts on Stele's data directory.
#[tokio::test(flavor = "multi_thread")]
async fn acting_as_3_6_downgrades_to_3_5() {
    let middle = need!(interop::etcd(Version::V36));
    let old = need!(interop::etcd(Version::V35));
    let etcdctl = need!(interop::etcdctl(Version::V36));
    let mut cluster = Cluster::start(&[&own::etcd(), &middle, &own::etcd()], &[]);
    // Stele first reports 3.7, but the cluster version stays at 3.6 because one member runs 3.6.
    for at in [0, 2] {
        cluster.servers[at].stop();
        cluster.servers[at].add_arg("--act-as-release=3.6");
        cluster.servers[at].restart().unwrap();
    }
    assert_healthy(&cluster, 0).await;
    wait_for_storage_version(&cluster.servers, "3.6.0").await;
    wait_for_status(&cluster.servers, "release", |status| {
        status.version.starts_with("3.6.")
    })
    .await;
    let tool = cluster.servers[0].etcdctl(&etcdctl);
    retry(&tool, &["downgrade", "enable", "3.5"]);
    wait_for_storage_version(&cluster.servers, "3.5.0").await;
    for at in 0..3 {
        cluster.servers[at].stop();
        cluster.servers[at].remove_arg("--act-as-release=3.6");
        cluster.servers[at].restart_as(&old).unwrap();
        assert_healthy(&cluster, 10 + at).await;
    }
}
