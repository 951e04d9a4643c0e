//! Archived data directories of etcd 2.3 to 3.5. `data/old-directories/README.md` describes their
//! contents.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// An unpacked archive, deleted on drop.
#[derive(Debug)]
pub struct OldDirectory {
    root: TempDir,
}

impl OldDirectory {
    /// Returns the data directory of a member: `m1`, or `m2` in archives with two members.
    ///
    /// # Panics
    /// If the archive has no such member.
    pub fn member(&self, name: &str) -> PathBuf {
        let path = self.root.path().join(format!("{name}.etcd"));
        assert!(path.is_dir(), "{}: no such directory", path.display());
        path
    }

    /// Returns the data directories of all members.
    ///
    /// # Panics
    /// If they cannot be listed.
    pub fn members(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.root.path()).expect("the unpacked archive");
        let mut members: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        members.sort_unstable();
        members
    }

    /// Returns the parent of the data directories. Tests may create other files in it.
    pub fn root(&self) -> &Path {
        self.root.path()
    }
}

/// Unpacks the archive `<name>.tar.gz`, such as `3.4.15-mixed`, into a temporary directory.
/// Requires GNU or BSD `tar`, because WAL segments are 64 MB sparse files.
///
/// # Panics
/// If the archive does not exist or cannot be unpacked.
pub fn unpack(name: &str) -> OldDirectory {
    let archive = archives().join(format!("{name}.tar.gz"));
    let root = tempfile::Builder::new()
        .prefix("old-etcd-")
        .tempdir()
        .expect("a temporary directory");
    let output = Command::new("tar")
        .args(["--no-same-owner", "-xzf"])
        .arg(&archive)
        .arg("-C")
        .arg(root.path())
        .output()
        .unwrap_or_else(|error| panic!("tar: {error}"));
    assert!(
        output.status.success(),
        "{}: {}",
        archive.display(),
        String::from_utf8_lossy(&output.stderr)
    );
    OldDirectory { root }
}

/// Returns the names of all archives, sorted.
///
/// # Panics
/// If the archive directory cannot be read.
pub fn names() -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(archives())
        .expect("the folder of archives")
        .flatten()
        .filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            Some(name.strip_suffix(".tar.gz")?.to_owned())
        })
        .collect();
    names.sort_unstable();
    names
}

fn archives() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/old-directories")
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_archive_holds_a_member() {
        let names = super::names();
        assert!(names.len() >= 15, "{names:?}");
        for name in names {
            let member = super::unpack(&name).member("m1").join("member");
            assert!(!member.exists(), "{name}: not deleted on drop");
        }
        assert!(
            super::unpack("3.4.15-two-members")
                .member("m2")
                .join("member/snap/db")
                .is_file()
        );
    }
}
