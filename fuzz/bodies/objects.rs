//! Fuzz body for the values that Kubernetes stores.

use kube_objects::{ManagedFields, Manifests, Pair, Value, decode, is_secret};

const KEY: &[u8] = b"/registry/things/shop/one";

/// Checks that no output has a terminal escape, and that both tests for a Secret agree.
pub fn run(value: &[u8]) {
    let is_secret = is_secret(KEY, value);
    if let Some(Value::Object(object)) = decode(KEY, value) {
        assert_eq!(object.is_secret(), is_secret);
    }
    let pair = Pair {
        key: KEY,
        value,
        mod_revision: 1,
    };
    let mut manifests = Manifests::default();
    manifests.add(pair);
    let json = pair.to_json().and_then(Result::ok).unwrap_or_default();
    for output in [
        pair.to_text(ManagedFields::Folded),
        manifests.to_string(),
        json,
    ] {
        assert!(!output.contains(|c: char| c.is_control() && c != '\n' && c != '\t'));
    }
}
