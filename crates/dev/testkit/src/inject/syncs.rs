//! Sync fault injection for any server binary: a launcher delays, hangs or fails its syncs.
//!
//! etcd's system calls bypass libc, so the launcher intercepts them with a seccomp filter, which
//! leaves other calls at full speed. The server keeps the launcher's PID.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

/// Controls the syncs of a server that was started with [`crate::Builder::syncs`]. Each fault replaces
/// the previous one, and applies to the files whose path contains `part`.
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

    /// Returns a command that runs its arguments under the launcher.
    pub(crate) fn launcher(&self) -> Command {
        static PATH: OnceLock<PathBuf> = OnceLock::new();
        let mut command = Command::new(PATH.get_or_init(|| super::compile("syncs", &[])));
        command.arg(&self.control);
        command
    }

    /// Adds `time` to every later sync.
    pub fn delay(&self, part: &str, time: Duration) {
        self.set(&format!("sleep {} {part}", time.as_micros()));
    }

    /// Adds `time` to every later `fsync` and `fdatasync` of any file, as a slow disk does.
    pub fn delay_all(&self, time: Duration) {
        self.delay("", time);
    }

    /// Blocks every later sync until the fault is cleared or replaced.
    pub fn hang(&self, part: &str) {
        self.set(&format!("hang 0 {part}"));
    }

    /// Sets several faults at once. Each is a part and a delay, or `None` for a hang. A sync gets the
    /// first fault whose part matches.
    pub fn combine(&self, faults: &[(&str, Option<Duration>)]) {
        let lines = faults.iter().map(|(part, delay)| match delay {
            Some(time) => format!("sleep {} {part}", time.as_micros()),
            None => format!("hang 0 {part}"),
        });
        self.set(&lines.collect::<Vec<_>>().join("\n"));
    }

    /// Fails every later sync.
    pub fn fail(&self, part: &str) {
        self.set(&format!("fail 0 {part}"));
    }

    /// Restores normal syncs.
    pub fn clear(&self) {
        self.set("");
    }

    /// Replaces the control file atomically, because the launcher may read it at any time.
    fn set(&self, fault: &str) {
        let new = self.control.with_extension("new");
        std::fs::write(&new, fault)
            .and_then(|()| std::fs::rename(&new, &self.control))
            .expect("the server's directory is writable");
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn faults_apply_to_both_kinds_of_sync_and_only_to_the_named_file() {
        let dir = tempfile::tempdir().unwrap();
        let delay = Duration::from_millis(300);
        let faults = SyncFaults::new(dir.path());
        for conversion in ["conv=fsync", "conv=fdatasync"] {
            let mut sync = faults.launcher();
            sync.args([
                "dd",
                "status=none",
                "if=/dev/null",
                "of=one-file",
                conversion,
            ])
            .current_dir(&dir);
            faults.fail("one-file");
            assert!(!sync.output().unwrap().status.success());
            faults.fail("another-file");
            assert!(sync.status().unwrap().success());
            faults.combine(&[("another-file", None), ("", Some(delay)), ("", None)]);
            let start = Instant::now();
            assert!(sync.status().unwrap().success() && start.elapsed() >= delay);
            faults.hang("one-file");
            let mut hung = sync.spawn().unwrap();
            let exit = crate::wait::until(delay, || hung.try_wait().unwrap());
            faults.clear();
            assert!(hung.wait().unwrap().success() && exit.is_none());
        }
    }
}
