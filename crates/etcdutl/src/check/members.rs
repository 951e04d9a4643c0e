//! Membership check: the same review that the server runs at startup.

use data_dir::{SnapshotFile, snapshot_members};
use membership::{Evidence, Review, StoredMembers};

use super::Log;

/// Compares the database with the snapshot and the WAL. Without a usable WAL, the database is
/// accepted as it is.
pub(super) fn review(file: Option<&SnapshotFile>, log: &Log, stored: &StoredMembers) -> Review {
    // A received database that is not installed yet leaves a gap between the old database and the log.
    let at = log.snapshot();
    if log.corruption.is_some() || at.index > stored.index {
        return Review {
            members: stored.members.clone(),
            disputed: Vec::new(),
            lost_voters: Vec::new(),
        };
    }
    let snapshot = snapshot_members(&at, file, stored.members.settings());
    let evidence = Evidence {
        stored,
        snapshot: &snapshot,
        log: &log.members,
        end: stored.index.min(log.last_index()),
    };
    evidence.review()
}
