//! Go's clientv3 with the access pattern of Kubernetes' storage layer. `interop/k8sish` must print
//! the same output for Stele and etcd.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use testkit::interop::{self, Version};
use testkit::third_party::Fixture;
use testkit::{Cluster, Server, guard, need, own};

/// Prefix of the output lines with which `k8sish` requests a cluster action.
const ACTION_PREFIX: &str = "please: ";

/// Runs `k8sish` to completion and returns its output. Calls `perform` for each requested action.
fn run(binary: &Path, endpoints: &[String], mut perform: impl FnMut(&str)) -> Vec<String> {
    let mut child = Command::new(binary)
        .arg(endpoints.join(","))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .unwrap();
    guard::watch(&child);
    let mut stdin = child.stdin.take().unwrap();
    let mut printed = Vec::new();
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        if let Some(action) = line.strip_prefix(ACTION_PREFIX) {
            perform(action);
            writeln!(stdin, "done").unwrap();
        }
        printed.push(line);
    }
    let status = child.wait().unwrap();
    guard::release(child.id());
    assert!(status.success(), "{status} after\n{}", printed.join("\n"));
    assert_eq!(printed.last().map(String::as_str), Some("ok"));
    printed
}

/// Compares line by line, because the first difference is the most informative.
fn assert_same(ours: &[String], theirs: &[String]) {
    for (at, (our, their)) in ours.iter().zip(theirs).enumerate() {
        assert_eq!(our, their, "line {at}; left: Stele, right: etcd");
    }
    assert_eq!(ours.len(), theirs.len());
}

#[test]
fn an_api_server_sees_no_difference() {
    let binary = need!(interop::build_go_binary("k8sish"));
    let real = need!(interop::etcd(Version::V37));
    let run_against = |etcd: &Path| {
        let server = Server::fresh(etcd);
        run(&binary, &[server.endpoint()], |action| panic!("{action}"))
    };
    let (ours, theirs) = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| run_against(&real));
        (run_against(&own::etcd()), theirs.join().unwrap())
    });
    assert_same(&ours, &theirs);
}

#[test]
fn an_api_server_sees_no_difference_through_a_proxy() {
    let binary = need!(interop::build_go_binary("k8sish"));
    let real = need!(interop::etcd(Version::V37));
    let run_against =
        |setting: &Fixture| run(&binary, &[setting.endpoint()], |action| panic!("{action}"));
    let (ours, theirs) = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| run_against(&Fixture::plaintext(Server::builder(&real))));
        let ours = run_against(&Fixture::proxied(Server::builder(own::etcd())));
        (ours, theirs.join().unwrap())
    });
    assert_same(&ours, &theirs);
}

/// Runs `k8sish` against three members, and kills and restarts them as it requests.
fn run_with_cluster(binary: &Path, members: &[&Path; 3]) -> Vec<String> {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut cluster = Cluster::start(members, &[]);
    let endpoints: Vec<String> = cluster.servers.iter().map(Server::endpoint).collect();
    let mut killed = None;
    run(binary, &endpoints, |action| match (action, killed.take()) {
        ("start it", Some(member)) => {
            let server: &mut Server = &mut cluster.servers[member];
            server.restart().unwrap();
        }
        ("kill the leader" | "kill a follower", None) => {
            let leader = runtime.block_on(cluster.leader());
            let member = if action == "kill the leader" {
                leader
            } else {
                (leader + 1) % cluster.servers.len()
            };
            cluster.servers[member].kill();
            killed = Some(member);
        }
        _ => panic!("{action}, {killed:?}"),
    })
}

#[test]
fn api_server_keeps_working_while_members_are_killed() {
    let binary = need!(interop::build_go_binary("k8sish"));
    let real = need!(interop::etcd(Version::V37));
    let own = own::etcd();
    let (ours, theirs) = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| run_with_cluster(&binary, &[&real; 3]));
        let ours = run_with_cluster(&binary, &[own.as_path(); 3]);
        (ours, theirs.join().unwrap())
    });
    assert_same(&ours, &theirs);
    assert_same(&run_with_cluster(&binary, &[&own, &real, &own]), &theirs);
}
