//! `etcd --check-config` agrees with a start, and changes nothing.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rcgen::{ExtendedKeyUsagePurpose, date_time_ymd};
use serde_json::Value;
use testkit::certs::Ca;
use testkit::etcdctl::{Output, finish};
use testkit::ports::Port;
use testkit::{Server, Skip, own};

/// The directory and the ports of a member.
struct Site {
    dir: tempfile::TempDir,
    client: Port,
    peer: Port,
}

impl Site {
    fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            client: Port::reserve(),
            peer: Port::reserve(),
        }
    }

    /// Runs `etcd` to its end. In `flags`, `CLIENT` and `PEER` stand for the addresses.
    fn run(&self, flags: &str) -> Output {
        let [client, peer] =
            [&self.client, &self.peer].map(|port| format!("127.0.0.1:{}", port.number()));
        let line = format!(
            "--data-dir=data --listen-client-urls=http://CLIENT --advertise-client-urls=http://CLIENT \
             --listen-peer-urls=http://PEER --initial-advertise-peer-urls=http://PEER --name=m1 {flags}"
        );
        let line = line.replace("CLIENT", &client).replace("PEER", &peer);
        etcd(self.dir.path(), line.split_whitespace())
    }
}

fn etcd<'a>(dir: &Path, args: impl IntoIterator<Item = &'a str>) -> Output {
    let mut command = Command::new(own::etcd());
    command.args(args).current_dir(dir).env_clear();
    command.envs(own::coverage_variable());
    command.env("STELE_RELEASE_FILE", "act-as-release");
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    finish(command, b"")
}

/// Returns everything below `dir`, with the content of each file.
fn tree(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(tree(&path));
        }
        found.insert(path.clone(), fs::read(path).unwrap_or_default());
    }
    found
}

/// Returns the `error` field of the last log line.
fn last_error(output: &Output) -> String {
    let log = output.err();
    let line: Value = serde_json::from_str(log.lines().last().unwrap()).expect(&log);
    line["error"].as_str().expect(&log).to_owned()
}

#[test]
fn the_check_fails_with_the_error_of_a_start() {
    let tls = "--listen-client-urls=https://CLIENT --cert-file=a.crt";
    for flags in [
        "--heartbeat-interval=900",
        "--auto-compaction-retention=abc",
        "--act-as-release=2.3",
        "--config-file=missing",
        "--log-outputs=missing/log",
        "--audit-log=.",
        "--ready-file=.",
        "--listen-client-urls=https://CLIENT",
        &format!("{tls} --key-file=b.key"),
        &format!("{tls} --key-file=a.key --trusted-ca-file=missing"),
        "--listen-peer-urls=https://PEER --peer-cert-file=garbage --peer-key-file=a.key",
        "--listen-metrics-urls=http://PEER",
        "--listen-client-urls=unix://missing/socket:0",
        "--auto-tls --self-signed-cert-validity=0",
        "--auth-token=jwt,pub-key=garbage,priv-key=garbage,sign-method=RS256",
        "--initial-auth-file=garbage",
        "--prefix-limits-file=garbage",
        "--backup-url=ftp://store",
        "--backup-url=/backups",
        "--backup-url=/backups --backup-encryption-recipient=./garbage",
        "--initial-cluster=other=http://PEER",
        "--initial-cluster=other=http://PEER --initial-cluster-state=existing",
    ] {
        let site = Site::new();
        let dir = site.dir.path();
        let ca = Ca::new("ca");
        ca.issue(dir, "a", "a");
        ca.issue(dir, "b", "b");
        fs::write(dir.join("garbage"), "[not valid").unwrap();
        let before = tree(dir);
        let check = site.run(&format!("--check-config {flags}"));
        assert_eq!((check.code, &*check.out()), (1, ""), "{flags}");
        assert!(tree(dir) == before, "{flags}");
        assert_eq!(last_error(&check), last_error(&site.run(flags)), "{flags}");
    }
}

#[test]
fn the_check_fails_on_files_with_which_no_handshake_succeeds() {
    let site = Site::new();
    let dir = site.dir.path();
    let ca = Ca::new("ca");
    ca.issue(dir, "good", "a");
    ca.issue_with(dir, "old", "a", |it| {
        it.not_after = date_time_ymd(2020, 1, 1);
    });
    ca.issue_with(dir, "client", "a", |it| {
        it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    });
    fs::write(dir.join("junk"), "junk").unwrap();
    let clients = "--listen-client-urls=https://CLIENT --advertise-client-urls=https://CLIENT";
    for (urls, flag) in [
        (clients, "--"),
        ("--listen-peer-urls=https://PEER", "--peer-"),
    ] {
        let check = |pair: &str, more: &str| {
            let files = format!("{flag}cert-file={pair}.crt {flag}key-file={pair}.key");
            site.run(&format!("--check-config {urls} {files} {more}"))
        };
        check("good", "").ok();
        let mut cases = vec![
            (check("old", ""), "expired"),
            (check("client", ""), "serverAuth"),
            (check("good", &format!("{flag}trusted-ca-file=junk")), "PEM"),
        ];
        if urls == clients {
            let other = "--advertise-client-urls=https://other.test:1";
            cases.push((check("good", other), "other.test"));
        }
        for (output, cause) in cases {
            assert_eq!(output.code, 1, "{flag} {cause}");
            assert!(last_error(&output).contains(cause), "{}", output.err());
        }
    }
}

#[test]
fn the_check_fails_on_a_privileged_port() {
    // A new network namespace has the default limit, and an unmapped user has no privilege there.
    let unprivileged = |program: &Path, args: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--user", "--net"]).arg(program).args(args);
        command.stdin(Stdio::null()).output()
    };
    let is_possible =
        unprivileged(&own::etcd(), &["--version"]).is_ok_and(|it| it.status.success());
    if !is_possible {
        return testkit::skip::report(&Skip::new("needs a user namespace"));
    }
    let args = ["--check-config", "--listen-peer-urls=http://0.0.0.0:443"];
    let log = String::from_utf8(unprivileged(&own::etcd(), &args).unwrap().stderr).unwrap();
    assert!(log.contains("443: bind: permission denied"), "{log}");
}

#[test]
fn the_check_without_settings_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let check = etcd(dir.path(), ["--check-config"]);
    assert!(check.ok().contains("only the defaults were checked"));
}

#[test]
fn the_check_of_a_new_member_creates_no_file() {
    let site = Site::new();
    let check = site.run(
        "--check-config --auto-tls --peer-auto-tls --listen-client-urls=https://CLIENT \
         --listen-peer-urls=https://PEER --listen-metrics-urls=unix://socket:0 --wal-dir=wal/dir \
         --log-outputs=log --audit-log=audit/log --ready-file=ready --act-as-release=auto",
    );
    assert!(check.ok().contains("Not checked: the member's data"));
    assert!(tree(site.dir.path()).is_empty());
}

#[test]
fn the_check_runs_beside_its_member_and_finds_a_broken_revocation_list() {
    let files = tempfile::tempdir().unwrap();
    let ca = Ca::new("ca");
    let list = ca.revoke(files.path(), "crl", &[]);
    let mut flags = ca.issue(files.path(), "a", "a").server_flags("").to_vec();
    flags.push(format!(
        "--trusted-ca-file={}",
        ca.write(files.path(), "ca")
    ));
    flags.push(format!("--client-crl-file={list}"));
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let builder = Server::builder(own::etcd()).secure_clients().args(&flags);
    let mut server = builder.start().unwrap();
    let addresses = [
        format!("--data-dir={}", server.data_dir().display()),
        format!("--listen-client-urls=https://{}", server.endpoint()),
        format!("--advertise-client-urls=https://{}", server.endpoint()),
        format!("--listen-peer-urls=http://{}", server.peer_endpoint()),
        "--check-config".to_owned(),
    ];
    let args = || addresses.iter().map(String::as_str).chain(flags.clone());
    etcd(files.path(), args()).ok();

    fs::write(&list, "cut off").unwrap();
    let check = etcd(files.path(), args());
    assert_eq!(check.code, 1);
    assert!(check.err().contains("the revocation list cannot be used"));
    assert_eq!(server.exited(), None);
}
