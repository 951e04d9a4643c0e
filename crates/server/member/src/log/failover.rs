//! The pending proposals of a term that has ended. [`crate::propose`] decides what becomes of them.
//!
//! A proposal is *of* the term in which it was appended or forwarded.

use std::time::Instant;

use api::Error;
use apply::Request;
use consensus::Handoff;

use super::Log;

/// Requests that were proposed a second time.
pub(crate) struct Repeated(Vec<Handoff>);

impl Repeated {
    /// Withdraws those that were neither appended nor forwarded yet. They then time out.
    pub fn withdraw_held(self) {
        for held in self.0.iter().filter(|it| !it.is_claimed()) {
            held.claim();
        }
    }
}

impl Log {
    /// Returns whether the caller of a proposal of `term` still waits.
    pub fn has_proposals_of(&self, term: u64) -> bool {
        self.pending.has_taken_in(term)
    }

    /// Fails the proposals of `term`, whose leader has failed. Their outcome is unknown.
    pub fn fail_proposals_of(&self, term: u64) {
        self.pending.fail_taken_in(term, &Error::TimeoutLeaderFail);
    }

    /// Visits the pending requests that are not of `term`.
    pub fn visit_requests_outside(&self, term: u64, visit: impl FnMut(&Request)) {
        self.pending.visit_outside(term, visit);
    }

    /// Proposes the requests of `term` again that `may_repeat` accepts, given their start. Their first
    /// copies must be unable to commit. Never runs the Ready loop.
    pub fn propose_again(
        &self,
        term: u64,
        may_repeat: impl Fn(Instant, &Request) -> bool,
    ) -> Repeated {
        let proposals = self.pending.release_taken_in(term, may_repeat);
        let handoffs = proposals.iter().map(|it| it.handoff.clone()).collect();
        // One batch shares its messages, whereas one message for each write could overflow the stream.
        // If the node's queue is full, the writes time out, as they would in etcd after a change of leader.
        let _ = self.node.propose(proposals);
        Repeated(handoffs)
    }
}
