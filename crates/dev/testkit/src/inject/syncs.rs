//! Sync fault injection: a preloaded library delays or fails the server's syncs.
//!
//! It works with the normal server binary, and needs only the C compiler that the workspace already
//! requires.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use super::shim;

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
        shim::write_control(&self.control, &format!("sleep {} {part}", time.as_millis()));
    }

    /// Fails every later sync of a file whose path contains `part`.
    ///
    /// # Panics
    /// If the control file cannot be written.
    pub fn fail(&self, part: &str) {
        shim::write_control(&self.control, &format!("fail 0 {part}"));
    }

    /// Restores normal syncs.
    ///
    /// # Panics
    /// If the control file cannot be written.
    pub fn clear(&self) {
        shim::write_control(&self.control, "");
    }
}

/// Returns the path of the library, which is compiled once per test process.
fn library() -> PathBuf {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    let compile = || shim::compile("syncs", &["-shared", "-fPIC"]);
    PATH.get_or_init(compile).clone()
}
