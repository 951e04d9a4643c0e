//! Membership recovery at a restart: checks the database's members against the snapshot and the WAL
//! (docs/internals/membership.md).

use std::path::Path;

use api::raftpb::ConfState;
use backend::{Backend, Position};
use disk::Fs;
use membership::{
    Evidence, MemberLog, Membership, Replay, Settings, SnapshotMembers, StoredMembers,
};
use v2store::Store;
use wal::{LogRecord, Recovered, Scan, WalSnapshot};

use super::DataDir;
use crate::StartError;

/// The fatal log message for a database that has lost voters.
const LOST_VOTERS: &str = "the membership in the database is corrupt";

/// Parses the v2 store in a Raft snapshot. Logs a warning and returns `None` if it is unreadable.
pub fn read_store(data: &[u8]) -> Option<Store> {
    Store::from_document(data)
        .inspect_err(|error| tracing::warn!(%error, "failed to read the data of a snapshot"))
        .ok()
}

/// Extracts the membership from a snapshot's v2 store. Logs a warning and returns `None` if it is
/// unreadable.
pub fn members_of(store: &Store, settings: Settings) -> Option<Membership> {
    let cluster = store
        .cluster()
        .inspect_err(|error| tracing::warn!(%error, "failed to read the members of a snapshot"))
        .ok()?;
    let (members, removed) = (cluster.members, cluster.removed);
    Some(Membership::of(settings, members, removed, cluster.version))
}

/// The `.snap` file at which the WAL starts.
pub(super) struct SnapshotFile {
    pub conf_state: ConfState,
    /// The v2 store, with the members and any user keys; `None` if it is unreadable.
    pub store: Option<Store>,
}

impl SnapshotFile {
    /// Reads the file of a snapshot recorded in the WAL. Returns `None` if it is missing or
    /// unreadable.
    pub fn read(fs: &dyn Fs, dirs: &DataDir, at: &WalSnapshot) -> Option<Self> {
        let name = format!("{:016x}-{:016x}.snap", at.term, at.index);
        let path = dirs.snap.join(name);
        if at.index == 0 || !fs.exists(&path) {
            return None;
        }
        let snapshot = wal::snap::read(fs, &path)
            .inspect_err(|error| {
                tracing::warn!(path = %path.display(), %error, "failed to read a snap file");
            })
            .ok()?;
        Some(Self {
            conf_state: snapshot.metadata.conf_state,
            store: read_store(&snapshot.data),
        })
    }

    /// Returns whether etcd 2.x, which had no database, wrote the file. A missing cluster version
    /// does not count: a new cluster of any release briefly has none, and its database is required.
    pub fn is_before_v3(&self) -> bool {
        let cluster = self.store.as_ref().and_then(|store| store.cluster().ok());
        let version = cluster.and_then(|known| known.version);
        version.is_some_and(|version| version.major < 3)
    }
}

/// The records of the membership outside the database.
pub(super) struct Sources<'a> {
    pub fs: &'a dyn Fs,
    pub wal_dir: &'a Path,
    /// The snapshot at which the WAL starts.
    pub at: &'a WalSnapshot,
    /// The `.snap` file of that snapshot.
    pub file: Option<&'a SnapshotFile>,
    /// The WAL contents after that snapshot.
    pub log: &'a Recovered,
}

impl Sources<'_> {
    fn snapshot(&self, settings: Settings) -> SnapshotMembers {
        let store = self.file.and_then(|file| file.store.as_ref());
        let in_file = self.file.map(|file| &file.conf_state);
        let conf_state = in_file.or(self.at.conf_state.as_ref());
        SnapshotMembers {
            index: self.at.index,
            conf_state: conf_state.cloned().unwrap_or_default(),
            document: store.and_then(|store| members_of(store, settings)),
        }
    }

    /// Returns the last index up to which the WAL holds the entries that the database has applied.
    fn common_end(&self, applied: Position) -> u64 {
        // Commit indexes are not synced, so the WAL can hold committed entries beyond its commit
        // index.
        let mut entries = self.log.entries.iter().rev();
        let last_applied = entries.find(|entry| entry.index == applied.index);
        if last_applied.is_some_and(|entry| [0, entry.term].contains(&applied.term)) {
            return applied.index;
        }
        let committed = self.log.hard_state.commit.max(self.at.index);
        let last = self.log.entries.last().map_or(self.at.index, |e| e.index);
        applied.index.min(committed).min(last)
    }

    /// Collects the membership entries of all WAL segments, including those before the snapshot.
    fn whole_log(&self) -> MemberLog {
        let mut log = MemberLog::default();
        // Old segments are optional evidence, so a read error only ends the scan.
        if let Ok(mut scan) = Scan::all(self.fs, self.wal_dir) {
            while let Ok(Some(record)) = scan.next() {
                if let LogRecord::Entry(entry) = record {
                    log.extend([&entry]);
                }
            }
        }
        log.extend(&self.log.entries);
        log
    }
}

/// Returns whether this member is the only voter once all committed entries are applied. `index` is
/// the last applied entry.
pub(super) fn is_sole_voter(membership: &Membership, log: &Recovered, index: u64) -> bool {
    let mut replay = Replay::after(membership);
    let commit = log.hard_state.commit;
    let unapplied = log.entries.iter().filter(|e| e.index > index);
    unapplied
        .take_while(|e| e.index <= commit)
        .for_each(|entry| replay.apply(entry));
    replay.finish().is_last_voter(membership.local_id())
}

/// Returns the membership to start with, after committing any repair atomically. Fails if the database has lost voters,
/// unless the member `must_start`; it then counts the lost voters for its quorum.
pub(super) fn repair(
    backend: &Backend,
    database: Membership,
    sources: &Sources<'_>,
    must_start: bool,
) -> Result<Membership, StartError> {
    let applied = backend.position().unwrap_or_default();
    if applied.index == 0 && sources.at.index == 0 {
        // Up to 3.4, member records could reach the database before its first consistent index. The
        // whole log is replayed now.
        return Ok(Membership::new(database.settings()));
    }
    let snapshot = sources.snapshot(database.settings());
    let stored = StoredMembers::read(database, applied.index, backend);
    let mut log = MemberLog::default();
    log.extend(&sources.log.entries);
    let evidence = Evidence {
        stored: &stored,
        snapshot: &snapshot,
        log: &log,
        end: sources.common_end(applied),
    };
    if stored.matches_conf_state() && evidence.review().confirms(&stored) {
        return Ok(stored.members);
    }
    // The snapshot can be newer than the corruption, so a disagreement is worth reading the older
    // segments.
    let log = &sources.whole_log();
    let review = Evidence { log, ..evidence }.review();
    if let Some(error) = review.startup_error() {
        let message = LOST_VOTERS;
        if !must_start {
            return Err(StartError::Fatal { message, error });
        }
        tracing::warn!(error, "{message}");
    }
    review
        .write(&stored, backend)
        .map_err(|error| StartError::Failed(error.to_string()))?;
    Ok(review.with_lost_voters())
}

#[cfg(test)]
mod tests {
    use api::raftpb::Entry;
    use membership::LegacyRequest;

    use super::*;

    fn file_at(version: Option<&str>) -> SnapshotFile {
        let mut store = Store::new();
        if let Some(version) = version {
            let request = LegacyRequest::SetVersion(version.parse().unwrap());
            let data = request.encode(1).into();
            let entry = Entry {
                index: 1,
                data,
                ..Entry::default()
            };
            store.apply(&entry).unwrap();
        }
        SnapshotFile {
            conf_state: ConfState::default(),
            store: Some(store),
        }
    }

    #[test]
    fn snapshot_without_cluster_version_is_not_from_2_x() {
        assert!(!file_at(None).is_before_v3());
        assert!(!file_at(Some("3.0.0")).is_before_v3());
        assert!(file_at(Some("2.3.0")).is_before_v3());
    }
}
