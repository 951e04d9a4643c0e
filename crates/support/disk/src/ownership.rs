//! Ownership of new files in a member's directories.
//!
//! Data files have mode 0600. If root creates one in the directory of a member that runs as another
//! user, that member can no longer start. The reverse holds too: root without
//! `CAP_DAC_OVERRIDE`, as in many containers, cannot open a file that it has given away.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown, lchown};
use std::path::Path;
use std::sync::Arc;

use rustix::thread::{CapabilitySet, capabilities};

use crate::{DirEntry, File, FileId, Fs, OpenOptions, RealFs, parent, real};

/// Returns the file system for writing to a member's directories. When the process runs as root,
/// new files and directories get the owner and group of the member's existing directories.
pub fn for_member(data_dir: &Path, wal_dir: Option<&Path>) -> Arc<dyn Fs> {
    let member = data_dir.join("member");
    // A member's own directories show its user, even if that is root.
    let own = [member.join("snap"), member]
        .into_iter()
        .find_map(|dir| fs::metadata(dir).ok());
    // The root of a mounted volume often belongs to root, and anyone may use a world-writable one.
    let shows_user = |dir: &fs::Metadata| !is_roots(dir) && dir.mode() & 0o002 == 0;
    let outer = [data_dir].into_iter().chain(wal_dir);
    with_owner_of(own.or_else(|| outer.flat_map(fs::metadata).find(shows_user)))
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
    with_owner_of(dir.and_then(|dir| fs::metadata(dir).ok()))
}

/// Returns whether this process may give a file to another user, and can still open it afterwards.
pub fn may_change_owners() -> bool {
    let needed = CapabilitySet::CHOWN | CapabilitySet::DAC_OVERRIDE;
    rustix::process::geteuid().is_root()
        && capabilities(None).is_ok_and(|sets| sets.effective.contains(needed))
}

fn is_roots(dir: &fs::Metadata) -> bool {
    (dir.uid(), dir.gid()) == (0, 0)
}

fn with_owner_of(dir: Option<fs::Metadata>) -> Arc<dyn Fs> {
    match dir {
        Some(dir) if !is_roots(&dir) && may_change_owners() => Arc::new(OwnedFs {
            uid: dir.uid(),
            gid: dir.gid(),
        }),
        _ => Arc::new(RealFs),
    }
}

/// [`RealFs`], except that everything it creates belongs to one user and group. Where that
/// fails, as on NFS with root squashing or a file system without owners, the creator stays the owner.
#[derive(Debug)]
struct OwnedFs {
    uid: u32,
    gid: u32,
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
                let _ = fchown(&file, Some(self.uid), Some(self.gid));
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
        for dir in missing {
            let _ = lchown(dir, Some(self.uid), Some(self.gid));
        }
        Ok(())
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
    fn existing_member_keeps_its_user_in_a_foreign_data_directory() {
        let data = foreign_dir();
        let snap = data.path().join("member/snap");
        fs::create_dir_all(&snap).unwrap();
        let fs = for_member(data.path(), None);
        fs.open(&snap.join("db"), OpenOptions::create()).unwrap();
        assert_eq!(owner(&snap.join("db")), owner(&snap));
    }

    #[test]
    fn files_outside_a_data_directory_keep_their_owner() {
        let data = foreign_dir();
        let other = foreign_dir();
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
