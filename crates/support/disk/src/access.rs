//! Predictions of whether this process can write somewhere, which create and change nothing.

use std::io;
use std::path::Path;

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;

use crate::parent;

fn require(path: &Path, access: Access) -> io::Result<()> {
    Ok(accessat(CWD, path, access, AtFlags::EACCESS)?)
}

/// Fails unless `dir` exists, and files can be created in it.
pub fn check_writable_dir(dir: &Path) -> io::Result<()> {
    if !dir.metadata()?.is_dir() {
        return Err(Errno::NOTDIR.into());
    }
    require(dir, Access::WRITE_OK | Access::EXEC_OK)
}

/// Like [`check_writable_dir`], but it is enough that `dir` and its parents can be created.
pub fn check_creatable_dir(dir: &Path) -> io::Result<()> {
    let is_missing = |path: &&Path| {
        let found = path.symlink_metadata();
        path.file_name().is_some() && found.is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
    };
    let dir = std::path::absolute(dir)?;
    let existing = dir.ancestors().find(|path| !is_missing(path));
    check_writable_dir(existing.unwrap_or(&dir))
}

/// Fails unless the file at `path` can be written. If it is missing, `check_dir` decides about its
/// directory.
pub fn check_writable_file(path: &Path, check_dir: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    match path.metadata() {
        Ok(found) if found.is_dir() => Err(Errno::ISDIR.into()),
        Ok(_) => require(path, Access::WRITE_OK),
        Err(error) if error.kind() == io::ErrorKind::NotFound => check_dir(&parent(path)),
        Err(error) => Err(error),
    }
}
