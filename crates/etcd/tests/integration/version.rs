//! Smoke test of the server binary. It also makes `cargo test` build the binary together with the
//! tests, so that the end-to-end tests need no second build.

use std::process::Command;

#[test]
fn prints_the_etcd_release_first_and_the_build_last() {
    let output = Command::new(env!("CARGO_BIN_EXE_etcd"))
        .arg("--version")
        .env_clear()
        .output()
        .unwrap();
    assert!(output.status.success());
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(stdout.starts_with("etcd Version: 3.7."), "{stdout}");
    let build = format!(
        "Stele Version: {}\nStele Commit: {}\n",
        build_info::VERSION,
        build_info::COMMIT
    );
    assert!(stdout.ends_with(&build), "{stdout}");
}
