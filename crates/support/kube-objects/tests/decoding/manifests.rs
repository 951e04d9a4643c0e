//! Manifests, and the selection of a namespace. The `kubernetes` tests apply the common kinds.

use kube_objects::{ManagedFields, Manifests, Pair};
use serde_json::{Value, json};

fn pair<'a>(key: &'a str, value: &'a str) -> Pair<'a> {
    Pair {
        key: key.as_bytes(),
        value: value.as_bytes(),
        mod_revision: 7,
    }
}

/// Returns the manifest of an object without its type, or the reason why it has none.
fn manifest(api_version: &str, kind: &str, mut object: Value) -> Result<Value, String> {
    object["apiVersion"] = api_version.into();
    object["kind"] = kind.into();
    object["metadata"]["name"] = "default".into();
    let mut manifests = Manifests::default();
    manifests.add(pair("/key", &object.to_string()));
    assert_eq!(manifests.warning(), None);
    let text = manifests.to_string();
    if let Some(reason) = text.strip_prefix("# omitted /key: ") {
        return Err(reason.trim_end().to_owned());
    }
    let mut parsed: serde_json::Map<_, _> = serde_saphyr::from_str(&text).unwrap();
    parsed.retain(|key, _| key != "apiVersion" && key != "kind");
    Ok(parsed.into())
}

#[test]
fn objects_that_must_not_return_are_omitted() {
    let owned =
        |kind| json!({"metadata": {"ownerReferences": [{"kind": kind, "controller": true}]}});
    let failed = json!({"status": {"conditions": [{"type": "Failed", "status": "True"}]}});
    let managed = json!({"metadata": {"labels": {"endpoints.kubernetes.io/managed-by": "x"}}});
    for (api_version, kind, object, reason) in [
        ("v1", "Pod", owned("ReplicaSet"), "a controller"),
        ("v1", "PersistentVolumeClaim", owned("Pod"), "a controller"),
        ("v1", "ServiceAccount", json!({}), "a controller"),
        ("v1", "Endpoints", managed, "a controller"),
        (
            "v1",
            "Pod",
            json!({"status": {"phase": "Succeeded"}}),
            "it has finished",
        ),
        ("batch/v1", "Job", failed, "it has finished"),
        (
            "coordination.k8s.io/v1",
            "Lease",
            json!({}),
            "it is transient",
        ),
    ] {
        let omitted = manifest(api_version, kind, object).unwrap_err();
        assert!(omitted.starts_with(reason), "{kind}: {omitted}");
    }
    for (api_version, kind, object) in [
        ("v1", "Secret", owned("Database")),
        ("v1", "PersistentVolumeClaim", owned("StatefulSet")),
        ("v1", "ServiceAccount", json!({"imagePullSecrets": []})),
        ("v1", "Endpoints", json!({})),
        ("example.com/v1", "Event", json!({})),
    ] {
        let kept = manifest(api_version, kind, object).unwrap();
        assert_eq!(kept["metadata"], json!({"name": "default"}));
    }
}

#[test]
fn fields_that_refer_to_the_old_object_are_removed() {
    let volume = json!({
        "metadata": {"finalizers": ["orphan", "example.com/backup"]},
        "spec": {"claimRef": {"name": "data", "uid": "1"}},
    });
    let expected = json!({
        "metadata": {"name": "default", "finalizers": ["example.com/backup"]},
        "spec": {"claimRef": {"name": "data"}},
    });
    assert_eq!(manifest("v1", "PersistentVolume", volume), Ok(expected));
    let token = json!({"type": "kubernetes.io/service-account-token", "data": {"token": "eA=="}});
    assert_eq!(manifest("v1", "Secret", token).unwrap().get("data"), None);
    let manual = json!({"spec": {"manualSelector": true, "selector": {}}});
    assert_eq!(
        manifest("batch/v1", "Job", manual.clone()).unwrap()["spec"],
        manual["spec"]
    );
}

#[test]
fn key_cannot_break_out_of_its_comment() {
    let mut manifests = Manifests::default();
    manifests.add(pair("/a\nkind: Pod", "k8s:enc:kms:v2:vault:data"));
    let expected = "# omitted \"/a\\nkind: Pod\": encrypted with provider kms, key vault\n";
    assert_eq!(manifests.to_string(), expected);
    assert!(manifests.warning().is_some());
}

#[test]
fn text_cannot_forge_another_document() {
    let text = |value| pair("/key", value).to_text(ManagedFields::Folded);
    assert_eq!(text("a --- b\n  # c"), "a --- b\n  # c\n");
    for (value, expected) in [
        ("a\n---\nkind: Pod", r#""a\n---\nkind: Pod""#),
        ("...\nkind: Pod", r#""...\nkind: Pod""#),
        ("a\n# 7, DELETE", r#""a\n# 7, DELETE""#),
        ("a\u{2028}---", r#""a\u2028---""#),
    ] {
        assert_eq!(text(value), format!("{expected}\n"));
    }
}

#[test]
fn namespace_excludes_the_cluster_scoped_resource_of_its_name() {
    assert!(!pair("/registry/minions/node1", "").is_in_namespace("minions"));
    assert!(pair("/registry/pods/minions/web", "").is_in_namespace("minions"));
    assert!(!pair("/registry/namespaces/shop", "").is_in_namespace("namespaces"));
    assert!(pair("/registry/namespaces/namespaces", "").is_in_namespace("namespaces"));
}

#[test]
fn namespace_has_its_own_key_and_those_of_its_objects() {
    let cluster_scoped = r#"{"apiVersion":"a/v1","kind":"Shop","metadata":{"name":"x"}}"#;
    let namesake =
        r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"shop","namespace":"namespaces"}}"#;
    for (key, value, expected) in [
        ("/registry/namespaces/shop", "", true),
        ("/registry/services/specs/shop/web", "", true),
        (
            "/registry/secrets/shop/db",
            "k8s:enc:kms:v2:vault:data",
            true,
        ),
        ("/registry/pods/shop2/web", "", false),
        ("/registry/pods/default/shop", "", false),
        ("/registry/example.com/shop/x", cluster_scoped, false),
        ("/registry/pods/namespaces/shop", namesake, false),
    ] {
        assert_eq!(pair(key, value).is_in_namespace("shop"), expected, "{key}");
    }
}
