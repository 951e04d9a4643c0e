//! Reclaiming leadership from a successor that does not reach a voter.
//!
//! A leader that [yields](super::yielding) cannot know whether its followers reach each other. If
//! they do not, the handover leaves a voter without a leader, whereas an etcd leader would have
//! outlasted its stall. That voter's pre-vote requests reveal this, and the former leader asks for
//! the leadership once it has recovered. A voter that receives heartbeats but no entries does not
//! campaign. It sends heartbeat responses to the other followers instead, which Raft ignores.
//!
//! Only yielding entitles a member to ask, and only once. Leadership therefore cannot bounce if no
//! member reaches all others.

use std::collections::BTreeMap;

use raft::eraftpb::{self, MessageType as Type};
use raft::{ProgressState, StateRole};

use super::cut_off::REPORT_TIMEOUTS;
use crate::Core;

/// How long a recovered member waits for a pre-vote request, in election timeouts. A voter without
/// a leader sends at least three in that time.
const WATCH_TIMEOUTS: u64 = 6;
/// How long a failed handover counts against its target, in election timeouts. It exceeds the
/// longest backoff between two handovers.
const MEMORY_TIMEOUTS: u64 = 600;

#[derive(Debug, Default)]
pub(super) struct State {
    handover: Option<Handover>,
    /// For each voter, the tick at which a handover to it last failed or was undone.
    pub failed_at: BTreeMap<u64, u64>,
}

/// A handover by this member whose outcome is still open.
#[derive(Debug)]
struct Handover {
    to: u64,
    /// Whether `to` has become the leader.
    is_complete: bool,
    /// The voters that this member heard as the leader, with their replication state.
    heard: BTreeMap<u64, ProgressState>,
    /// The last of them that the new leader did not reach, and the tick of that evidence.
    stranded: Option<(u64, u64)>,
    /// The last tick at which the WAL was slow.
    slow_at: u64,
    /// Number of ticks for which this member has been fit to lead again.
    fit_ticks: u64,
}

impl Core {
    /// Starts to watch the outcome of a handover to member `to`.
    pub(super) fn watch_handover(&mut self, to: u64) {
        let heard = self.responsive_progress().map(|(id, it)| (id, it.state));
        self.stall.reclaim.handover = Some(Handover {
            to,
            is_complete: false,
            heard: heard.collect(),
            stranded: None,
            slow_at: self.ticks,
            fit_ticks: 0,
        });
    }

    /// Notifies the other followers if the entries of a leader that came by a transfer do not arrive.
    pub(super) fn report_if_stranded(&mut self) {
        let is_due = self.ticks.is_multiple_of(self.timeouts(1).div_ceil(2))
            && self.transfer_term == self.node.raft.term
            && self.is_starved();
        let raft = &mut self.node.raft;
        if !is_due || raft.state != StateRole::Follower || raft.leader_id == raft::INVALID_ID {
            return;
        }
        let mut followers: Vec<_> = raft.prs().conf().voters().ids().iter().collect();
        followers.retain(|id| ![raft.id, raft.leader_id].contains(id));
        followers.sort_unstable();
        for to in followers {
            raft.msgs.push(eraftpb::Message {
                msg_type: Type::MsgHeartbeatResponse,
                to,
                from: raft.id,
                term: raft.term,
                ..Default::default()
            });
        }
    }

    /// Notes whether `message` shows that the new leader does not reach its sender.
    pub(super) fn observe_stranded(&mut self, message: &eraftpb::Message) {
        let Some(handover) = &mut self.stall.reclaim.handover else {
            return;
        };
        // A voter that was waiting for a snapshot lacks entries under any leader.
        let is_evidence = matches!(
            (message.get_msg_type(), handover.heard.get(&message.from)),
            (Type::MsgRequestPreVote, Some(_))
                | (Type::MsgHeartbeatResponse, Some(ProgressState::Replicate))
        );
        let leader = self.node.raft.leader_id;
        if is_evidence && ![raft::INVALID_ID, self.config.id, message.from].contains(&leader) {
            handover.stranded = Some((message.from, self.ticks));
        }
    }

    /// Records a handover that has failed, and undoes one that has left a voter without a leader.
    pub(super) fn review_handover(&mut self) {
        let (now, memory) = (self.ticks, self.timeouts(MEMORY_TIMEOUTS));
        let failed_at = &mut self.stall.reclaim.failed_at;
        failed_at.retain(|_, at| now - *at < memory);
        let Some(mut handover) = self.stall.reclaim.handover.take() else {
            return;
        };
        let (raft, timeout) = (&self.node.raft, self.timeouts(1));
        handover.is_complete |= raft.leader_id == handover.to;
        if raft.state == StateRole::Leader && raft.lead_transferee.is_none() {
            if !handover.is_complete {
                self.stall.reclaim.failed_at.insert(handover.to, now);
            }
            return;
        }
        let oldest = self.unpersisted.front();
        if oldest.is_some_and(|job| now - job.submitted_at > timeout / 2) {
            handover.slow_at = now;
        }
        let is_fit = now - handover.slow_at >= timeout && self.keeps_up() && self.may_campaign();
        handover.fit_ticks += u64::from(is_fit);
        if is_fit
            && let Some((voter, at)) = handover.stranded
            && now - at <= self.timeouts(REPORT_TIMEOUTS)
        {
            tracing::warn!(
                target: "raft",
                voter = %format_args!("{voter:x}"),
                "the new leader does not reach a voter; reclaiming leadership"
            );
            self.stall.reclaim.failed_at.insert(handover.to, now);
            self.request_leadership();
        } else if handover.fit_ticks < self.timeouts(WATCH_TIMEOUTS) {
            self.stall.reclaim.handover = Some(handover);
        }
    }
}
