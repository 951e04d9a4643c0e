//! The owner of new files. What root creates for a member must belong to that member's user
//! (docs/reference/etcdutl.md#file-ownership).

use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;
use std::sync::Arc;

use disk::Fs;

use crate::paths::resolve;
use crate::{DataDir, Error, files};

impl DataDir {
    /// Returns the file system whose new files get the owner of the member's directories.
    pub fn file_system(&self) -> Arc<dyn Fs> {
        disk::for_member(&self.root, Some(&self.wal))
    }

    /// Like [`DataDir::file_system`], for a tool that may create the directory. A missing one gets
    /// the owner of its parent, as if the service had created it in its state directory.
    pub fn file_system_to_create(&self) -> Arc<dyn Fs> {
        let root = resolve(&self.root);
        match root.ancestors().find(|dir| dir.exists()) {
            Some(dir) if dir != root && !belongs_to_user(&self.wal) && belongs_to_user(dir) => {
                disk::for_member(dir, None)
            }
            _ => self.file_system(),
        }
    }

    /// Returns the file system for a copy of this directory in `to`. The copy keeps the member's
    /// user, unless that is root.
    pub fn file_system_to_copy(&self, to: &Self) -> Arc<dyn Fs> {
        if belongs_to_user(&self.member) {
            self.file_system()
        } else {
            to.file_system()
        }
    }

    /// Creates a directory that shows the user of this process, so that a tool that root runs can
    /// fill it while the member waits for data.
    pub fn claim(&self, fs: &dyn Fs) -> Result<(), Error> {
        files::create(fs, &self.root)?;
        let root = std::fs::metadata(&self.root).map_err(Error::file("stat", &self.root))?;
        // The root of a volume is often writable through its group, or by everyone.
        if root.uid() != rustix::process::geteuid().as_raw() || root.mode() & 0o002 != 0 {
            files::create(fs, &self.member)?;
        }
        Ok(())
    }
}

fn belongs_to_user(dir: &Path) -> bool {
    std::fs::metadata(dir).is_ok_and(|dir| dir.uid() != 0)
}

/// Recursively gives `path` the owner and group of `owner`, unless that is root or this process
/// would lose its access. Links below `path` are not followed.
pub fn chown_like(path: &Path, owner: &Path) -> Result<(), Error> {
    if !disk::may_change_owners() || !belongs_to_user(owner) {
        return Ok(());
    }
    let expected = std::fs::metadata(owner).map_err(Error::file("stat", owner))?;
    let uid = expected.uid();
    let gid = expected.gid();
    let mut pending = vec![resolve(path)];
    while let Some(path) = pending.pop() {
        let found = std::fs::symlink_metadata(&path).map_err(Error::file("stat", &path))?;
        if (found.uid(), found.gid()) != (uid, gid) {
            lchown(&path, Some(uid), Some(gid)).map_err(Error::file("chown", &path))?;
        }
        if found.is_dir() {
            let entries = std::fs::read_dir(&path).map_err(Error::file("open", &path))?;
            pending.extend(entries.flatten().map(|entry| entry.path()));
        }
    }
    Ok(())
}
