//! Staging of a restore, or of a copy, into a directory without data.
//!
//! One rename suffices if the WAL and the database share a directory that does not exist yet.
//! Otherwise the WAL is published first and the database last, because a member rejects a restored
//! WAL without a database. A marker lets the next run recognize and remove such a WAL.

use std::io;
use std::path::{Path, PathBuf};

use disk::{Fs, OpenOptions};

use super::destination::{Destination, Target};
use super::{OtherFiles, clear, create, lock, sync};
use crate::{DataDir, Error, Marker};

/// Name of the tree to publish, inside a staging directory.
const CONTENT: &str = "new";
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
    snap: Placement,
    wal: Placement,
    /// The markers of deleted data that the destination still has.
    stale: Vec<Marker>,
    /// The markers of the new data, with their content.
    markers: Vec<(Marker, Vec<u8>)>,
}

/// How one target gets from its staging directory to its final place.
#[derive(Debug)]
struct Placement {
    staging: PathBuf,
    /// The directory that is created by a rename; `None` if files move into an existing one.
    missing: Option<PathBuf>,
}

impl Placement {
    fn new(fs: &dyn Fs, target: &Target) -> Self {
        Self {
            staging: target.staging(fs),
            missing: target.first_missing(fs).map(Path::to_path_buf),
        }
    }

    /// Where the target's files are written.
    fn staged(&self, target: &Target) -> PathBuf {
        let mut staged = self.staging.join(CONTENT);
        if let Some(missing) = &self.missing {
            staged.extend(target.dir.components().skip(missing.components().count()));
        }
        staged
    }

    /// The renames that publish the target, in order.
    fn renames(&self, fs: &dyn Fs, target: &Target) -> Result<Vec<(PathBuf, PathBuf)>, Error> {
        let content = self.staging.join(CONTENT);
        if let Some(missing) = &self.missing {
            return Ok(vec![(content, missing.clone())]);
        }
        let listed = fs.read_dir(&content);
        let mut files = listed.map_err(Error::file("open", &content))?;
        files.sort_by_key(|file| file.name == "db");
        let names = files.into_iter().map(|file| file.name);
        Ok(names
            .map(|name| (content.join(&name), target.dir.join(&name)))
            .collect())
    }
}

impl<'f> Stage<'f> {
    /// Checks that the destination is free and removes what an interrupted restore has left.
    pub fn begin(fs: &'f dyn Fs, dirs: &DataDir, other_files: OtherFiles) -> Result<Self, Error> {
        let destination = Destination::new(dirs, other_files);
        destination.check_free(fs, &half_published(fs, &destination))?;
        let snap = Placement::new(fs, &destination.snap);
        let wal = Placement::new(fs, &destination.wal);
        let locked = lock_stagings(fs, &destination, [&snap.staging, &wal.staging])?;
        // Again under the locks: another restore may have finished meanwhile.
        let leftovers = half_published(fs, &destination);
        destination.check_free(fs, &leftovers)?;
        if !leftovers.is_empty() {
            let path = destination.wal.dir.display();
            tracing::info!(%path, "removing the log of a restore that was cut short");
        }
        for file in &leftovers {
            fs.remove_file(file).map_err(Error::file("remove", file))?;
            sync(fs, &disk::parent(file))?;
        }
        let stale = dirs.markers_of_old_data(fs)?;
        let stage = Self {
            fs,
            layout: DataDir {
                root: snap.staging.clone(),
                member: disk::parent(&snap.staged(&destination.snap)),
                snap: snap.staged(&destination.snap),
                wal: wal.staged(&destination.wal),
            },
            destination,
            locked,
            snap,
            wal,
            stale,
            markers: Vec::new(),
        };
        for (staging, _) in &stage.locked {
            clear(fs, staging).map_err(Error::file("remove", staging))?;
        }
        create(fs, &stage.layout.snap)?;
        create(fs, &stage.layout.wal)?;
        Ok(stage)
    }

    /// Returns the directories to fill. Only `snap` and `wal` are published.
    pub fn staged(&self) -> &DataDir {
        &self.layout
    }

    /// Adds a marker that is in place whenever the data is. A waiting member starts at once.
    pub fn add_marker(&mut self, marker: Marker, content: Vec<u8>) {
        self.markers.push((marker, content));
    }

    /// Writes the markers into the staged `member` directory, or else into the existing one. If the
    /// data never follows, the next restore discards them.
    fn write_markers(&self) -> Result<(), Error> {
        let target = &self.destination.dirs;
        let is_staged = (self.snap.missing.as_ref()).is_some_and(|dir| *dir != target.snap);
        let dirs = if is_staged { &self.layout } else { target };
        self.markers.iter().try_for_each(|(marker, content)| {
            dirs.write_marker(self.fs, *marker, content)
                .map_err(Error::file("write", &dirs.marker(*marker)))
        })
    }

    /// Publishes the staged files durably. After an error no data is published.
    pub fn finish(mut self) -> Result<(), Error> {
        sync(self.fs, &self.layout.snap)?;
        for marker in &self.stale {
            self.destination.dirs.discard_marker(self.fs, *marker)?;
        }
        self.write_markers()?;
        let mut renames = Vec::new();
        if self.wal.staging != self.snap.staging {
            let marker = self.snap.staging.join(MARKER);
            write_marker(self.fs, &marker, &self.layout.wal)
                .map_err(Error::file("write", &marker))?;
            renames = self.wal.renames(self.fs, &self.destination.wal)?;
        }
        renames.extend(self.snap.renames(self.fs, &self.destination.snap)?);
        let mut done = Vec::new();
        let published = renames.iter().try_for_each(|(from, to)| {
            self.fs
                .rename(from, to)
                .map_err(Error::file("rename", to))?;
            done.push((from, to));
            sync(self.fs, &disk::parent(to))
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

/// Creates the `needed` staging directories, and locks them and those of earlier runs.
fn lock_stagings(
    fs: &dyn Fs,
    destination: &Destination,
    needed: [&PathBuf; 2],
) -> Result<Vec<(PathBuf, std::fs::File)>, Error> {
    let existing = destination.possible_stagings().filter(|dir| fs.exists(dir));
    let existing: Vec<PathBuf> = existing.collect();
    let mut locked: Vec<(PathBuf, std::fs::File)> = Vec::new();
    for dir in existing.iter().chain(needed) {
        if locked.iter().any(|(held, _)| held == dir) {
            continue;
        }
        locked.push((dir.clone(), lock(fs, dir, &destination.dirs.root)?));
    }
    Ok(locked)
}

/// The files that an interrupted restore published before its database, the WAL segment last.
fn half_published(fs: &dyn Fs, destination: &Destination) -> Vec<PathBuf> {
    let segment = destination.wal.dir.join(FIRST_SEGMENT);
    let is_marked = read_prefix(fs, &segment).is_ok_and(|prefix| {
        let mut stagings = destination.snap.possible_stagings();
        let matches = |marker: Vec<u8>| !marker.is_empty() && marker == prefix;
        stagings.any(|dir| read_prefix(fs, &dir.join(MARKER)).is_ok_and(matches))
    });
    if !is_marked {
        return Vec::new();
    }
    let snap = &destination.snap.dir;
    let files = fs.read_dir(snap).unwrap_or_default().into_iter();
    files
        .map(|file| snap.join(file.name))
        .filter(|file| file.extension().is_some_and(|kind| kind == "snap"))
        .chain([segment])
        .collect()
}

fn write_marker(fs: &dyn Fs, marker: &Path, wal_dir: &Path) -> io::Result<()> {
    let prefix = read_prefix(fs, &wal_dir.join(FIRST_SEGMENT))?;
    let file = fs.open(marker, OpenOptions::create())?;
    file.write_all_at(&prefix, 0)?;
    file.sync_all()?;
    fs.sync_dir(&disk::parent(marker))
}

fn read_prefix(fs: &dyn Fs, path: &Path) -> io::Result<Vec<u8>> {
    let file = fs.open(path, OpenOptions::read())?;
    let mut prefix = vec![0; file.len()?.min(MARKER_BYTES) as usize];
    file.read_exact_at(&mut prefix, 0)?;
    Ok(prefix)
}

#[cfg(test)]
mod tests {
    use disk::RealFs;

    use super::*;

    #[test]
    fn a_second_restore_to_the_same_place_is_rejected_and_removes_nothing() {
        let dir_root = tempfile::tempdir().unwrap();
        let (data, log) = (dir_root.path().join("data"), dir_root.path().join("log"));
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
        let (data, log) = (dir_root.path().join("data"), dir_root.path().join("log"));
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
}
