//! Purging of old segments and snapshot files.
//!
//! The server runs this every 30 seconds and follows etcd's rule: for each kind of file, those with
//! the lowest names are deleted until the configured number remains. The pass stops at a locked
//! segment, because a running member needs that one and all later ones.

use std::path::{Path, PathBuf};

use disk::{Fs, LockKind, OpenOptions};

use crate::Error;
use crate::error::WithPath;

/// Deletes the oldest segments until `keep` remain (`--max-wals`); 0 keeps all. Locked segments are
/// kept. Returns the deleted paths.
pub fn segments(fs: &dyn Fs, dir: &Path, keep: usize) -> Result<Vec<PathBuf>, Error> {
    remove(fs, &surplus(fs, dir, ".wal", keep)?, true)
}

/// Deletes the oldest `.snap` and `.snap.db` files until `keep` of each kind remain
/// (`--max-snapshots`); 0 keeps all. A received database beyond the `applied` index is kept, because
/// it may wait for its installation. Returns the deleted paths.
pub fn snapshots(
    fs: &dyn Fs,
    dir: &Path,
    keep: usize,
    applied: u64,
) -> Result<Vec<PathBuf>, Error> {
    let is_pending = |path: &Path| {
        let name = path.file_name().and_then(|name| name.to_str());
        let index = name.and_then(|name| name.strip_suffix(".snap.db"));
        index.is_some_and(|index| u64::from_str_radix(index, 16).is_ok_and(|at| at > applied))
    };
    let mut databases = surplus(fs, dir, ".snap.db", keep)?;
    databases.retain(|path| !is_pending(path));
    // A file of one kind that cannot be deleted must not keep those of the other.
    let databases = remove(fs, &databases, false);
    let snapshots = remove(fs, &surplus(fs, dir, ".snap", keep)?, false);
    Ok([databases?, snapshots?].concat())
}

/// Returns the files with `suffix` except for the last `keep`.
fn surplus(fs: &dyn Fs, dir: &Path, suffix: &str, keep: usize) -> Result<Vec<PathBuf>, Error> {
    if keep == 0 {
        return Ok(Vec::new());
    }
    let entries = fs.read_dir(dir).at(dir)?;
    let mut paths: Vec<PathBuf> = entries
        .iter()
        .filter(|e| e.name.ends_with(suffix))
        .map(|e| dir.join(&e.name))
        .collect();
    paths.truncate(paths.len().saturating_sub(keep));
    Ok(paths)
}

/// Deletes files in order. With `lock`, stops at the first one that is locked.
fn remove(fs: &dyn Fs, paths: &[PathBuf], lock: bool) -> Result<Vec<PathBuf>, Error> {
    let mut removed = Vec::new();
    for path in paths {
        // Hold the lock until the file is deleted, so that no member can start using it meanwhile.
        let _lock_guard = if lock {
            let file = fs.open(path, OpenOptions::write()).at(path)?;
            if let Err(error) = file.try_lock(LockKind::OpenFileWrite) {
                tracing::warn!(path = %path.display(), %error, "failed to lock file");
                break;
            }
            Some(file)
        } else {
            None
        };
        if let Err(error) = fs.remove_file(path) {
            tracing::error!(path = %path.display(), %error, "failed to remove file");
            return Err(Error::Io {
                path: path.clone(),
                source: error,
            });
        }
        tracing::info!(path = %path.display(), "purged");
        removed.push(path.clone());
    }
    Ok(removed)
}
