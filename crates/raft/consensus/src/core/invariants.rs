//! Debug assertions about the core's state, checked before its output leaves it.
//!
//! They hold whatever peers send, because `translate.rs` and `inbound.rs` reject what would break
//! them.

use super::Core;

impl Core {
    /// Asserts how the indexes of the log relate, once `raft` has no Ready left.
    pub(super) fn assert_invariants(&self) {
        let raft = &self.node.raft.raft_log;
        let log = self.node.store();
        debug_assert_eq!(
            log.last(),
            raft.last_index(),
            "every entry has been in a Ready"
        );
        debug_assert!(raft.committed <= log.last());
        debug_assert!(raft.persisted <= log.last());
        debug_assert!(raft.applied <= raft.committed);
        debug_assert!(
            log.evicted_to() <= raft.committed,
            "an evicted entry may be overwritten"
        );
        debug_assert!(
            log.first() <= log.snapshot_index() + 1,
            "the offered snapshot leaves a gap"
        );
        debug_assert!(self.window.delivered() <= raft.committed);
        debug_assert_eq!(self.hard_state().term, self.node.raft.term);
        debug_assert_eq!(self.hard_state().vote, self.node.raft.vote);
        debug_assert!(self.hard_state().commit <= raft.committed);
    }
}
