//! Slow storage for any server binary: a launcher delays each `fsync` and `fdatasync`.
//!
//! [`super::syncs`] has no effect on etcd, whose system calls bypass libc. This launcher intercepts
//! the two calls with a seccomp filter, so it treats both servers alike and leaves other calls at
//! full speed. The server keeps the launcher's PID, and a separate process does the waiting.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use super::shim;
use crate::{Builder, Server};

/// The file that holds the current delay, relative to the server's working directory.
const CONTROL_FILE: &str = "sync-delay";

/// Runs the server under the launcher, which adds `delay` to every sync until [`set_delay`] is
/// called. This replaces any [`Builder::wrapper`].
///
/// # Panics
/// If the launcher cannot be compiled.
pub fn wrap(builder: Builder, delay: Duration) -> Builder {
    let micros = delay.as_micros().to_string();
    builder.wrapper(&[&launcher().to_string_lossy(), CONTROL_FILE, &micros])
}

/// Sets the delay of all later syncs of a server that was started with [`wrap`].
///
/// # Panics
/// If the control file cannot be written.
pub fn set_delay(server: &Server, delay: Duration) {
    let micros = delay.as_micros().to_string();
    shim::write_control(&server.home().join(CONTROL_FILE), &micros);
}

/// Returns the path of the launcher, which is compiled once per process.
fn launcher() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| shim::compile("slow_disk", &["-pthread"]))
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Instant;

    use super::*;
    use crate::skip::{self, Skip};

    #[test]
    fn control_file_delays_both_kinds_of_sync() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(CONTROL_FILE), "300000").unwrap();
        for conversion in ["conv=fsync", "conv=fdatasync"] {
            let mut command = Command::new(launcher());
            command.args([
                CONTROL_FILE,
                "0",
                "dd",
                "if=/dev/null",
                "of=file",
                conversion,
            ]);
            let start = Instant::now();
            let output = command.current_dir(&dir).output().unwrap();
            let stderr = String::from_utf8_lossy(&output.stderr);
            if stderr.contains("install a seccomp filter") {
                return skip::report(&Skip::new(stderr));
            }
            assert!(output.status.success(), "{stderr}");
            assert!(start.elapsed() >= Duration::from_millis(300));
        }
    }
}
