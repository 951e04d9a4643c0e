//! `--prefix-limits-file`: which writes are refused, reloading, and the reports.

use std::fs;

use api::etcdserverpb::{self as pb, request_op::Request};
use serde_json::json;
use tempfile::TempDir;
use testkit::grpc::Clients;
use testkit::{Cluster, Etcdctl, Server, Version, interop, need, own, scrape, wait};

use super::{enable_auth, json, retry};

/// A limits file.
pub(super) struct Limits(TempDir);

impl Limits {
    pub fn new(content: &str) -> Self {
        let limits = Self(TempDir::new().unwrap());
        limits.write(content);
        limits
    }

    pub fn write(&self, content: &str) {
        let new = self.0.path().join("new");
        fs::write(&new, content).unwrap();
        fs::rename(new, self.0.path().join("limits")).unwrap();
    }

    pub fn flag(&self) -> String {
        format!("--prefix-limits-file={}/limits", self.0.path().display())
    }

    fn start(&self, args: &[&str]) -> (Server, Etcdctl) {
        let server = Server::builder(own::etcd())
            .arg(self.flag())
            .args(args)
            .start()
            .unwrap();
        let etcdctl = server.etcdctl(own::etcdctl());
        (server, etcdctl)
    }
}

fn put_all(etcdctl: &Etcdctl, keys: &[&str]) {
    for key in keys {
        retry(etcdctl, &["put", key, "v"]);
    }
}

#[track_caller]
fn assert_refused(etcdctl: &Etcdctl, key: &str, value: &str, reason: &str) {
    let mut error = String::new();
    // A call can time out on a busy machine.
    let refused = wait::until(wait::TIMEOUT, || {
        let output = etcdctl.run(["put", key, value]);
        assert_ne!(output.code, 0, "{key} was written");
        error = output.err();
        error.contains(reason).then_some(())
    });
    assert!(refused.is_some(), "{error}");
}

fn wait_for_metric(server: &Server, name: &str, expected: &[f64]) {
    let values = || {
        let family = scrape::scrape(&server.endpoint()).remove(name);
        family
            .unwrap_or_default()
            .samples
            .into_values()
            .collect::<Vec<_>>()
    };
    let found = wait::until(wait::TIMEOUT, || (values() == expected).then_some(()));
    assert!(found.is_some(), "{name} is {:?}", values());
}

#[test]
fn each_child_has_its_own_limit_unless_a_rule_overrides_it() {
    let limits = Limits::new(
        "limits:
          - {prefix: /r/, depth: 1, max-keys: 2}
          - {prefix: /r/big/, max-keys: 3}
          - {prefix: /r/free/, mode: exempt}
          - {prefix: /r/, max-keys: 9}",
    );
    let (mut server, ctl) = limits.start(&[]);
    put_all(&ctl, &["/r/a/1", "/r/a/x/2"]);
    let text = r#"etcdserver: prefix limit exceeded: "/r/a/" is limited to 2 keys"#;
    assert_refused(&ctl, "/r/a/3", "v", text);
    put_all(
        &ctl,
        &["/r/a/1", "/r/b/1", "/r/big/1", "/r/big/2", "/r/big/3"],
    );
    assert_refused(&ctl, "/r/big/4", "v", "limited to 3 keys");
    put_all(&ctl, &["/r/free/1", "/r/free/2", "/r/free/3", "/other"]);
    assert_refused(&ctl, "/r/b/2", "v", r#""/r/" is limited to 9 keys"#);
    assert_eq!(ctl.ok(&["alarm", "list"]), "");

    let listed = |prefix| {
        let usage = json(&ctl, &["du", prefix]);
        let limits = usage["limits"].as_array().into_iter().flatten();
        limits
            .map(|it| json!([it["name"], it["keys"], it["max_keys"]]))
            .collect::<serde_json::Value>()
    };
    assert_eq!(
        listed(""),
        json!([["/r/a/", 2, 2], ["/r/big/", 3, 3], ["/r/", 9, 9]])
    );
    assert_eq!(listed("/r/b/"), json!([["/r/b/", 1, 2], ["/r/", 9, 9]]));
    assert_eq!(listed("/other"), json!([]));
    assert!(ctl.ok(&["du", "-w", "table"]).contains("LIMITED PREFIX"));

    server.stop();
    server.restart().unwrap();
    assert_refused(&ctl, "/r/a/3", "v", "is limited to");
    retry(&ctl, &["del", "/r/a/1"]);
    put_all(&ctl, &["/r/a/3"]);
}

#[test]
fn an_exempt_rule_that_overrides_nothing_is_logged() {
    let limits = Limits::new(
        "limits:
          - {prefix: /r/, depth: 2, max-keys: 2}
          - {prefix: /r/a/b/, mode: exempt}
          - {prefix: /r/c/, depth: 1, mode: exempt}
          - {prefix: /r/d/, mode: exempt}",
    );
    let (server, _) = limits.start(&[]);
    let warning = "an exempt rule overrides no prefix limit";
    server.wait_for_log(&format!(r#"{warning}","prefix":"/r/d/""#));
    assert_eq!(server.log().matches(warning).count(), 1);
    limits.write("limits: [{prefix: /r/, max-keys: 2}, {prefix: /r/e/, mode: exempt}]");
    server.wait_for_log(&format!(r#"{warning}","prefix":"/r/e/""#));
}

#[test]
fn a_prefix_at_its_byte_limit_admits_only_slight_growth() {
    let limits = Limits::new("limits: [{prefix: /, depth: 2, max-bytes: 10kB}]");
    let (_server, ctl) = limits.start(&[]);
    // History does not count.
    for size in [9900, 9900, 10_400] {
        retry(&ctl, &["put", "/a/b/1", &"x".repeat(size)]);
    }
    let text = r#""/a/b/" is limited to 10000 bytes"#;
    assert_refused(&ctl, "/a/b/1", &"x".repeat(12_000), text);
    assert_refused(&ctl, "/a/b/2", "", text);
    retry(&ctl, &["put", "/a/b/1", "--ignore-value"]);
    put_all(&ctl, &["/a/c/1", "/a/b/1", "/a/b/2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_judged_by_the_net_effect_of_its_chosen_branch() {
    let limits = Limits::new("limits: [{prefix: a, max-keys: 2}]");
    let (server, ctl) = limits.start(&[]);
    put_all(&ctl, &["a1", "a2", "b"]);
    let op = |request| pb::RequestOp {
        request: Some(request),
    };
    let put = |key: &'static str| {
        op(Request::RequestPut(pb::PutRequest {
            key: key.into(),
            ..Default::default()
        }))
    };
    let delete = |key: &'static str, end: &'static str| {
        op(Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: key.into(),
            range_end: end.into(),
            prev_kv: false,
        }))
    };
    // The default compare holds if the version is 0.
    let if_absent = |key: &'static str, end: &'static str, success, failure| pb::TxnRequest {
        compare: vec![pb::Compare {
            key: key.into(),
            range_end: end.into(),
            ..Default::default()
        }],
        success,
        failure,
    };
    let always = |ops| if_absent("none", "", ops, vec![]);
    let mut clients = Clients::new(&server.url());
    for (is_admitted, txn) in [
        (false, if_absent("a3", "", vec![put("a3")], vec![])),
        (true, if_absent("a1", "", vec![put("a3")], vec![put("a1")])),
        (true, if_absent("a", "b", vec![put("a3")], vec![])),
        (
            false,
            if_absent("a", "b", vec![delete("a1", "")], vec![put("a3")]),
        ),
        (
            false,
            always(vec![op(Request::RequestTxn(always(vec![put("a3")])))]),
        ),
        (false, always(vec![delete("b", ""), put("a3")])),
        (
            false,
            always(vec![
                delete("a1", ""),
                delete("a", "a2"),
                put("a3"),
                put("a4"),
            ]),
        ),
        (true, always(vec![delete("a1", ""), put("a3")])),
        (true, always(vec![delete("0", "a4"), put("a4"), put("a5")])),
    ] {
        let before = clients.revision().await.unwrap();
        let result = clients.kv.txn(txn.clone()).await;
        assert_eq!(result.is_ok(), is_admitted, "{txn:?}: {result:?}");
        if let Err(status) = result {
            assert_eq!(status.code(), api::Code::ResourceExhausted);
            assert_eq!(clients.revision().await.unwrap(), before);
        }
    }
}

#[test]
fn limits_report_and_reload_and_outlast_a_bad_file() {
    let rules = "limits: [{prefix: /, depth: 1, max-keys: 1, max-bytes: 4096}]";
    let limits = Limits::new(&format!("mode: report\n{rules}"));
    let (server, ctl) = limits.start(&[]);
    put_all(&ctl, &["/a/1", "/a/2", "/b/1", "/b/2", "/b/3"]);
    server.wait_for_log("a write exceeds a prefix limit");
    wait_for_metric(&server, "stele_prefix_limit_exceeded_total", &[3.0]);
    wait_for_metric(&server, "stele_prefix_limit_usage_ratio", &[3.0]);

    limits.write(rules);
    server.wait_for_log("reloaded the prefix limits");
    assert_refused(&ctl, "/a/3", "v", "limited to 1 key");
    limits.write("");
    wait_for_metric(&server, "stele_prefix_limits_file_invalid", &[1.0]);
    assert_refused(&ctl, "/a/3", "v", "limited to 1 key");

    limits.write("limits: []");
    wait_for_metric(&server, "stele_prefix_limits_file_invalid", &[0.0]);
    wait_for_metric(&server, "stele_prefix_limit_usage_ratio", &[]);
    put_all(&ctl, &["/a/3"]);
}

#[test]
fn a_blank_limit_lifts_nothing() {
    let rules = |keys| format!("limits:\n- prefix: a\n  max-bytes: 1MB\n  max-keys: {keys}\n");
    let limits = Limits::new(&rules("1"));
    let (server, ctl) = limits.start(&[]);
    put_all(&ctl, &["a1"]);
    limits.write(&rules(""));
    server.wait_for_log("max-keys has no value");
    assert_refused(&ctl, "a2", "v", "limited to 1 key");
}

#[test]
fn a_bad_file_stops_the_start() {
    for (content, reason) in [
        ("", "list of limits is missing"),
        ("limits:", "list of limits is missing"),
        ("limits: [{prefix: a, maxkeys: 1}]", "maxkeys"),
        ("limits: [{prefix: a}]", "set max-keys or max-bytes"),
        (
            "limits: [{prefix: a, max-bytes: 1, max-keys: }]",
            "max-keys has no value",
        ),
        ("limits: [{prefix: a, max-keys: 0}]", "at least 1"),
        ("limits: [{prefix: a, max-keys: -1}]", "line 1"),
        (
            "limits: [{prefix: a, max-bytes: 99999999999GiB}]",
            "whole number",
        ),
        ("limits: [{prefix: a, max-keys: 1, depth: 9}]", "at most 8"),
        (
            "limits: [{prefix: a, max-keys: 1}, {prefix: a, max-keys: 2}]",
            "rule 2",
        ),
    ] {
        let limits = Limits::new(content);
        let started = Server::builder(own::etcd()).arg(limits.flag()).start();
        let error = started.map(drop).unwrap_err().to_string();
        assert!(
            error.contains("invalid --prefix-limits-file") && error.contains(reason),
            "{content}: {error}"
        );
    }
}

#[test]
fn permissions_come_before_limits_and_a_refusal_is_audited_as_failed() {
    let limits = Limits::new("limits: [{prefix: /, depth: 1, max-keys: 1}]");
    let (server, ctl) = limits.start(&["--bcrypt-cost=4", "--audit-log=stderr"]);
    put_all(&ctl, &["/app/1", "/secret/1"]);
    enable_auth(&ctl);
    let error = |key| ctl.run(["--user=ann:secret", "put", key, "v"]).err();
    assert!(error("/secret/2").contains("permission denied"));
    assert!(error("/app/2").contains("prefix limit exceeded"));
    let log = server.wait_for_log("/app/2");
    let record = log.lines().find(|line| line.contains("/app/2")).unwrap();
    assert!(record.contains(r#""failed""#), "{record}");
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_through_an_etcd_member_count_but_are_not_refused() {
    let real = need!(interop::etcd(Version::V37));
    let limits = Limits::new("limits: [{prefix: a, max-keys: 1}]");
    let mut cluster = Cluster::start(&[own::etcd(), real], &[]);
    cluster.servers[0].stop();
    cluster.servers[0].add_arg(&limits.flag());
    cluster.servers[0].restart().unwrap();
    let [ours, theirs] = [0, 1].map(|member| cluster.servers[member].etcdctl(own::etcdctl()));
    put_all(&theirs, &["a1", "a2"]);
    put_all(&ours, &["a2"]);
    assert_refused(&ours, "a3", "v", "limited to 1 key");
    cluster.assert_same_history().await;
}
