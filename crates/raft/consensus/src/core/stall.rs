//! Stalls: whether this member is [stuck], and whether a leader should [yield](yielding) or
//! [pause its heartbeats](silence).
//!
//! Heartbeats wait neither for a disk nor for appends, so Raft does not notice when those stall.
//!
//! These verdicts have a price. A stuck member turns clients away, and a new leader restarts every
//! lease. Being slow is therefore never enough: each rule needs evidence that other members are
//! doing better, so that it does not fire when all of them are slow.

mod cut_off;
mod reclaim;
mod silence;
mod stuck;
mod yielding;

use api::raftpb::{Message, MessageType};
use raft::eraftpb;

pub use self::stuck::ApplySurvey;
pub(super) use self::yielding::Replicated;
use super::Core;

/// State of the stall detection.
#[derive(Debug, Default)]
pub(super) struct Stall {
    own: stuck::State,
    leader: yielding::State,
    reclaim: reclaim::State,
    silence: silence::State,
    pre_vote: cut_off::PreVote,
}

/// How long an index that should advance has not done so.
#[derive(Debug, Default)]
struct Wait {
    index: Option<u64>,
    ticks: u64,
}

impl Wait {
    /// Counts a tick. `index` is `None` if no progress is due.
    fn tick(&mut self, index: Option<u64>) {
        let is_stalled = index.is_some() && index == self.index;
        self.ticks = if is_stalled { self.ticks + 1 } else { 0 };
        self.index = index;
    }
}

impl Core {
    /// Applies all rules. Called on every tick.
    pub(super) fn check_stalls(&mut self) {
        self.update_stuck();
        self.report_if_stranded();
        self.review_handover();
        self.yield_if_stalled();
        self.update_silence();
    }

    /// Collects the evidence in a peer's message, and in its `vote` field, which `raft` lacks.
    pub(super) fn observe_received(&mut self, message: &eraftpb::Message, vote: u64) {
        if message.term >= self.node.raft.term {
            self.stall.own.received(message, self.ticks);
            self.stall.leader.received(message, vote, self.ticks);
            self.observe_stranded(message);
            if message.get_msg_type() == eraftpb::MessageType::MsgRequestPreVote {
                self.stall.pre_vote = cut_off::PreVote {
                    from: message.from,
                    term: message.term,
                    received_at: self.ticks,
                };
            }
        }
    }

    /// Names a member that needs the leader's attention in an outgoing heartbeat response: this one
    /// if its apply has stalled, or else one that is [campaigning](cut_off).
    pub(super) fn report_to_leader(&self, message: &mut Message) {
        if message.r#type() != MessageType::MsgHeartbeatResp {
            return;
        }
        if self.apply_stall_ticks() >= self.timeouts(1) {
            message.vote = self.config.id;
        } else if let Some(id) = self.pre_candidate(message.term) {
            message.vote = id;
        }
    }

    /// Returns whether another voter would probably be a better leader.
    pub(super) fn is_unfit_to_lead(&self) -> bool {
        self.is_stuck() || self.voters_applying_for(1).next().is_some() || self.has_just_yielded()
    }

    /// Returns whether the other voters can form a quorum.
    pub(super) fn is_dispensable(&self) -> bool {
        let voters = self.node.raft.prs().conf().voters().ids();
        self.is_quorum(voters.iter().filter(|id| *id != self.config.id).count())
    }

    fn is_quorum(&self, voters: usize) -> bool {
        voters > self.node.raft.prs().conf().voters().ids().iter().count() / 2
    }

    /// Converts election timeouts to ticks.
    pub(super) fn timeouts(&self, count: u64) -> u64 {
        count * u64::from(self.config.election_ticks)
    }
}
