//! Unreachable members.

use std::path::Path;

use testkit::diff::Normaliser;
use testkit::etcdctl::{Etcdctl, Output, finish};
use testkit::ports::Port;
use testkit::{Server, Version, interop, need, own};

/// Commands that run against a dead member only, and against a dead and a live member.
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

/// Runs a command and returns its normalized output, without log lines.
fn run_command(client: &Path, endpoints: &str, line: &str, normaliser: &Normaliser) -> Output {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut client = Etcdctl::new(client, endpoints);
    client.dir = Some(dir.path().to_path_buf());
    // The live member must respond within this timeout even on a busy machine.
    let args = ["--command-timeout=10s"].into_iter().chain(line.split(' '));
    let mut output = client.run(args);
    let text = output.err();
    let lines = text.split_inclusive('\n');
    let lines: Vec<&str> = lines.filter(|line| !line.starts_with('{')).collect();
    output.stderr = lines.concat().into_bytes();
    normaliser.output(output, false)
}

#[test]
fn dead_member_errors_match_etcd() {
    let real = need!(interop::etcdctl(Version::V37));
    let ours = own::etcdctl();
    let server = Server::fresh(own::etcd());
    let port = Port::reserve();
    let dead = format!("127.0.0.1:{}", port.number());
    let mut normaliser = Normaliser::new(&server);
    normaliser.add_endpoint(&dead);
    let both = format!("{dead},{}", server.endpoint());
    // Run concurrently, because most of the time is spent waiting.
    std::thread::scope(|scope| {
        for endpoints in [&dead, &both] {
            for line in LINES {
                if *line == "move-leader 1" && endpoints == &both {
                    // etcd's client stops at the dead member; see `several_endpoints`.
                    continue;
                }
                let ours = &ours;
                let real = &real;
                let normaliser = &normaliser;
                scope.spawn(move || {
                    let expected =
                        scope.spawn(move || run_command(real, endpoints, line, normaliser));
                    let output = run_command(ours, endpoints, line, normaliser);
                    let expected = expected.join().expect("etcd's client can be run");
                    assert_eq!(output, expected, "{line} at {endpoints}");
                    assert_ne!(output.code, 0, "{line} at {endpoints}");
                });
            }
        }
    });
}

#[test]
fn lease_timetolive_retries_until_member_is_up() {
    let real = need!(interop::etcdctl(Version::V37));
    let port = Port::reserve();
    let endpoint = format!("127.0.0.1:{}", port.number());
    let handles = [own::etcdctl(), real].map(|client| {
        let command = Etcdctl::new(client, &endpoint).command(["lease", "timetolive", "1234"]);
        std::thread::spawn(move || finish(command, &[]))
    });
    let mut server = Server::builder(own::etcd()).spawn_at(port, Port::reserve());
    server
        .wait_ready()
        .unwrap_or_else(|error| panic!("{error}"));
    for output in handles {
        let output = output.join().expect("the client can be run").ok();
        assert_eq!(output, "lease 0000000000001234 already expired\n");
    }
}

/// Endpoints that are malformed or lack a valid port.
const INVALID_ENDPOINTS: &[&str] = &[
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
fn invalid_endpoint_errors_match_etcd() {
    let real = need!(interop::etcdctl(Version::V37));
    let normaliser = Normaliser::new(&Server::fresh(own::etcd()));
    for endpoint in INVALID_ENDPOINTS {
        // Keep the client's log lines, which contain the cause.
        let run_get = |client: &Path| {
            let client = Etcdctl::new(client, *endpoint);
            normaliser.output(client.run(["--command-timeout=200ms", "get", "a"]), false)
        };
        let output = run_get(&own::etcdctl());
        assert_eq!(output, run_get(&real), "{endpoint}");
        assert!(output.err().contains("latest balancer error"), "{endpoint}");
    }
}
