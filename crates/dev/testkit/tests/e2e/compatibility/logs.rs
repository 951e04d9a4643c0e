//! Log lines that operators rely on. Stele writes the same messages and fields as etcd 3.7.3 in the
//! same situations.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Map, Value};
use testkit::interop::{self, Version};
use testkit::{Server, need, own};

type Line = Map<String, Value>;

/// Parses the JSON lines of a log. Other lines do not come from the server's logger.
fn lines(log: &str) -> Vec<Line> {
    log.lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect()
}

fn message(line: &Line) -> &str {
    line["msg"].as_str().unwrap_or_default()
}

/// Returns a line's level, logger, message and field names, with the field names in order.
fn shape(line: &Line) -> String {
    let fields: Vec<&str> = line
        .keys()
        .map(String::as_str)
        .filter(|key| !["level", "ts", "caller", "msg", "logger", "stacktrace"].contains(key))
        .filter(|key| !["stele-version", "stele-commit"].contains(key))
        .collect();
    let logger = line.get("logger").and_then(Value::as_str);
    let level = line["level"].as_str().unwrap_or_default();
    // Mask the IDs and terms that Raft embeds in its messages.
    let words = message(line).split(' ').map(|word| {
        let digits = word.chars().any(|c| c.is_ascii_digit());
        let hex = word
            .chars()
            .all(|c| c.is_ascii_hexdigit() || "()=votrs".contains(c));
        if digits && (hex || logger == Some("raft")) {
            "*"
        } else {
            word
        }
    });
    let words: Vec<&str> = words.collect();
    format!(
        "{level} {} {:?} {fields:?}",
        logger.unwrap_or("-"),
        words.join(" ")
    )
}

/// Returns the shapes that only Stele logged and those that only etcd logged, ignoring the `known`
/// differences (docs/operating/monitoring.md).
fn differences(ours: &[Line], real: &[Line], known: &[&str]) -> (Vec<String>, Vec<String>) {
    let shapes = |lines: &[Line]| -> BTreeSet<String> {
        let wanted = lines
            .iter()
            .filter(|line| !known.iter().any(|text| message(line).contains(text)));
        wanted.map(shape).collect()
    };
    let ours = shapes(ours);
    let real = shapes(real);
    let only = |a: &BTreeSet<String>, b: &BTreeSet<String>| a.difference(b).cloned().collect();
    (only(&ours, &real), only(&real, &ours))
}

#[track_caller]
fn assert_same(ours: &[Line], real: &[Line], known: &[&str]) {
    let (only_ours, only_real) = differences(ours, real, known);
    assert!(
        only_ours.is_empty() && only_real.is_empty(),
        "only ours: {only_ours:#?}\nonly real: {only_real:#?}"
    );
}

/// Startup and shutdown messages that are known to differ.
const KNOWN_DIFFERENCES: [&str; 14] = [
    // Logged by etcd's libraries.
    "Opening db file",
    "Opening bbolt db",
    "newRaft",
    "switched to configuration voters=()",
    "became follower at term 0",
    // Each of etcd's listeners exits with an error.
    "setting up serving from embedded etcd failed.",
    "insecure grpc server due to error",
    // etcd has no memory budget.
    "sized caches and buffers",
    // Stele has no separate monitors to stop.
    "server has stopped; stopping",
    // A single voter sends no messages to itself.
    "MsgPreVoteResp",
    "MsgVoteResp",
    // Steps specific to etcd's bootstrap.
    "constructed a snapshot from WAL record",
    "Bootstrapping WAL from snapshot",
    "Constructed a new raft snapshot",
];

/// Messages that etcd logs when it checks its storage before the first commit, as on a busy
/// machine. It then retries.
const STORAGE_RETRY_MESSAGES: [&str; 2] = [
    "Failed to detect schema version",
    "failed to update storage version",
];

fn run(binary: &Path, restart: bool) -> (Vec<Line>, Vec<Line>) {
    let mut server = Server::fresh(binary);
    // The last step of a first start; readiness does not wait for it.
    server.wait_for_log("\"new-storage-version\":\"3.7.0\"");
    if restart {
        // Until then, etcd has no signal handler, and would exit without committing its versions.
        server.wait_for_log("successfully notified init daemon");
        server.stop();
        server.restart().unwrap();
    }
    // A few lines follow shortly after readiness.
    testkit::wait::until(testkit::wait::TIMEOUT, || {
        let log = server.log();
        let done = log.contains("successfully notified init daemon")
            && log.contains("serving client traffic insecurely");
        done.then_some(())
    })
    .expect("startup completes");
    std::thread::sleep(std::time::Duration::from_millis(300));
    let before = lines(&server.log()).len();
    server.stop();
    let all = lines(&server.log());
    let (start, stop) = all.split_at(before);
    (start.to_vec(), stop.to_vec())
}

#[test]
fn first_start_and_stop() {
    let real = need!(interop::etcd(Version::V37));
    let ours = run(&own::etcd(), false);
    let mut real = run(&real, false);
    real.0
        .retain(|line| !STORAGE_RETRY_MESSAGES.contains(&message(line)));
    assert_same(&ours.0, &real.0, &KNOWN_DIFFERENCES);
    assert_same(&ours.1, &real.1, &KNOWN_DIFFERENCES);
}

#[test]
fn restart() {
    let real = need!(interop::etcd(Version::V37));
    let ours = run(&own::etcd(), true);
    let real = run(&real, true);
    assert_same(&ours.0, &real.0, &KNOWN_DIFFERENCES);
}

/// The cluster version in the startup line must not depend on how soon a leader is elected.
#[test]
fn start_is_logged_before_first_election() {
    let real = need!(interop::etcd(Version::V37));
    for binary in [real, own::etcd()] {
        let log = Server::fresh(binary).wait_for_log("started as single-node");
        let (before, _) = log.split_once("started as single-node").unwrap();
        let found = lines(before).into_iter().any(|line| {
            message(&line) == "starting etcd server" && line["cluster-version"] == "to_be_decided"
        });
        assert!(found, "{log}");
    }
}

/// Flags under which every request is slow. The feature gate adds a log line to defragmentation.
const SLOW_FLAGS: [&str; 3] = [
    "--feature-gates=StopGRPCServiceOnDefrag=true",
    "--warning-apply-duration=1ns",
    "--warning-unary-request-duration=1ns",
];

fn slow_request_lines(binary: &Path, etcdctl: &Path) -> Vec<Line> {
    let mut server = Server::builder(binary).args(&SLOW_FLAGS).start().unwrap();
    let ctl = server.etcdctl(etcdctl);
    for line in [
        "put a 1",
        "put a 2 --prev-kv",
        "put we\"ird\nkey v",
        "get a",
        "get a z --limit=1 --order=DESCEND --sort-by=VALUE --keys-only",
        "get a --consistency=s",
        "del a b --prev-kv",
        "del nothing",
        "compaction 2",
        "get a --rev=1",
        "alarm list",
        "put a v --lease=77",
        "user add u:p",
        "role add r",
        "role grant-permission r readwrite a b",
        "user grant-role u r",
        "user get u",
        "endpoint status",
        "defrag",
    ] {
        ctl.run(line.split(' '));
    }
    for txn in [
        "mod(\"a\") > \"0\"\nval(\"b\") = \"1\"\n\nput b 3\nget a\n\nput x y\ndel a\n\n",
        "\nget b\nget a\n\n\n",
    ] {
        ctl.run_with_input(["txn"], txn.as_bytes());
    }
    // Lines are written asynchronously after the response, and flushed on shutdown.
    server.stop();
    let interesting = [
        "apply request took too long",
        "request stats",
        "failed to apply request",
    ];
    lines(&server.log())
        .into_iter()
        .filter(|line| interesting.contains(&message(line)))
        // Ignore the harness's readiness probe.
        .filter(|line| !line.values().any(|value| *value == "key:\"\\x00\""))
        .collect()
}

/// Formats a line without times, addresses, request IDs and Stele's extra fields.
fn normalize(line: &Line) -> String {
    let mut out = String::new();
    for (key, value) in line {
        let is_extension = ["queue", "raft", "sync", "apply", "encode"].contains(&key.as_str());
        let differs = ["ts", "caller", "took", "start time", "time spent", "remote"];
        if is_extension || differs.contains(&key.as_str()) {
            continue;
        }
        let mut text = value.to_string();
        if let Some(at) = text.find("ID:") {
            let digits = text[at + 3..]
                .chars()
                .take_while(char::is_ascii_digit)
                .count();
            text.replace_range(at + 3..at + 3 + digits, "*");
        }
        if key == "response" && text.contains("size:") {
            // Stele and etcd fill in the response header at different times, so the sizes differ.
            text = text.split("size:").next().unwrap_or_default().to_owned();
        }
        for part in [key, "=", &text, " "] {
            out.push_str(part);
        }
    }
    out
}

#[test]
fn slow_request_lines_match_etcd_and_add_breakdown() {
    let real = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let ours = slow_request_lines(&own::etcd(), &etcdctl);
    let real = slow_request_lines(&real, &etcdctl);
    let text = |lines: &[Line]| lines.iter().map(normalize).collect::<Vec<_>>();
    let ours_text = text(&ours);
    let real_text = text(&real);
    let only = |a: &[String], b: &[String]| {
        a.iter()
            .filter(|line| !b.contains(line))
            .cloned()
            .collect::<Vec<_>>()
    };
    let only_ours = only(&ours_text, &real_text);
    let only_real = only(&real_text, &ours_text);
    assert!(
        only_ours.is_empty() && only_real.is_empty(),
        "only ours: {only_ours:#?}\nonly real: {only_real:#?}"
    );
    assert_eq!(ours_text.len(), real_text.len());
    let put = ours
        .iter()
        .find(|line| message(line) == "request stats")
        .expect("a put was slow");
    for part in ["queue", "raft", "sync", "apply", "encode"] {
        assert!(
            put[part].as_str().is_some_and(|time| time.ends_with('s')),
            "{put:?}"
        );
    }
}

#[test]
fn passwords_and_tokens_are_not_logged() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let server = Server::builder(own::etcd())
        .args(&SLOW_FLAGS)
        .arg("--log-level=debug")
        .start()
        .unwrap();
    let ctl = server.etcdctl(etcdctl);
    for line in [
        "user add root:topsecret",
        "user grant-role root root",
        "auth enable",
        "--user=root:topsecret put a hiddenvalue",
        "--user=root:topsecret get a",
    ] {
        ctl.ok(&line.split(' ').collect::<Vec<_>>());
    }
    let log = server.wait_for_log("authenticate:<name:root>");
    for secret in ["topsecret", "hiddenvalue", "simple_token"] {
        assert!(!log.contains(secret), "{secret} is in the log");
    }
}

#[test]
fn console_lines_have_columns() {
    let server = Server::builder(own::etcd())
        .arg("--log-format=console")
        .start()
        .unwrap();
    let log = server.wait_for_log("serving client traffic insecurely");
    let line = log
        .lines()
        .find(|line| line.contains("\tserving client traffic insecurely"))
        .expect("the line is logged");
    let columns: Vec<&str> = line.split('\t').collect();
    assert_eq!(columns.len(), 5, "{line}");
    assert_eq!(columns[1], "info");
    assert!(
        columns[4].starts_with("{\"traffic\": \"grpc+http\""),
        "{line}"
    );
}
