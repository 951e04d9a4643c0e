//! Small tmpfs mounts for disk-full tests.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::{Skip, wait};

/// A mounted tmpfs, unmounted on drop.
#[derive(Debug)]
pub struct Tmpfs {
    dir: TempDir,
}

impl Tmpfs {
    /// Mounts a tmpfs of the given size.
    ///
    /// # Panics
    /// If the mount point cannot be created.
    pub fn mount(megabytes: u32) -> Result<Self, Skip> {
        crate::root::require()?;
        let dir = TempDir::with_prefix("stele-tmpfs-").expect("a temporary directory");
        let output = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={megabytes}m"), "tmpfs"])
            .arg(dir.path())
            .output()
            .map_err(|error| Skip::new(format!("mount cannot run: {error}")))?;
        if output.status.success() {
            return Ok(Self { dir });
        }
        Err(Skip::new("a tmpfs cannot be mounted"))
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Changes the size, which cannot be less than the space in use.
    ///
    /// # Panics
    /// If the remount fails.
    pub fn resize(&self, megabytes: u32) {
        let status = Command::new("mount")
            .args(["-o", &format!("remount,size={megabytes}m")])
            .arg(self.dir.path())
            .status()
            .expect("mount has run before");
        assert!(
            status.success(),
            "cannot resize the tmpfs to {megabytes} MiB"
        );
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let unmount = || {
            Command::new("umount")
                .arg(self.dir.path())
                .status()
                .ok()?
                .success()
                .then_some(())
        };
        let _ = wait::until(Duration::from_secs(5), unmount);
    }
}
