//! File systems under measurement: their names, the counters of their devices, and temporary ones.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::privileged::{self, output};

/// The size of the sectors that the kernel's disk statistics count, whatever the device has.
const SECTOR_BYTES: u64 = 512;
/// The size of a temporary volume, in MiB. Three members fit without being short of space.
const VOLUME_MIB: usize = 2048;

/// What a block device has done since it appeared.
#[derive(Clone, Copy, Debug)]
pub struct DeviceCounters {
    /// A process's own `write_bytes` counts whole folios, and can be several times as large.
    pub written_bytes: u64,
    pub flushes: u64,
}

impl DeviceCounters {
    /// Reads the counters of the block device that holds `path`, if it is on one.
    pub fn of(path: &Path) -> Option<Self> {
        let stat = std::fs::read_to_string(device_dir(path)?.join("stat")).ok()?;
        let field = |index| stat.split_whitespace().nth(index)?.parse::<u64>().ok();
        Some(Self {
            written_bytes: field(6)? * SECTOR_BYTES,
            flushes: field(15)?,
        })
    }
}

/// Returns the directory in sysfs of the block device that holds `path`.
fn device_dir(path: &Path) -> Option<PathBuf> {
    let device = rustix::fs::stat(path).ok()?.st_dev;
    let major = rustix::fs::major(device);
    let minor = rustix::fs::minor(device);
    std::fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()
}

/// Names the file system that holds `path`.
pub fn describe(path: &Path) -> String {
    let mounts = output(
        Command::new("findmnt")
            .args(["-no", "FSTYPE", "-T"])
            .arg(path),
    );
    let mounts = mounts.unwrap_or_default();
    let kind = mounts.lines().last().unwrap_or("an unknown file system");
    match has_ext4_journal(path) {
        Some(true) => format!("{kind} with a journal"),
        Some(false) => format!("{kind} without a journal"),
        None => kind.to_owned(),
    }
}

/// Returns `None` if `path` is not on ext4.
fn has_ext4_journal(path: &Path) -> Option<bool> {
    let dir = Path::new("/sys/fs/ext4").join(device_dir(path)?.file_name()?);
    let task = std::fs::read_to_string(dir.join("journal_task")).ok()?;
    Some(task.trim() != "<none>")
}

/// A new file system on a loop device, whose image is in the temporary directory.
pub struct Volume {
    dir: TempDir,
}

impl Volume {
    /// Creates the file system with the command `mkfs`, and mounts it. This needs root or `sudo`.
    pub fn create(mkfs: &[&str]) -> io::Result<Self> {
        let dir = tempfile::tempdir()?;
        let image = dir.path().join("image");
        // Holes would add the outer file system's allocations to the measurement.
        let mut file = File::create(&image)?;
        let zeros = vec![0; 1 << 20];
        (0..VOLUME_MIB).try_for_each(|_| file.write_all(&zeros))?;
        output(privileged::command(mkfs).arg(&image))?;
        file.sync_all()?;

        let attach = ["losetup", "--find", "--show", "--direct-io=on"];
        let device = output(privileged::command(&attach).arg(&image))?;
        let mounted = output(privileged::command(&["mount", &device]).arg(dir.path()));
        // The kernel defers this until the volume is unmounted.
        let detached = output(&mut privileged::command(&["losetup", "--detach", &device]));
        mounted?;
        let volume = Self { dir };
        detached?;
        output(privileged::command(&["chmod", "1777"]).arg(volume.path()))?;
        Ok(volume)
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if let Err(error) = output(privileged::command(&["umount", "--lazy"]).arg(self.path())) {
            eprintln!("{error}");
        }
    }
}
