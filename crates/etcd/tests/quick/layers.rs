//! The crate groups are layers (ARCHITECTURE.md): no crate depends on one in a higher group.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use testkit::cache;

/// The folders of `crates/`, from the bottom to the top.
const LAYERS: &[&[&str]] = &[
    &["support"],
    &["wire"],
    &["client"],
    &["storage"],
    &["state"],
    &["raft"],
    &["telemetry"],
    &["server"],
    &["extensions"],
    &["stele"],
    &["etcd", "etcdctl", "etcdutl"],
    &["dev"],
];

/// Returns the layer of a path below `crates/`, or `None` for any other path.
fn layer(root: &Path, path: &Value) -> Option<usize> {
    let below = Path::new(path.as_str()?).strip_prefix(root).ok()?;
    let folder = below.iter().next()?.to_str()?;
    let layer = LAYERS.iter().position(|layer| layer.contains(&folder));
    Some(layer.unwrap_or_else(|| panic!("crates/{folder} belongs to no layer")))
}

#[test]
fn no_crate_depends_on_a_higher_layer() {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version=1"])
        .current_dir(cache::workspace())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let root = Path::new(metadata["workspace_root"].as_str().unwrap()).join("crates");
    let mut checked = 0;
    for package in metadata["packages"].as_array().unwrap() {
        let Some(own) = layer(&root, &package["manifest_path"]) else {
            continue;
        };
        let dependencies = package["dependencies"].as_array().unwrap().iter();
        // Tests may use any crate.
        for dependency in dependencies.filter(|dependency| dependency["kind"] != "dev") {
            if let Some(other) = layer(&root, &dependency["path"]) {
                let from = &package["name"];
                let to = &dependency["name"];
                assert!(other <= own, "{from} depends on {to}, in a higher layer");
                checked += 1;
            }
        }
    }
    assert!(checked > 100, "only {checked} dependencies were found");
}
