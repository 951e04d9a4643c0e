//! Cut-off voters: evidence that a voter which the leader does not hear is alive.
//!
//! A slow leader with a minimal quorum should [yield](super::yielding) if such a voter is only cut
//! off from it. If the voter is down, the election would wait for the slow disk and gain nothing.
//!
//! A cut-off voter keeps asking the followers that it reaches for pre-votes. They name it in the
//! `vote` field of their heartbeat responses, which etcd neither sets nor reads in peer messages.

use api::raftpb::{Message, MessageType};

use crate::Core;

/// How long a pre-vote request is reported, in election timeouts. Its sender repeats it by then.
const REPORT_TIMEOUTS: u64 = 2;

/// The last pre-vote request that this member has received.
#[derive(Debug, Default)]
pub(super) struct PreVote {
    pub from: u64,
    pub term: u64,
    pub received_at: u64,
}

impl Core {
    /// Names the member that is campaigning, if any, in an outgoing heartbeat response.
    pub(in crate::core) fn report_pre_candidate(&self, message: &mut Message) {
        let request = &self.stall.pre_vote;
        // A member that is in a later term would not vote in the next one.
        if request.term == message.term + 1
            && message.r#type() == MessageType::MsgHeartbeatResp
            && self.ticks - request.received_at <= self.timeouts(REPORT_TIMEOUTS)
        {
            message.vote = request.from;
        }
    }
}
