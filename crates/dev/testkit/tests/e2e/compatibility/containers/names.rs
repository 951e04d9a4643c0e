//! The names of peers: reverse records, absolute names, silent DNS and Unix sockets.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use testkit::certs::{Ca, dns};
use testkit::mocks::dns::{DnsServer, Zone};
use testkit::ports::Port;
use testkit::{Server, Version, interop, need, own, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::strs;

/// Returns the flags for mutual peer TLS with a certificate for `names`.
fn peer_tls(dir: &Path, names: &[&str]) -> Vec<String> {
    let ca = Ca::new("ca");
    let pair = ca.issue_with(dir, "peer", "peer", |params| {
        params.subject_alt_names = names.iter().map(|name| dns(name)).collect();
    });
    let mut flags = pair.server_flags("peer-").to_vec();
    flags.push(format!("--peer-trusted-ca-file={}", ca.write(dir, "ca")));
    flags
}

const PEER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 77);

/// Gives the peer two names. The certificate matches only the second, and only with a wildcard for
/// two labels.
fn assert_accepts_any_name(add_name: fn(Zone, Ipv4Addr, &str) -> Zone) {
    let zone = add_name(Zone::default(), PEER, "client.other.test");
    assert_accepts_peer(&add_name(zone, PEER, "pod.etcd.ns.test"), "*.ns.test");
}

/// Asserts that the peer port accepts a certificate for `name` from [`PEER`] only.
fn assert_accepts_peer(zone: &Zone, name: &str) {
    let names = need_kernel!(DnsServer::for_child_processes(zone));
    let dir = tempfile::tempdir().unwrap();
    let server = Server::builder(own::etcd())
        .secure_peers()
        .wrapper(&strs(&names.wrapper()))
        .args(&strs(&peer_tls(dir.path(), &[name])))
        .start()
        .unwrap();
    let file = |name: &str| dir.path().join(name).display().to_string();
    let files = tls::TlsFiles {
        cert: file("peer.crt"),
        key: file("peer.key"),
        insecure_skip_verify: true,
        ..tls::TlsFiles::default()
    };
    let protocol = tls::Protocol::default();
    let options = tls::ClientOptions::default();
    let client = tls::ClientTls::new(&files, &protocol, options).unwrap();
    let get_version = async |from: Ipv4Addr| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind((from, 0).into()).unwrap();
        let stream = socket.connect(server.peer_endpoint().parse().unwrap());
        let mut stream = client.connect(stream.await.ok()?, "m.ns.test").await.ok()?;
        let request = b"GET /version HTTP/1.1\r\nHost: m\r\n\r\n";
        stream.write_all(request).await.ok()?;
        stream.read_u8().await.ok()
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build().unwrap().block_on(async {
        let start = Instant::now();
        while get_version(PEER).await != Some(b'H') {
            assert!(start.elapsed() < wait::TIMEOUT, "{}", server.log());
        }
        assert_eq!(get_version(Ipv4Addr::new(127, 0, 0, 78)).await, None);
    });
}

#[test]
fn peer_certificate_may_match_any_reverse_record() {
    assert_accepts_any_name(Zone::pointer);
}

#[test]
fn peer_certificate_may_match_any_name_in_the_hosts_file() {
    assert_accepts_any_name(|zone, address, name| zone.host_in_file(name, address));
}

#[test]
fn peer_certificate_may_match_a_forward_lookup_if_the_reverse_lookup_is_silent() {
    let zone = Zone::default().silent("77.0.0.127.in-addr.arpa");
    assert_accepts_peer(&zone.host("pod.ns.test", PEER), "pod.ns.test");
}

#[test]
fn peer_certificate_may_match_an_absolute_name_in_dns_or_the_hosts_file() {
    for add_name in [Zone::host, Zone::host_in_file] {
        let zone = add_name(Zone::default(), "pod.ns.test", PEER);
        assert_accepts_peer(&zone, "pod.ns.test.");
    }
}

/// The URLs and the SAN have a final dot, and the entry in the hosts file has none.
#[test]
fn members_with_absolute_names_are_replaced_as_the_check_promises() {
    const HOST: &str = "m.corp.test.";
    let real = need!(interop::etcd(Version::V37));
    let zone = Zone::default().host_in_file("m.corp.test", Ipv4Addr::LOCALHOST);
    let names = need_kernel!(DnsServer::for_child_processes(&zone));
    let dir = tempfile::tempdir().unwrap();
    let wrapper = names.wrapper();
    let peer_flags = peer_tls(dir.path(), &[HOST]);
    let file = |name: &str| dir.path().join(name).display().to_string();
    let url = |port: &Port| format!("https://{HOST}:{}", port.number());
    let members = ["a", "b"].map(|name| (name, Port::reserve(), Port::reserve()));
    let cluster = members
        .each_ref()
        .map(|(name, _, peer)| format!("{name}={}", url(peer)));
    let endpoints = members.each_ref().map(|(_, client, _)| url(client));
    let mut servers = members.map(|(name, client, peer)| {
        Server::builder(&real)
            .secure_clients()
            .secure_peers()
            .wrapper(&strs(&wrapper))
            .args(&strs(&peer_flags))
            .arg(format!("--cert-file={}", file("peer.crt")))
            .arg(format!("--key-file={}", file("peer.key")))
            .arg(format!("--name={name}"))
            .arg(format!("--advertise-client-urls={}", url(&client)))
            .arg(format!("--initial-advertise-peer-urls={}", url(&peer)))
            .arg(format!("--initial-cluster={}", cluster.join(",")))
            .spawn_at(client, peer)
    });
    let succeeds = |endpoint: &str, args: &[&str]| {
        let mut command = Command::new(&wrapper[0]);
        command.args(&wrapper[1..]).arg(own::etcdctl()).args(args);
        command.args(["--endpoints", endpoint, "--cacert", &file("ca")]);
        let mut last = None;
        let mut run = || last.insert(command.output().unwrap()).status.success();
        let done = wait::until(wait::TIMEOUT, || run().then_some(()));
        assert!(done.is_some(), "{args:?}: {last:?}");
    };
    succeeds(&endpoints[0], &["check", "migration"]);
    for (server, endpoint) in servers.iter_mut().zip(&endpoints) {
        server.respawn_as(own::etcd());
        succeeds(endpoint, &["put", "k", "v"]);
    }
}

#[test]
fn silent_dns_gets_one_lookup_per_name() {
    let names = need_kernel!(DnsServer::for_child_processes(
        &Zone::default().silent("gone.test")
    ));
    let mut server = Server::builder(own::etcd())
        .wrapper(&strs(&names.wrapper()))
        .env("RES_OPTIONS", "timeout:30 attempts:5")
        .args(&["--heartbeat-interval=20", "--election-timeout=100"])
        .start()
        .unwrap();
    let ctl = server.etcdctl(own::etcdctl());
    let peer = "--peer-urls=http://gone.test:2380";
    ctl.ok(&[
        "--command-timeout=60s",
        "member",
        "add",
        "gone",
        "--learner",
        peer,
    ]);
    let tasks = format!("/proc/{}/task", server.pid().unwrap());
    let lookups = || {
        let threads = std::fs::read_dir(&tasks).unwrap().flatten();
        let names = threads.flat_map(|task| std::fs::read_to_string(task.path().join("comm")));
        names.filter(|name| name.trim() == "lookup").count()
    };
    assert!(wait::until(wait::TIMEOUT, || (lookups() > 0).then_some(())).is_some());
    // Several dials time out meanwhile.
    std::thread::sleep(Duration::from_secs(4));
    assert_eq!(lookups(), 1);
    // The lookup lasts longer than `stop` waits.
    server.stop();
}

#[test]
fn unixs_peers_verify_the_host_without_the_port() {
    let dir = tempfile::tempdir().unwrap();
    let tls = peer_tls(dir.path(), &["localhost"]);
    // The sockets' paths are relative, so the members need one working directory.
    let cd = [
        "sh",
        "-c",
        "cd \"$0\" && exec \"$@\"",
        dir.path().to_str().unwrap(),
    ];
    let cluster = "--initial-cluster=m1=unixs://localhost:1,m2=unixs://localhost:2";
    let mut servers = [1, 2].map(|number| {
        let url = format!("unixs://localhost:{number}");
        Server::builder(own::etcd())
            .wrapper(&cd)
            .args(&strs(&tls))
            .args(&[cluster, "--peer-skip-client-san-verification"])
            .arg(format!("--name=m{number}"))
            .arg(format!("--listen-peer-urls={url}"))
            .arg(format!("--initial-advertise-peer-urls={url}"))
            .spawn()
    });
    for server in &mut servers {
        server.wait_ready().unwrap();
    }
}
