//! Which values are Secrets, and what is hidden of them.

use kube_objects::{Options, Value, decode, is_secret};
use serde_json::json;

use crate::encode::{bytes, compressed, custom, map_entry, message, protobuf};
use crate::{EVERYTHING, KEY, object};

const SECRET_KEY: &[u8] = b"/registry/secrets/shop/db";

fn secret() -> Vec<u8> {
    let applied = map_entry(
        12,
        "kubectl.kubernetes.io/last-applied-configuration",
        "hunter2",
    );
    let metadata = message(1, &[bytes(1, "db"), applied]);
    let data = map_entry(2, "password", "hunter2");
    protobuf(
        "v1",
        "Secret",
        &[metadata, data, bytes(3, "Opaque"), bytes(9, "hunter2")],
    )
}

#[test]
fn secret_is_known_by_its_own_kind() {
    let json = br#"{"apiVersion":"v1","data":{"password":"aHVudGVyMg=="},"kind":"Secret"}"#;
    let cbor = b"\xd9\xd9\xf7\xa2\x44kind\x46Secret\x4aapiVersion\x42v1";
    let escaped = br#"{"apiVersion":"v1","kind":"\u0053ecret"}"#;
    for value in [&secret()[..], &compressed(&secret()), json, cbor, escaped] {
        assert!(is_secret(KEY, value) && object(value).is_secret());
    }
    assert!(is_secret(KEY, &secret()[..40]));
    assert!(is_secret(KEY, &json[..json.len() - 1]));
}

#[test]
fn secret_is_known_by_its_key() {
    for value in [&b"k8s:enc:aescbc:v1:key1:data"[..], b"k8s\0", b"text"] {
        assert!(is_secret(SECRET_KEY, value));
        assert!(!is_secret(KEY, value));
    }
}

#[test]
fn reference_to_a_secret_is_not_one() {
    let gateway = custom(&json!({"certificateRefs": [{"kind": "Secret", "name": "tls"}]}));
    assert!(!is_secret(KEY, &gateway) && !object(&gateway).is_secret());
    assert!(
        object(&gateway)
            .to_yaml(Options::default())
            .unwrap()
            .contains("name: tls")
    );
}

#[test]
fn hidden_secret_shows_only_names() {
    let expected = "'#9': (hidden)
apiVersion: v1
data:
  password: (hidden)
kind: Secret
metadata:
  annotations:
    kubectl.kubernetes.io/last-applied-configuration: (hidden)
  name: db
type: Opaque
";
    let secret = object(&secret());
    assert_eq!(secret.to_yaml(Options::default()).unwrap(), expected);
    assert!(
        secret
            .to_yaml(EVERYTHING)
            .unwrap()
            .contains("password: aHVudGVyMg==")
    );

    let unknown = protobuf("v2", "Vault", &[message(1, &[bytes(1, "hunter2")])]);
    let Some(Value::Object(unknown)) = decode(SECRET_KEY, &unknown) else {
        panic!("not an object");
    };
    for object in [secret, unknown] {
        let shown = format!("{object:?} {}", object.to_json(Options::default()).unwrap());
        assert!(
            !shown.contains("hunter2") && !shown.contains("aHVudGVyMg"),
            "{shown}"
        );
    }
}

#[test]
fn a_document_beyond_the_limits_is_a_secret_only_by_its_own_kind() {
    let deep = format!("{}{}", "[".repeat(500), "]".repeat(500));
    for (kind, is_secret) in [("Gateway", false), ("Secret", true)] {
        let value = format!(r#"{{"spec":{{"kind":"Secret","deep":{deep}}},"kind":"{kind}"}}"#);
        assert_eq!(
            kube_objects::is_secret(b"/key", value.as_bytes()),
            is_secret
        );
    }
}

#[test]
fn value_that_cannot_be_decompressed_might_be_a_secret() {
    let mut corrupt = compressed(&secret());
    corrupt[5] ^= 1;
    assert!(is_secret(KEY, &corrupt));
}

#[test]
fn secret_that_is_stored_as_yaml_is_known_by_its_own_kind() {
    assert!(is_secret(
        KEY,
        b"apiVersion: v1\nkind: Secret\ntype: Opaque\n"
    ));
    assert!(!is_secret(KEY, b"kind: Gateway\nref:\n  kind: Secret\n"));
}
