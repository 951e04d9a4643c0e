//! Paths of Stele's own binaries, which are built on demand.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::SystemTime;

use crate::cache;

/// Returns the server under test. That is `STELE_ETCD` if set, for example to validate a test
/// against etcd. Otherwise it is this workspace's `etcd`, rebuilt if it is older than its sources.
///
/// # Panics
/// If the build fails: a test must not run against an outdated server.
pub fn etcd() -> PathBuf {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| locate("etcd", "STELE_ETCD")).clone()
}

/// Returns the client under test: `STELE_ETCDCTL` or this workspace's binary; see [`etcd`].
///
/// # Panics
/// If the build fails.
pub fn etcdctl() -> PathBuf {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| locate("etcdctl", "STELE_ETCDCTL"))
        .clone()
}

/// Returns the offline tool under test: `STELE_ETCDUTL` or this workspace's binary; see [`etcd`].
///
/// # Panics
/// If the build fails.
pub fn etcdutl() -> PathBuf {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| locate("etcdutl", "STELE_ETCDUTL"))
        .clone()
}

/// Returns the variable that names the counter files of `just coverage`.
/// A program that starts without it writes them to its working directory.
pub fn coverage_variable() -> Option<(&'static str, OsString)> {
    let name = "LLVM_PROFILE_FILE";
    Some((name, std::env::var_os(name)?))
}

/// Returns the generator of man pages and completions.
///
/// # Panics
/// If the build fails.
pub fn manual() -> PathBuf {
    locate("manual", "STELE_MANUAL")
}

/// Returns the server with failpoints: `STELE_ETCD_FAILPOINTS` or a build of this workspace with
/// `--features failpoints`. Only crates that depend on that feature are compiled a second time.
///
/// # Panics
/// If the build fails.
pub fn etcd_with_failpoints() -> PathBuf {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    let target = cache::target_dir();
    // The binary gets its own directory, but intermediate artifacts are shared with the main build.
    let own = target.join("failpoints");
    let build_args = [
        "--features=etcd/failpoints".to_owned(),
        format!("--target-dir={}", own.display()),
        format!(
            "--config=build.build-dir={:?}",
            target.display().to_string()
        ),
    ];
    PATH.get_or_init(|| locate_in(&own, "etcd", "STELE_ETCD_FAILPOINTS", &build_args))
        .clone()
}

/// Returns whether the server under test is an etcd release from `interop/bin`.
pub fn is_real() -> bool {
    etcd().starts_with(cache::workspace().join("interop/bin"))
}

fn locate(name: &str, variable: &str) -> PathBuf {
    locate_in(&cache::target_dir(), name, variable, &[])
}

/// Returns the binary that `variable` names, or else builds `name` into `target`.
fn locate_in(target: &Path, name: &str, variable: &str, build_args: &[String]) -> PathBuf {
    if let Some(path) = std::env::var_os(variable) {
        let path = PathBuf::from(path);
        return if path.is_absolute() {
            path
        } else {
            // Tests run in the crate's directory; relative paths start at the workspace root.
            cache::workspace().join(path)
        };
    }
    let path = target.join(cache::profile()).join(name);
    if is_current(&path) {
        return path;
    }
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `--workspace` and any test target select the features of the test build, so that its artifacts
    // are reused. This target is one of the smallest.
    command.args(["build", "--quiet", "--workspace", "--test=released_api"]);
    command.args(["--bin", name]);
    command.args(build_args);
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

/// Returns whether the binary is newer than every product source file in the workspace.
fn is_current(binary: &Path) -> bool {
    let Some(built) = modified(binary) else {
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
                if ![
                    "tests",
                    "benches",
                    "testkit",
                    "sim",
                    "bench",
                    "node_modules",
                ]
                .contains(&&*name.to_string_lossy())
                {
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
