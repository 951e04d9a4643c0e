//! Sync fault injection: a preloaded library delays or fails the server's syncs.
//!
//! It works with the normal server binary, and needs only the C compiler that the workspace already
//! requires.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use crate::cache;

/// Controls the syncs of a server that was started with [`crate::Builder::syncs`].
#[derive(Clone, Debug)]
pub struct SyncFaults {
    control: PathBuf,
}

impl SyncFaults {
    /// Creates the control for the server whose scratch directory is `home`.
    pub(crate) fn new(home: &Path) -> Self {
        Self {
            control: home.join("syncs"),
        }
    }

    /// Returns the environment variables that preload and configure the library.
    pub(crate) fn environment(&self) -> [(&'static str, PathBuf); 2] {
        [
            ("LD_PRELOAD", library()),
            ("STELE_SYNCS", self.control.clone()),
        ]
    }

    /// Adds `time` to every later sync of a file whose path contains `part`.
    ///
    /// # Panics
    /// If the control file cannot be written.
    pub fn delay(&self, part: &str, time: Duration) {
        self.write_control(&format!("sleep {} {part}", time.as_millis()));
    }

    /// Fails every later sync of a file whose path contains `part`.
    ///
    /// # Panics
    /// If the control file cannot be written.
    pub fn fail(&self, part: &str) {
        self.write_control(&format!("fail 0 {part}"));
    }

    /// Restores normal syncs.
    ///
    /// # Panics
    /// If the control file cannot be written.
    pub fn clear(&self) {
        self.write_control("");
    }

    /// Replaces the control file atomically, because the server may read it at any time.
    fn write_control(&self, command: &str) {
        let new = self.control.with_extension("new");
        std::fs::write(&new, command).expect("the server's directory is writable");
        std::fs::rename(&new, &self.control).expect("the server's directory is writable");
    }
}

/// Returns the path of the library, which is compiled once per test process.
fn library() -> PathBuf {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    let compile = || {
        let dir = cache::dir("syncs");
        let source = cache::workspace().join("crates/dev/testkit/src/syncs.c");
        let (path, temp_name) = (dir.join("syncs.so"), std::process::id().to_string());
        let compiler = std::env::var_os("CC").unwrap_or_else(|| "cc".into());
        let output = Command::new(compiler)
            .args(["-shared", "-fPIC", "-O1", "-Wall", "-Werror", "-o"])
            .args([&dir.join(&temp_name), &source])
            .output()
            .expect("there is a C compiler");
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{stderr}");
        // Other test processes may be compiling it concurrently.
        std::fs::rename(dir.join(temp_name), &path).expect("the target directory is writable");
        path
    };
    PATH.get_or_init(compile).clone()
}
