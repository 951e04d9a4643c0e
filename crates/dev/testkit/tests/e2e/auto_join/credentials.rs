//! `--auto-join` is no way around the credentials that `member add` needs.

use std::path::Path;

use testkit::Server;
use testkit::certs::Ca;
use testkit::ports::Port;

use super::{Site, WAITING, etcdctl, eventually, log_line, members, retry, wipe};

const ROOT: &str = "--user=root:secret";
const REFUSED: &str = "this peer connection has no verified certificate";

fn enable_auth(server: &Server) {
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
    ] {
        eventually(command, || {
            let output = etcdctl(server).run(command.split(' ').chain([ROOT]));
            // An attempt that has timed out may have taken effect.
            (output.code == 0 || output.err().contains("already exists")).then_some(())
        });
    }
}

/// Returns the flags with which a port demands certificates. `prefix` is empty or `peer-`.
fn mutual_tls(dir: &Path, prefix: &str) -> [String; 3] {
    let ca = Ca::new("ca");
    let [cert, key] = ca.issue(dir, "member", "member").server_flags(prefix);
    let trust = format!("--{prefix}trusted-ca-file={}", ca.write(dir, "ca.crt"));
    [cert, key, trust]
}

#[test]
fn a_wiped_member_with_a_peer_certificate_returns_although_authentication_is_enabled() {
    let dir = tempfile::tempdir().unwrap();
    let [cert, key, trust] = mutual_tls(dir.path(), "peer-");
    let mut site = Site::new(3, "https");
    let mut servers = [0, 1, 2].map(|at| site.spawn(at, &[&cert, &key, &trust]));
    retry(&servers[0], &["put", "k", "v"]);
    let before = members(&servers[0]);
    enable_auth(&servers[0]);
    wipe(&mut servers[0]);
    servers[0].respawn();
    assert_eq!(retry(&servers[0], &["get", "k", ROOT]), "k\nv\n");
    let after = retry(&servers[0], &["member", "list", ROOT]);
    let kept = before.iter().map(|(_, id, _)| after.contains(id.as_str()));
    assert_eq!(kept.collect::<Vec<_>>(), [false, true, true], "{after}");
    assert_eq!(after.matches("false").count(), 3, "{after}");
}

#[test]
fn without_a_verified_certificate_only_root_can_add_a_member() {
    for (scheme, flags) in [("http", &[][..]), ("https", &["--peer-auto-tls"])] {
        let mut site = Site::new(2, scheme);
        let alone = site.list(1);
        let first = site.spawn(0, &[&[alone.as_str()], flags].concat());
        retry(&first, &["put", "k", "v"]);
        enable_auth(&first);
        let second = site.spawn(1, flags);
        log_line(&second, &[WAITING, REFUSED, "etcdctl member add"]);
        assert_eq!(retry(&first, &["member", "list", ROOT]).lines().count(), 1);
        assert!(!second.data_dir().join("member/wal").exists());

        let urls = format!("--peer-urls={}", site.urls[1]);
        etcdctl(&first).ok(&["member", "add", "m1", &urls, ROOT, "--command-timeout=60s"]);
        assert_eq!(retry(&second, &["get", "k", ROOT]), "k\nv\n");
    }
}

#[test]
fn a_client_port_that_demands_certificates_closes_the_cluster_too() {
    let dir = tempfile::tempdir().unwrap();
    let [cert, key, trust] = mutual_tls(dir.path(), "");
    let mut site = Site::new(2, "http");
    let port = Port::reserve();
    let listen = format!("--listen-client-urls=https://127.0.0.1:{}", port.number());
    let first = site.spawn(0, &[&site.list(1), &cert, &key, &trust, &listen]);
    first.wait_for_log("ready to serve client requests");
    log_line(&site.spawn(1, &[]), &[WAITING, REFUSED]);
    assert!(!first.log().contains("added a learner"));
}
