//! What the log reports of Raft. Nothing here changes it.

use consensus::{MemberProgress, Role, Status, Stopped};

use super::Log;

impl Log {
    /// Returns the role, term and indexes, without blocking.
    pub fn status(&self) -> Status {
        self.node.status()
    }

    /// Returns the leader, or 0 if none is known.
    pub fn leader(&self) -> u64 {
        self.node.leader()
    }

    /// Returns whether there is a leader, or its successor is expected at any moment.
    pub fn has_or_expects_leader(&self) -> bool {
        self.node.has_or_expects_leader()
    }

    /// Returns the current term.
    pub fn term(&self) -> u64 {
        self.node.term()
    }

    /// Returns the current term if this member leads it.
    pub fn led_term(&self) -> Option<u64> {
        let status = self.status();
        (status.role == Role::Leader).then_some(status.term)
    }

    /// Returns the index of the last entry that is known to be committed.
    pub fn committed(&self) -> u64 {
        self.status().committed
    }

    /// Returns the commit index if this member is the leader and the sole voter, and so its own quorum.
    pub fn committed_as_sole_voter(&self) -> Option<u64> {
        self.node.read_index_now()
    }

    /// Returns whether this member cannot serve although a quorum makes progress.
    pub fn is_stuck(&self) -> bool {
        self.node.is_stuck()
    }

    /// Returns the replication progress of each member; empty unless this member is the leader. Waits
    /// for the consensus thread.
    pub fn progress(&self) -> Result<Vec<MemberProgress>, Stopped> {
        self.node.progress()
    }

    /// Returns the term of an entry, unless the log lacks it or has stopped. Waits for the consensus
    /// thread.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.node.term_at(index).ok().flatten()
    }
}
