//! Cut-off voters: evidence that a voter which the leader does not hear is alive.
//!
//! A slow leader with a minimal quorum should [yield](super::yielding) if such a voter is only cut
//! off from it. If the voter is down, the election would wait for the slow disk and gain nothing.
//!
//! A cut-off voter keeps asking the followers that it reaches for pre-votes. They name it in the
//! `vote` field of their heartbeat responses, which etcd neither sets nor reads in peer messages.

use crate::Core;

/// How long a pre-vote request is reported, in election timeouts. Its sender repeats it by then.
pub(super) const REPORT_TIMEOUTS: u64 = 2;

/// The last pre-vote request that this member has received.
#[derive(Debug, Default)]
pub(super) struct PreVote {
    pub from: u64,
    pub term: u64,
    pub received_at: u64,
}

impl Core {
    /// Returns the member that is campaigning to end `term`, if any.
    pub(super) fn pre_candidate(&self, term: u64) -> Option<u64> {
        let request = &self.stall.pre_vote;
        let is_recent = self.ticks - request.received_at <= self.timeouts(REPORT_TIMEOUTS);
        // A member that is in a later term would not vote in the next one.
        (is_recent && request.term == term + 1).then_some(request.from)
    }
}
