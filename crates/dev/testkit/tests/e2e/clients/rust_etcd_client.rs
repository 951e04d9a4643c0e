//! Rust client compatibility: runs the `etcd-client` 0.21 scenario in `interop/rust-client` against
//! Stele.
//!
//! The scenario compiles its own tokio and tonic, which takes a minute. It therefore runs only in
//! CI and in `just clients`.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use testkit::third_party::{self, Fixture};
use testkit::{Builder, Server, Skip, cache, etcdctl, need, own};

/// Builds the scenario binary. Cargo caches the build.
fn build_scenario() -> Result<PathBuf, Skip> {
    testkit::skip::require_online()?;
    let target = cache::dir("rust-client");
    let output = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["build", "--quiet", "--locked", "--manifest-path"])
        .arg(cache::workspace().join("interop/rust-client/Cargo.toml"))
        .arg("--target-dir")
        .arg(&target)
        .env("PROTOC", env!("CARGO_BIN_EXE_protoc-by-protox"))
        .env_remove("RUSTFLAGS")
        .output()
        .map_err(|error| Skip::new(format!("cargo cannot run: {error}")))?;
    if output.status.success() {
        return Ok(target.join("debug/rust-client"));
    }
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    // Skip only for network errors. A compile error fails the test.
    let offline = [
        "failed to download",
        "Could not resolve host",
        "failed to get",
    ];
    assert!(
        offline.iter().any(|sign| text.contains(sign)),
        "interop/rust-client does not compile:\n{text}"
    );
    Err(Skip::new("the crate etcd-client cannot be downloaded"))
}

fn run(parts: &[&str]) {
    run_in(Fixture::plaintext, parts);
}

fn run_in(fixture: fn(Builder) -> Fixture, parts: &[&str]) {
    if !third_party::all_clients_required() && std::env::var("CI").as_deref() != Ok("true") {
        return testkit::skip::report(&Skip::new(
            "the Rust client runs in `just clients` and in CI",
        ));
    }
    let binary = need!(build_scenario());
    let setting = fixture(Server::builder(own::etcd()));
    let mut command = Command::new(binary);
    command
        .arg(setting.endpoint())
        .args(parts)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let output = etcdctl::finish(command, &[]);
    assert_eq!(output.code, 0, "{}{}", output.out(), output.err());
    assert_eq!(output.out(), "ok\n");
}

#[test]
fn rust_client_passes_scenario() {
    run(&["keys", "transactions", "leases", "watches", "maintenance"]);
}

#[test]
fn rust_client_locks_and_elects() {
    run(&["locks"]);
}

#[test]
fn rust_client_uses_auth() {
    run(&["keys", "auth"]);
}

#[test]
fn rust_client_passes_scenario_through_proxy() {
    run_in(
        Fixture::proxied,
        &["keys", "transactions", "leases", "watches", "locks"],
    );
}
