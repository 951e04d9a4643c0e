//! Hand-off of a proposal to Raft, which its caller can prevent until it has happened.
//!
//! A client retries a write that was refused, so a member may report a refusal only if the proposal can never commit.
//! Timers cannot prove that: the caller's clock and Raft's ticks drift apart when the process is paused.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Decides between the caller, which may withdraw a proposal, and the Ready loop, which appends or
/// forwards it. Clones refer to the same proposal.
#[derive(Clone, Debug, Default)]
pub struct Handoff {
    /// Publishes no other data, so the atomicity of the swap is all that is needed.
    is_claimed: Arc<AtomicBool>,
}

impl Handoff {
    /// Returns true to the first caller only. If that is not the Ready loop, the proposal is
    /// withdrawn and never enters a log.
    pub fn claim(&self) -> bool {
        !self.is_claimed.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn is_claimed(&self) -> bool {
        self.is_claimed.load(Ordering::Relaxed)
    }
}
