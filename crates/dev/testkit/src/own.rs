//! Our own programs.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::SystemTime;

use crate::cache;

/// The server under test: `STELE_ETCD` when set (any program that behaves as etcd, for example the real one, to
/// prove a test), otherwise `etcd` of this workspace, built by cargo when it is missing or older than a source.
///
/// # Panics
/// When the build fails: a test must not run against an outdated server.
pub fn etcd() -> PathBuf {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| locate("etcd", "STELE_ETCD")).clone()
}

/// The client under test: `STELE_ETCDCTL`, or that of this workspace; see [`etcd`].
///
/// # Panics
/// When the build fails.
pub fn etcdctl() -> PathBuf {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| locate("etcdctl", "STELE_ETCDCTL"))
        .clone()
}

/// The offline tool under test: `STELE_ETCDUTL`, or that of this workspace; see [`etcd`].
///
/// # Panics
/// When the build fails.
pub fn etcdutl() -> PathBuf {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| locate("etcdutl", "STELE_ETCDUTL"))
        .clone()
}

/// The program that writes manual pages and completions.
///
/// # Panics
/// When the build fails.
pub fn manual() -> PathBuf {
    locate("manual", "STELE_MANUAL")
}

/// The server under test with failpoints (`--features failpoints`): `STELE_ETCD_FAILPOINTS`, or that of this workspace;
/// see [`etcd`]. Only crates that have failpoints are compiled a second time.
///
/// # Panics
/// When the build fails.
pub fn etcd_with_failpoints() -> PathBuf {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    let target = cache::target_dir();
    // Programs go into a folder of their own, what they are made of stays where it is.
    let own = target.join("failpoints");
    let more = [
        "--features=etcd/failpoints".to_owned(),
        format!("--target-dir={}", own.display()),
        format!(
            "--config=build.build-dir={:?}",
            target.display().to_string()
        ),
    ];
    PATH.get_or_init(|| locate_in(&own, "etcd", "STELE_ETCD_FAILPOINTS", &more))
        .clone()
}

/// Whether the server under test is a real etcd out of `interop/bin`, to prove a test.
pub fn is_real() -> bool {
    etcd().starts_with(cache::workspace().join("interop/bin"))
}

fn locate(name: &str, variable: &str) -> PathBuf {
    locate_in(&cache::target_dir(), name, variable, &[])
}

/// A program in a target folder; `more` are arguments for its build.
fn locate_in(target: &Path, name: &str, variable: &str, more: &[String]) -> PathBuf {
    if let Some(path) = std::env::var_os(variable) {
        let path = PathBuf::from(path);
        return if path.is_absolute() {
            path
        } else {
            // Tests run in the crate's directory; paths are given from the workspace.
            cache::workspace().join(path)
        };
    }
    let path = target.join(cache::profile()).join(name);
    if is_current(&path) {
        return path;
    }
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // The whole workspace has the features that its tests were compiled with.
    command.args(["build", "--quiet", "--workspace", "--bin", name]);
    command.args(more);
    if cache::profile() == "release" {
        command.arg("--release");
    }
    let output = command
        .current_dir(cache::workspace())
        .output()
        .expect("cargo can be run");
    assert!(
        output.status.success(),
        "cargo build --bin {name} failed:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    path
}

/// Whether the program is newer than every source file of the workspace.
fn is_current(program: &Path) -> bool {
    let Some(built) = modified(program) else {
        return false;
    };
    let mut folders = vec![cache::workspace().join("crates")];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = std::fs::read_dir(&folder) else {
            continue;
        };
        for entry in entries.flatten() {
            let path = entry.path();
            let name = entry.file_name();
            if path.is_dir() {
                if name != "tests" && name != "testkit" && name != "benches" {
                    folders.push(path);
                }
            } else if modified(&path).is_some_and(|time| time > built) {
                return false;
            }
        }
    }
    true
}

fn modified(path: &Path) -> Option<SystemTime> {
    std::fs::metadata(path).ok()?.modified().ok()
}
