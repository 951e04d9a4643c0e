//! Comparison with the fixtures of `k8s.io/api`, in which every field of every kind is set.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::{EVERYTHING, object};

/// The API server adds this to the claims of a StatefulSet, and the fixtures bypass it.
const CLAIM_TYPE: &str = "  - apiVersion: v1\n    kind: PersistentVolumeClaim\n    ";

#[test]
#[ignore = "downloads Go modules; run it after generating the table"]
fn fixtures_of_every_release_decode_to_their_yaml() {
    let table = include_str!("../../src/schema.txt");
    let header = table.lines().next().unwrap().split(' ');
    let releases = header.filter(|word| word.starts_with("v0."));
    let mut different = Vec::new();
    let mut count = 0;
    for release in releases.map(|word| word.trim_end_matches([',', '.'])) {
        let output = Command::new("go")
            .args(["mod", "download", "-json", &format!("k8s.io/api@{release}")])
            .output()
            .unwrap();
        let module: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let directory = Path::new(module["Dir"].as_str().unwrap()).join("testdata/HEAD");
        for file in fs::read_dir(directory).unwrap() {
            let path = file.unwrap().path();
            if path.extension().unwrap() != "pb" {
                continue;
            }
            let expected = fs::read_to_string(path.with_extension("yaml")).unwrap();
            // The others are options and requests, which have no object metadata.
            if expected.contains("\n  managedFields:") {
                count += 1;
                let actual = object(&fs::read(&path).unwrap()).to_yaml(EVERYTHING);
                if actual.unwrap().replace(CLAIM_TYPE, "  - ") != expected {
                    different.push(path);
                }
            }
        }
    }
    assert!(different.is_empty(), "{different:#?}");
    assert!(count > 500, "only {count} fixtures were found");
}
