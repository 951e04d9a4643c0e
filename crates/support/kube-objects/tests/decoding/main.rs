//! Tests of the decoder on values that are built here. `testkit`'s `kubernetes` tests compare it
//! with a real API server.

// The tests read files and start threads.
#![allow(clippy::disallowed_methods)]

mod encode;
mod fixtures;
mod formats;
mod hostile;
mod manifests;
mod secrets;
mod seeds;
mod yaml;

use kube_objects::{ManagedFields, Object, Options, SecretData, Value, decode};

const KEY: &[u8] = b"/registry/things/shop/one";
const EVERYTHING: Options = Options {
    managed_fields: ManagedFields::Shown,
    secret_data: SecretData::Shown,
};

#[track_caller]
fn object(value: &[u8]) -> Object {
    match decode(KEY, value) {
        Some(Value::Object(object)) => object,
        other => panic!("not an object: {other:?}"),
    }
}

#[track_caller]
fn data(value: &[u8]) -> serde_json::Value {
    serde_json::from_str(&object(value).to_json(EVERYTHING).unwrap()).unwrap()
}
