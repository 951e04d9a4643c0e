//! The choice of the member that writes. It only saves work: two writers at once are safe.
//!
//! A quarantined or withdrawn member does not write. One that has corrupt records, or whose keys
//! differ from those of most voters, yields to a healthy one, which then makes a full copy. Among
//! healthy members, those with the last writer's public keys come first.

use serde::{Deserialize, Serialize};

use super::{Lineage, Progress};
use crate::{ClockReading, Id};

/// The report of a member with a backup URL. Fields that a peer lacks have their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The member's ID.
    pub member: u64,
    /// Whether its data is intact, it has not yielded and it is not shutting down.
    pub is_eligible: bool,
    /// Whether it does not write because it must not write plaintext. Its error says so.
    pub has_yielded: bool,
    /// Whether the last backup that it knows of is encrypted, in any history and at any URL.
    pub was_encrypted: bool,
    /// Whether its data is corrupt, or differs from that of most voters.
    pub is_suspect: bool,
    /// Whether a quorum has recently confirmed that it is up to date.
    pub is_current: bool,
    /// Whether its recent attempts to write have all failed, one hangs, or its data is in doubt.
    pub is_failing: bool,
    /// Whether it considers itself the writer.
    pub is_writer: bool,
    /// Whether it is the Raft leader.
    pub is_leader: bool,
    /// The members of its cluster.
    pub members: Vec<u64>,
    /// The [hash of its public keys](super::Settings::keys).
    pub keys: Option<Id>,
    /// Whether one of its key files cannot be read or parsed.
    pub has_unusable_keys: bool,
    /// Whether those differ from the last writer's.
    pub would_change_keys: bool,
    /// The history that it knows.
    pub lineage: Option<Lineage>,
    /// The last history that it knows to have been written to its URL.
    pub stored: Option<Id>,
    /// Its wall clock.
    pub clock: Option<ClockReading>,
    /// The state of its backups.
    pub status: Status,
}

impl Report {
    /// Returns whether the sender's cluster lacks `member`. A forced cluster keeps the cluster ID,
    /// so it still responds to the members that it has removed.
    pub fn excludes(&self, member: u64) -> bool {
        !self.members.contains(&member)
    }
}

/// The state of a member's backups. The counts are those since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// `--backup-url`.
    pub url: String,
    /// Whether it encrypts.
    pub is_encrypted: bool,
    /// What is in the store.
    pub progress: Progress,
    /// Whether it has listed its history in the store, and found no backup.
    pub is_empty: bool,
    /// Microseconds since the newest moment that is known to be restorable.
    pub age_micros: Option<u64>,
    /// The number of failed steps.
    pub failures: u64,
    /// What is wrong with the backups, such as the error of the last step; empty if nothing is.
    pub error: String,
    /// The number of the latest request for an immediate backup.
    pub requested: u64,
    /// The number of the latest request whose changes are restorable.
    pub completed: u64,
}

/// Returns the ID of the member that should write, if any can. A working writer stays, so that
/// leader changes do not interrupt a full copy.
pub fn elect<'r>(reports: impl IntoIterator<Item = &'r Report>) -> Option<u64> {
    let eligible = reports.into_iter().filter(|report| report.is_eligible);
    let rank = |r: &&Report| {
        (
            !r.is_current,
            r.is_failing,
            !r.is_writer,
            r.would_change_keys,
            !r.is_leader,
            r.member,
        )
    };
    eligible.min_by_key(rank).map(|report| report.member)
}
