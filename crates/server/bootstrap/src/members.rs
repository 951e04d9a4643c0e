//! Membership recovery at a restart: checks the database's members against the snapshot and the WAL
//! (docs/internals/membership.md).

use std::path::Path;

use backend::{Backend, Position};
use data_dir::{SnapshotFile, members_after, snapshot_members};
use disk::Fs;
use membership::{Evidence, MemberLog, Membership, StoredMembers};
use wal::{LogRecord, Recovered, Scan, WalSnapshot};

use crate::StartError;

/// The fatal log message for a database that has lost voters.
const LOST_VOTERS: &str = "the membership in the database is corrupt";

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
    let committed = members_after(membership, &log.entries, index, log.hard_state.commit);
    committed.is_last_voter(membership.local_id())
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
    let snapshot = snapshot_members(sources.at, sources.file, database.settings());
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
