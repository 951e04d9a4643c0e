//! The lines operators look for: same messages with the same fields as real etcd 3.7.3 writes in the same situation.

#![allow(clippy::disallowed_methods)]

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Map, Value};
use testkit::interop::{self, Version};
use testkit::{Server, need, own};

type Line = Map<String, Value>;

/// The lines of a log; what is not JSON is not the server's.
fn lines(log: &str) -> Vec<Line> {
    log.lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect()
}

fn message(line: &Line) -> &str {
    line["msg"].as_str().unwrap_or_default()
}

/// Level, logger, message and the names of the fields of a line, the last in their order.
fn shape(line: &Line) -> String {
    let fields: Vec<&str> = line
        .keys()
        .map(String::as_str)
        .filter(|key| !["level", "ts", "caller", "msg", "logger", "stacktrace"].contains(key))
        .collect();
    let logger = line.get("logger").and_then(Value::as_str);
    let level = line["level"].as_str().unwrap_or_default();
    // Ids and terms are parts of raft's messages.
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

/// Shapes that only one of the two has, apart from those that are known to differ (docs/operating/monitoring.md).
fn differences(ours: &[Line], real: &[Line], known: &[&str]) -> (Vec<String>, Vec<String>) {
    let shapes = |lines: &[Line]| -> BTreeSet<String> {
        let wanted = lines
            .iter()
            .filter(|line| !known.iter().any(|text| message(line).contains(text)));
        wanted.map(shape).collect()
    };
    let (ours, real) = (shapes(ours), shapes(real));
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

/// What starts and stops of the two do not have in common.
const KNOWN: [&str; 13] = [
    // The libraries below etcd talk about themselves.
    "Opening db file",
    "Opening bbolt db",
    "newRaft",
    "switched to configuration voters=()",
    "became follower at term 0",
    // Each of etcd's listeners ends with an error.
    "setting up serving from embedded etcd failed.",
    "insecure grpc server due to error",
    // There are no monitors of their own to stop.
    "server has stopped; stopping",
    // A lone voter does not write to itself.
    "MsgPreVoteResp",
    "MsgVoteResp",
    // How etcd's start is divided.
    "constructed a snapshot from WAL record",
    "Bootstrapping WAL from snapshot",
    "Constructed a new raft snapshot",
];

/// What real etcd says when it looks at its storage before the first commit, as on a busy machine; it tries again.
const TOO_EARLY: [&str; 2] = [
    "Failed to detect schema version",
    "failed to update storage version",
];

fn run(program: &Path, restart: bool) -> (Vec<Line>, Vec<Line>) {
    let mut server = Server::fresh(program);
    // The last step of a first start, which readiness does not wait for.
    server.log_with("\"new-storage-version\":\"3.7.0\"");
    if restart {
        server.stop();
        server.restart().unwrap();
    }
    // What follows readiness is written soon after it.
    testkit::wait::until(testkit::wait::PATIENCE, || {
        let log = server.log();
        let done = log.contains("successfully notified init daemon")
            && log.contains("serving client traffic insecurely");
        done.then_some(())
    })
    .expect("the start ends");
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
    let (ours, mut real) = (run(&own::etcd(), false), run(&real, false));
    real.0.retain(|line| !TOO_EARLY.contains(&message(line)));
    assert_same(&ours.0, &real.0, &KNOWN);
    assert_same(&ours.1, &real.1, &KNOWN);
}

#[test]
fn restart() {
    let real = need!(interop::etcd(Version::V37));
    let (ours, real) = (run(&own::etcd(), true), run(&real, true));
    assert_same(&ours.0, &real.0, &KNOWN);
}

/// What the line says of the cluster's version must not depend on how soon there is a leader.
#[test]
fn the_start_is_told_before_the_first_election() {
    let real = need!(interop::etcd(Version::V37));
    for program in [real, own::etcd()] {
        let log = Server::fresh(program).log_with("started as single-node");
        let (before, _) = log.split_once("started as single-node").unwrap();
        let told = lines(before).into_iter().any(|line| {
            message(&line) == "starting etcd server" && line["cluster-version"] == "to_be_decided"
        });
        assert!(told, "{log}");
    }
}

/// Everything is slow for these limits. The feature adds a line to a defragmentation.
const SLOW: [&str; 3] = [
    "--feature-gates=StopGRPCServiceOnDefrag=true",
    "--warning-apply-duration=1ns",
    "--warning-unary-request-duration=1ns",
];

fn slow(program: &Path, etcdctl: &Path) -> Vec<Line> {
    let mut server = Server::builder(program).args(&SLOW).start().unwrap();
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
    // Lines are written some time after their answers, and all of them before the end.
    server.stop();
    let interesting = [
        "apply request took too long",
        "request stats",
        "failed to apply request",
    ];
    lines(&server.log())
        .into_iter()
        .filter(|line| interesting.contains(&message(line)))
        // The question whether the server is there yet.
        .filter(|line| !line.values().any(|value| *value == "key:\"\\x00\""))
        .collect()
}

/// A line without what differs between any two runs: times, addresses, ids of requests, and what is ours alone.
fn settled(line: &Line) -> String {
    let mut out = String::new();
    for (key, value) in line {
        let ours_alone = ["queue", "raft", "sync", "apply", "encode"].contains(&key.as_str());
        let differs = ["ts", "caller", "took", "start time", "time spent", "remote"];
        if ours_alone || differs.contains(&key.as_str()) {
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
            // Headers are filled at different moments.
            text = text.split("size:").next().unwrap_or_default().to_owned();
        }
        for part in [key, "=", &text, " "] {
            out.push_str(part);
        }
    }
    out
}

#[test]
fn slow_requests_are_told_in_etcds_words_and_with_a_breakdown() {
    let real = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let (ours, real) = (slow(&own::etcd(), &etcdctl), slow(&real, &etcdctl));
    let text = |lines: &[Line]| lines.iter().map(settled).collect::<Vec<_>>();
    let (ours_text, real_text) = (text(&ours), text(&real));
    let only = |a: &[String], b: &[String]| {
        a.iter()
            .filter(|line| !b.contains(line))
            .cloned()
            .collect::<Vec<_>>()
    };
    let (only_ours, only_real) = (only(&ours_text, &real_text), only(&real_text, &ours_text));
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
fn passwords_and_tokens_are_in_no_line() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let server = Server::builder(own::etcd())
        .args(&SLOW)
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
    let log = server.log_with("authenticate:<name:root>");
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
    let log = server.log_with("serving client traffic insecurely");
    let line = log
        .lines()
        .find(|line| line.contains("\tserving client traffic insecurely"))
        .expect("the line is there");
    let columns: Vec<&str> = line.split('\t').collect();
    assert_eq!(columns.len(), 5, "{line}");
    assert_eq!(columns[1], "info");
    assert!(
        columns[4].starts_with("{\"traffic\": \"grpc+http\""),
        "{line}"
    );
}
