//! Certificate common names as user names, compared with etcd.

use testkit::certs::CertPair;
use testkit::interop::{self, Version};
use testkit::{Etcdctl, Server, need, own};

use super::Pki;

/// Runs commands as different users. Returns each result, with the endpoints masked.
fn run_commands(pki: &Pki, server: &Server, etcdctl: &Etcdctl) -> Vec<String> {
    let root = pki.issue("root");
    let alice = pki.issue("alice");
    let nameless = pki.issuer.issue(pki.path(), "nobody", "");
    let unknown = pki.issue("unknown");
    let mut transcript = Vec::new();
    let mut run = |caller: &CertPair, command: &str| {
        let mut args = pki.flags(Some(caller));
        args.extend(command.split(' ').map(str::to_owned));
        let output = etcdctl.run(args);
        let last = output.err().lines().last().unwrap_or_default().to_owned();
        transcript.push(format!("{command}: {} {}{last}", output.code, output.out()));
    };
    for command in [
        "user add root:rp",
        "user grant-role root root",
        "user add alice --no-password",
        "role add some",
        "role grant-permission some readwrite a",
        "user grant-role alice some",
        "auth enable",
    ] {
        run(&root, command);
    }
    for command in [
        "put a 1",
        "get a",
        "put b 1",
        "get b",
        "txn",
        "role list",
        "role get some",
        "user get alice",
        "user get root",
        "auth status",
        "member list -w simple --hex",
        "lease list",
        "compaction 1",
        "alarm list",
        "endpoint hashkv",
        "--user=root:rp put b 2",
        "--user=root:wrong put b 3",
        "watch b --prev-kv --rev=1 --progress-notify",
    ] {
        run(&alice, command);
    }
    for caller in [&nameless, &unknown] {
        for command in ["put a 2", "get a", "lease list", "user list"] {
            run(caller, command);
        }
    }
    run(&root, "user list");
    run(&root, "put c 1");
    run(&root, "user revoke-role alice some");
    run(&alice, "get a");
    run(&root, "auth disable");
    run(&alice, "put b 4");
    assert!(server.pid().is_some());
    transcript
        .iter()
        .map(|line| {
            line.replace(&server.endpoint(), "SERVER")
                .replace(&server.peer_endpoint(), "PEER")
        })
        .collect()
}

#[test]
fn common_names_are_users_as_in_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let pki = Pki::new();
    let mut transcript = Vec::new();
    for binary in [own::etcd(), real] {
        let server = pki.strict(&binary).start().unwrap();
        transcript.push(run_commands(&pki, &server, &server.etcdctl(&etcdctl)));
    }
    let [ours, theirs] = transcript.try_into().unwrap();
    assert_eq!(ours, theirs);
    assert!(ours.iter().any(|line| line.contains("permission denied")));
    assert!(ours.iter().any(|line| line.starts_with("get a: 0 a\n1")));
}

/// With only `--trusted-ca-file`, a certificate is required but does not identify a user.
#[test]
fn common_name_is_ignored_without_client_cert_auth() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let pki = Pki::new();
    let root = pki.issue("root");
    for binary in [Ok(own::etcd()), interop::etcd(Version::V37)] {
        let binary = need!(binary);
        let server = pki
            .open(&binary)
            .arg(format!("--trusted-ca-file={}", pki.ca))
            .start()
            .unwrap();
        let etcdctl = server.etcdctl(&etcdctl);
        let run = |command: &str| {
            let mut args = pki.flags(Some(&root));
            args.extend(command.split(' ').map(str::to_owned));
            etcdctl.run(args)
        };
        for command in [
            "user add root:rp",
            "user grant-role root root",
            "auth enable",
        ] {
            run(command).ok();
        }
        let rejected = run("put a 1");
        assert!(
            rejected.err().contains("user name is empty"),
            "{}",
            rejected.err()
        );
        run("--user=root:rp put a 1").ok();
    }
}
