//! The smallest and the largest values of numeric flags and request fields. The server under test
//! checks for integer overflow, so any overflow stops it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use testkit::proxy::{Kind, Proxy};
use testkit::{Cluster, Etcdctl, Server, own, wait};

const LONGEST: &str = "2562047h47m16.854775807s";
const U64_MAX: &str = "18446744073709551615";
const I64_MAX: &str = "9223372036854775807";
const I64_MIN: &str = "-9223372036854775808";

/// Duration flags that accept any value.
const DURATIONS: &[&str] = &[
    "auto-compact-on-nospace",
    "backend-batch-interval",
    "backup-retention",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "discovery-dial-timeout",
    "discovery-keepalive-time",
    "discovery-keepalive-timeout",
    "discovery-request-timeout",
    "downgrade-check-time",
    "grpc-keepalive-interval",
    "grpc-keepalive-min-time",
    "raft-read-timeout",
    "raft-write-timeout",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];
/// Duration flags that must be positive.
const PERIODS: &[&str] = &[
    "auto-compaction-retention",
    "auto-defrag-interval",
    "compact-hash-check-time",
];
const BACKUP_PERIODS: &[&str] = &["backup-full-interval", "backup-interval"];
const UNSIGNED: &[&str] = &[
    "bootstrap-defrag-threshold-megabytes",
    "max-cores",
    "max-snapshots",
    "max-wals",
    "memory-budget-bytes",
    "snapshot-catchup-entries",
    "snapshot-count",
];
/// Unsigned flags with whose small values the requests below would be rejected.
const LIMITS: &[&str] = &["auth-token-ttl", "max-request-bytes", "max-txn-ops"];
const SIGNED: &[&str] = &[
    "backend-batch-limit",
    "compaction-batch-limit",
    "max-learners",
];

/// Gives each group of flags its value.
fn flags(groups: &[(&[&str], &str)]) -> Vec<String> {
    let mut flags = Vec::new();
    for (names, value) in groups {
        flags.extend(names.iter().map(|name| format!("--{name}={value}")));
    }
    flags
}

fn strs(words: &[String]) -> Vec<&str> {
    words.iter().map(String::as_str).collect()
}

/// Repeats a command until it has taken effect. With tiny timers on a loaded machine, the server can
/// time out a request, and apply it nevertheless.
fn ok(ctl: &Etcdctl, command: &str) -> String {
    let mut words = vec!["--command-timeout=60s", "--dial-timeout=60s"];
    words.extend(command.split(' '));
    let attempt = || {
        let output = ctl.run(words.iter().copied());
        (output.code == 0 || output.err().contains("already exists")).then(|| output.out())
    };
    wait::until(wait::TIMEOUT, attempt).unwrap_or_else(|| ctl.ok(&words))
}

/// Uses every part of a member that a flag tunes, and restarts it.
fn exercise(groups: &[(&[&str], &str)]) {
    let backups = tempfile::tempdir().unwrap();
    let mut server = Server::builder(own::etcd())
        .args(&["--auto-defrag", "--feature-gates=CompactHashCheck=true"])
        .args(&["--bcrypt-cost=4", "--log-level=error"])
        .arg(format!("--backup-url=file://{}", backups.path().display()))
        .arg(crate::backups::PLAINTEXT)
        .args(&strs(&flags(groups)))
        .start()
        .unwrap();
    let ctl = server.etcdctl(own::etcdctl());
    for command in ["put a 1", "put a 2", "lease grant 60", "defrag", "get a"] {
        ok(&ctl, command);
    }
    // Automatic compaction may have come first.
    ctl.run(["compact", "3"]);
    let watch = r#"{"create_request":{"key":"YQ==","progress_notify":true,"fragment":true}}"#;
    wait_for_status(" 200 ", || post(&server, "watch", "", watch));
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    wait_for_status(" 101 ", || send(&server, "GET /v3/watch", upgrade, ""));
    for command in [
        "user add root:pw",
        "user grant-role root root",
        "--user=root:pw auth enable",
    ] {
        ok(&ctl, command);
    }
    ok(&ctl, "--user=root:pw auth disable");
    server.stop();
    assert!(!server.log().contains("panic"), "{}", server.log());
    server.restart().unwrap();
    assert_eq!(ok(&ctl, "get a"), "a\n2\n");
}

fn wait_for_status(status: &str, request: impl Fn() -> String) {
    let found = wait::until(wait::TIMEOUT, || request().contains(status).then_some(()));
    assert!(found.is_some(), "{}", request());
}

fn post(server: &Server, route: &str, headers: &str, body: &str) -> String {
    send(server, &format!("POST /v3/{route}"), headers, body)
}

/// Returns the start of the response, or an empty string if there is none.
fn send(server: &Server, start: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(server.endpoint()).unwrap();
    stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    let length = body.len();
    let head = format!("{start} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n");
    let request = format!("{head}{headers}\r\n{body}");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = [0; 4096];
    let length = stream.read(&mut response).unwrap_or(0);
    String::from_utf8_lossy(&response[..length]).into_owned()
}

#[test]
fn server_runs_with_the_largest_flag_values() {
    exercise(&[
        (DURATIONS, LONGEST),
        (PERIODS, LONGEST),
        (BACKUP_PERIODS, LONGEST),
        (&["grpc-keepalive-timeout"], LONGEST),
        (UNSIGNED, U64_MAX),
        (LIMITS, U64_MAX),
        (SIGNED, I64_MAX),
        (&["quota-backend-bytes"], I64_MAX),
        (&["max-concurrent-streams"], "4294967294"),
        (&["election-timeout"], "50000"),
    ]);
}

#[test]
fn server_runs_with_the_smallest_positive_flag_values() {
    exercise(&[
        (DURATIONS, "1ns"),
        (PERIODS, "1ns"),
        (BACKUP_PERIODS, "200ms"),
        (UNSIGNED, "1"),
        (SIGNED, "1"),
        (&["heartbeat-interval"], "1"),
        (&["election-timeout"], "5"),
    ]);
}

#[test]
fn server_runs_with_zero_and_negative_flag_values() {
    let unbounded: &[&str] = &["quota-backend-bytes"];
    for (duration, number) in [("0", "0"), (&*format!("-{LONGEST}"), I64_MIN)] {
        exercise(&[
            (DURATIONS, duration),
            (&["grpc-keepalive-timeout"], duration),
            (&["auto-compact-on-nospace", "backup-retention"], "0"),
            (UNSIGNED, "0"),
            (SIGNED, number),
            (unbounded, number),
        ]);
    }
}

#[test]
fn cluster_runs_with_the_largest_flag_values() {
    let flags = flags(&[
        (DURATIONS, LONGEST),
        (PERIODS, LONGEST),
        (UNSIGNED, U64_MAX),
        (LIMITS, U64_MAX),
        (SIGNED, I64_MAX),
        (&["quota-backend-bytes"], I64_MAX),
        (&["auto-defrag"], "true"),
    ]);
    let cluster = Cluster::start(&[own::etcd(), own::etcd()], &strs(&flags));
    for server in &cluster.servers {
        let ctl = server.etcdctl(own::etcdctl());
        let put = || (ctl.run(["put", "a", "1"]).code == 0).then_some(());
        assert!(
            wait::until(wait::TIMEOUT, put).is_some(),
            "{}",
            server.log()
        );
    }
}

/// Requests in which `$` stands for a number.
const REQUESTS: &[(&str, &str)] = &[
    ("lease/grant", r#"{"TTL":$}"#),
    ("lease/grant", r#"{"TTL":9000000000,"ID":$}"#),
    ("lease/keepalive", r#"{"ID":$}"#),
    ("lease/timetolive", r#"{"ID":$,"keys":true}"#),
    ("kv/put", r#"{"key":"YQ==","lease":$}"#),
    ("kv/range", r#"{"key":"AA==","range_end":"AA==","limit":$}"#),
    (
        "kv/range",
        r#"{"key":"AA==","range_end":"AA==","limit":$,"sort_target":"MOD"}"#,
    ),
    ("kv/range", r#"{"key":"YQ==","revision":$}"#),
    (
        "kv/range",
        r#"{"key":"YQ==","min_mod_revision":$,"max_create_revision":$,"limit":$}"#,
    ),
    (
        "kv/txn",
        r#"{"success":[{"request_range":{"key":"YQ==","limit":$,"revision":$}}]}"#,
    ),
    (
        "kv/txn",
        r#"{"compare":[{"key":"YQ==","target":"MOD","mod_revision":$}]}"#,
    ),
    (
        "watch",
        r#"{"create_request":{"key":"YQ==","start_revision":$,"prev_kv":true}}"#,
    ),
    (
        "watch",
        r#"{"create_request":{"key":"YQ==","watch_id":$}}{"create_request":{}}"#,
    ),
    ("maintenance/hashkv", r#"{"revision":$}"#),
    ("kv/compaction", r#"{"revision":$}"#),
    ("lease/revoke", r#"{"ID":$}"#),
];

#[test]
fn requests_with_extreme_numbers_get_responses() {
    let server = Server::fresh(own::etcd());
    let ctl = server.etcdctl(own::etcdctl());
    ok(&ctl, "put b 1");
    let timeout = format!("Grpc-Timeout: {I64_MAX}S\r\n");
    for number in [I64_MAX, I64_MIN, "-1", "9223372036854775806"] {
        for (route, body) in REQUESTS {
            let body = body.replace('$', number);
            let response = post(&server, route, &timeout, &body);
            assert!(
                response.starts_with("HTTP/1.1 "),
                "{body}: {}",
                server.log()
            );
        }
    }
    ok(&ctl, "put b 2");
}

#[test]
fn proxies_and_etcdctl_run_with_extreme_flag_values() {
    let server = Server::fresh(own::etcd());
    let endpoints = [server.endpoint()];
    for duration in [LONGEST, "1ns"] {
        let grpc = flags(&[
            (
                &["endpoints-auto-sync-interval", "dial-keepalive-timeout"],
                LONGEST,
            ),
            (&["grpc-keepalive-timeout"], LONGEST),
            (
                &["dial-keepalive-time", "grpc-keepalive-min-time"],
                duration,
            ),
            (&["grpc-keepalive-interval"], duration),
            (&["max-send-bytes", "max-recv-bytes"], I64_MAX),
            (&["resolver-prefix"], "proxies"),
            (&["resolver-ttl"], "9000000000"),
        ]);
        let gateway = flags(&[(&["retry-delay"], duration)]);
        let client = flags(&[
            (
                &["dial-timeout", "command-timeout", "keepalive-timeout"],
                LONGEST,
            ),
            (&["keepalive-time"], duration),
            (&["max-request-bytes", "max-recv-bytes"], I64_MAX),
        ]);
        for (kind, args) in [(Kind::Grpc, grpc), (Kind::Gateway, gateway)] {
            let proxy = Proxy::start(&own::etcd(), kind, &endpoints, &strs(&args));
            let ctl = Etcdctl::new(own::etcdctl(), proxy.endpoint());
            let run = |command: &str| ctl.run(strs(&client).into_iter().chain(command.split(' ')));
            for number in [I64_MAX, I64_MIN] {
                for command in ["get --prefix a --limit=#", "get a --rev=#", "compact -- #"] {
                    let output = run(&command.replace('#', number));
                    assert!(!output.err().contains("panic"), "{}", output.err());
                }
            }
            run("lock --ttl=9000000000 name true").ok();
            run("put a 1").ok();
        }
    }
}
