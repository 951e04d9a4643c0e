//! Marker files: facts about a member's own data that must be stored outside the database. They
//! live in `member/`, where etcd ignores them.
//!
//! This module has their names, and what a copy or a restore does with them. Only this crate reads
//! or writes their bytes; [`LocalState`](crate::LocalState) has most of their content.
//!
//! A copy and a restore find the markers by their names, so list a new one in `Marker::NAMES`.

use std::path::PathBuf;

use disk::Fs;
use serde::{Serialize, de::DeserializeOwned};

use crate::{DataDir, Error, files};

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
    /// The member's keys differ from those of an agreeing majority, so it serves no data. Holds the reason.
    Withdrawn,
    /// Index of the last entry that a single member failed because of a corrupt record. No other member may apply it.
    FailedEntry,
    /// The log may lack acknowledged entries, so the member does not vote. Holds a [`Gap`](crate::Gap).
    IncompleteLog,
    /// Index of a received database that was ahead of its snapshot, and so legitimately ahead of the log.
    SnapshotAhead,
    /// Written by releases up to 0.1.2, and never read. It is listed so that a restore does not take
    /// it for data.
    Unpublished,
    /// The backup history that this directory's cluster writes to.
    BackupHistory,
    /// The [`JoinRecord`](crate::JoinRecord) of a member that runs with `--auto-join`.
    AutoJoin,
    /// The [forks](crate::Fork) in the log.
    Forks,
    /// The [removals](crate::Removal) by a quorum that the member has applied.
    Removals,
}

impl Marker {
    /// The markers that describe the content of the database, and become obsolete when it is
    /// replaced.
    pub const OF_DATABASE: [Self; 3] = [Self::CorruptRecords, Self::Quarantined, Self::Withdrawn];

    /// The markers whose names have no index.
    const NAMES: [(Self, &str); 12] = [
        (Self::Diverged, "differs"),
        (Self::CorruptRecords, "corrupt-records"),
        (Self::Quarantined, "quarantined"),
        (Self::Withdrawn, "withdrawn"),
        (Self::FailedEntry, "failed-entry"),
        (Self::IncompleteLog, "incomplete-log"),
        (Self::SnapshotAhead, "snapshot-ahead"),
        (Self::Unpublished, "unpublished"),
        (Self::BackupHistory, "backup-history"),
        (Self::AutoJoin, "auto-join"),
        (Self::Forks, "forks"),
        (Self::Removals, "removals"),
    ];

    fn name(self) -> String {
        if let Self::ReceivedRecords(index) = self {
            return format!("{RECEIVED_RECORDS_PREFIX}{index}");
        }
        let listed = Self::NAMES.iter().find(|(marker, _)| *marker == self);
        listed.expect("every marker has a name").1.to_owned()
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        let index = name.strip_prefix(RECEIVED_RECORDS_PREFIX);
        let received = index.and_then(|index| index.parse().ok().map(Self::ReceivedRecords));
        let mut candidates = Self::NAMES.iter().map(|it| it.0).chain(received);
        candidates.find(|marker| marker.name() == name)
    }
}

impl DataDir {
    /// Returns the path of a marker file.
    pub fn marker(&self, marker: Marker) -> PathBuf {
        self.member.join(marker.name())
    }

    /// Returns the markers that exist.
    pub(crate) fn markers(&self, fs: &dyn Fs) -> Result<Vec<Marker>, Error> {
        if !fs.exists(&self.member) {
            return Ok(Vec::new());
        }
        let entries = files::list(fs, &self.member)?.into_iter();
        Ok(entries.filter_map(|it| Marker::named(&it.name)).collect())
    }

    /// Reads a marker. Returns `None` if it does not exist.
    pub(crate) fn read(&self, fs: &dyn Fs, marker: Marker) -> Result<Option<Vec<u8>>, Error> {
        let path = self.marker(marker);
        let content = fs.exists(&path).then(|| files::read(fs, &path, u64::MAX));
        content.transpose().map_err(Error::file("read", &path))
    }

    /// Creates or replaces a marker, atomically and durably. Calls for the same marker must not overlap.
    pub(crate) fn write(&self, fs: &dyn Fs, marker: Marker, content: &[u8]) -> Result<(), Error> {
        let path = self.marker(marker);
        let temporary = path.with_extension("tmp");
        files::write(fs, &temporary, content).map_err(Error::file("write", &path))?;
        files::rename(fs, &temporary, &path)?;
        self.sync_markers(fs)
    }

    /// Reads a marker that holds JSON. A malformed one counts as missing.
    pub(crate) fn read_json<T: DeserializeOwned>(
        &self,
        fs: &dyn Fs,
        marker: Marker,
    ) -> Result<Option<T>, Error> {
        let content = self.read(fs, marker)?;
        Ok(content.and_then(|json| serde_json::from_slice(&json).ok()))
    }

    /// Removes a marker durably, if it exists.
    pub fn remove_marker(&self, fs: &dyn Fs, marker: Marker) -> Result<(), Error> {
        let path = self.marker(marker);
        if !fs.exists(&path) {
            return Ok(());
        }
        files::remove(fs, &path)?;
        self.sync_markers(fs)
    }

    fn sync_markers(&self, fs: &dyn Fs) -> Result<(), Error> {
        let synced = fs.sync_dir(&self.member);
        synced.map_err(Error::file("sync", &self.member))
    }

    /// Writes [`Marker::Diverged`] in place, so that it counts even if the disk has no room for
    /// `reason`.
    pub fn mark_diverged(&self, fs: &dyn Fs, reason: &str) -> Result<(), Error> {
        let path = self.marker(Marker::Diverged);
        files::write(fs, &path, reason.as_bytes()).map_err(Error::file("write", &path))?;
        self.sync_markers(fs)
    }

    /// Copies one marker to `to`, if it exists.
    pub fn copy_marker(&self, fs: &dyn Fs, marker: Marker, to: &Self) -> Result<(), Error> {
        let content = self.read(fs, marker)?;
        content.map_or(Ok(()), |content| to.write(fs, marker, &content))
    }

    /// Copies all markers to `to`, where the same member continues with the same data.
    pub fn copy_markers(&self, fs: &dyn Fs, to: &Self) -> Result<(), Error> {
        let mut all = self.markers(fs)?.into_iter();
        all.try_for_each(|marker| self.copy_marker(fs, marker, to))
    }

    /// Returns the markers that do not hold for restored data. A member that waits for the restore
    /// still needs its record, unless that names a removed ID, which the restored member may get.
    pub(crate) fn markers_of_old_data(&self, fs: &dyn Fs) -> Result<Vec<Marker>, Error> {
        let is_removed = self.local_state(fs).removed_id().is_some();
        let is_stale = |marker: &Marker| *marker != Marker::AutoJoin || is_removed;
        Ok(self.markers(fs)?.into_iter().filter(is_stale).collect())
    }
}

/// Returns the content of a marker that holds JSON.
pub(crate) fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("markers hold only numbers, strings, lists and structs")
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
            Marker::NAMES
                .map(|(marker, _)| marker)
                .into_iter()
                .chain([Marker::ReceivedRecords(7)])
        };
        for marker in all() {
            from.write(&RealFs, marker, marker.name().as_bytes())
                .unwrap();
        }
        from.copy_markers(&RealFs, &to).unwrap();
        for marker in all() {
            let copy = to.read(&RealFs, marker).unwrap();
            assert_eq!(copy, Some(marker.name().into_bytes()));
        }
    }
}
