//! The routes for keys: Kubernetes objects, the order by size, and who is offered an edit.

use serde_json::{Value, json};
use testkit::grpc::Clients;
use testkit::{Server, own, third_party};

use super::{Api, FLAGS, names};
use crate::operations::enable_auth;

fn start() -> (Server, Api) {
    let server = Server::builder(own::etcd()).args(&FLAGS).start().unwrap();
    let api = Api::new(&server);
    (server, api)
}

#[test]
fn kubernetes_values_are_decoded_or_labelled() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let (_server, api) = start();
    let store = |key: &str, value: &str| {
        api.ok(
            "put",
            json!({ "key": key, "value": value, "mod_revision": 0 }),
        );
        api.ok("value", json!({ "key": key }))["pair"].take()
    };
    let gateway = json!({
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": "Gateway",
        "metadata": { "name": "public", "managedFields": [{ "manager": "kubectl" }] },
        "spec": { "certificateRefs": [{ "kind": "Secret", "name": "tls" }] },
    });
    let pair = store("/gateway", &gateway.to_string());
    let yaml = pair["kubernetes"]["yaml"].as_str().unwrap();
    assert!(
        pair["is_secret"] == false && yaml.contains("- kind: Secret\n"),
        "{pair}"
    );
    assert!(
        yaml.contains("# managedFields") && !yaml.contains("kubectl"),
        "{yaml}"
    );
    let unfolded = api.ok(
        "value",
        json!({ "key": "/gateway", "managed_fields": true }),
    );
    assert!(
        unfolded["pair"]["kubernetes"]
            .to_string()
            .contains("manager: kubectl")
    );

    let secret = r#"{"apiVersion":"v1","kind":"Secret","stringData":{"a":"hunter2"}}"#;
    let pair = store("/secret", secret);
    assert!(
        pair["value"].is_null() && !pair.to_string().contains("hunter2"),
        "{pair}"
    );
    let revealed = api.ok("value", json!({ "key": "/secret", "reveal": true }));
    assert!(
        revealed["pair"]["kubernetes"]
            .to_string()
            .contains("a: hunter2")
    );

    let pair = store("/registry/secrets/a/b", "k8s:enc:aescbc:v1:key1:ciphertext");
    assert_eq!(
        pair["kubernetes"],
        json!({ "provider": "aescbc", "key_name": "key1" })
    );
    let pair = store("/registry/pods/a/b", "k8s\0\n\x7f");
    assert!(
        pair["value"].is_string() && pair["kubernetes"]["error"].is_string(),
        "{pair}"
    );
    assert!(store("/plain", "text")["kubernetes"].is_null());

    let changes = api.ok("changes", json!({ "from": 1 }))["changes"].take();
    assert_eq!(changes[2]["kubernetes"]["provider"], "aescbc");
    assert_eq!(changes[3]["kubernetes"]["kind"], "Secret");
    assert!(!changes.to_string().contains("hunter2"), "{changes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn children_are_ordered_by_size_across_pages() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let builder = Server::builder(own::etcd()).args(&FLAGS);
    let server = builder.arg("--unsafe-no-fsync").start().unwrap();
    let api = Api::new(&server);
    let mut clients = Clients::new(&server.url());
    for number in 100..550 {
        let key = format!("/a/{number}");
        let value = "x".repeat(number / 50 * 100);
        clients.put(&key, &value).await.unwrap();
    }
    let mut children = Vec::new();
    let mut from = json!("");
    while !from.is_null() {
        let request = json!({ "prefix": "/a/", "by_size": true, "from": from });
        let mut page = api.ok("children", request);
        children.append(page["children"].as_array_mut().unwrap());
        from = page["next"].take();
    }
    let size = |child: &Value| child["usage"]["bytes"].as_u64().unwrap();
    assert!(children.is_sorted_by(|a, b| size(a) >= size(b)));
    let mut names = names(&children.into(), "name");
    assert_eq!(names[0], "/a/500");
    names.sort();
    assert!(
        names
            .into_iter()
            .eq((100..550).map(|number| format!("/a/{number}")))
    );
}

#[test]
fn edits_are_offered_only_where_they_can_succeed() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let (server, api) = start();
    let etcdctl = server.etcdctl(own::etcdctl());
    for command in [
        "put /app/key value",
        "put /shared/key value",
        "role add reader",
        "role grant-permission reader read / --prefix",
        "user add bob:secret",
        "user grant-role bob reader",
    ] {
        etcdctl.ok(&command.split(' ').collect::<Vec<_>>());
    }
    enable_auth(&etcdctl);
    etcdctl.ok(&["--user=root:secret", "user", "grant-role", "ann", "reader"]);
    for (user, expected) in [
        ("root", [true, true, true]),
        ("ann", [true, true, false]),
        ("bob", [false, false, false]),
    ] {
        let api = api.signed_in(user);
        let may_write = |key| api.ok("value", json!({ "key": key }))["pair"]["may_write"].take();
        let allows_edits = api.ok("session", json!({}))["allows_edits"].take();
        let offered = [
            allows_edits,
            may_write("/app/key"),
            may_write("/shared/key"),
        ];
        assert_eq!(offered, expected, "{user}");
    }
}
