//! Well-formed values in each encoding.

use kube_objects::{Encoding, ManagedFields, Options, decode};
use serde_json::json;

use crate::encode::{bytes, cbor, compressed, custom, frame, int, map_entry, message, protobuf};
use crate::{EVERYTHING, KEY, data, object};

pub fn pod() -> Vec<u8> {
    let managed = [
        bytes(1, "kubectl"),
        message(7, &[bytes(1, r#"{"f:spec":{}}"#)]),
    ];
    let metadata = [
        bytes(1, "web"),
        bytes(2, ""),
        int(7, 0),
        message(8, &[int(1, 1_700_000_000), int(2, 0)]),
        int(10, 0),
        message(17, &managed),
    ];
    let port = message(2, &[int(1, 1), int(2, 0), bytes(3, "http")]);
    let container = [
        bytes(1, "app"),
        message(8, &[map_entry(1, "cpu", bytes(1, "1"))]),
        message(10, &[message(1, &[message(2, &[port])]), int(2, 5)]),
    ];
    let spec = [message(2, &container), int(11, 0), int(25, -1)];
    let status = message(2, &[bytes(1, "Ready"), bytes(2, "True"), bytes(3, "")]);
    protobuf(
        "v1",
        "Pod",
        &[message(1, &metadata), message(2, &spec), bytes(3, status)],
    )
}

#[test]
fn protobuf_is_shown_as_go_shows_its_structs() {
    let mut pod = object(&pod());
    pod.set_resource_version(42);
    let expected = r#"apiVersion: v1
kind: Pod
metadata:
  creationTimestamp: "2023-11-14T22:13:20Z"
  deletionGracePeriodSeconds: 0
  # managedFields: 1 folded
  name: web
  resourceVersion: "42"
spec:
  containers:
  - livenessProbe:
      httpGet:
        port: http
      initialDelaySeconds: 5
    name: app
    resources:
      limits:
        cpu: "1"
  priority: -1
status:
  conditions:
  - lastProbeTime: null
    status: "True"
    type: Ready
"#;
    assert_eq!(pod.to_yaml(Options::default()).unwrap(), expected);
    let dropped = Options {
        managed_fields: ManagedFields::Dropped,
        ..EVERYTHING
    };
    let without = expected.replace("  # managedFields: 1 folded\n", "");
    assert_eq!(pod.to_yaml(dropped).unwrap(), without);
    assert!(
        pod.to_yaml(EVERYTHING)
            .unwrap()
            .contains("  - fieldsV1:\n      f:spec: {}\n")
    );
    assert!(
        !pod.to_json(Options::default())
            .unwrap()
            .contains("managedFields")
    );
    assert_eq!(
        (pod.encoding(), pod.is_compressed()),
        (Encoding::Protobuf, false)
    );
}

#[test]
fn schemas_of_custom_resources_have_their_special_forms() {
    let string = bytes(5, "string");
    let schema = [
        message(8, &[bytes(1, r#"{"a":[1]}"#)]),
        [vec![9 << 3 | 1], 1.5_f64.to_le_bytes().to_vec()].concat(),
        message(24, &[bytes(1, &string)]),
        message(30, &[int(1, 0)]),
        map_entry(32, "a", bytes(2, "b")),
        message(33, &[int(1, 1), bytes(2, &string)]),
    ];
    let spec = message(2, &[message(5, &[message(1, &schema)])]);
    let crd = protobuf(
        "apiextensions.k8s.io/v1beta1",
        "CustomResourceDefinition",
        &[spec],
    );
    let expected = json!({
        "default": {"a": [1]},
        "maximum": 1.5,
        "items": {"type": "string"},
        "additionalProperties": false,
        "dependencies": {"a": ["b"]},
        "additionalItems": {"type": "string"},
    });
    assert_eq!(
        data(&crd)["spec"]["validation"]["openAPIV3Schema"],
        expected
    );
}

#[test]
fn unknown_fields_keep_their_numbers_and_bytes() {
    let fields = [
        message(1, &[bytes(1, "name"), int(99, -7)]),
        // This field is a boolean, so its content cannot be that field.
        bytes(4, "text"),
        bytes(50, "hi"),
        bytes(50, b"\xff\x00"),
        message(51, &[bytes(1, "\nfirst line"), int(2, 3)]),
        message(52, &[int(2, 1), int(1, 1)]),
        // This text is also a valid message.
        bytes(54, "0\n"),
        [&[0xad, 3][..], &7_u32.to_le_bytes()].concat(),
    ];
    let expected = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "name", "#99": -7},
        "#4": "text",
        "#50": ["hi", {"!!binary": "/wA="}],
        "#51": {"#1": "\nfirst line", "#2": 3},
        "#52": "\u{10}\u{1}\u{8}\u{1}",
        "#53": {"fixed32": 7},
        "#54": "0\n",
    });
    assert_eq!(data(&protobuf("v1", "ConfigMap", &fields)), expected);
}

#[test]
fn unknown_field_of_an_inlined_message_has_both_numbers() {
    let volume = message(1, &[bytes(1, "v"), message(2, &[int(99, 1)]), int(99, 2)]);
    let pod = data(&protobuf("v1", "Pod", &[bytes(2, volume)]));
    assert_eq!(
        pod["spec"]["volumes"],
        json!([{"name": "v", "#2.99": 1, "#99": 2}])
    );
}

#[test]
fn kind_of_another_group_is_not_taken_for_a_built_in_one() {
    let value = protobuf("example.com/v1", "Pod", &[message(1, &[bytes(1, "web")])]);
    let expected = json!({"apiVersion": "example.com/v1", "kind": "Pod", "#1": {"#1": "web"}});
    assert_eq!(data(&value), expected);
}

#[test]
fn times_that_rfc_3339_lacks_keep_their_numbers() {
    let renew_time = |seconds| {
        let spec = message(2, &[message(4, &[int(1, seconds), int(2, 5000)])]);
        data(&protobuf("coordination.k8s.io/v1", "Lease", &[spec]))["spec"]["renewTime"].clone()
    };
    assert_eq!(renew_time(253_402_300_799), "9999-12-31T23:59:59.000005Z");
    for seconds in [253_402_300_800, i64::MAX, i64::MIN] {
        assert_eq!(
            renew_time(seconds),
            json!({"seconds": seconds, "nanos": 5000})
        );
    }
}

#[test]
fn strings_that_are_not_utf_8_are_tagged() {
    let value = protobuf("v1", "ConfigMap", &[map_entry(2, "k", b"\xff")]);
    let yaml = object(&value).to_yaml(EVERYTHING).unwrap();
    assert!(yaml.contains("\n  k: !!binary /w==\n"), "{yaml}");
}

#[test]
fn cbor_has_strings_as_bytes_and_short_floats() {
    let value =
        cbor(b"\x87\x42hi\xd6\x42hi\xf9\x3e\x00\x3b\x7f\xff\xff\xff\xff\xff\xff\xff\xf5\xf6\xa0");
    assert_eq!(
        data(&value)["spec"],
        json!(["hi", "aGk=", 1.5, i64::MIN, true, null, {}])
    );
    assert_eq!(object(&value).encoding(), Encoding::Cbor);
}

#[test]
fn compressed_values_decode_like_plain_ones() {
    for plain in [pod(), custom(&json!([1])), cbor(b"\x01")] {
        for value in [compressed(&plain), frame(0, &plain)] {
            assert_eq!(data(&value), data(&plain));
            assert!(object(&value).is_compressed());
        }
    }
}

#[test]
fn encrypted_values_are_labelled() {
    let label = |value: &[u8]| decode(KEY, value).unwrap().to_string();
    let aes = b"k8s:enc:aescbc:v1:key1:\x1b:\xff";
    assert_eq!(label(aes), "encrypted with provider aescbc, key key1");
    let escape = b"k8s:enc:kms:v2:\x1b[2J\n:";
    assert_eq!(label(escape), r"encrypted with provider kms, key \x1b[2J\n");
    assert_eq!(
        label(b"k8s:enc:kms"),
        "not decoded: invalid encryption header"
    );
}

#[test]
fn values_of_other_programs_are_left_alone() {
    for value in [
        &b""[..],
        b"k8s",
        b"text",
        b"[1]",
        br#"{"kind":"A"}"#,
        b"{broken",
        b"\0binary",
    ] {
        assert_eq!(decode(b"/app/key", value), None, "{}", value.escape_ascii());
    }
}
