//! `--decode`, `--emit-puts` and `--emit-manifests` of `etcdctl` and `etcdutl`.

mod flags;
mod kinds;
mod namespace;
mod terminal;
mod warnings;

use serde_json::Value;
use testkit::etcdctl::Etcdctl;

use crate::control_plane::{ApiServer, eventually};

const TIMEOUT_FLAG: &str = "--command-timeout=5m";

/// Creates the objects in a file of this directory, and returns the output.
fn apply(api: &ApiServer, name: &str) -> String {
    kubectl_on_file(api, &["apply", "--validate=false"], name)
}

/// Runs `kubectl` on a file of this directory. It retries, because the API server needs a moment
/// before it accepts a custom resource, or any write with some feature gates.
fn kubectl_on_file(api: &ApiServer, args: &[&str], name: &str) -> String {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kubernetes/objects");
    let file = format!("--filename={directory}/{name}");
    eventually(name, || {
        let output = api.kubectl(&[args, &[&file]].concat());
        let error = output.err();
        assert!(
            !error.contains("is invalid") && !error.contains("(BadRequest)"),
            "{error}"
        );
        (output.code == 0).then(|| output.out()).ok_or(error)
    })
}

/// Returns the pairs with this prefix, as `get --decode -w json` prints them.
fn stored(etcdctl: &Etcdctl, prefix: &str) -> Vec<Value> {
    let output = etcdctl.ok(&[
        "get",
        "--prefix",
        prefix,
        "--decode",
        "-w=json",
        TIMEOUT_FLAG,
    ]);
    let response: Value = serde_json::from_str(&output).unwrap();
    response["kvs"].as_array().cloned().unwrap_or_default()
}

/// Asserts that `get --decode` and `kubectl get` print the same text. `target` selects the object
/// for `kubectl`.
fn assert_same_text(etcdctl: &Etcdctl, key: &str, api: &ApiServer, target: &[&str]) {
    let versions = |yaml: &str| -> String {
        let lines = yaml.lines();
        lines
            .filter(|line| line.contains("resourceVersion: "))
            .collect()
    };
    // A controller may change the object between the two reads.
    let (ours, theirs) = eventually(key, || {
        let ours = etcdctl.ok(&["get", key, "--decode", "--print-value-only", TIMEOUT_FLAG]);
        let theirs = api.kubectl(&[&["get", "--output=yaml"], target].concat());
        if theirs.code != 0 || versions(&ours) != versions(&theirs.out()) {
            return Err(format!("{ours}\n{}{}", theirs.out(), theirs.err()));
        }
        Ok((ours, theirs.out()))
    });
    assert!(
        ours == theirs,
        "{key} is shown as\n{ours}\ninstead of\n{theirs}"
    );
}
