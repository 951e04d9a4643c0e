//! A cluster goes back to the minor release before, driven by the real etcdctl.

#![allow(clippy::disallowed_methods)]

use std::path::Path;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::{Cluster, Etcdctl, Server, need, own, wait};

async fn put(clients: &mut Clients, key: &str) {
    let start = Instant::now();
    while let Err(error) = clients.put(key, "value").await {
        assert!(start.elapsed() < wait::PATIENCE, "put of {key}: {error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Every member takes writes, and all have the same history.
async fn works(cluster: &Cluster, round: usize) {
    for (at, clients) in cluster.clients().iter_mut().enumerate() {
        put(clients, &format!("{round}/{at}")).await;
    }
    let hashes = cluster.hashes().await;
    let same = hashes.iter().all(|hash| hash.hash == hashes[0].hash);
    assert!(same, "round {round}: {hashes:?}");
}

async fn status(server: &Server) -> Option<pb::StatusResponse> {
    let mut clients = Clients::new(&server.url());
    let answer = clients.maintenance.status(pb::StatusRequest {}).await;
    answer.ok().map(tonic::Response::into_inner)
}

/// Waits until all members say what is wanted.
async fn all<F: Fn(&pb::StatusResponse) -> bool>(servers: &[Server], what: &str, wanted: F) {
    let start = Instant::now();
    for server in servers {
        loop {
            let status = status(server).await;
            if status.as_ref().is_some_and(&wanted) {
                break;
            }
            assert!(
                start.elapsed() < wait::PATIENCE,
                "{what}: {status:?}\n{}",
                server.log()
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn at_storage(servers: &[Server], version: &str) {
    all(servers, version, |status| status.storage_version == version).await;
}

fn job_is_over(status: &pb::StatusResponse) -> bool {
    status
        .downgrade_info
        .as_ref()
        .is_some_and(|job| !job.enabled)
}

/// Runs a command until it succeeds: leadership may move at any time.
fn again(tool: &Etcdctl, args: &[&str]) {
    let done = wait::until(wait::PATIENCE, || {
        let output = tool.run(args.iter().copied());
        if output.code != 0 {
            println!("{args:?}: {}", output.err());
        }
        // One that was taken although its answer got lost is there already.
        (output.code == 0 || output.err().contains("in progress")).then_some(())
    });
    assert!(done.is_some(), "{args:?} does not succeed");
}

async fn replace_all(cluster: &mut Cluster, next: &Path, round: usize) {
    for at in 0..cluster.servers.len() {
        cluster.servers[at].stop();
        cluster.servers[at].restart_as(next).unwrap();
        works(cluster, round * 10 + at).await;
    }
}

/// A mixed cluster of 3.7 is downgraded while it works, and every member replaced by 3.6 on its own directory; then it
/// is upgraded to ours.
#[tokio::test(flavor = "multi_thread")]
async fn a_mixed_cluster_goes_to_3_6_and_comes_back() {
    let real = need!(interop::etcd(Version::V37));
    let old = need!(interop::etcd(Version::V36));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let mut cluster = Cluster::start(&[own::etcd(), real, own::etcd()], &[]);
    works(&cluster, 0).await;
    at_storage(&cluster.servers, "3.7.0").await;
    let tool = cluster.servers[0].etcdctl(&etcdctl);
    again(&tool, &["downgrade", "validate", "3.6"]);
    again(&tool, &["downgrade", "enable", "3.6"]);
    at_storage(&cluster.servers, "3.6.0").await;
    for server in &cluster.servers {
        server.log_with("The server is ready to downgrade");
    }
    replace_all(&mut cluster, &old, 1).await;
    all(&cluster.servers, "job", job_is_over).await;
    replace_all(&mut cluster, &own::etcd(), 2).await;
    at_storage(&cluster.servers, "3.7.0").await;
    works(&cluster, 3).await;
}

/// No later entry comes that could make up for it.
#[test]
fn the_snapshot_of_a_downgrade_follows_one_that_is_being_written() {
    if own::is_real() {
        return; // Go's syncs do not pass the library that delays them.
    }
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let builder = Server::builder(own::etcd()).arg("--snapshot-count=1");
    let server = builder.syncs().start().unwrap();
    server.wait_storage_version();
    let tool = server.etcdctl(&etcdctl);
    // Longer than the leader needs to look at the versions again.
    server.syncs().delay("snap/db", Duration::from_secs(7));
    for key in ["a", "b", "c"] {
        tool.ok(&["put", key, "value"]);
    }
    tool.ok(&["downgrade", "enable", "3.6"]);
    server.log_with("forcing snapshot");
    server.syncs().mend();
    let forced = "\"snapshot-forced\":true}";
    let log = server.log_with(forced);
    let line = log.lines().find(|line| line.contains(forced)).unwrap();
    let line: serde_json::Value = serde_json::from_str(line).unwrap();
    let index = &line["local-member-applied-index"];
    server.log_with(&format!(
        "saved snapshot to disk\",\"snapshot-index\":{index}}}"
    ));
}

/// Called off, the cluster comes back by itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_downgrade_is_called_off() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    at_storage(&cluster.servers, "3.7.0").await;
    let tool = cluster.servers[2].etcdctl(&etcdctl);
    again(&tool, &["downgrade", "enable", "3.6"]);
    at_storage(&cluster.servers, "3.6.0").await;
    again(&tool, &["downgrade", "cancel"]);
    all(&cluster.servers, "job", job_is_over).await;
    at_storage(&cluster.servers, "3.7.0").await;
    works(&cluster, 0).await;
}

/// With `--act-as-release=3.6` ours is a member of 3.6: our leader ends the downgrade, and the version stays 3.6.
#[tokio::test(flavor = "multi_thread")]
async fn ours_acts_as_3_6_after_a_downgrade() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let args = ["--downgrade-check-time=1s", "--snapshot-count=30"];
    let mut server = Server::builder(own::etcd()).args(&args).start().unwrap();
    let mut clients = Clients::new(&server.url());
    put(&mut clients, "before").await;
    at_storage(std::slice::from_ref(&server), "3.7.0").await;

    // Not before the downgrade: its data are too new.
    server.stop();
    let acting = [&args[..], &["--act-as-release=3.6"]].concat();
    server.set_args(&acting);
    let refused = server.restart().expect_err("3.6 cannot read data of 3.7");
    let text = refused.to_string();
    assert!(
        text.contains(r#"version \"3.7.0\" is not supported"#),
        "{text}"
    );

    server.set_args(&args);
    server.restart().unwrap();
    again(&server.etcdctl(&etcdctl), &["downgrade", "enable", "3.6"]);
    at_storage(std::slice::from_ref(&server), "3.6.0").await;
    server.stop();
    server.set_args(&acting);
    server.restart().unwrap();
    let servers = std::slice::from_ref(&server);
    all(servers, "release", |status| {
        status.version.starts_with("3.6.")
    })
    .await;
    all(servers, "job", job_is_over).await;
    server.log_with("the cluster has been downgraded");
    at_storage(servers, "3.6.0").await;
    let mut clients = Clients::new(&server.url());
    assert!(clients.get("before", 0).await.unwrap().0.is_some());
}

/// As 3.6, ours goes beside real 3.6 members and with them to 3.5, whose program starts on our directory.
#[tokio::test(flavor = "multi_thread")]
async fn ours_as_3_6_goes_to_3_5() {
    let middle = need!(interop::etcd(Version::V36));
    let old = need!(interop::etcd(Version::V35));
    let etcdctl = need!(interop::etcdctl(Version::V36));
    let mut cluster = Cluster::start(&[&own::etcd(), &middle, &own::etcd()], &[]);
    // The first start says 3.7; nothing was set to it, since one member is of 3.6.
    for at in [0, 2] {
        cluster.servers[at].stop();
        cluster.servers[at].add_arg("--act-as-release=3.6");
        cluster.servers[at].restart().unwrap();
    }
    works(&cluster, 0).await;
    at_storage(&cluster.servers, "3.6.0").await;
    all(&cluster.servers, "release", |status| {
        status.version.starts_with("3.6.")
    })
    .await;
    let tool = cluster.servers[0].etcdctl(&etcdctl);
    again(&tool, &["downgrade", "enable", "3.5"]);
    at_storage(&cluster.servers, "3.5.0").await;
    for at in 0..3 {
        cluster.servers[at].stop();
        cluster.servers[at].remove_arg("--act-as-release=3.6");
        cluster.servers[at].restart_as(&old).unwrap();
        works(&cluster, 10 + at).await;
    }
}
