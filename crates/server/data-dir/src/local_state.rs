//! The local state: what the marker files say about a member, as one typed value.

use disk::Fs;

use crate::{DataDir, Error, Fork, JoinRecord, JoinStage, Marker, Removal};

/// Why a log may lack entries and votes that its member has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Gap {
    /// The log ended before the database. The database still shows the true membership.
    ShortLog,
    /// The volume was lost, or is an old copy. Even the membership in the files may be outdated.
    LostVolume,
}

impl Gap {
    /// Returns the content of [`Marker::IncompleteLog`].
    const fn content(self) -> &'static [u8] {
        match self {
            Self::ShortLog => b"",
            Self::LostVolume => b"lost-volume\n",
        }
    }
}

/// The content of a data directory's markers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalState {
    /// Why the member has shut down on corrupt data.
    pub diverged: Option<String>,
    /// Why the majority contradicts the member.
    pub quarantined: Option<String>,
    /// Why the member has withdrawn.
    pub withdrawn: Option<String>,
    /// Whether the database has corrupt records that are not repaired.
    pub has_corrupt_records: bool,
    /// The applied indexes of the received databases that have corrupt records.
    pub received_corrupt: Vec<u64>,
    /// See [`Marker::FailedEntry`].
    pub failed_entry: Option<u64>,
    /// Why the log is incomplete.
    pub gap: Option<Gap>,
    /// See [`Marker::SnapshotAhead`].
    pub snapshot_ahead: Option<u64>,
    /// The record of `--auto-join`.
    pub join: Option<JoinRecord>,
    /// The forks in the log, oldest first.
    pub forks: Vec<Fork>,
    /// The removals by a quorum that the member has recorded, oldest first.
    pub removals: Vec<Removal>,
}

impl LocalState {
    /// Returns whether a database that has `applied` entries is known to have corrupt records.
    pub fn is_corrupt(&self, applied: u64) -> bool {
        self.has_corrupt_records || self.received_corrupt.contains(&applied)
    }

    /// Returns the member's ID if its cluster has removed it.
    pub fn removed_id(&self) -> Option<u64> {
        let record = self.join.as_ref()?;
        (record.stage == JoinStage::Removed).then_some(record.id)
    }

    /// Returns whether a member with `--auto-join` ignores `--force-new-cluster` as already used.
    pub fn is_force_spent(&self) -> bool {
        self.join.as_ref().is_some_and(|it| it.is_force_spent)
    }
}

impl DataDir {
    /// Reads all markers, and changes nothing. A marker that cannot be read keeps the restriction
    /// that it stands for, and grants no exception.
    pub fn local_state(&self, fs: &dyn Fs) -> LocalState {
        let text = |marker| {
            let content = self.read(fs, marker).transpose()?;
            let content = content.unwrap_or_default();
            Some(String::from_utf8_lossy(&content).trim().to_owned())
        };
        let index = |marker| text(marker)?.parse().ok();
        let gap = |content: Result<Vec<u8>, Error>| match content {
            Ok(content) if content != Gap::LostVolume.content() => Gap::ShortLog,
            _ => Gap::LostVolume,
        };
        let received = |marker| match marker {
            Marker::ReceivedRecords(index) => Some(index),
            _ => None,
        };
        let markers = self.markers(fs).unwrap_or_default();
        let incomplete_log = self.read(fs, Marker::IncompleteLog);
        let forks = self.read_json(fs, Marker::Forks).ok().flatten();
        let removals = self.read_json(fs, Marker::Removals).ok().flatten();
        LocalState {
            diverged: text(Marker::Diverged),
            quarantined: text(Marker::Quarantined),
            withdrawn: text(Marker::Withdrawn),
            has_corrupt_records: fs.exists(&self.marker(Marker::CorruptRecords)),
            received_corrupt: markers.into_iter().filter_map(received).collect(),
            failed_entry: index(Marker::FailedEntry),
            gap: incomplete_log.transpose().map(gap),
            snapshot_ahead: index(Marker::SnapshotAhead),
            join: JoinRecord::read(fs, self).ok().flatten(),
            forks: forks.unwrap_or_default(),
            removals: removals.unwrap_or_default(),
        }
    }

    /// Records a gap in the log, unless the same or a worse one is recorded.
    pub fn record_gap(&self, fs: &dyn Fs, gap: Gap) -> Result<(), Error> {
        if self.local_state(fs).gap >= Some(gap) {
            return Ok(());
        }
        self.write(fs, Marker::IncompleteLog, gap.content())
    }

    /// Records why the majority contradicts the member.
    pub fn mark_quarantined(&self, fs: &dyn Fs, reason: &str) -> Result<(), Error> {
        self.write(fs, Marker::Quarantined, reason.as_bytes())
    }

    /// Records why the member has withdrawn.
    pub fn mark_withdrawn(&self, fs: &dyn Fs, reason: &str) -> Result<(), Error> {
        self.write(fs, Marker::Withdrawn, reason.as_bytes())
    }

    /// Records that only this member has failed the entry at `index`.
    pub fn mark_failed_entry(&self, fs: &dyn Fs, index: u64) -> Result<(), Error> {
        self.write(fs, Marker::FailedEntry, index.to_string().as_bytes())
    }

    /// Records that a received database has applied `index`, which is ahead of its snapshot.
    pub fn mark_snapshot_ahead(&self, fs: &dyn Fs, index: u64) -> Result<(), Error> {
        self.write(fs, Marker::SnapshotAhead, index.to_string().as_bytes())
    }

    /// Lets the member vote although it has not caught up.
    pub fn allow_voting(&self, fs: &dyn Fs) -> Result<(), Error> {
        if fs.exists(&self.marker(Marker::IncompleteLog)) {
            tracing::warn!("voting with a write-ahead log that may have lost acknowledged entries");
        }
        self.remove_marker(fs, Marker::IncompleteLog)
    }
}
