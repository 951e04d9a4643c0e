//! Voting rules: a member never votes with a log that may lack acknowledged entries
//! (docs/internals/consensus.md#incomplete-log).

use disk::Fs;
use membership::Membership;

use crate::{DataDir, Error, Marker};

/// Content of [`Marker::IncompleteLog`] after the loss of a volume, or on an old copy of one. It
/// holds even if the files say that the member is the only voter.
pub const LOST_VOLUME: &[u8] = b"lost-volume\n";

/// Whether a member takes part in elections after its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    /// It votes and campaigns.
    Allowed,
    /// It waits until a leader has brought its log up to date.
    AfterCatchUp,
}

/// The meaning of a WAL that ends before the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShortLog {
    /// The database came from a leader and was ahead of its snapshot, so nothing is lost.
    Expected,
    /// The member starts, and votes once it has caught up.
    Incomplete,
    /// No other voter can send the missing entries, so the member must not start.
    Fatal,
}

impl DataDir {
    /// Judges a WAL that ends before a database with these `members`, which has `applied` entries.
    pub fn judge_short_log(&self, fs: &dyn Fs, members: &Membership, applied: u64) -> ShortLog {
        if members.voters().all(|voter| voter.id == members.local_id()) {
            ShortLog::Fatal
        } else if self.read_index_marker(fs, Marker::SnapshotAhead) == Some(applied) {
            ShortLog::Expected
        } else {
            ShortLog::Incomplete
        }
    }

    /// Returns what the markers say about voting. `is_sole_voter` refers to the membership after all
    /// committed entries.
    pub fn vote(&self, fs: &dyn Fs, is_sole_voter: bool) -> Result<Vote, Error> {
        let marker = self.read_marker(fs, Marker::IncompleteLog);
        let marker = marker.map_err(Error::file("read", &self.marker(Marker::IncompleteLog)))?;
        Ok(match marker {
            // A member that replays the cluster's history may be at a time when it was the only voter.
            Some(content) if !is_sole_voter || content == LOST_VOLUME => Vote::AfterCatchUp,
            _ => Vote::Allowed,
        })
    }

    /// Lets the member vote although it has not caught up.
    pub fn allow_voting(&self, fs: &dyn Fs) -> Result<(), Error> {
        if fs.exists(&self.marker(Marker::IncompleteLog)) {
            tracing::warn!("voting with a write-ahead log that may have lost acknowledged entries");
        }
        self.discard_marker(fs, Marker::IncompleteLog)
    }
}

/// Returns whether the `running` members elect a leader and keep it. `voters` are those after the
/// committed entries, and `pending` those after the conf changes that are not known to be
/// committed, if there are any.
pub fn can_elect(voters: &[u64], pending: Option<&[u64]>, running: &[(u64, Vote)]) -> bool {
    let count = |ids: &[u64], vote| {
        ids.iter()
            .filter(|id| running.contains(&(**id, vote)))
            .count()
    };
    let is_quorum = |ids: &[u64]| count(ids, Vote::Allowed) > ids.len() / 2;
    if let Some(pending) = pending {
        return is_quorum(voters) && is_quorum(pending);
    }
    // Each of two voters has every committed entry, so one that catches up elects the other.
    let counts = [Vote::Allowed, Vote::AfterCatchUp].map(|vote| count(voters, vote));
    is_quorum(voters) || (voters.len() == 2 && counts == [1, 1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_catches_up_counts_only_as_one_of_two_settled_voters() {
        let running = [(1, Vote::Allowed), (2, Vote::AfterCatchUp)];
        assert!(can_elect(&[1, 2], None, &running));
        assert!(!can_elect(&[1, 2], Some(&[1, 2]), &running));
        assert!(!can_elect(&[1, 2, 3], None, &running));
        assert!(!can_elect(&[2], None, &running));
    }

    #[test]
    fn a_pending_addition_needs_its_quorum_too() {
        assert!(!can_elect(&[1], Some(&[1, 2]), &[(1, Vote::Allowed)]));
    }
}
