//! Purging of old segments and snapshot files.
//!
//! The server runs this every 30 seconds and follows etcd's rule: for each kind of file, those with
//! the lowest names are deleted until the configured number remains. The pass stops at a locked
//! segment, because a running member needs that one and all later ones.
//! [`make_room`] goes below that number.
//!
//! Any unlocked segment can go, and the result is a directory that `--max-wals=1` could have left:
//!
//! * A restart needs none. A local snapshot releases segments only after the database commit, the
//!   `.snap` file, the commit index and the record are synced. A received one has a synced
//!   `.snap.db` instead of the commit. Every segment repeats the metadata and the hard state.
//! * At a start, deletion waits until replay has found the snapshot record and synced the log,
//!   since a killed process may have left that record in the page cache.
//! * No read begins in one, because a release first removes the segment from the readers' index. A
//!   read that has already begun keeps its file open.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use disk::{Fs, LockKind, OpenOptions};

use crate::Error;
use crate::error::WithPath;
use crate::names::{SegmentName, parse_hex};

/// Deletes the oldest segments until `keep` remain (`--max-wals`); 0 keeps all. Locked segments are
/// kept. Returns the deleted paths.
pub fn segments(fs: &dyn Fs, dir: &Path, keep: usize) -> Result<Vec<PathBuf>, Error> {
    remove(fs, &surplus(fs, dir, ".wal", keep)?, true)
}

/// Returns whether the disk of `dir` is known to have less than `min_free` bytes free.
pub fn is_short(fs: &dyn Fs, dir: &Path, min_free: u64) -> bool {
    min_free > 0 && fs.free_space(dir).is_ok_and(|free| free < min_free)
}

/// Returns the lowest index at which an extra snapshot frees a segment, if space is short. It must
/// still suffice for the snapshot, whose failure would stop the member.
///
/// An earlier snapshot only does harm: after a restart, followers cannot get the entries before it.
/// Waiting for less free space does too, because a catch-up or a defragmentation needs that room.
pub fn wants_snapshot_at(fs: &dyn Fs, dir: &Path, min_free: u64) -> Option<u64> {
    const SNAPSHOT_ROOM_BYTES: u64 = 1 << 20;
    if !is_short(fs, dir, min_free) || is_short(fs, dir, SNAPSHOT_ROOM_BYTES) {
        return None;
    }
    let entries = fs.read_dir(dir).ok()?;
    let mut segments = entries.iter().filter_map(|it| SegmentName::parse(&it.name));
    segments.nth(1)?.index.checked_add(1)
}

/// Deletes the oldest segments until `min_free` bytes are free or a locked segment is next.
///
/// The WAL must be open for writing, because only its locks protect the segments that are needed.
/// Errors are logged: they leave the log intact.
pub fn make_room(fs: &dyn Fs, dir: &Path, min_free: u64) {
    while is_short(fs, dir, min_free) {
        match remove_oldest_segment(fs, dir) {
            Ok(Some(path)) => {
                tracing::warn!(path = %path.display(), "disk space is low; purged a WAL segment early");
            }
            Ok(None) => return,
            Err(error) => {
                tracing::error!(%error, "failed to purge files");
                return;
            }
        }
    }
}

/// Durably deletes the oldest segment, unless it is locked or the only one.
fn remove_oldest_segment(fs: &dyn Fs, dir: &Path) -> Result<Option<PathBuf>, Error> {
    for path in surplus(fs, dir, ".wal", 1)? {
        let removed = fs.open(&path, OpenOptions::write()).and_then(|file| {
            file.try_lock(LockKind::OpenFileWrite)?;
            fs.remove_file(&path)
        });
        match removed {
            // A concurrent purge was faster.
            Err(e) if e.kind() == ErrorKind::NotFound => continue,
            Err(e) if e.kind() == ErrorKind::WouldBlock => break,
            removed => removed.at(&path)?,
        }
        // If a crash restored this segment but not the next, the gap would prevent the start.
        fs.sync_dir(dir).at(dir)?;
        return Ok(Some(path));
    }
    Ok(None)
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

/// Deletes the databases in `snap_dir` that were received for a snapshot after `start`, of which the
/// WAL has no record. Only the process that received them could have installed them, so call this
/// at startup.
///
/// A record above the commit index counts too: a later start uses it once that index has caught up.
pub fn unrecorded_databases(
    fs: &dyn Fs,
    snap_dir: &Path,
    wal_dir: &Path,
    start: u64,
) -> Result<(), Error> {
    // Any other spelling, such as a date, is an operator's copy.
    let index_of = |name: &str| {
        let index = parse_hex(name.strip_suffix(".snap.db")?)?;
        (name == format!("{index:016x}.snap.db")).then_some(index)
    };
    let mut orphans = fs.read_dir(snap_dir).at(snap_dir)?;
    orphans.retain(|file| index_of(&file.name) > Some(start));
    if orphans.is_empty() {
        return Ok(());
    }
    for recorded in crate::snapshots_after(fs, wal_dir, start)? {
        orphans.retain(|file| index_of(&file.name) != Some(recorded.index));
    }
    for file in orphans {
        tracing::info!(path = file.name, "found orphaned .snap.db file; deleting");
        let path = snap_dir.join(file.name);
        fs.remove_file(&path).at(&path)?;
    }
    Ok(())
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
