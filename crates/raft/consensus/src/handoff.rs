//! Hand-off of a proposal to Raft, which its caller can prevent until it has happened.
//!
//! A client retries a write that was refused, so a member may report a refusal only if the proposal can never commit.
//! Timers cannot prove that: the caller's clock and Raft's ticks drift apart when the process is paused.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const UNCLAIMED: u64 = 0;
const WITHDRAWN: u64 = u64::MAX;

/// Decides between the caller, which may withdraw a proposal, and the Ready loop, which appends or
/// forwards it. Clones refer to the same proposal.
#[derive(Clone, Debug, Default)]
pub struct Handoff(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// One of the constants, or the term in which the Ready loop took the proposal. Publishes no other
    /// data, so the atomicity of the exchange is all that is needed.
    state: AtomicU64,
    doubt: Option<Doubt>,
}

/// Confines the proposal of a caller that may have left to the leader that it has found. Under a later
/// leader, the proposal could overwrite what the caller has written there since.
#[derive(Debug)]
struct Doubt {
    may_have_left: Arc<AtomicBool>,
    term: Option<u64>,
}

impl Doubt {
    fn forbids(&self, term: u64) -> bool {
        self.term != Some(term) && self.may_have_left.load(Ordering::Relaxed)
    }
}

impl Handoff {
    /// Returns the hand-off for a caller that cannot always withdraw, because it cannot tell whether its
    /// client still waits. While `may_have_left` is set, the proposal is taken only in `term`, which is
    /// that of the current leader, if there is one.
    pub fn for_doubtful_caller(may_have_left: Arc<AtomicBool>, term: Option<u64>) -> Self {
        Self(Arc::new(Shared {
            state: AtomicU64::new(UNCLAIMED),
            doubt: Some(Doubt {
                may_have_left,
                term,
            }),
        }))
    }

    /// Withdraws the proposal, so that it never enters a log. Returns false if it was claimed before.
    /// Either way, it can no longer be released for a second proposal.
    pub fn claim(&self) -> bool {
        self.0.state.swap(WITHDRAWN, Ordering::Relaxed) == UNCLAIMED
    }

    /// Claims the proposal to append or forward it in `term`. Returns false if it must be dropped.
    pub(crate) fn take(&self, term: u64) -> bool {
        if self.0.doubt.as_ref().is_some_and(|it| it.forbids(term)) {
            return false;
        }
        let order = Ordering::Relaxed;
        self.0
            .state
            .compare_exchange(UNCLAIMED, term.max(1), order, order)
            .is_ok()
    }

    /// Returns whether the proposal was appended or forwarded in `term`, and its caller still waits.
    pub fn was_taken_in(&self, term: u64) -> bool {
        self.0.state.load(Ordering::Relaxed) == term.max(1)
    }

    /// If [`Self::was_taken_in`] holds for `term`, lets the proposal be submitted or withdrawn again,
    /// and returns true. Its first copy must be unable to commit.
    pub fn release(&self, term: u64) -> bool {
        let order = Ordering::Relaxed;
        self.0
            .state
            .compare_exchange(term.max(1), UNCLAIMED, order, order)
            .is_ok()
    }

    /// Returns whether the caller's client may have given up, although it has not withdrawn the proposal.
    pub(crate) fn may_be_abandoned(&self) -> bool {
        let doubt = self.0.doubt.as_ref();
        doubt.is_some_and(|it| it.may_have_left.load(Ordering::Relaxed))
    }

    /// Returns whether the proposal was appended, forwarded or withdrawn.
    pub fn is_claimed(&self) -> bool {
        self.0.state.load(Ordering::Relaxed) != UNCLAIMED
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

    #[test]
    fn proposal_of_a_caller_that_may_have_left_is_taken_only_in_its_own_term() {
        let may_have_left = Arc::new(AtomicBool::new(false));
        let new = |term| Handoff::for_doubtful_caller(Arc::clone(&may_have_left), term);
        assert!(new(Some(3)).take(4));
        assert!(new(None).take(3));

        may_have_left.store(true, Ordering::Relaxed);
        assert!(!new(None).take(3));
        let overwritten = new(Some(3));
        assert!(overwritten.take(3));
        assert!(overwritten.release(3));
        assert!(!overwritten.take(4));
    }
}
