//! Marker files: facts about a member's own data that must be stored outside the database. They
//! live in `member/`, where etcd ignores them.

use std::io;
use std::path::PathBuf;

use disk::{Fs, OpenOptions};

use crate::{DataDir, Error};

/// A marker file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// The member shut down because its data is corrupt, and must not start. Holds the reason.
    Diverged,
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

    /// The markers that describe the database or the WAL, and do not hold for restored ones.
    pub(crate) const OF_DATA: [Self; 7] = [
        Self::Diverged,
        Self::CorruptRecords,
        Self::Quarantined,
        Self::FailedEntry,
        Self::IncompleteLog,
        Self::SnapshotAhead,
        Self::BackupHistory,
    ];

    /// The other markers, which a member that waits for a restore still needs.
    pub(crate) const OF_MEMBER: [Self; 1] = [Self::AutoJoin];

    fn name(self) -> &'static str {
        match self {
            Self::Diverged => "differs",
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

    /// Like [`DataDir::remove_marker`], with the path in the error.
    pub(crate) fn discard_marker(&self, fs: &dyn Fs, marker: Marker) -> Result<(), Error> {
        self.remove_marker(fs, marker)
            .map_err(Error::file("remove", &self.marker(marker)))
    }

    /// Returns the text of a marker that exists. It is empty if the marker cannot be read.
    pub fn read_reason(&self, fs: &dyn Fs, marker: Marker) -> Option<String> {
        let content = self
            .read_marker(fs, marker)
            .transpose()?
            .unwrap_or_default();
        Some(String::from_utf8_lossy(&content).trim_end().to_owned())
    }

    /// Writes [`Marker::Diverged`] in place, so that it counts even if the disk has no room for
    /// `reason`.
    pub fn mark_diverged(&self, fs: &dyn Fs, reason: &str) -> io::Result<()> {
        let file = fs.open(&self.marker(Marker::Diverged), OpenOptions::create())?;
        file.write_all_at(reason.as_bytes(), 0)?;
        file.sync_all()?;
        fs.sync_dir(&self.member)
    }

    /// Returns the member's ID if [`Marker::AutoJoin`] says that its cluster has removed it.
    pub fn marked_removed(&self, fs: &dyn Fs) -> Option<u64> {
        let record = self.read_json_marker(fs, Marker::AutoJoin)?;
        record["id"]
            .as_u64()
            .filter(|_| record["stage"] == "removed")
    }

    /// Returns whether [`Marker::AutoJoin`] makes a member with `--auto-join` ignore
    /// `--force-new-cluster`.
    pub fn is_force_spent(&self, fs: &dyn Fs) -> bool {
        let record = self.read_json_marker(fs, Marker::AutoJoin);
        record.is_some_and(|record| record["is_force_spent"] == true)
    }

    /// Reads the marker of an extension. Returns `None` if it is missing or malformed.
    pub(crate) fn read_json_marker(
        &self,
        fs: &dyn Fs,
        marker: Marker,
    ) -> Option<serde_json::Value> {
        serde_json::from_slice(&self.read_marker(fs, marker).ok()??).ok()
    }

    /// Copies one marker to `to`, if it exists.
    pub fn copy_marker(&self, fs: &dyn Fs, marker: Marker, to: &Self) -> Result<(), Error> {
        let content = self.read_marker(fs, marker);
        let Some(content) = content.map_err(Error::file("read", &self.marker(marker)))? else {
            return Ok(());
        };
        to.write_marker(fs, marker, &content)
            .map_err(Error::file("write", &to.marker(marker)))
    }

    /// Copies all markers to `to`, where the same member continues with the same data.
    pub fn copy_markers(&self, fs: &dyn Fs, to: &Self) -> Result<(), Error> {
        let mut all = Marker::OF_DATA.into_iter().chain(Marker::OF_MEMBER);
        all.try_for_each(|marker| self.copy_marker(fs, marker, to))
    }
}
