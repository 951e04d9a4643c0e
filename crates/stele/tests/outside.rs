//! The crate works as a git dependency, without this workspace's profiles and Cargo configuration.

// The test uses real files.
#![allow(clippy::disallowed_methods)]

use std::path::Path;
use std::process::Command;

/// Builds the committed state of the repository from scratch, which takes minutes.
#[test]
fn tests_pass_in_a_crate_outside_the_workspace() {
    if std::env::var_os("STELE_LONG").is_none() {
        return;
    }
    let this_crate = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = this_crate.join("../..").canonicalize().unwrap();
    if !root.join(".git").exists() {
        return testkit::skip::skipped(&testkit::skip::Skip::new("not a git repository"));
    }
    let outside = tempfile::tempdir().unwrap();
    let dir = outside.path();
    assert!(!dir.starts_with(&root), "TMPDIR is inside the workspace");
    std::fs::write(dir.join("Cargo.toml"), manifest(&root)).unwrap();
    // The lock file keeps new releases of third-party crates out of the test.
    std::fs::copy(root.join("Cargo.lock"), dir.join("Cargo.lock")).unwrap();
    std::fs::create_dir(dir.join("tests")).unwrap();
    for file in ["tests/embedding.rs", "tests/leaks.rs"] {
        std::fs::copy(this_crate.join(file), dir.join(file)).unwrap();
    }
    let status = Command::new(env!("CARGO"))
        .args(["test", "--", "--nocapture"])
        .current_dir(dir)
        .env("CARGO_TARGET_DIR", dir.join("target"))
        // Cargo has passed these from the workspace's configuration to this process.
        .env_remove("AWS_LC_SYS_CFLAGS")
        .env_remove("AWS_LC_SYS_NO_JITTER_ENTROPY")
        .status();
    assert!(status.unwrap().success());
}

fn manifest(root: &Path) -> String {
    let url = format!("file://{}", root.display());
    format!(
        r#"[package]
name = "outside"
edition = "2024"

[workspace]

[dependencies]
stele = {{ git = "{url}" }}
client = {{ package = "stele-client", git = "{url}" }}
tempfile = "3"
tokio = {{ version = "1", features = ["macros", "net", "rt-multi-thread", "time"] }}

[profile.dev]
debug = false
"#
    )
}
