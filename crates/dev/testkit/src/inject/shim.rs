//! The C shims that intercept a server's syncs: their compilation and their control files.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cache;

/// Compiles `NAME.c` of this directory, and returns the path of the result.
pub(super) fn compile(name: &str, flags: &[&str]) -> PathBuf {
    let dir = cache::dir(name);
    let source = cache::workspace().join(format!("crates/dev/testkit/src/inject/{name}.c"));
    let (path, temp) = (dir.join(name), dir.join(std::process::id().to_string()));
    let output = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()))
        .args(flags)
        .args(["-O1", "-Wall", "-Werror", "-o"])
        .args([&temp, &source])
        .output()
        .expect("there is a C compiler");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    // Other processes may be compiling it concurrently.
    std::fs::rename(temp, &path).expect("the target directory is writable");
    path
}

/// Replaces a control file atomically, because the shim may read it at any time.
pub(super) fn write_control(control: &Path, content: &str) {
    let new = control.with_extension("new");
    std::fs::write(&new, content)
        .and_then(|()| std::fs::rename(&new, control))
        .expect("the server's directory is writable");
}
