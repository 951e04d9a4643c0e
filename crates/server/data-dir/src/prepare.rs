//! Preparation of a data directory at startup (docs/operating/install.md).

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use disk::{Fs, OpenOptions};

use crate::{DataDir, Error, files};

/// The file that shows whether a directory is writable.
pub(crate) const PROBE: &str = ".touch";

/// Why a server cannot use its data directory. etcd logs each case in its own way.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    /// A directory cannot be written or synced.
    #[error("{0}")]
    Failed(String),
    /// A failure with its own log message.
    #[error("{message}: {error}")]
    Fatal {
        /// The log line's message.
        message: &'static str,
        /// The log line's `error` field.
        error: String,
    },
    /// The directory belongs to a v2 proxy.
    #[error("v2 http proxy has already been deprecated in 3.6")]
    Proxy,
}

impl DataDir {
    /// Classifies the directory as `member` or `empty`, the values that etcd logs.
    pub fn kind(&self, fs: &dyn Fs) -> Result<&'static str, PrepareError> {
        if !fs.exists(&self.root) {
            return Ok("empty");
        }
        self.require_settled(fs)
            .map_err(|error| PrepareError::Failed(error.to_string()))?;
        let entries = files::list(fs, &self.root).map_err(|error| PrepareError::Fatal {
            message: "failed to list data directory",
            error: error.to_string(),
        })?;
        let mut member = false;
        let mut proxy = false;
        for entry in entries {
            match entry.name.as_str() {
                // This may be a symlink to a directory on another disk.
                "member" => member = true,
                "proxy" => proxy = true,
                name if wal::is_set_aside(name) => {}
                name => tracing::warn!(
                    filename = name,
                    "data-dir" = %self.root.display(),
                    "found invalid file under data directory"
                ),
            }
        }
        match (member, proxy) {
            (true, true) => Err(PrepareError::Fatal {
                message: "invalid datadir; both member and proxy directories exist",
                error: String::new(),
            }),
            (false, true) => Err(PrepareError::Proxy),
            (true, false) => Ok("member"),
            (false, false) => Ok("empty"),
        }
    }

    /// Creates missing directories and checks that they are writable.
    pub fn prepare(&self, fs: &dyn Fs) -> Result<(), PrepareError> {
        // On a full disk, the checks below need the room.
        self.remove_partial_snapshots(fs);
        for (name, dir) in [("data", &self.root), ("member", &self.member)] {
            let failed = |error| format!("cannot access {name} directory: {error}");
            touch_dir(fs, dir).map_err(|error| PrepareError::Failed(failed(error)))?;
        }
        touch_dir(fs, &self.snap).map_err(|error| PrepareError::Fatal {
            message: "failed to create snapshot directory",
            error: error.to_string(),
        })?;
        // A killed process may have left unsynced creations or renames in them.
        let parent = disk::parent(&self.root);
        for dir in [&self.snap, &self.member, &self.root, &parent] {
            let synced = disk::sync_dir_if_supported(fs, dir).map_err(Error::file("fsync", dir));
            synced.map_err(|e| PrepareError::Failed(format!("cannot sync directory: {e}")))?;
        }
        Ok(())
    }

    /// Removes the temporary files of interrupted snapshot transfers.
    fn remove_partial_snapshots(&self, fs: &dyn Fs) {
        let entries = fs.read_dir(&self.snap).unwrap_or_default();
        for entry in entries.iter().filter(|e| e.name.starts_with("tmp")) {
            if let Err(error) = fs.remove_file(&self.snap.join(&entry.name)) {
                tracing::error!(
                    path = entry.name,
                    %error,
                    "failed to remove temporary file in snapshot directory"
                );
            }
        }
    }
}

/// Creates a directory if necessary and checks, as etcd does, that a file can be written in it.
fn touch_dir(fs: &dyn Fs, dir: &Path) -> Result<(), Error> {
    match std::fs::metadata(dir).map(|metadata| metadata.permissions().mode() & 0o777) {
        Ok(files::DIR_MODE) => {}
        Ok(mode) => {
            let error = format!(
                "directory {:?} exist, but the permission is \"d{}\". The recommended permission \
                 is \"-rwx------\" to prevent possible unprivileged access to the data",
                dir.display().to_string(),
                mode_text(mode)
            );
            tracing::warn!(%error, "check file permission");
        }
        Err(_) => files::create(fs, dir)?,
    }
    let probe = dir.join(PROBE);
    match fs.open(&probe, OpenOptions::create()) {
        Ok(_) => files::remove(fs, &probe),
        // A full XFS cannot create even an empty file, and the start may yet free WAL segments.
        Err(error) if error.kind() == std::io::ErrorKind::StorageFull => Ok(()),
        Err(error) => Err(Error::file("open", &probe)(error)),
    }
}

/// Formats permission bits as `ls` and Go do, for example `rwxr-xr-x`.
fn mode_text(mode: u32) -> String {
    let show = |(at, letter): (usize, char)| {
        if mode & (0o400 >> at) == 0 {
            '-'
        } else {
            letter
        }
    };
    "rwxrwxrwx".char_indices().map(show).collect()
}

#[cfg(test)]
mod tests {
    use disk::RealFs;

    use super::*;

    #[test]
    fn new_directory_is_accessible_only_to_owner() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::new(&temp.path().join("m1.etcd"), None);
        assert_eq!(dir.kind(&RealFs).unwrap(), "empty");
        dir.prepare(&RealFs).unwrap();
        assert_eq!(dir.kind(&RealFs).unwrap(), "member");
        let mode = std::fs::metadata(&dir.snap).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        assert!(!dir.root.join(".touch").exists());
    }

    #[test]
    fn member_directory_may_be_a_symlink() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path().join("m1.etcd");
        let disk = temp.path().join("disk");
        std::fs::create_dir_all(&disk).unwrap();
        std::fs::create_dir_all(&root).unwrap();
        std::os::unix::fs::symlink(&disk, root.join("member")).unwrap();
        let dir = DataDir::new(&root, None);
        assert_eq!(dir.kind(&RealFs).unwrap(), "member");
        dir.prepare(&RealFs).unwrap();
        assert!(disk.join("snap").is_dir());
    }

    #[test]
    fn removes_only_partial_snapshots() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::new(temp.path(), None);
        dir.prepare(&RealFs).unwrap();
        std::fs::create_dir_all(dir.snap.join("keep")).unwrap();
        RealFs
            .open(&dir.snap.join("tmp123"), OpenOptions::create())
            .unwrap();
        dir.prepare(&RealFs).unwrap();
        assert!(!dir.snap.join("tmp123").exists() && dir.snap.join("keep").exists());
    }

    #[test]
    fn formats_errors_and_modes_like_go() {
        let error = std::io::Error::from_raw_os_error(libc::EACCES);
        assert_eq!(
            Error::file("open", Path::new("/x/.touch"))(error).to_string(),
            "open /x/.touch: permission denied"
        );
        assert_eq!(mode_text(0o755), "rwxr-xr-x");
    }
}
