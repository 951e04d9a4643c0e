//! Hand-off of a proposal to Raft, which its caller can prevent until it has happened.
//!
//! A client retries a write that was refused, so a member may report a refusal only if the proposal can never commit.
//! Timers cannot prove that: the caller's clock and Raft's ticks drift apart when the process is paused.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const UNCLAIMED: u64 = 0;
const WITHDRAWN: u64 = u64::MAX;

/// Decides between the caller, which may withdraw a proposal, and the Ready loop, which appends or
/// forwards it. Clones refer to the same proposal.
#[derive(Clone, Debug, Default)]
pub struct Handoff {
    /// One of the constants, or the term in which the Ready loop took the proposal. Publishes no other
    /// data, so the atomicity of the exchange is all that is needed.
    state: Arc<AtomicU64>,
}

impl Handoff {
    /// Withdraws the proposal, so that it never enters a log. Returns false if it was claimed before.
    /// Either way, it can no longer be released for a second proposal.
    pub fn claim(&self) -> bool {
        self.state.swap(WITHDRAWN, Ordering::Relaxed) == UNCLAIMED
    }

    /// Claims the proposal to append or forward it in `term`. Returns false if it was claimed before.
    pub(crate) fn take(&self, term: u64) -> bool {
        let order = Ordering::Relaxed;
        self.state
            .compare_exchange(UNCLAIMED, term.max(1), order, order)
            .is_ok()
    }

    /// Returns whether the proposal was appended or forwarded in `term`, and its caller still waits.
    pub fn was_taken_in(&self, term: u64) -> bool {
        self.state.load(Ordering::Relaxed) == term.max(1)
    }

    /// If [`Self::was_taken_in`] holds for `term`, lets the proposal be submitted or withdrawn again,
    /// and returns true. Its first copy must be unable to commit.
    pub fn release(&self, term: u64) -> bool {
        let order = Ordering::Relaxed;
        self.state
            .compare_exchange(term.max(1), UNCLAIMED, order, order)
            .is_ok()
    }

    pub(crate) fn is_claimed(&self) -> bool {
        self.state.load(Ordering::Relaxed) != UNCLAIMED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_proposal_is_never_taken_again() {
        let [left_before, left_after, waiting]: [Handoff; 3] = Default::default();
        assert!(left_before.take(3));
        assert!(!left_before.claim());
        assert!(!left_before.release(3));
        assert!(!left_before.take(4));

        assert!(left_after.take(3));
        assert!(left_after.release(3));
        assert!(left_after.claim());
        assert!(!left_after.take(4));

        assert!(waiting.take(3));
        assert!(waiting.release(3));
        assert!(waiting.take(4));
    }
}
