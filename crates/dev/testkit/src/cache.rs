//! Cache for build results and downloads, kept between runs in Cargo's target directory.

use std::path::{Path, PathBuf};

/// Returns the root of the workspace.
pub fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(3)
        .expect("the crate is three levels below the workspace")
        .to_path_buf()
}

/// Returns Cargo's target directory: `CARGO_TARGET_DIR`, or `target` in the workspace.
pub fn target_dir() -> PathBuf {
    if let Some(dir) = std::env::var_os("CARGO_TARGET_DIR") {
        return PathBuf::from(dir);
    }
    workspace().join("target")
}

/// Returns the profile directory of the running test binary: `debug` or `release`.
pub fn profile() -> &'static str {
    let exe = std::env::current_exe().unwrap_or_default();
    if exe.components().any(|part| part.as_os_str() == "release") {
        "release"
    } else {
        "debug"
    }
}

/// Returns the cache directory `name`, creating it if necessary.
///
/// # Panics
/// If the directory cannot be created.
pub fn dir(name: &str) -> PathBuf {
    let dir = target_dir().join("testkit").join(name);
    std::fs::create_dir_all(&dir).expect("the target directory is writable");
    dir
}
