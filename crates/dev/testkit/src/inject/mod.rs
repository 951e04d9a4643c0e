//! Fault injection into servers, their disks and their network.

pub mod clock;
pub mod damage;
mod dialer;
pub mod failpoints;
pub mod links;
pub mod spawns;
pub mod syncs;
pub mod tmpfs;

use std::path::PathBuf;
use std::process::Command;

use crate::cache;

/// Compiles the C file `name` of this directory with additional `flags`, and returns the result's path.
fn compile(name: &str, flags: &[&str]) -> PathBuf {
    let dir = cache::dir(name);
    let source = cache::workspace().join(format!("crates/dev/testkit/src/inject/{name}.c"));
    let path = dir.join(name);
    let temp = dir.join(std::process::id().to_string());
    let output = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()))
        .args(["-pthread", "-O1", "-Wall", "-Werror", "-o"])
        .args([&temp, &source])
        .args(flags)
        .output()
        .expect("there is a C compiler");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    // Other processes may be compiling it concurrently.
    std::fs::rename(temp, &path).expect("the target directory is writable");
    path
}
