//! Staging of a restore, or of a copy, into a directory without data.
//!
//! One rename suffices if the WAL and the database share a directory that does not exist yet.
//! Otherwise the WAL is published first and the database last, because a member rejects a restored
//! WAL without a database. A marker lets the next run recognize and remove such a WAL.

use std::io;
use std::path::{Path, PathBuf};

use disk::Fs;

use super::destination::Destination;
use super::{OtherFiles, clear, lock};
use crate::{BackupMarker, DataDir, Error, Marker, files};

/// Name of the marker in the database's staging directory: a copy of the start of the staged WAL
/// segment.
const MARKER: &str = "wal-prefix";
/// Length of the marker. It covers all records of a restored WAL and the place where a member
/// appends the next ones, so a WAL that has been used no longer matches.
const MARKER_BYTES: u64 = 64 << 10;
const FIRST_SEGMENT: &str = "0000000000000000-0000000000000000.wal";

/// A restore in progress. Dropping it removes its staging directories.
#[derive(Debug)]
pub struct Stage<'f> {
    fs: &'f dyn Fs,
    destination: Destination,
    /// The staged directories.
    layout: DataDir,
    /// Staging directories with the open handles that hold their locks.
    locked: Vec<(PathBuf, std::fs::File)>,
    /// The markers of deleted data that the destination still has.
    stale: Vec<Marker>,
    /// The content of the new data's [`Marker::BackupHistory`].
    backup_marker: Option<Vec<u8>>,
}

impl<'f> Stage<'f> {
    /// Checks that the destination is free and removes what an interrupted restore has left.
    pub fn begin(fs: &'f dyn Fs, dirs: &DataDir, other_files: OtherFiles) -> Result<Self, Error> {
        let destination = Destination::new(fs, dirs, other_files);
        destination.check_free(fs, &half_published(fs, &destination))?;
        let locked = lock_stagings(fs, &destination)?;
        // Again under the locks: another restore may have finished meanwhile.
        let leftovers = half_published(fs, &destination);
        destination.check_free(fs, &leftovers)?;
        if !leftovers.is_empty() {
            let path = destination.wal.dir.display();
            tracing::info!(%path, "removing the log of a restore that was cut short");
        }
        for file in &leftovers {
            files::remove(fs, file)?;
            files::sync(fs, &disk::parent(file))?;
        }
        let stage = Self {
            fs,
            stale: dirs.markers_of_old_data(fs)?,
            layout: DataDir {
                root: destination.snap.staging.clone(),
                member: disk::parent(&destination.snap.staged()),
                snap: destination.snap.staged(),
                wal: destination.wal.staged(),
            },
            destination,
            locked,
            backup_marker: None,
        };
        for (staging, _) in &stage.locked {
            clear(fs, staging)?;
        }
        files::create(fs, &stage.layout.snap)?;
        files::create(fs, &stage.layout.wal)?;
        Ok(stage)
    }

    /// Returns the directories to fill. Only `snap` and `wal` are published.
    pub fn staged(&self) -> &DataDir {
        &self.layout
    }

    /// Records the backup `history` that the data comes from. The marker is in place whenever the
    /// data is, because a waiting member starts at once.
    pub fn set_backup_parent(&mut self, history: impl serde::Serialize) {
        self.backup_marker = Some(BackupMarker::detached(history));
    }

    /// Publishes the staged files durably. After an error no data is published.
    pub fn finish(mut self) -> Result<(), Error> {
        let fs = self.fs;
        let dirs = &self.destination.dirs;
        let snap = &self.destination.snap;
        let wal = &self.destination.wal;
        files::sync(fs, &self.layout.snap)?;
        for marker in &self.stale {
            dirs.remove_marker(fs, *marker)?;
        }
        if let Some(content) = &self.backup_marker {
            // If `member` exists and the data never follows, the next restore discards the marker.
            let is_staged = snap.missing.as_ref().is_some_and(|dir| *dir != dirs.snap);
            let home = if is_staged { &self.layout } else { dirs };
            home.write(fs, Marker::BackupHistory, content)?;
        }
        let mut renames = Vec::new();
        if wal.staging != snap.staging {
            let marker = snap.staging.join(MARKER);
            write_marker(fs, &marker, &self.layout.wal).map_err(Error::file("write", &marker))?;
            renames = wal.renames(fs)?;
        }
        renames.extend(snap.renames(fs)?);
        let mut done = Vec::new();
        let published = renames.iter().try_for_each(|(from, to)| {
            files::rename(fs, from, to)?;
            done.push((from, to));
            files::sync(fs, &disk::parent(to))
        });
        if published.is_err() {
            let mut undo = done.into_iter().rev();
            if undo.any(|(from, to)| self.fs.rename(to, from).is_err()) {
                // The next run needs the marker.
                self.locked.clear();
            }
        }
        published
    }
}

impl Drop for Stage<'_> {
    fn drop(&mut self) {
        for (staging, _) in &self.locked {
            if let Err(error) = self.fs.remove_dir_all(staging) {
                let path = staging.display();
                tracing::warn!(%path, %error, "failed to remove an unfinished restore");
            }
        }
    }
}

/// Locks the staging directories of earlier runs, and then creates and locks those of this one.
fn lock_stagings(fs: &dyn Fs, to: &Destination) -> Result<Vec<(PathBuf, std::fs::File)>, Error> {
    let existing = to.possible_stagings().filter(|dir| fs.exists(dir));
    let mut locked: Vec<(PathBuf, std::fs::File)> = Vec::new();
    for dir in existing.chain([&to.snap.staging, &to.wal.staging]) {
        if locked.iter().all(|(held, _)| held != dir) {
            locked.push((dir.clone(), lock(fs, dir, &to.dirs.root)?));
        }
    }
    Ok(locked)
}

/// The files that an interrupted restore published before its database, the WAL segment last.
fn half_published(fs: &dyn Fs, destination: &Destination) -> Vec<PathBuf> {
    let segment = destination.wal.dir.join(FIRST_SEGMENT);
    let read = |path: &Path| files::read(fs, path, MARKER_BYTES).unwrap_or_default();
    let prefix = read(&segment);
    let snap = &destination.snap;
    let mut markers = snap.possible_stagings.iter().map(|dir| dir.join(MARKER));
    if prefix.is_empty() || !markers.any(|marker| read(&marker) == prefix) {
        return Vec::new();
    }
    let files = fs.read_dir(&snap.dir).unwrap_or_default().into_iter();
    files
        .map(|file| snap.dir.join(file.name))
        .filter(|file| file.extension().is_some_and(|kind| kind == "snap"))
        .chain([segment])
        .collect()
}

fn write_marker(fs: &dyn Fs, marker: &Path, wal_dir: &Path) -> io::Result<()> {
    let prefix = files::read(fs, &wal_dir.join(FIRST_SEGMENT), MARKER_BYTES)?;
    files::write(fs, marker, &prefix)?;
    fs.sync_dir(&disk::parent(marker))
}

#[cfg(test)]
mod tests {
    use disk::RealFs;
    use disk::testing::{Fault, OpKind, RecordingFs};

    use super::*;

    #[test]
    fn a_second_restore_to_the_same_place_is_rejected_and_removes_nothing() {
        let dir_root = tempfile::tempdir().unwrap();
        let data = dir_root.path().join("data");
        let log = dir_root.path().join("log");
        let first = Stage::begin(
            &RealFs,
            &DataDir::new(&data, Some(&log)),
            OtherFiles::Reject,
        )
        .unwrap();
        let error =
            Stage::begin(&RealFs, &DataDir::new(&data, None), OtherFiles::Reject).unwrap_err();
        assert!(error.to_string().starts_with("another restore"), "{error}");
        assert!(first.layout.snap.is_dir());
        drop(first);
        assert_eq!(RealFs.read_dir(dir_root.path()).unwrap(), []);
    }

    #[test]
    #[allow(clippy::disallowed_methods)] // the files need not be durable
    fn only_the_unused_wal_of_an_interrupted_restore_is_removed() {
        let dir_root = tempfile::tempdir().unwrap();
        let data = dir_root.path().join("data");
        let log = dir_root.path().join("log");
        let staging = dir_root.path().join("data.restoring");
        for dir in [&log, &staging] {
            std::fs::create_dir(dir).unwrap();
        }
        let segment = log.join(FIRST_SEGMENT);
        std::fs::write(staging.join(MARKER), "restored").unwrap();
        std::fs::write(&segment, "restored, then used").unwrap();
        let begin = || {
            Stage::begin(
                &RealFs,
                &DataDir::new(&data, Some(&log)),
                OtherFiles::Reject,
            )
        };
        assert!(matches!(begin(), Err(Error::WalDirExists(_))));
        std::fs::write(&segment, "restored").unwrap();
        begin().unwrap();
        assert!(!segment.exists());
    }

    #[test]
    fn a_restore_that_cannot_publish_its_database_withdraws_its_wal() {
        let home = tempfile::tempdir().unwrap();
        let fs = &RecordingFs::new(home.path()).unwrap();
        let dirs = DataDir::new(&home.path().join("data"), Some(&home.path().join("log")));
        let stage = Stage::begin(fs, &dirs, OtherFiles::Reject).unwrap();
        files::create(fs, &stage.layout.wal).unwrap();
        files::write(fs, &stage.layout.wal.join(FIRST_SEGMENT), b"log").unwrap();
        fs.fail(Fault {
            kind: OpKind::Rename,
            skip: 1,
            errno: libc::EIO,
            forever: false,
        });
        assert!(stage.finish().is_err());
        assert_eq!(fs.read_dir(home.path()).unwrap(), []);
    }
}
