//! Encoders for the stored formats.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::DeflateEncoder;
use serde_json::{Value, json};

pub fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

pub fn int(field: u64, number: i64) -> Vec<u8> {
    [varint(field << 3), varint(number as u64)].concat()
}

pub fn bytes(field: u64, content: impl AsRef<[u8]>) -> Vec<u8> {
    let content = content.as_ref();
    [
        &varint(field << 3 | 2),
        &varint(content.len() as u64),
        content,
    ]
    .concat()
}

pub fn message(field: u64, fields: &[Vec<u8>]) -> Vec<u8> {
    bytes(field, fields.concat())
}

pub fn map_entry(field: u64, key: &str, value: impl AsRef<[u8]>) -> Vec<u8> {
    message(field, &[bytes(1, key), bytes(2, value)])
}

pub fn protobuf(api_version: &str, kind: &str, fields: &[Vec<u8>]) -> Vec<u8> {
    let type_meta = message(1, &[bytes(1, api_version), bytes(2, kind)]);
    [
        b"k8s\0".to_vec(),
        type_meta,
        message(2, fields),
        bytes(3, ""),
        bytes(4, ""),
    ]
    .concat()
}

/// Returns a custom resource in JSON.
pub fn custom(spec: &Value) -> Vec<u8> {
    let object = json!({"apiVersion": "example.com/v1", "kind": "Thing", "spec": spec});
    object.to_string().into_bytes()
}

/// Returns a custom resource in CBOR.
pub fn cbor(spec: &[u8]) -> Vec<u8> {
    [
        b"\xd9\xd9\xf7\xa3\x44kind\x45Thing\x4aapiVersion\x42v1\x44spec",
        spec,
    ]
    .concat()
}

pub fn frame(algorithm: u8, body: &[u8]) -> Vec<u8> {
    let header = [0, b'k', b'8', b's', algorithm];
    let checksum = crc32c::crc32c(&[&header, body].concat());
    [&header[..], &checksum.to_le_bytes(), body].concat()
}

pub fn deflate(declared_length: usize, plain: &[u8]) -> Vec<u8> {
    let mut encoder = DeflateEncoder::new(varint(declared_length as u64), Compression::fast());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

pub fn compressed(plain: &[u8]) -> Vec<u8> {
    frame(1, &deflate(plain.len(), plain))
}
