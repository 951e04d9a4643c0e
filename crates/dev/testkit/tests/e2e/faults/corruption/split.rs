//! Two clusters with one ID, after two members were both forced.

use std::path::PathBuf;

use api::etcdserverpb as pb;
use testkit::ports::Port;
use testkit::{Cluster, Etcdctl, Server, Version, files, interop, need, own};

use super::{clients, error_with, errors_until, eventually, metric, passes, put, status, value};

const ERROR: &str = "the cluster is split";
const GAUGE: &str = "stele_cluster_split";

fn three(flags: &[&str]) -> Cluster {
    let flags = [flags, &["--peer-auto-tls"]].concat();
    Cluster::start_secure(&[own::etcd(), own::etcd(), own::etcd()], &flags)
}

/// Stops all members once each has the whole log.
async fn lose_quorum(cluster: &mut Cluster) {
    for server in &cluster.servers {
        value(server, "k").await;
    }
    cluster.servers.iter_mut().for_each(Server::kill);
}

fn recover(server: &Server) {
    let dir = server.data_dir().to_str().unwrap();
    Etcdctl::offline(own::etcdutl()).ok(&["recover", dir, "--apply"]);
}

async fn assert_reports(server: &Server, other: &Server) {
    let error = error_with(server, ERROR).await;
    assert!(error.ends_with(&other.peer_endpoint()), "{error}");
    assert_eq!(metric(server, GAUGE), 1);
    server.wait_for_log("a second cluster with the same ID is running");
    put(&mut clients(server), "k", "still accepted").await;
    assert!(passes(server, "/readyz"));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_recovered_members_report_each_other_until_one_stops() {
    let mut cluster = three(&["--auto-join"]);
    lose_quorum(&mut cluster).await;
    let [first, second, _] = &mut cluster.servers[..] else {
        unreachable!()
    };
    recover(first);
    recover(second);
    first.restart().unwrap();
    // With `--auto-join`, the second member would not start while it reaches the first.
    first.pause();
    second.restart().unwrap();
    first.resume();
    assert_reports(first, second).await;
    assert_reports(second, first).await;
    second.kill();
    errors_until(first, <[String]>::is_empty).await;
    assert_eq!(metric(first, GAUGE), 0);
}

/// Forces `server` with `binary`, and adds a learner that never starts.
async fn force_and_grow(server: &mut Server, binary: PathBuf, unused: &Port) {
    server.add_arg("--force-new-cluster");
    server.restart_as(binary).unwrap();
    server.remove_arg("--force-new-cluster");
    let add = pb::MemberAddRequest {
        peer_urls: vec![format!("https://127.0.0.1:{}", unused.number())],
        is_learner: true,
    };
    eventually(async || clients(server).cluster.member_add(add.clone()).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_member_reports_a_forced_etcd_after_growing_and_restarting() {
    let etcd = need!(interop::etcd(Version::V37));
    let mut cluster = three(&[]);
    lose_quorum(&mut cluster).await;
    let [first, second, _] = &mut cluster.servers[..] else {
        unreachable!()
    };
    let unused = Port::reserve();
    force_and_grow(first, own::etcd(), &unused).await;
    // A forced etcd contacts its old peers until it has applied their removal, and exits if one has removed it.
    first.stop();
    force_and_grow(second, etcd, &unused).await;
    first.restart().unwrap();
    assert_reports(first, second).await;
}

/// Forces a copy of the data of `server`, and waits until that has searched in vain.
async fn assert_forced_copy_reports_nothing(server: &Server) {
    let copy = tempfile::tempdir().unwrap();
    files::copy_dir(server.data_dir(), &copy.path().join("data"));
    let forced = Server::builder(own::etcd())
        .data_dir(copy.path().join("data"))
        .args(&["--force-new-cluster", "--log-level=debug"])
        .start()
        .unwrap();
    forced.wait_for_log("found no second cluster");
    assert_eq!(status(&forced).await.errors, [""; 0]);
    assert!(!forced.log().contains(ERROR));
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_the_original_of_a_copy_nor_an_outdated_survivor_is_a_split() {
    let binaries = [own::etcd(), own::etcd(), own::etcd()];
    let mut cluster = Cluster::start(&binaries, &["--strict-reconfig-check=false"]);
    cluster.servers[2].kill();
    put(&mut clients(&cluster.servers[0]), "k", "v").await;
    cluster.join(0, &own::etcd(), false).await;
    cluster.servers[3].stop();
    // The third member knows nothing of the fourth, and has no quorum from which to learn of it.
    cluster.servers[..2].iter_mut().for_each(Server::kill);
    cluster.servers[2].respawn();
    cluster.servers[2].wait_for_log("serving peer traffic");
    assert_forced_copy_reports_nothing(&cluster.servers[3]).await;

    cluster.servers[..2].iter_mut().for_each(Server::respawn);
    value(&cluster.servers[2], "k").await;
    assert_forced_copy_reports_nothing(&cluster.servers[3]).await;
}
