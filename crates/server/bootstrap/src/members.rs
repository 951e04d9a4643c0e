//! Membership recovery at a restart: checks the database's members against the snapshot and the
//! WAL.

use backend::{Backend, Position, Source};
use data_dir::snapshot_members;
use membership::{Evidence, MemberLog, Membership, Settings, StoredMembers};
use wal::{LogRecord, Recovered, Scan};

use crate::StartError;
use crate::files::Files;

/// The fatal log message for a database that has lost voters.
const LOST_VOTERS: &str = "the membership in the database is corrupt";

/// Loads the membership of a database. etcd panics on an unusable one.
pub(super) fn load_membership(
    settings: Settings,
    database: &dyn Source,
) -> Result<Membership, StartError> {
    Membership::load(settings, database).map_err(|error| StartError::Panic {
        message: error.to_string(),
        error: String::new(),
    })
}

impl Files<'_> {
    /// Returns the membership to start with, after committing any repair atomically. Fails if the
    /// database has lost voters, unless the operator insists on a start; the member then counts the
    /// lost voters for its quorum.
    pub(super) fn repair_members(
        &self,
        backend: &Backend,
        database: Membership,
        recovered: &Recovered,
    ) -> Result<Membership, StartError> {
        let applied = backend.position().unwrap_or_default();
        if applied.index == 0 && self.snapshot.index == 0 {
            // Up to 3.4, member records could reach the database before its first consistent index.
            // The whole log is replayed now.
            return Ok(Membership::new(database.settings()));
        }
        let snapshot = snapshot_members(&self.snapshot, self.file.as_ref(), database.settings());
        let stored = StoredMembers::read(database, applied.index, backend);
        let mut log = MemberLog::default();
        log.extend(&recovered.entries);
        let evidence = Evidence {
            stored: &stored,
            snapshot: &snapshot,
            log: &log,
            end: common_end(recovered, applied),
        };
        if stored.matches_conf_state() && evidence.review().confirms(&stored) {
            return Ok(stored.members);
        }
        // The snapshot can be newer than the corruption, so a disagreement is worth reading the
        // older segments.
        let log = &self.whole_log(recovered);
        let review = Evidence { log, ..evidence }.review();
        if let Some(error) = review.startup_error() {
            let message = LOST_VOTERS;
            let intent = &self.grounds.intent;
            if !intent.force && !intent.report_only {
                return Err(StartError::Fatal { message, error });
            }
            tracing::warn!(error, "{message}");
        }
        review.write(&stored, backend)?;
        Ok(review.with_lost_voters())
    }

    /// Collects the membership entries of all WAL segments, including those before the snapshot.
    fn whole_log(&self, recovered: &Recovered) -> MemberLog {
        let mut log = MemberLog::default();
        // Old segments are optional evidence, so a read error only ends the scan.
        if let Ok(mut scan) = Scan::all(self.fs, &self.dirs.wal) {
            while let Ok(Some(record)) = scan.next() {
                if let LogRecord::Entry(entry) = record {
                    log.extend([&entry]);
                }
            }
        }
        log.extend(&recovered.entries);
        log
    }
}

/// Returns the last index up to which the WAL holds the entries that the database has applied.
fn common_end(log: &Recovered, applied: Position) -> u64 {
    // Commit indexes are not synced, so the WAL can hold committed entries beyond its commit index.
    let mut entries = log.entries.iter().rev();
    let last_applied = entries.find(|entry| entry.index == applied.index);
    if last_applied.is_some_and(|entry| [0, entry.term].contains(&applied.term)) {
        return applied.index;
    }
    let committed = log.hard_state.commit.max(log.snapshot.index);
    let last = log.entries.last().map_or(log.snapshot.index, |e| e.index);
    applied.index.min(committed).min(last)
}
