//! Values that are corrupt, or built to exhaust memory or the stack.

use kube_objects::{Error, MAX_DEPTH, MAX_NODES, MAX_VALUE_BYTES, Value, decode};
use serde_json::json;

use crate::encode::{bytes, cbor, compressed, custom, deflate, frame, int, message, protobuf};
use crate::formats::pod;
use crate::{EVERYTHING, KEY, data, object};

#[track_caller]
fn error(value: &[u8]) -> Error {
    match decode(KEY, value) {
        Some(Value::Undecodable(error)) => error,
        other => panic!("no error: {other:?}"),
    }
}

/// Returns a value with `depth` nested nodes in each encoding.
fn nested(depth: usize) -> [Vec<u8>; 4] {
    let wrap = |field| (1..depth).fold(bytes(field, ""), |inner, _| bytes(field, inner));
    let schema = message(2, &[message(5, &[bytes(1, wrap(28))])]);
    let open = "[".repeat(depth);
    let close = "]".repeat(depth);
    [
        format!(r#"{{"apiVersion":"v1","kind":"A","a":{open}{close}}}"#).into_bytes(),
        cbor(&[vec![0x81; depth - 1], vec![0x80]].concat()),
        protobuf("v1", "Unknown", &[wrap(1)]),
        protobuf(
            "apiextensions.k8s.io/v1beta1",
            "CustomResourceDefinition",
            &[schema],
        ),
    ]
}

#[test]
fn truncated_value_is_never_shown_as_another_object() {
    let json = custom(&json!({"a": [1, "two"]}));
    for value in [pod(), compressed(&pod()), json, cbor(b"\x82\x01\x43two")] {
        for length in 4..value.len() {
            match decode(KEY, &value[..length]) {
                Some(Value::Undecodable(Error::Invalid(_))) => {}
                // Only empty fields of the envelope are missing.
                _ => assert_eq!(data(&value[..length]), data(&value)),
            }
        }
    }
}

#[test]
fn depth_is_limited_and_fits_into_a_small_stack() {
    let check = || {
        for value in nested(MAX_DEPTH - 3) {
            let object = object(&value);
            assert!(object.to_yaml(EVERYTHING).is_ok() && object.to_json(EVERYTHING).is_ok());
        }
        for value in nested(MAX_DEPTH + 1).into_iter().chain(nested(10_000)) {
            assert_eq!(error(&value), Error::TooDeep);
        }
    };
    // Without optimization, it must still fit into the default stack of a thread.
    let stack_bytes = if cfg!(debug_assertions) {
        2 << 20
    } else {
        512 << 10
    };
    let thread = std::thread::Builder::new().stack_size(stack_bytes);
    thread.spawn(check).unwrap().join().unwrap();
}

#[test]
fn size_and_number_of_nodes_are_limited() {
    let many = MAX_NODES + 1;
    for value in [
        protobuf("v1", "Unknown", &[bytes(1, vec![b'a'; MAX_VALUE_BYTES])]),
        protobuf("v1", "Unknown", &[int(1, 0).repeat(many)]),
        custom(&json!(vec![0; many])),
        cbor(&[&[0x9a][..], &(many as u32).to_be_bytes(), &vec![0; many]].concat()),
    ] {
        assert_eq!(error(&value), Error::TooLarge);
    }
}

#[test]
fn declared_lengths_allocate_nothing() {
    for major in [0x5b, 0x7b, 0x9b, 0xbb] {
        let value = cbor(&[major, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]);
        assert_eq!(error(&value), Error::Invalid("CBOR"));
    }
    let value = b"k8s\0\x0a\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
    assert_eq!(error(value), Error::Invalid("protobuf"));
}

#[test]
fn indentation_cannot_multiply_the_output_without_limit() {
    for text in ["a\n", "a "] {
        let spec = (0..100).fold(json!(text.repeat(200_000)), |inner, _| json!({"a": inner}));
        assert_eq!(
            object(&custom(&spec)).to_yaml(EVERYTHING),
            Err(Error::TooLarge)
        );
    }
}

#[test]
fn compressed_data_must_match_its_header() {
    let invalid = Error::Invalid("compressed data");
    let bomb = vec![b' '; MAX_VALUE_BYTES + 1];
    assert_eq!(error(&compressed(&bomb)), Error::TooLarge);
    assert_eq!(error(&frame(1, &deflate(100, &bomb))), invalid);
    assert_eq!(error(&frame(1, &deflate(pod().len() + 1, &pod()))), invalid);
    let trailing = [deflate(pod().len(), &pod()), vec![0]].concat();
    assert_eq!(error(&frame(1, &trailing)), invalid);
    assert_eq!(
        error(&frame(2, &pod())),
        Error::Unsupported("compression algorithm")
    );
    let mut flipped = frame(0, &pod());
    flipped[30] ^= 1;
    assert_eq!(
        error(&flipped),
        Error::Invalid("checksum of compressed data")
    );
}

#[test]
fn repeated_singular_field_is_corrupt() {
    let value = protobuf("v1", "Secret", &[bytes(3, "a"), bytes(3, "b")]);
    assert_eq!(error(&value), Error::Invalid("protobuf"));
}
