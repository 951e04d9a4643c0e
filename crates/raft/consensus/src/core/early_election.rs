//! Early election: replaces a leader that refuses connections without waiting for the timeout.
//!
//! A voter ignores vote requests for an election timeout after hearing from its leader. Only its own
//! evidence lifts that, so a leader is deposed only if a quorum has lost it.
//!
//! The leader may be alive, for example behind a tunnel that restarts, and no follower can tell.
//! Its clients lose nothing by the election. A quorum confirms each read, a read in flight goes to
//! the successor, and the member proposes its overwritten writes again. A member promises all of
//! that with the header `X-Stele-Early-Election`, and the transport never reports one without it,
//! such as etcd, as down.
//!
//! That leader may renew leases for two more election timeouts. The successor extends all leases by
//! as much, counted from its election, so none ends early however soon that election comes. The old
//! leader can miss a revocation meanwhile. To the holder, that is the same as a revocation just after
//! its renewal: it finds out at the next one, and its keys are gone for every read and transaction.
//!
//! All voters learn of a crash at the same moment, and would split the vote. Each therefore
//! supports only the best candidate that it knows of. If that one fails, the usual timer takes over.
//!
//! A candidate syncs its WAL before it asks for pre-votes. If that disk hangs, it could not announce
//! a new term, and would ignore a live leader of the old one until the disk recovers.
//!
//! Only a refused connection is evidence. A dead host, a deleted pod address or a proxy that keeps
//! accepting connections costs the usual timeout.

use std::cmp::Reverse;

use raft::StateRole;
use raft::eraftpb::{self, MessageType as Type};

use super::Core;

/// Context of a vote request from a member whose leader refuses connections. etcd ignores it.
const LEADER_DOWN: &[u8] = b"leader-down";

#[derive(Debug, Default)]
pub(super) struct EarlyElection {
    /// A leader that was reported as down since the last poll.
    reported: Option<u64>,
    evidence: Option<Evidence>,
    /// The best early pre-vote request, and the tick of its arrival. It can precede the evidence.
    best: Option<(eraftpb::Message, u64)>,
    /// Whether the next Ready, which has this member's pre-vote requests, must wait for a sync.
    pub must_test_disk: bool,
}

/// This member has found its leader to be down.
#[derive(Clone, Copy, Debug)]
struct Evidence {
    /// The leader's term.
    term: u64,
    /// The tick of the finding.
    at: u64,
}

/// Orders candidates: the most up-to-date log is best, and then the lowest ID.
type Rank = (u64, u64, Reverse<u64>);

fn rank(request: &eraftpb::Message) -> Rank {
    (request.log_term, request.index, Reverse(request.from))
}

fn is_vote_request(message: &eraftpb::Message) -> bool {
    matches!(
        message.get_msg_type(),
        Type::MsgRequestPreVote | Type::MsgRequestVote
    )
}

impl Core {
    /// Reports that all streams of member `id` have closed, and that it refuses new connections.
    /// Its last messages must have been stepped.
    pub fn report_down(&mut self, id: u64) {
        // The leader's last messages have cleared an earlier report.
        self.report_unreachable(id);
        if self.config.fast_failover && self.config.pre_vote && id == self.node.raft.leader_id {
            self.early.reported = Some(id);
        }
    }

    /// Returns whether this member has found its leader to be down within the last election timeout.
    pub fn is_election_early(&self) -> bool {
        self.early
            .evidence
            .is_some_and(|it| self.ticks - it.at <= self.timeouts(1))
    }

    /// Acts on [`Self::report_down`], once no Ready is pending. Returns whether it did.
    pub(super) fn start_early_election(&mut self) -> bool {
        let raft = &self.node.raft;
        let reported = self.early.reported.take();
        if reported != Some(raft.leader_id) || raft.state != StateRole::Follower {
            return false;
        }
        let may_vote = raft.promotable() && !self.completeness.is_catching_up();
        if !may_vote || !self.is_dispensable() {
            return false;
        }
        tracing::info!(
            target: "raft",
            leader = %format_args!("{:x}", raft.leader_id),
            "the leader refuses connections; starting an election early"
        );
        self.early.evidence = Some(Evidence {
            term: raft.term,
            at: self.ticks,
        });
        let until_timeout = self.timer.remaining(raft.election_elapsed);
        self.succession
            .expect_leader_until(self.ticks + until_timeout);
        // The election timer keeps running, in case the other voters wait for theirs.
        self.node.forget_leader();
        let best = self.best_request().cloned();
        let is_best = best.as_ref().is_none_or(|it| rank(it) < self.own_rank());
        if is_best && self.may_campaign() && !self.is_unfit_to_lead() {
            match self.node.campaign() {
                Ok(()) => self.early.must_test_disk = true,
                Err(error) => tracing::debug!(target: "raft", %error, "campaign refused"),
            }
        }
        if let Some(request) = best
            && self.node.raft.state == StateRole::Follower
        {
            self.step_raft(request);
        }
        self.redraw_election_timeout();
        true
    }

    /// Marks an outgoing vote request of an early election.
    pub(super) fn mark_early_request(&self, message: &mut eraftpb::Message) {
        if is_vote_request(message) && message.context.is_empty() && self.is_election_early() {
            message.context = LEADER_DOWN.into();
        }
    }

    /// Steps a request for a vote or pre-vote in a later term, unless an early election rules it out.
    pub(super) fn step_vote_request(&mut self, request: eraftpb::Message) {
        if request.context != LEADER_DOWN || request.get_msg_type() != Type::MsgRequestPreVote {
            return self.step_raft(request);
        }
        if self
            .best_request()
            .is_some_and(|best| rank(best) > rank(&request))
        {
            return;
        }
        self.early.best = Some((request.clone(), self.ticks));
        let term = self.node.raft.term;
        let has_evidence =
            self.is_election_early() && self.early.evidence.is_some_and(|it| it.term == term);
        if has_evidence && self.node.raft.state == StateRole::PreCandidate {
            if self.own_rank() > rank(&request) {
                return;
            }
            self.node.become_leaderless();
        }
        self.step_raft(request);
    }

    /// Returns the best early pre-vote request whose sender is probably still waiting.
    fn best_request(&self) -> Option<&eraftpb::Message> {
        let (request, at) = self.early.best.as_ref()?;
        let is_recent = self.ticks - at <= self.timeouts(1) / 2;
        (is_recent && request.term > self.node.raft.term).then_some(request)
    }

    fn own_rank(&self) -> Rank {
        let last = self.last_position();
        (last.term, last.index, Reverse(self.config.id))
    }
}
