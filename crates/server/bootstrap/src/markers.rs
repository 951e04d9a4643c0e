//! Marker files: facts about a member's own data that must be stored outside the database. They
//! live in `member/`, where etcd ignores them.

use std::io;
use std::path::PathBuf;

use disk::{Fs, OpenOptions};

use super::DataDir;

/// A marker file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// Records that failed their checksums and are not repaired, with what the index expected.
    CorruptRecords,
    /// The majority has contradicted this member, which serves no data. Holds the reason.
    Quarantined,
    /// Index of the last entry that a single member failed because of a corrupt record. No other member may apply it.
    FailedEntry,
    /// The log may lack acknowledged entries, so the member does not vote. Holds a note if
    /// the whole volume was lost.
    IncompleteLog,
    /// Index of a received database that was ahead of its snapshot, and so legitimately ahead of the log.
    SnapshotAhead,
    /// The backup history that this directory's cluster writes to.
    BackupHistory,
    /// The name and ID of a member that runs with `--auto-join`.
    AutoJoin,
}

impl Marker {
    /// The markers that describe the content of the database, and become obsolete when it is
    /// replaced.
    pub const OF_DATABASE: [Self; 2] = [Self::CorruptRecords, Self::Quarantined];

    fn name(self) -> &'static str {
        match self {
            Self::CorruptRecords => "corrupt-records",
            Self::Quarantined => "quarantined",
            Self::FailedEntry => "failed-entry",
            Self::IncompleteLog => "incomplete-log",
            Self::SnapshotAhead => "snapshot-ahead",
            Self::BackupHistory => "backup-history",
            Self::AutoJoin => "auto-join",
        }
    }
}

impl DataDir {
    /// Returns the path of a marker file.
    pub fn marker(&self, marker: Marker) -> PathBuf {
        self.member.join(marker.name())
    }

    /// Reads a marker. Returns `None` if it does not exist.
    pub fn read_marker(&self, fs: &dyn Fs, marker: Marker) -> io::Result<Option<Vec<u8>>> {
        let path = self.marker(marker);
        if !fs.exists(&path) {
            return Ok(None);
        }
        let file = fs.open(&path, OpenOptions::read())?;
        let mut content = vec![0; file.len()? as usize];
        file.read_exact_at(&mut content, 0)?;
        Ok(Some(content))
    }

    /// Reads the log index in a marker. Returns `None` if the marker does not exist or cannot be
    /// read.
    pub fn read_index_marker(&self, fs: &dyn Fs, marker: Marker) -> Option<u64> {
        let content = self.read_marker(fs, marker).ok()??;
        str::from_utf8(&content).ok()?.trim().parse().ok()
    }

    /// Creates or replaces a marker, atomically and durably. Calls for the same marker must not overlap.
    pub fn write_marker(&self, fs: &dyn Fs, marker: Marker, content: &[u8]) -> io::Result<()> {
        let path = self.marker(marker);
        let temporary = path.with_extension("tmp");
        let file = fs.open(&temporary, OpenOptions::create())?;
        file.set_len(0)?;
        file.write_all_at(content, 0)?;
        file.sync_all()?;
        fs.rename(&temporary, &path)?;
        fs.sync_dir(&self.member)
    }

    /// Removes a marker durably, if it exists.
    pub fn remove_marker(&self, fs: &dyn Fs, marker: Marker) -> io::Result<()> {
        let path = self.marker(marker);
        if !fs.exists(&path) {
            return Ok(());
        }
        fs.remove_file(&path)?;
        fs.sync_dir(&self.member)
    }
}
