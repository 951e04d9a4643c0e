//! Ownership of new files in a member's directories.
//!
//! Data files have mode 0600. If root creates one in the directory of a member that runs as another
//! user, that member can no longer start.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown, lchown};
use std::path::Path;
use std::sync::Arc;

use crate::{DirEntry, File, FileId, Fs, OpenOptions, RealFs, parent, real};

/// Returns the file system for writing to a member's directories. When the process runs as root,
/// new files and directories get the owner and group of the member's existing directories.
pub fn for_member(data_dir: &Path, wal_dir: Option<&Path>) -> Arc<dyn Fs> {
    let member = data_dir.join("member");
    // Innermost first: the root of a mounted volume often belongs to root.
    let dirs = [&member.join("snap"), &member, data_dir];
    with_owner_of(dirs.into_iter().chain(wal_dir))
}

/// Returns the file system for writing one file at a path that the user chose. Inside a data
/// directory, the file gets the owner of its parent directory. Elsewhere it belongs to its creator.
pub fn for_file(path: &Path) -> Arc<dyn Fs> {
    /// The data directory, `member`, and `snap` or `wal`.
    const DATA_DIR_DEPTH: usize = 3;
    let dir = fs::canonicalize(parent(path)).ok().filter(|dir| {
        let mut ancestors = dir.ancestors().take(DATA_DIR_DEPTH);
        ancestors.any(|dir| dir.join("member/snap").is_dir())
    });
    with_owner_of(dir.as_deref())
}

/// Uses the first directory that exists and does not belong to `root:root`.
fn with_owner_of<'p>(dirs: impl IntoIterator<Item = &'p Path>) -> Arc<dyn Fs> {
    let mut found = dirs.into_iter().filter_map(|dir| fs::metadata(dir).ok());
    match found.find(|dir| (dir.uid(), dir.gid()) != (0, 0)) {
        Some(dir) if rustix::process::geteuid().is_root() => Arc::new(OwnedFs {
            uid: dir.uid(),
            gid: dir.gid(),
        }),
        _ => Arc::new(RealFs),
    }
}

/// [`RealFs`], except that everything it creates belongs to one user and group.
#[derive(Debug)]
struct OwnedFs {
    uid: u32,
    gid: u32,
}

/// Ignores errors that mean that changing the owner is not allowed. Even root cannot always do so:
/// containers drop the capability, NFS squashes root, and some file systems have no owners. A
/// member that has always run that way must keep working.
fn ignore_if_not_permitted(changed: io::Result<()>) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    match changed {
        Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported) => {
            Ok(())
        }
        other => other,
    }
}

impl Fs for OwnedFs {
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>> {
        if !options.create && !options.create_new {
            return RealFs.open(path, options);
        }
        // Exclusive creation follows no symbolic link, so an existing file never changes its owner.
        let exclusive = OpenOptions {
            create_new: true,
            ..options
        };
        match real::open(path, exclusive) {
            Ok(file) => {
                ignore_if_not_permitted(fchown(&file, Some(self.uid), Some(self.gid)))?;
                Ok(real::wrap(file))
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                RealFs.open(path, options)
            }
            Err(error) => Err(error),
        }
    }

    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()> {
        let is_missing = |dir: &&Path| dir.file_name().is_some() && !dir.exists();
        let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
        RealFs.create_dir_all(path, mode)?;
        // Innermost first, so that the new owner cannot redirect a path: its parents still belong
        // to root.
        missing.into_iter().try_for_each(|dir| {
            ignore_if_not_permitted(lchown(dir, Some(self.uid), Some(self.gid)))
        })
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        RealFs.read_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealFs.rename(from, to)
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        RealFs.exchange(one, other)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealFs.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        RealFs.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealFs.sync_dir(path)
    }

    fn exists(&self, path: &Path) -> bool {
        RealFs.exists(path)
    }

    fn id(&self, path: &Path) -> io::Result<FileId> {
        RealFs.id(path)
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        RealFs.free_space(path)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    fn owner(path: &Path) -> (u32, u32) {
        let found = fs::metadata(path).unwrap();
        (found.uid(), found.gid())
    }

    /// Gives the directory to another user if the test runs as root.
    fn foreign_dir() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let _ = chown(dir.path(), Some(1), Some(2));
        dir
    }

    #[test]
    fn new_files_and_directories_get_the_owner_of_the_data_directory() {
        let data = foreign_dir();
        let fs = for_member(data.path(), None);
        let snap = data.path().join("member/snap");
        fs.create_dir_all(&snap, 0o700).unwrap();
        fs.open(&snap.join("db"), OpenOptions::create()).unwrap();
        let copy = snap.join("copy");
        for_file(&copy).open(&copy, OpenOptions::create()).unwrap();
        for path in [parent(&snap), snap.join("db"), snap, copy] {
            assert_eq!(owner(&path), owner(data.path()), "{path:?}");
        }
    }

    #[test]
    fn files_outside_a_data_directory_keep_their_owner() {
        let (data, other) = (foreign_dir(), foreign_dir());
        let own = tempfile::NamedTempFile::new().unwrap();
        let creator = owner(own.path());
        let link = data.path().join("db.tmp");
        symlink(own.path(), &link).unwrap();
        let fs = for_member(data.path(), None);
        fs.open(&link, OpenOptions::create()).unwrap();
        assert_eq!(owner(own.path()), creator);
        let backup = other.path().join("backup");
        let fs = for_file(&backup);
        fs.open(&backup, OpenOptions::create()).unwrap();
        assert_eq!(owner(&backup), creator);
    }
}
