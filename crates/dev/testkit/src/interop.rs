//! Upstream etcd binaries, provided on demand by `interop/build.sh` and cached in `interop/bin`.

use std::collections::HashMap;
use std::path::PathBuf;
use std::process::Command;

use primitives::Mutex;

use crate::cache;
use crate::skip::{self, Skip};

/// A release of etcd that is pinned under `interop/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Version {
    /// 3.1.16
    V31,
    /// 3.2.21
    V32,
    /// 3.3.15
    V33,
    /// 3.4.16
    V34,
    /// 3.5.37
    V35,
    /// 3.6.18
    V36,
    /// 3.7.5, the release whose behaviour Stele matches.
    V37,
}

impl Version {
    /// Returns the full version, such as `3.7.5`.
    pub fn release(self) -> &'static str {
        match self {
            Self::V31 => "3.1.16",
            Self::V32 => "3.2.21",
            Self::V33 => "3.3.15",
            Self::V34 => "3.4.16",
            Self::V35 => "3.5.37",
            Self::V36 => "3.6.18",
            Self::V37 => "3.7.5",
        }
    }

    /// Returns the major and minor version, as used by `build.sh` and in cluster versions.
    pub fn minor(self) -> &'static str {
        match self {
            Self::V31 => "3.1",
            Self::V32 => "3.2",
            Self::V33 => "3.3",
            Self::V34 => "3.4",
            Self::V35 => "3.5",
            Self::V36 => "3.6",
            Self::V37 => "3.7",
        }
    }
}

/// Build results of this process, so that a failing build is not retried by every test.
static BUILT: Mutex<Option<HashMap<&'static str, Result<(), Skip>>>> = Mutex::new(None);

fn build(target: &'static str) -> Result<(), Skip> {
    skip::require_online()?;
    let mut guard = BUILT.lock();
    guard
        .get_or_insert_default()
        .entry(target)
        .or_insert_with(|| run_build(target))
        .clone()
}

fn run_build(target: &str) -> Result<(), Skip> {
    let script = cache::workspace().join("interop/build.sh");
    let output = Command::new("bash")
        .arg(script)
        .arg(target)
        .output()
        .map_err(|error| Skip::new(format!("interop/build.sh cannot run: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let tail: Vec<&str> = stderr.lines().rev().take(4).collect();
    let tail: Vec<&str> = tail.into_iter().rev().collect();
    Err(Skip::new(format!(
        "real etcd {target} cannot be built: {}",
        tail.join(" / ")
    )))
}

fn binary(version: Version, name: &str) -> Result<PathBuf, Skip> {
    build(version.minor())?;
    Ok(cache::workspace()
        .join("interop/bin")
        .join(version.release())
        .join(name))
}

/// Returns the path of a release's `etcd`, building it if necessary.
pub fn etcd(version: Version) -> Result<PathBuf, Skip> {
    binary(version, "etcd")
}

/// Returns the path of a release's `etcdctl`, building it if necessary.
pub fn etcdctl(version: Version) -> Result<PathBuf, Skip> {
    binary(version, "etcdctl")
}

/// Returns the path of a release's `etcdutl`, building it if necessary. It exists since 3.5.
pub fn etcdutl(version: Version) -> Result<PathBuf, Skip> {
    binary(version, "etcdutl")
}

/// Returns the path of etcd's `benchmark` tool, building it if necessary.
pub fn benchmark() -> Result<PathBuf, Skip> {
    build("benchmark")?;
    Ok(cache::workspace().join("interop/bin/benchmark"))
}

/// Returns the path of `h2spec`, the HTTP/2 conformance tester, building it if necessary.
pub fn h2spec() -> Result<PathBuf, Skip> {
    build("h2spec")?;
    Ok(cache::workspace().join("interop/bin/h2spec/h2spec"))
}

/// Builds this repository's Go program in `interop/<name>` and returns the path of the binary.
///
/// # Panics
/// If compilation fails for a reason other than missing network access.
pub fn build_go_binary(name: &str) -> Result<PathBuf, Skip> {
    skip::require_online()?;
    // This process links each program once. Other processes use a different temporary file name.
    static LINKED: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
    let mut linked = LINKED.lock();
    let interop = cache::workspace().join("interop");
    let bin = interop.join("bin");
    let path = bin.join(name);
    if linked.contains(&path) {
        return Ok(path);
    }
    std::fs::create_dir_all(&bin).expect("the interop directory is writable");
    let temp_path = bin.join(format!(".{name}.{}", std::process::id()));
    // Go's build cache avoids recompiling unchanged sources.
    let mut build = crate::third_party::go_build(&interop.join(name));
    if name == "chaincheck" {
        // Its verdicts stand for etcd's, so it needs the toolchain that `interop/build.sh` builds etcd with.
        build.env("GOTOOLCHAIN", "go1.26.8");
    }
    let output = build
        .args(["-mod=readonly", "-o"])
        .arg(&temp_path)
        .arg(".")
        .output()
        .map_err(|error| Skip::new(format!("no Go toolchain: {error}")))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        // Only missing network access justifies skipping the test.
        let offline = ["dial tcp", "no such host", "i/o timeout", "module lookup"];
        assert!(
            offline.iter().any(|sign| stderr.contains(sign)),
            "interop/{name} does not compile:\n{stderr}"
        );
        return Err(Skip::new(format!("modules of interop/{name} are missing")));
    }
    // Rename into place, so that parallel tests never see a partial file.
    std::fs::rename(&temp_path, &path).expect("the interop directory is writable");
    linked.push(path.clone());
    Ok(path)
}
