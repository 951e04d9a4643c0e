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
    pub fn claim(&self) -> bool {
        self.take(WITHDRAWN)
    }

    /// Claims the proposal to append or forward it in `term`. Returns false if it was claimed before.
    pub(crate) fn take(&self, term: u64) -> bool {
        let order = Ordering::Relaxed;
        self.state
            .compare_exchange(UNCLAIMED, term.max(1), order, order)
            .is_ok()
    }

    /// Returns whether the proposal was appended or forwarded in `term`.
    pub fn was_taken_in(&self, term: u64) -> bool {
        self.state.load(Ordering::Relaxed) == term.max(1)
    }

    /// Lets a proposal that was taken in `term` be submitted or withdrawn again, and returns whether
    /// it was taken then. The caller must know that its first copy can never commit.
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
