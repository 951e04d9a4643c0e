//! The client's dependency tree must contain no server code.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// Third-party crates that only servers use.
const SERVER_LIBRARIES: [&str; 6] = [
    "dns-lookup",
    "memmap2",
    "mimalloc",
    "prometheus",
    "raft",
    "rcgen",
];

/// Returns a line for each package that an application compiles for the client.
fn tree() -> String {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--locked", "--package=stele-client"])
        .args(["--edges=normal,build", "--prefix=none"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).unwrap()
}

fn name(line: &str) -> &str {
    line.split(' ').next().unwrap()
}

#[test]
fn the_dependency_tree_has_no_server_crate() {
    let tree = tree();
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let is_own = |line: &&str| line.contains(crates.to_str().unwrap());
    let own: BTreeSet<_> = tree.lines().filter(is_own).map(name).collect();
    let expected =
        ["api", "client", "go-compat", "primitives", "tls"].map(|name| format!("stele-{name}"));
    assert!(own.iter().eq(&expected), "{own:?}");
    for package in tree.lines().map(name) {
        assert!(
            !SERVER_LIBRARIES.contains(&package),
            "see `cargo tree -p stele-client -e normal,build -i {package}`"
        );
    }
}
