//! Marker files: facts about a member's own data that must be stored outside the database. They
//! live in `member/`, where etcd ignores them.
//!
//! This module has their names and life cycles. [`LocalState`](crate::LocalState) has their content.

use std::io;
use std::path::PathBuf;

use disk::{Fs, OpenOptions};

use crate::{DataDir, Error};

/// The start of the name of [`Marker::ReceivedRecords`], which its index follows.
const RECEIVED_RECORDS_PREFIX: &str = "corrupt-records-";

/// A marker file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// The member shut down because its data is corrupt, and must not start. Holds the reason.
    Diverged,
    /// Records that failed their checksums and are not repaired, with what the index expected.
    CorruptRecords,
    /// The corrupt records of the database that a leader has sent, which has applied this index.
    /// They become [`Marker::CorruptRecords`] once that database is installed.
    ReceivedRecords(u64),
    /// The majority has contradicted this member, which serves no data. Holds the reason.
    Quarantined,
    /// Index of the last entry that a single member failed because of a corrupt record. No other member may apply it.
    FailedEntry,
    /// The log may lack acknowledged entries, so the member does not vote. Holds a [`Gap`](crate::Gap).
    IncompleteLog,
    /// Index of a received database that was ahead of its snapshot, and so legitimately ahead of the log.
    SnapshotAhead,
    /// The log was created here, and the member has not published itself since. Its data may be any
    /// state of the cluster's history, even one in which an earlier member with its ID was running.
    Unpublished,
    /// The backup history that this directory's cluster writes to.
    BackupHistory,
    /// The [`JoinRecord`](crate::JoinRecord) of a member that runs with `--auto-join`.
    AutoJoin,
    /// The [forks](crate::Fork) in the log.
    Forks,
}

impl Marker {
    /// The markers that describe the content of the database, and become obsolete when it is
    /// replaced.
    pub const OF_DATABASE: [Self; 2] = [Self::CorruptRecords, Self::Quarantined];

    /// The markers whose names have no index.
    const FIXED: [Self; 10] = [
        Self::Diverged,
        Self::CorruptRecords,
        Self::Quarantined,
        Self::FailedEntry,
        Self::IncompleteLog,
        Self::SnapshotAhead,
        Self::Unpublished,
        Self::BackupHistory,
        Self::AutoJoin,
        Self::Forks,
    ];

    fn name(self) -> String {
        let name = match self {
            Self::Diverged => "differs",
            Self::CorruptRecords => "corrupt-records",
            Self::ReceivedRecords(index) => return format!("{RECEIVED_RECORDS_PREFIX}{index}"),
            Self::Quarantined => "quarantined",
            Self::FailedEntry => "failed-entry",
            Self::IncompleteLog => "incomplete-log",
            Self::SnapshotAhead => "snapshot-ahead",
            Self::Unpublished => "unpublished",
            Self::BackupHistory => "backup-history",
            Self::AutoJoin => "auto-join",
            Self::Forks => "forks",
        };
        name.to_owned()
    }

    fn named(name: &str) -> Option<Self> {
        let index = name.strip_prefix(RECEIVED_RECORDS_PREFIX);
        let received = index.and_then(|index| index.parse().ok().map(Self::ReceivedRecords));
        let mut candidates = Self::FIXED.into_iter().chain(received);
        candidates.find(|marker| marker.name() == name)
    }
}

impl DataDir {
    /// Returns the path of a marker file.
    pub fn marker(&self, marker: Marker) -> PathBuf {
        self.member.join(marker.name())
    }

    /// Returns the markers that exist.
    pub fn markers(&self, fs: &dyn Fs) -> io::Result<Vec<Marker>> {
        if !fs.exists(&self.member) {
            return Ok(Vec::new());
        }
        let entries = fs.read_dir(&self.member)?;
        let markers = entries.iter().filter_map(|it| Marker::named(&it.name));
        Ok(markers.collect())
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

    /// Writes [`Marker::Diverged`] in place, so that it counts even if the disk has no room for
    /// `reason`.
    pub fn mark_diverged(&self, fs: &dyn Fs, reason: &str) -> io::Result<()> {
        let file = fs.open(&self.marker(Marker::Diverged), OpenOptions::create())?;
        file.write_all_at(reason.as_bytes(), 0)?;
        file.sync_all()?;
        fs.sync_dir(&self.member)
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
        let all = self.markers(fs).map_err(Error::file("open", &self.member));
        all?.into_iter()
            .try_for_each(|marker| self.copy_marker(fs, marker, to))
    }

    /// Returns the markers that do not hold for restored data. A member that waits for the restore
    /// still needs its record, unless that names a removed ID, which the restored member may get.
    pub(crate) fn markers_of_old_data(&self, fs: &dyn Fs) -> Result<Vec<Marker>, Error> {
        let markers = self.markers(fs).map_err(Error::file("open", &self.member));
        let is_removed = self.local_state(fs).removed_id().is_some();
        let is_stale = |marker: &Marker| *marker != Marker::AutoJoin || is_removed;
        Ok(markers?.into_iter().filter(is_stale).collect())
    }
}

#[cfg(test)]
mod tests {
    use disk::RealFs;

    use super::*;

    #[test]
    fn a_copy_has_every_kind_of_marker() {
        let home = tempfile::tempdir().unwrap();
        let [from, to] = ["a", "b"].map(|name| DataDir::new(&home.path().join(name), None));
        from.prepare(&RealFs).unwrap();
        to.prepare(&RealFs).unwrap();
        let all = || {
            Marker::FIXED
                .into_iter()
                .chain([Marker::ReceivedRecords(7)])
        };
        for marker in all() {
            from.write_marker(&RealFs, marker, marker.name().as_bytes())
                .unwrap();
        }
        from.copy_markers(&RealFs, &to).unwrap();
        for marker in all() {
            let copy = to.read_marker(&RealFs, marker).unwrap();
            assert_eq!(copy, Some(marker.name().into_bytes()));
        }
    }
}
