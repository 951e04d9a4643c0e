//! A member that has not joined its cluster since its start serves no client, as in etcd.

use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;

use testkit::interop::{self, Version};
use testkit::raw::http;
use testkit::{Builder, Cluster, Etcdctl, Server, need, own, unserved, wait};

/// Repeats a command until it succeeds, and returns its output.
fn retry(server: &Server, args: &[&str]) -> String {
    let attempt = || {
        let output = server.etcdctl(own::etcdctl()).run(args.iter().copied());
        (output.code == 0).then(|| output.out())
    };
    wait::until(wait::TIMEOUT, attempt).expect("the command succeeds")
}

/// Returns a cluster of two with the key `k`, of which only the first member has started again.
fn restarted_alone(binary: &Path) -> Cluster {
    let mut cluster = Cluster::start_with(&[binary; 2], &[], Builder::metrics_port);
    retry(&cluster.servers[0], &["put", "k", "v"]);
    cluster.servers.iter_mut().for_each(Server::kill);
    cluster.servers[0].respawn();
    cluster.servers[0].wait_for_log("serving metrics");
    cluster
}

fn assert_silent_until_the_quorum_is_back(binary: &Path) {
    let mut cluster = restarted_alone(binary);
    let [first, second] = &mut cluster.servers[..] else {
        unreachable!("the cluster has two members");
    };
    first.wait_for_log("failed to publish local member");
    unserved::assert_silent(first);
    let waiting = TcpStream::connect(first.endpoint()).unwrap();
    let request = http::request("GET", "/version", "", b"");
    (&waiting).write_all(&request).unwrap();

    second.respawn();
    waiting.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    assert!(waiting.peek(&mut [0]).unwrap() > 0);
    assert_eq!(retry(first, &["get", "k"]), "k\nv\n");
}

#[test]
fn member_is_silent_until_the_quorum_is_back() {
    assert_silent_until_the_quorum_is_back(&own::etcd());
}

#[test]
fn etcd_is_silent_until_the_quorum_is_back() {
    assert_silent_until_the_quorum_is_back(&need!(interop::etcd(Version::V37)));
}

/// The request waits in the kernel's queue, and its client may have written a newer value since.
#[test]
fn put_that_was_abandoned_at_a_silent_member_never_applies() {
    let mut cluster = restarted_alone(&own::etcd());
    let put = http::request(
        "POST",
        "/v3/kv/put",
        "",
        br#"{"key":"aw==","value":"b2xk"}"#,
    );
    for _ in 0..8 {
        let mut abandoned = TcpStream::connect(cluster.servers[0].endpoint()).unwrap();
        abandoned.write_all(&put).unwrap();
    }
    cluster.servers[1].respawn();
    retry(&cluster.servers[0], &["put", "later", "v"]);
    assert_eq!(retry(&cluster.servers[0], &["get", "k"]), "k\nv\n");
}

#[test]
fn marker_of_an_earlier_release_stops_neither_a_start_nor_a_restore() {
    let mut server = Server::fresh(own::etcd());
    retry(&server, &["put", "k", "v"]);
    retry(&server, &["snapshot", "save", "s.db"]);
    server.stop();
    let member = server.data_dir().join("member");
    std::fs::write(member.join("unpublished"), "").unwrap();
    server.restart().unwrap();
    assert_eq!(retry(&server, &["get", "k"]), "k\nv\n");

    server.stop();
    for part in ["snap", "wal"] {
        std::fs::remove_dir_all(member.join(part)).unwrap();
    }
    let snapshot = server.home().join("s.db").display().to_string();
    let dir = format!("--data-dir={}", server.data_dir().display());
    Etcdctl::offline(own::etcdutl()).ok(&["snapshot", "restore", &snapshot, &dir]);
}

#[test]
fn serve_without_leader_is_accepted_only_as_false() {
    let builder = || Server::builder(own::etcd());
    builder()
        .arg("--serve-without-leader=false")
        .start()
        .unwrap();
    for builder in [
        builder().arg("--serve-without-leader"),
        builder().env("ETCD_SERVE_WITHOUT_LEADER", "true"),
    ] {
        let error = builder.start().unwrap_err();
        let testkit::server::StartError::Exited { log, .. } = error else {
            panic!("{error}");
        };
        assert!(log.contains("outdated data and permissions"), "{log}");
    }
}
