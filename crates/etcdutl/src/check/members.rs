//! Membership check: the same review that the server runs at startup.

use membership::{Evidence, Membership, Review, SnapshotMembers, StoredMembers};
use v2store::Store;

use super::Log;
use crate::files::{self, Layout};

/// Compares the database with the snapshot and the WAL. Without a usable WAL, the database is
/// accepted as it is.
pub(super) fn review(layout: &Layout, log: &Log, stored: &StoredMembers) -> Review {
    // A received database that is not installed yet leaves a gap between the old database and the log.
    let at = log.snapshot();
    if log.corruption.is_some() || at.index > stored.index {
        return Review {
            members: stored.members.clone(),
            disputed: Vec::new(),
            lost_voters: Vec::new(),
        };
    }
    let name = format!("{:016x}-{:016x}.snap", at.term, at.index);
    let file = wal::snap::read(files::real().as_ref(), &layout.snap.join(name)).ok();
    let document = file.as_ref().and_then(|file| {
        let cluster = Store::from_document(&file.data).ok()?.cluster().ok()?;
        let (settings, version) = (stored.members.settings(), cluster.version);
        Some(Membership::of(
            settings,
            cluster.members,
            cluster.removed,
            version,
        ))
    });
    let in_file = file.map(|file| file.metadata.conf_state);
    let snapshot = SnapshotMembers {
        index: at.index,
        conf_state: in_file.or(at.conf_state).unwrap_or_default(),
        document,
    };
    let evidence = Evidence {
        stored,
        snapshot: &snapshot,
        log: &log.members,
        end: stored.index.min(log.last_index()),
    };
    evidence.review()
}
