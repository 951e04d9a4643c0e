//! Members that cannot be reached.

use std::path::Path;

use testkit::diff::Normaliser;
use testkit::etcdctl::{Etcdctl, Output, finish};
use testkit::ports::Port;
use testkit::{Server, Version, interop, need, own};

/// Asked of a dead member alone, and of a dead and a living one.
const LINES: &[&str] = &[
    "endpoint health",
    "endpoint health -w json",
    "endpoint status",
    "endpoint status -w json",
    "endpoint hashkv",
    "endpoint hashkv -w json",
    "defrag",
    "snapshot save s",
    "move-leader 1",
];

/// What a client says, without its log.
fn said(client: &Path, endpoints: &str, line: &str, normal: &Normaliser) -> Output {
    let dir = tempfile::tempdir().expect("temporary files can be made");
    let mut client = Etcdctl::new(client, endpoints);
    client.dir = Some(dir.path().to_path_buf());
    // The living member has to answer in it on a busy machine, too.
    let words = ["--command-timeout=10s"].into_iter().chain(line.split(' '));
    let mut output = client.run(words);
    let text = output.err();
    let lines = text.split_inclusive('\n');
    let lines: Vec<&str> = lines.filter(|line| !line.starts_with('{')).collect();
    output.stderr = lines.concat().into_bytes();
    normal.output(output, false)
}

#[test]
fn dead_members_are_told_alike() {
    let real = need!(interop::etcdctl(Version::V37));
    let ours = own::etcdctl();
    let server = Server::fresh(own::etcd());
    let port = Port::reserve();
    let dead = format!("127.0.0.1:{}", port.number());
    let mut normal = Normaliser::new(&server);
    normal.also_endpoint(&dead);
    let both = format!("{dead},{}", server.endpoint());
    // Most of it is waiting.
    std::thread::scope(|scope| {
        for endpoints in [&dead, &both] {
            for line in LINES {
                if *line == "move-leader 1" && endpoints == &both {
                    // etcd's client stops at the dead member; see `several_endpoints`.
                    continue;
                }
                let (ours, real, normal) = (&ours, &real, &normal);
                scope.spawn(move || {
                    let wanted = scope.spawn(move || said(real, endpoints, line, normal));
                    let answer = said(ours, endpoints, line, normal);
                    let wanted = wanted.join().expect("the real client can be run");
                    assert_eq!(answer, wanted, "{line} at {endpoints}");
                    assert_ne!(answer.code, 0, "{line} at {endpoints}");
                });
            }
        }
    });
}

#[test]
fn a_lease_is_asked_for_until_the_member_is_there() {
    let real = need!(interop::etcdctl(Version::V37));
    let port = Port::reserve();
    let endpoint = format!("127.0.0.1:{}", port.number());
    let asking = [own::etcdctl(), real].map(|client| {
        let command = Etcdctl::new(client, &endpoint).command(["lease", "timetolive", "1234"]);
        std::thread::spawn(move || finish(command, &[]))
    });
    let mut server = Server::builder(own::etcd()).spawn_at(port, Port::reserve());
    server
        .wait_ready()
        .unwrap_or_else(|error| panic!("{error}"));
    for answer in asking {
        let answer = answer.join().expect("the client can be run").ok();
        assert_eq!(answer, "lease 0000000000001234 already expired\n");
    }
}

/// Texts that name no place, or none where somebody could listen.
const NOWHERE: &[&str] = &[
    ",",
    "http://",
    "unix:",
    "127.0.0.1",
    "127.0.0.1:x",
    "127.0.0.1:99999",
    "127.0.0.1:-1",
    "::1:2",
    "[::1",
    "[::1]",
    "[::1]x:1",
];

#[test]
fn endpoints_that_are_none_are_told_alike() {
    let real = need!(interop::etcdctl(Version::V37));
    let normal = Normaliser::new(&Server::fresh(own::etcd()));
    for endpoint in NOWHERE {
        // With the client's log, which has the reason.
        let said = |client: &Path| {
            let client = Etcdctl::new(client, *endpoint);
            normal.output(client.run(["--command-timeout=200ms", "get", "a"]), false)
        };
        let answer = said(&own::etcdctl());
        assert_eq!(answer, said(&real), "{endpoint}");
        assert!(answer.err().contains("latest balancer error"), "{endpoint}");
    }
}
