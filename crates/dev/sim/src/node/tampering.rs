//! Operator mistakes on a stopped member's files: a database from another backup, an older log, or an
//! old copy of the volume.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use api::RawKv;
use backend::{Bucket, Op, SnapshotImage};
use bytes::Bytes;
use disk::{Fs as _, OpenOptions};
use mvcc::Revision;

use super::Host;

/// The key that only a diverged store has.
const FOREIGN_KEY: &[u8] = b"diverged";
/// Diverged members are this many revisions apart, so that they never agree by chance.
const REVISION_GAP: i64 = 100_000;

/// Returns whether a store's history has diverged from the cluster's.
pub(super) fn is_diverged(store: &mvcc::Store) -> bool {
    store
        .meta_at(FOREIGN_KEY, 0)
        .is_ok_and(|found| found.is_some())
}

/// A copy of a member's write-ahead log.
pub struct LogCopy {
    files: Vec<(String, Vec<u8>)>,
    /// Index of its last entry.
    last: u64,
}

/// A copy of all files of a member.
#[derive(Clone)]
pub struct VolumeCopy(Vec<(PathBuf, Vec<u8>)>);

impl Host {
    /// Copies the files, as a kill would leave them.
    pub fn copy_volume(&self) -> io::Result<VolumeCopy> {
        let mut files = Vec::new();
        let mut dirs = vec![self.dirs.root.clone()];
        while let Some(dir) = dirs.pop() {
            // The simulated disk rejects all calls once an injected crash has triggered.
            for entry in disk::RealFs.read_dir(&dir)? {
                let path = dir.join(entry.name);
                if entry.is_dir {
                    dirs.push(path);
                } else {
                    files.push((path.clone(), std::fs::read(path)?));
                }
            }
        }
        files.sort();
        Ok(VolumeCopy(files))
    }

    /// Replaces the files of a stopped member with a copy.
    pub fn restore_volume(&mut self, copy: &VolumeCopy) -> io::Result<()> {
        self.replace_disk()?;
        for (path, content) in &copy.0 {
            let dir = disk::parent(path);
            disk::create_dir_durably(&self.disk, &dir, 0o700)?;
            let file = self.disk.open(path, OpenOptions::create())?;
            file.write_all_at(content, 0)?;
            file.sync_all()?;
            self.disk.sync_dir(&dir)?;
        }
        Ok(())
    }

    /// Returns the consistent index in the database file of a stopped member.
    pub fn stored_index(&self) -> u64 {
        let image = SnapshotImage::open(Arc::new(self.disk.clone()), &self.dirs.db());
        let view = image.and_then(|image| image.view()).ok();
        view.and_then(|view| view.position())
            .map_or(0, |at| at.index)
    }

    /// Gives a stopped member a revision that the cluster never had, as a restore from another backup does.
    pub fn diverge(&mut self) -> Result<(), backend::Error> {
        let mut config = backend::Config::new(self.dirs.db());
        config.bbolt.initial_mmap = 0;
        let (backend, _writer) = backend::open(Arc::new(self.disk.clone()), config)?;
        let main = REVISION_GAP * (self.number as i64 + 1);
        let record = RawKv::encode(FOREIGN_KEY, main, main, 1, b"", 0);
        let written = backend.background(vec![Op::Put {
            bucket: Bucket::Key,
            key: Bytes::copy_from_slice(Revision::new(main, 0).plain_key().as_ref()),
            value: record.encoded().clone(),
        }]);
        written.wait()?;
        self.is_diverged = true;
        backend.close()
    }

    /// Copies the current WAL.
    pub fn copy_log(&self) -> Option<LogCopy> {
        let fs = &disk::RealFs;
        let dir = &self.dirs.wal;
        let snapshot = wal::valid_snapshots(fs, dir).ok()?.pop()?;
        let log = wal::read_only(fs, dir, &snapshot).ok()?;
        let mut names: Vec<String> = fs
            .read_dir(dir)
            .ok()?
            .into_iter()
            .map(|entry| entry.name)
            .collect();
        names.sort();
        let read = |name: String| Some((name.clone(), std::fs::read(dir.join(name)).ok()?));
        Some(LogCopy {
            files: names.into_iter().map(read).collect::<Option<_>>()?,
            last: log
                .entries
                .last()
                .map_or(snapshot.index, |entry| entry.index),
        })
    }

    /// Restores an older log, but only if the stopped member can detect that it is older. Returns
    /// whether it did.
    pub fn restore_log(&self, copy: &LogCopy) -> io::Result<bool> {
        let fs = &self.disk;
        let dir = &self.dirs.wal;
        let index = self.stored_index();
        if copy.last >= index || self.dirs.local_state(fs).snapshot_ahead == Some(index) {
            return Ok(false);
        }
        for entry in fs.read_dir(dir)? {
            fs.remove_file(&dir.join(entry.name))?;
        }
        for (name, content) in &copy.files {
            let file = fs.open(&dir.join(name), OpenOptions::create())?;
            file.write_all_at(content, 0)?;
            file.sync_all()?;
        }
        fs.sync_dir(dir)?;
        Ok(true)
    }
}
