//! A runaway controller: prefix limits stop a flood of objects, and a quota that is full of history
//! heals without an operator.

use serde_json::{Value, json};
use testkit::{Server, need, own};

use crate::control_plane::{ApiServer, Connection, Tools, eventually, try_run};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";

fn config_map(name: &str, bytes: usize) -> Value {
    json!({"metadata": {"name": name, "labels": {"flood": "yes"}}, "data": {"a": "x".repeat(bytes)}})
}

/// Repeats a request until it has this status.
fn expect(connection: &mut Connection, status: u16, method: &str, path: &str, body: &Value) {
    eventually(path, || {
        let response = connection.send(method, path, body);
        (response.status == status)
            .then_some(())
            .ok_or_else(|| response.text())
    });
}

#[test]
fn a_flooded_resource_is_refused_while_others_work_and_can_be_deleted() {
    let tools = need!(Tools::install());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        "limits: [{prefix: /registry/, depth: 1, max-bytes: 1MB}]",
    )
    .unwrap();
    let flag = format!("--prefix-limits-file={}", file.path().display());
    let etcd = Server::builder(own::etcd()).arg(flag).start().unwrap();
    let api = ApiServer::start(&tools, &[etcd.url()], &[]);
    let connection = &mut api.connect();
    api.create(CONFIG_MAPS, &config_map("held", 0));

    // Ever smaller objects leave no room for the finalizer.
    for bytes in [100_000, 10_000, 1000, 0] {
        let is_refused = (0..100).any(|number| {
            let object = config_map(&format!("flood-{bytes}-{number}"), bytes);
            let text = connection.send("POST", CONFIG_MAPS, &object).text();
            text.contains(r#"\"/registry/configmaps/\" is limited to 1000000 bytes"#)
        });
        assert!(is_refused, "objects of {bytes} bytes are not refused");
    }
    let pod =
        json!({"metadata": {"name": "web"}, "spec": {"containers": [{"name": "a", "image": "a"}]}});
    api.create(PODS, &pod);
    api.create(LEASES, &json!({"metadata": {"name": "node"}}));
    let renewal = json!({"spec": {"holderIdentity": "node"}});
    expect(
        connection,
        200,
        "PATCH",
        &format!("{LEASES}/node"),
        &renewal,
    );
    let etcdctl = etcd.etcdctl(own::etcdctl());
    assert_eq!(
        eventually("the alarms", || try_run(&etcdctl, &["alarm", "list"])),
        ""
    );

    let held = format!("{CONFIG_MAPS}/held");
    let names = ["a", "b", "c"].map(|name| format!("example.com/{}", name.repeat(60)));
    expect(
        connection,
        200,
        "PATCH",
        &held,
        &json!({"metadata": {"finalizers": names}}),
    );
    expect(connection, 200, "DELETE", &held, &Value::Null);
    assert!(api.get(&held)["metadata"]["deletionTimestamp"].is_string());
    // The first success removes the object.
    expect(
        connection,
        404,
        "PATCH",
        &held,
        &json!({"metadata": {"finalizers": null}}),
    );

    let flood = format!("{CONFIG_MAPS}?labelSelector=flood");
    expect(connection, 200, "DELETE", &flood, &Value::Null);
    assert_eq!(api.get(&flood)["items"], json!([]));
    api.create(CONFIG_MAPS, &config_map("after", 100_000));
}

#[test]
fn a_cluster_full_of_history_becomes_writable_without_a_command() {
    let tools = need!(Tools::install());
    let builder = Server::builder(own::etcd()).args(&[
        "--quota-backend-bytes=16000000",
        "--auto-defrag",
        "--auto-defrag-interval=500ms",
        "--auto-compact-on-nospace=2s",
    ]);
    let etcd = builder.start().unwrap();
    // However slow the machine is, the API server does not compact before the alarm.
    let api = ApiServer::start(&tools, &[etcd.url()], &["--etcd-compaction-interval=1h"]);
    api.create(CONFIG_MAPS, &config_map("busy", 0));
    let mut connection = api.connect();
    let busy = format!("{CONFIG_MAPS}/busy");
    let mut bytes = 900_000;
    eventually("a compaction during the alarm", || {
        bytes += 1;
        let status = connection
            .send("PUT", &busy, &config_map("busy", bytes))
            .status;
        let is_compacted = etcd
            .log()
            .contains("compacted the history to end the NOSPACE alarm");
        is_compacted.then_some(()).ok_or(format!("status {status}"))
    });
    api.create(CONFIG_MAPS, &config_map("after", 0));
    assert!(api.get(&busy)["data"]["a"].as_str().unwrap().len() > 900_000);
}
