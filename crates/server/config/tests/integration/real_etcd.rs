//! Differential tests: the same command lines, variables and files are given to etcd and to Stele.
//! All of them make etcd exit before it serves, the valid ones through an invalid retention that is
//! only parsed later.

#![allow(clippy::disallowed_methods)] // Tests read and write files directly.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use config::{Outcome, Section};
use testkit::interop;
use testkit::need;

use crate::common::{Case, LATE_FAILURE, Observed, compare, observe, run_etcd, run_stele};

/// Compares one case per argument.
fn compare_flags(etcd: &Path, flags: &[&str]) {
    let args: Vec<[&str; 1]> = flags.iter().map(|flag| [*flag]).collect();
    let cases: Vec<Case<'_>> = args.iter().map(|args| (&args[..], &[][..])).collect();
    compare(etcd, &cases);
}

#[test]
fn syntax_errors() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    compare_flags(
        &etcd,
        &[
            "--foo",
            "---x",
            "--=x",
            "--name",
            "foo",
            "-",
            "--enable-pprof=maybe",
            "--auto-tls=",
            "--version=maybe",
            "--discovery=x",
            "--enable-v2",
            "--proxy=on",
            "--max-concurrent-streams=4294967296",
            "--max-concurrent-streams=x",
            "--snapshot-count=-1",
            "--snapshot-count=99999999999999999999",
            "--quota-backend-bytes=x",
            "--max-learners=9999999999999999999",
            "--grpc-keepalive-min-time=5",
            "--initial-cluster-state=x",
            "--v2-deprecation=x",
            "--v2-deprecation=",
            "--v2-deprecation=not-yet",
            "--discovery-fallback=x",
            "--listen-client-urls=x",
            "--listen-peer-urls=http://a",
            "--listen-peer-urls=http://a:1/",
            "--listen-peer-urls=http://a:1/x",
            "--listen-peer-urls=http://[::1",
            "--listen-peer-urls=127.0.0.1:1",
            "--listen-peer-urls=http://a b:1",
            "--listen-peer-urls=http://a%zz:1",
            "--listen-peer-urls=http://a:x",
            "--listen-peer-urls=://a:1",
            "--listen-peer-urls=http://a:1,,http://b:1",
            "--cors=",
            "--cors=*,http://a:1",
            "--feature-gates=Foo=true",
            "--feature-gates=AllAlpha",
            "--feature-gates=AllAlpha=maybe",
            "--feature-gates==true",
            "--feature-gates=AllAlpha=true=false",
            "--bcrypt-cost=-1",
            "--max-wals=08",
            "--max-wals=1__0",
            "--max-wals=0x",
        ],
    );
    compare(
        &etcd,
        &[
            (&["--", "foo"], &[]),
            (&["--auto-tls", "false"], &[]),
            (&["--heartbeat-interval", "abc"], &[]),
        ],
    );
}

#[test]
fn accepted_values() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    compare(
        &etcd,
        &[
            (&[LATE_FAILURE], &[]),
            (
                &[
                    LATE_FAILURE,
                    "--name=x",
                    "--max-wals=0x10",
                    "--snapshot-count=1_0",
                ],
                &[],
            ),
            (&[LATE_FAILURE, "--listen-client-urls="], &[]),
            (&[LATE_FAILURE, "--advertise-client-urls="], &[]),
            (
                &[
                    LATE_FAILURE,
                    "--feature-gates=AllAlpha=1,,CompactHashCheck=0",
                ],
                &[],
            ),
            (&[LATE_FAILURE, "--feature-gates="], &[]),
            (
                &[
                    LATE_FAILURE,
                    "--snapshot=maybe",
                    "--config",
                    "--force",
                    "-v",
                    "--test.outputdir=x",
                ],
                &[],
            ),
            (&[LATE_FAILURE, "--name="], &[]),
            (
                &[
                    LATE_FAILURE,
                    "--max-learners=-1",
                    "--corrupt-check-time=-1s",
                ],
                &[],
            ),
            (
                &[
                    LATE_FAILURE,
                    "--raft-read-timeout=1s",
                    "--raft-write-timeout=0s",
                ],
                &[],
            ),
            (
                &[LATE_FAILURE, "--max-snapshots=3", "--v2-deprecation=gone"],
                &[],
            ),
            (&[LATE_FAILURE, "--feature-gates=LeaseCheckpoint=true"], &[]),
            (
                &[
                    LATE_FAILURE,
                    "--listen-client-http-urls=http://127.0.0.1:1",
                    "--name=x",
                ],
                &[],
            ),
            (
                &[
                    LATE_FAILURE,
                    "--auto-compaction-mode=revision",
                    "--initial-cluster=",
                ],
                &[],
            ),
            (
                &[LATE_FAILURE, "--advertise-client-urls=unix:x,unix:///x"],
                &[],
            ),
            (
                &[
                    LATE_FAILURE,
                    "--peer-cert-allowed-cn=,a",
                    "--host-whitelist=",
                    "--auto-tls=F",
                ],
                &[],
            ),
        ],
    );
}

#[test]
fn validation() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    let client = "--advertise-client-urls=http://x:1";
    compare(
        &etcd,
        &[
            (&["--listen-client-urls=http://127.0.0.1:1"], &[]),
            (&["--listen-client-urls=http://:2379", client], &[]),
            (&["--listen-client-urls=http://example.com:1", client], &[]),
            (
                &["--listen-client-urls=http://[fe80::1%25lo]:2379", client],
                &[],
            ),
            (&["--listen-metrics-urls=http://example.com:5"], &[]),
            (&["--listen-client-http-urls=http://example.com:5"], &[]),
            (
                &["--advertise-client-urls=https://a:1,http://:1,http://b:1"],
                &[],
            ),
            (&["--initial-advertise-peer-urls=http://:1"], &[]),
            (&["--discovery-endpoints=", "--discovery-token=x"], &[]),
            (&["--discovery-endpoints="], &[]),
            (&["--discovery-token=x"], &[]),
            (&["--discovery-endpoints=a", "--discovery-srv=b"], &[]),
            (
                &["--discovery-endpoints=a", "--initial-cluster=b=http://a:1"],
                &[],
            ),
            (&["--heartbeat-interval=0"], &[]),
            (&["--election-timeout=0"], &[]),
            (&["--election-timeout=499"], &[]),
            (&["--election-timeout=50001"], &[]),
            (&["--auto-compaction-mode="], &[]),
            (&["--auto-compaction-mode=foo"], &[]),
            (
                &[
                    "--enable-distributed-tracing",
                    "--distributed-tracing-sampling-rate=-1",
                ],
                &[],
            ),
            (
                &[
                    "--enable-distributed-tracing",
                    "--distributed-tracing-sampling-rate=1000001",
                ],
                &[],
            ),
            (&["--feature-gates=LeaseCheckpointPersist=true"], &[]),
            (&["--compact-hash-check-time=-1s"], &[]),
            (&["--tls-min-version=TLS1.1"], &[]),
            (&["--tls-max-version=TLS1.1", "--name=x"], &[]),
            (
                &["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
                &[],
            ),
            (&["--tls-min-version=TLS1.3", "--cipher-suites=X"], &[]),
            (
                &[
                    "--max-snapshots=1",
                    "--election-timeout=0",
                    "--v2-deprecation=gone",
                ],
                &[],
            ),
        ],
    );
}

#[test]
fn logging_flags() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    let rotate = "--enable-log-rotation";
    let to_a = "--log-outputs=a";
    compare(
        &etcd,
        &[
            (&["--logger=foo"], &[]),
            (&["--log-level=foo"], &[]),
            (&["--log-format=foo"], &[]),
            (&["--log-outputs=default,stderr"], &[]),
            (&["--log-outputs=systemd/journal,stderr"], &[]),
            (&[rotate], &[]),
            (&[rotate, "--log-outputs=a,b"], &[]),
            (&[rotate, to_a, "--log-rotation-config-json="], &[]),
            (&[rotate, to_a, "--log-rotation-config-json={"], &[]),
            (&[rotate, to_a, "--log-rotation-config-json=[]"], &[]),
            (
                &[rotate, to_a, "--log-rotation-config-json={\"maxsize\":1.5}"],
                &[],
            ),
        ],
    );
}

#[test]
fn environment() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    compare(
        &etcd,
        &[
            (
                &[],
                &[
                    ("ETCD_NAME", "x"),
                    ("ETCD_FOO", "1"),
                    ("ETCD_VERSION", "5"),
                    ("ETCD_ELECTION_TIMEOUT", "0"),
                    ("ETCD_MAX_SNAPSHOTS", "4"),
                ],
            ),
            (&[LATE_FAILURE], &[("ETCD_DATA_DIR", ""), ("OTHER", "1")]),
            (&["--name", "y"], &[("ETCD_NAME", "x")]),
            (&["--name", "y"], &[("ETCD_NAME", "")]),
            (&[], &[("ETCD_HEARTBEAT_INTERVAL", "abc")]),
            (&[], &[("ETCD_ENABLE_PPROF", "maybe")]),
            (&[], &[("ETCD_LISTEN_CLIENT_URLS", "http://127.0.0.1:1")]),
            (&[], &[("ETCD_CONFIG_FILE", "/nonexistent")]),
            (
                &["--config-file=/nonexistent"],
                &[("ETCD_CONFIG_FILE", "/x"), ("ETCD_NAME", "x")],
            ),
            (&["--config-file="], &[("ETCD_ELECTION_TIMEOUT", "0")]),
            (
                &[],
                &[("ETCD_ELECTION_TIMEOUT", "0"), ("ETCD_SNAPSHOT", "x")],
            ),
            (&["--force"], &[("ETCD_FORCE", "1")]),
        ],
    );
}

#[test]
fn files() {
    const END: &str = "auto-compaction-retention: abc\n";
    let etcd = need!(interop::etcd(interop::Version::V37));
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c.yaml");
    let argument = format!("--config-file={}", path.display());
    let args = [argument.as_str(), "--name=ignored"];
    let case: Case<'_> = (&args, &[("ETCD_NAME", "z")]);
    let mut differences = Vec::new();
    let texts = FILES
        .iter()
        .map(|text| format!("{text}\n{END}").into_bytes());
    // Content after the end of the first document, and byte order marks.
    let documents = DOCUMENTS
        .iter()
        .map(|text| format!("{END}{text}").into_bytes());
    let marked = "\u{feff}name: ü\nauto-compaction-retention: abc\n";
    let encoded: [Vec<u8>; 4] = [
        marked.into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        b"name: \xFC\n".to_vec(),
    ];
    for text in texts.chain(documents).chain(encoded) {
        std::fs::write(&path, &text).unwrap();
        let text = String::from_utf8_lossy(&text);
        let want = run_etcd(&etcd, case, dir.path());
        let got = observe(&run_stele(&etcd, case));
        let yaml_error = |seen: &Observed| {
            let last = seen.lines.last().map(|line| line["error"].to_string());
            last.is_some_and(|error| error.contains("error converting YAML to JSON: yaml: "))
        };
        // The two YAML libraries word their errors differently.
        if want != got && !(yaml_error(&want) && yaml_error(&got)) {
            differences.push(format!("{text:?}\n  etcd {want:?}\n  ours {got:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

const DOCUMENTS: &[&str] = &[
    "name: a\n---\n# end\n",
    "name: a\n--- # more\nname: b\n",
    "name: a\n...\nname: b\n",
    "name: a\n---\nname: [\n",
    "name: a\r\n---\r\n",
    "name: ---a\n",
];

const FILES: &[&str] = &[
    "snapshot-count: 010000",
    "snapshot-count: 0o17",
    "snapshot-count: 08",
    "snapshot-count: 1_000",
    "name: 010",
    "",
    "name: x\nmax-snapshots: 3\nv2-deprecation: foo",
    "name: 5",
    "name: true",
    "name: [a]",
    "name: {}",
    "name: null",
    "name: yes",
    "NAME: 5",
    "name: a\nname: b",
    "listen-peer-urls: http://a",
    "listen-client-urls: ftp://a:1",
    "listen-client-urls: http://127.0.0.1:1",
    "listen-client-http-urls: x",
    "listen-metrics-urls: x",
    "initial-advertise-peer-urls: x",
    "advertise-client-urls: x",
    "advertise-client-urls: ''",
    "cors: x",
    "cors: ''",
    "host-whitelist: ''",
    "listen-peer-urls: []",
    "client-transport-security: 5",
    "client-transport-security: []",
    "client-transport-security: null",
    "client-transport-security: {auto-tls: 1}",
    "peer-transport-security: {allowed-cn: x}",
    "peer-transport-security: {allowed-cn: [1]}",
    "socket-options: x",
    "socket-options: {reuse-port: x}",
    "discovery-config: 5",
    "discovery-config: {client: 5}",
    "discovery-config: {client: {secure: 5}}",
    "discovery-config: {client: {auth: {username: 5}}}",
    "discovery-config: {client: {endpoints: [a, a]}}",
    "discovery-config: {token: x}",
    "cipher-suites: [1]",
    "cipher-suites: [null, x]",
    "cipher-suites: x",
    "log-outputs: [a, {}]",
    "log-outputs: [default, stderr]",
    "snapshot-count: '5'",
    "snapshot-count: -1",
    "snapshot-count: 1.5",
    "snapshot-count: 99999999999999999999",
    "max-wals: 1e3",
    "max-wals: 0x10",
    "max-concurrent-streams: 4294967296",
    "quota-backend-bytes: 9223372036854775808",
    "grpc-keepalive-min-time: 10m",
    "grpc-keepalive-min-time: 1.5",
    "max-learners: {}",
    "pre-vote: 'true'",
    "pre-vote: yes",
    "a: b: c",
    "- 1",
    "1: x",
    "\tname: x",
    "name: \"\\q\"",
    "feature-gates: Foo=true",
    "feature-gates: AllAlpha",
    "feature-gates: {}",
    "feature-gates: LeaseCheckpoint=true",
    "v2-deprecation: 5",
    "initial-cluster-state: foo",
    "auto-compaction-mode: foo",
    "log-level: foo",
    "logger: foo",
    "log-format: foo",
    "experimental-foo: 1",
    "raft-read-timeout: x\nclient-crl-file: 5\ndiscovery-fallback: 5\nconfig-file: 5\nversion: 5",
    "name: &a x\ndata-dir: *a",
    "election-timeout: 0",
    "discovery-srv: x\ndiscovery-config: {client: {endpoints: [a]}, token: t}",
];

/// Flags for which etcd's help shows a different default than the effective one.
const INEXACT_HELP: &[&str] = &[
    "backend-batch-interval",
    "max-concurrent-streams",
    "compaction-batch-limit",
    "watch-progress-notify-interval",
    "compaction-sleep-interval",
    "downgrade-check-time",
    "snapshot-catchup-entries",
    "bootstrap-defrag-threshold-megabytes",
    "enable-grpc-gateway",
    "memory-mlock",
];

/// Stele's extensions.
const EXTENSIONS: &[&str] = &[
    "legacy-gateway-prefixes",
    "act-as-release",
    "audit-log",
    "audit-log-exclude-users",
    "audit-log-maxbackup",
    "audit-log-maxsize",
    "audit-log-reads",
    "auto-defrag",
    "auto-defrag-interval",
    "auto-join",
    "auto-promote-learners",
    "backup-encryption-recipient",
    "backup-full-interval",
    "backup-interval",
    "backup-retention",
    "backup-url",
    "enable-console",
    "enable-console-edit",
    "fast-failover",
    "initial-auth-file",
    "integrity-report-only",
    "maintenance-mode",
    "max-cores",
    "memory-budget-bytes",
    "serve-without-leader",
    "ready-file",
    "thread-shortcuts",
];

#[test]
fn help_lists_the_same_flags_and_defaults() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    let output = Command::new(&etcd).arg("--help").output().unwrap();
    let mut theirs = listed(&String::from_utf8_lossy(&output.stdout));
    // etcd's help lists these, but they were removed.
    theirs.remove("discovery");
    theirs.remove("discovery-proxy");
    let Outcome::Exit(exit) = run_stele(&etcd, (&["--help"], &[])) else {
        panic!("--help must not start a server")
    };
    assert_eq!(Some(exit.code), output.status.code());
    let mut ours = listed(&exit.stdout);
    for flag in EXTENSIONS {
        assert!(ours.remove(*flag).is_some(), "{flag}");
    }
    assert_eq!(
        ours.keys().collect::<Vec<_>>(),
        theirs.keys().collect::<Vec<_>>()
    );
    for (name, default) in ours
        .iter()
        .filter(|(n, _)| !INEXACT_HELP.contains(&n.as_str()))
    {
        assert_eq!(Some(default), theirs.get(name), "{name}");
    }
    for flag in config::flags() {
        let hidden = matches!(flag.section, Section::Hidden | Section::FileOnly);
        let listed = ours.contains_key(flag.name) || EXTENSIONS.contains(&flag.name);
        assert_eq!(listed, !hidden, "{}", flag.name);
    }
}

fn listed(help: &str) -> BTreeMap<String, String> {
    let flags = help.lines().filter_map(|line| line.strip_prefix("  --"));
    flags
        .map(|flag| {
            let (name, default) = flag.split_once(' ').unwrap_or((flag, ""));
            (name.to_owned(), default.trim_matches('\'').to_owned())
        })
        .collect()
}
