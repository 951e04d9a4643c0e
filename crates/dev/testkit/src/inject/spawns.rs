//! Breakpoints in a server without failpoints: its thread `apply` is held whenever it starts a thread.
//!
//! The installation of a snapshot starts threads while it builds the index, and one more when the
//! index is complete. The server must be linked dynamically, because a preloaded library holds it.

use std::path::PathBuf;
use std::sync::OnceLock;

use crate::{Server, wait};

/// Controls the breakpoints of one server.
#[derive(Debug)]
pub struct Spawns {
    dir: PathBuf,
}

impl Spawns {
    /// Loads the library into `server` from its next start on. Nothing is held before [`Spawns::arm`].
    pub fn preload(server: &mut Server) -> Self {
        static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
        let compile = || super::compile("spawns", &["-shared", "-fPIC", "-ldl"]);
        let library = LIBRARY.get_or_init(compile);
        let dir = server.home().to_owned();
        server.set_env("LD_PRELOAD", &library.to_string_lossy());
        server.set_env("SPAWNS_DIR", &dir.to_string_lossy());
        Self { dir }
    }

    /// Holds the server at each of its next breakpoints.
    ///
    /// # Panics
    /// If the server's directory is not writable.
    pub fn arm(&self) {
        std::fs::write(self.dir.join("armed"), "").expect("the directory is writable");
    }

    /// Lets the server run until it is held at a breakpoint at which `condition` is true. That may
    /// be the current one.
    ///
    /// # Panics
    /// If the server reaches no such breakpoint.
    pub fn run_until(&self, condition: impl Fn() -> bool) {
        let held = self.dir.join("held");
        loop {
            let is_held = || held.exists().then_some(());
            wait::until(wait::TIMEOUT, is_held).expect("the thread `apply` starts a thread");
            if condition() {
                return;
            }
            std::fs::remove_file(&held).expect("the directory is writable");
        }
    }

    /// Lets the server run freely.
    ///
    /// # Panics
    /// If the breakpoints are not armed.
    pub fn disarm(&self) {
        std::fs::remove_file(self.dir.join("armed")).expect("the breakpoints are armed");
    }
}
