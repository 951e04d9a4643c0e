//! Fuzz body for the values that Kubernetes stores.

use kube_objects::{
    Change, Cluster, ManagedFields, Manifests, Pair, PutOptions, Puts, Survey, Value, decode,
    is_secret,
};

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
        recovery_notes(pair),
    ] {
        assert!(!output.contains(|c: char| c.is_control() && c != '\n' && c != '\t'));
    }
}

/// Plans the recovery of a deleted pair, and returns the notes. The value's last line serves as the
/// key of a copy that still exists, so that keys are fuzzed too.
fn recovery_notes(before: Pair<'_>) -> String {
    let key = before.value.rsplit(|byte| *byte == b'\n').next().unwrap();
    let copy = Pair { key, ..before };
    let changes = [(before, None), (copy, Some(copy))].map(|(before, after)| Change {
        before,
        after,
        is_key_recreated: false,
    });
    let mut survey = Survey::new(&changes);
    survey.add(copy);
    let cluster = Cluster::select([before, copy].into_iter(), b"/registry/").unwrap_or_default();
    let options = PutOptions {
        is_namespace: true,
        is_forced: true,
    };
    let puts = Puts::plan(&changes, &cluster, survey, options);
    puts.notes.to_string()
}
