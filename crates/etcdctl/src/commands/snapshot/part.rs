//! The temporary file of `snapshot save`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::{File, Fs, LockKind, OpenOptions};
use go_compat::os_error;

/// The snapshot under its temporary name, `<path>.part`. An exclusive lock keeps overlapping runs
/// from writing to the same file. Dropping an unfinished part removes the file.
pub(super) struct Part {
    fs: Arc<dyn Fs>,
    pub path: PathBuf,
    pub file: Arc<dyn File>,
}

impl Part {
    /// Creates the file, or takes over one that a killed run left behind.
    pub fn new(fs: Arc<dyn Fs>, target: &str) -> Result<Self, String> {
        let path = PathBuf::from(format!("{target}.part"));
        let file = open(fs.as_ref(), &path, OpenOptions::create())?;
        let in_use = || {
            let path = path.display();
            format!("could not open {path} (another snapshot save to {target} is running)")
        };
        match file.try_lock(LockKind::FlockExclusive) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(in_use()),
            Err(_) => return Self::without_lock(fs, &path),
        }
        // The previous holder of the lock may have renamed the file to the target meanwhile.
        if !has_name(fs.as_ref(), file.as_ref(), &path) {
            return Err(in_use());
        }
        let part = Self { fs, path, file };
        part.file
            .set_len(0)
            .map_err(|error| part.write_error(&error))?;
        Ok(part)
    }

    /// On a file system without locks, a unique name keeps overlapping runs apart.
    fn without_lock(fs: Arc<dyn Fs>, shared: &Path) -> Result<Self, String> {
        // No run writes to the shared name there; a leftover would only be an empty file.
        let _ = fs.remove_file(shared);
        let unique = format!("{}.{:016x}", shared.display(), rand::random::<u64>());
        let path = PathBuf::from(unique);
        let file = open(fs.as_ref(), &path, OpenOptions::create())?;
        Ok(Self { fs, path, file })
    }

    /// Renames the file to `target`. Content and name are durable afterwards.
    pub fn finish(self, target: &Path) -> Result<(), String> {
        self.file.sync_all().map_err(sync_error)?;
        if !has_name(self.fs.as_ref(), self.file.as_ref(), &self.path) {
            let path = self.path.display();
            return Err(format!("{path} was removed or replaced by another process"));
        }
        self.fs.rename(&self.path, target).map_err(|error| {
            let from = self.path.display();
            let to = target.display();
            let error = os_error(&error);
            format!("could not rename {from} to {to} (rename {from} {to}: {error})")
        })?;
        match self.fs.sync_dir(&disk::parent(target)) {
            // A drop-box directory can be written but not opened.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            synced => synced.map_err(sync_error),
        }
    }

    /// The message for a failed write.
    pub fn write_error(&self, error: &io::Error) -> String {
        let path = self.path.display();
        let error = os_error(error);
        format!("could not write snapshot: write {path}: {error}")
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        // After the rename, the temporary name may already belong to the next run.
        if has_name(self.fs.as_ref(), self.file.as_ref(), &self.path) {
            let _ = self.fs.remove_file(&self.path);
        }
    }
}

fn has_name(fs: &dyn Fs, file: &dyn File, path: &Path) -> bool {
    matches!((file.id(), fs.id(path)), (Ok(open), Ok(named)) if open == named)
}

fn open(fs: &dyn Fs, path: &Path, options: OpenOptions) -> Result<Arc<dyn File>, String> {
    fs.open(path, options).map_err(|error| {
        let path = path.display();
        let error = os_error(&error);
        format!("could not open {path} (open {path}: {error})")
    })
}

/// The message for a failed fsync.
#[allow(clippy::needless_pass_by_value)] // for `map_err`
pub(super) fn sync_error(error: io::Error) -> String {
    format!("could not fsync snapshot: {}", os_error(&error))
}

#[cfg(test)]
mod tests {
    use disk::RealFs;

    use super::*;

    #[test]
    fn overlapping_saves_never_share_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("db");
        let begin = || Part::new(Arc::new(RealFs), target.to_str().unwrap());
        std::fs::write(dir.path().join("db.part"), "left by a killed run").unwrap();
        let first = begin().unwrap();
        first.file.write_all_at(b"first", 0).unwrap();
        let rejected = begin().err().unwrap();
        assert!(rejected.contains("another snapshot save"), "{rejected}");
        first.finish(&target).unwrap();
        assert_eq!(std::fs::read(&target).unwrap(), b"first");

        // A cleanup job removes the temporary file of a slow run, and the next run creates its own.
        let slow = begin().unwrap();
        std::fs::remove_file(&slow.path).unwrap();
        let next = begin().unwrap();
        assert!(slow.finish(&target).is_err());
        assert_eq!(std::fs::read(&target).unwrap(), b"first");
        next.file.write_all_at(b"next", 0).unwrap();
        next.finish(&target).unwrap();
        assert_eq!(std::fs::read(&target).unwrap(), b"next");
    }
}
