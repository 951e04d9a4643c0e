//! Stuck member: one that makes no progress while a quorum does.
//!
//! Any progress ends the state, so a member that merely lags keeps its clients.

use std::collections::BTreeMap;

use raft::StateRole;
use raft::eraftpb::{self, MessageType as Type};

use super::Wait;
use crate::Core;

/// How long the log must have been behind without growing, in election timeouts.
const LOG_TIMEOUTS: u64 = 2;
/// How long the leader must have ignored this member, in election timeouts. A leader that hears no
/// quorum steps down sooner.
const LINK_TIMEOUTS: u64 = 3;
/// How long a defragmentation or the installation of a snapshot may hold up apply, in election
/// timeouts.
const MAINTENANCE_TIMEOUTS: u64 = 30;

/// The result of the survey that [`crate::Output::wants_apply_survey`] requests. Raft's messages do
/// not show what a member has applied.
#[derive(Clone, Debug, Default)]
pub struct ApplySurvey {
    /// This member's applied index when the survey began.
    pub applied: u64,
    /// The peers that have applied everything that they know to be committed.
    pub up_to_date: Vec<u64>,
    /// Whether this member is defragmenting its database.
    pub is_defragmenting: bool,
}

#[derive(Debug, Default)]
pub(super) struct State {
    is_stuck: bool,
    log: Wait,
    link: Wait,
    apply: Wait,
    /// The leader's commit index, which can be beyond this member's log.
    leader_commit: u64,
    /// The tick and the commit index of the last heartbeat. That index is at most what the leader
    /// has seen this member acknowledge.
    heartbeat: Option<(u64, u64)>,
    /// Whether a request has gone to the leader since the last read index came back.
    has_requested: bool,
    /// While apply stalls: the tick since which every survey has found a peer up to date.
    applying_since: BTreeMap<u64, u64>,
    /// Index of the last received snapshot.
    snapshot_index: u64,
}

impl State {
    pub fn received(&mut self, message: &eraftpb::Message, now: u64) {
        match message.get_msg_type() {
            Type::MsgAppend => self.leader_commit = message.commit,
            Type::MsgHeartbeat => self.heartbeat = Some((now, message.commit)),
            Type::MsgSnapshot => self.snapshot_index = message.get_snapshot().get_metadata().index,
            Type::MsgReadIndexResp => {
                self.leader_commit = message.index;
                (self.has_requested, self.link) = (false, Wait::default());
            }
            _ => {}
        }
    }
}

impl Core {
    /// Returns whether this member cannot serve while a quorum makes progress: its log does not
    /// grow, its apply has stalled, or its leader does not hear it.
    pub fn is_stuck(&self) -> bool {
        self.stall.own.is_stuck
    }

    /// Reports which peers still apply.
    pub fn apply_surveyed(&mut self, survey: &ApplySurvey) {
        let limit = self.timeouts(MAINTENANCE_TIMEOUTS);
        let own = &mut self.stall.own;
        let earlier = std::mem::take(&mut own.applying_since);
        let is_maintenance = survey.is_defragmenting || survey.applied < own.snapshot_index;
        if own.apply.index != Some(survey.applied) || (is_maintenance && own.apply.ticks < limit) {
            return;
        }
        let since = |id: &u64| (*id, earlier.get(id).copied().unwrap_or(self.ticks));
        own.applying_since = survey.up_to_date.iter().map(since).collect();
    }

    /// Notes an outgoing message that the leader should react to.
    pub(in crate::core) fn observe_sent(&mut self, message: &eraftpb::Message) {
        self.stall.own.has_requested |= matches!(
            message.get_msg_type(),
            Type::MsgPropose | Type::MsgReadIndex
        );
    }

    pub(super) fn update_stuck(&mut self) {
        let checks = [
            ("log", self.check_log()),
            ("link", self.check_link()),
            ("apply", self.check_apply()),
        ];
        let stalled = checks
            .iter()
            .find_map(|(name, is_stuck)| is_stuck.then_some(*name));
        if stalled.is_some() == self.is_stuck() {
            return;
        }
        self.stall.own.is_stuck = stalled.is_some();
        self.out.stuck = Some(stalled.is_some());
        if let Some(stalled) = stalled {
            tracing::warn!(target: "raft", stalled, "this member is stuck while a quorum makes progress");
        } else {
            tracing::info!(target: "raft", "this member is no longer stuck");
        }
    }

    /// A quorum has synced every committed entry, and the term of every leader. Only a minority can
    /// lack either.
    fn check_log(&mut self) -> bool {
        let raft = &self.node.raft;
        let persisted = raft.raft_log.persisted;
        let follows = raft.state == StateRole::Follower && raft.leader_id != raft::INVALID_ID;
        let is_behind = persisted < self.committed()
            || (raft.state != StateRole::Leader && persisted < self.stall.own.leader_commit)
            || (follows && self.vote_unsynced());
        self.stall.own.log.tick(is_behind.then_some(persisted));
        self.stall.own.log.ticks >= self.timeouts(LOG_TIMEOUTS)
    }

    /// Heartbeats keep arriving, so the leader has a quorum, but it neither counts this member's
    /// acknowledgements nor responds to its requests.
    fn check_link(&mut self) -> bool {
        let (raft, own) = (&self.node.raft, &self.stall.own);
        let (log, interval) = (&raft.raft_log, self.timeouts(1).div_ceil(2));
        let has_acknowledged = log.match_term(log.persisted, raft.term);
        // A leader responds to no read before the first commit of its term.
        let is_response_due = own.has_requested && raft.commit_to_current_term();
        let heartbeat = own.heartbeat.filter(|(at, commit)| {
            raft.state == StateRole::Follower
                && self.ticks - at <= interval
                && (is_response_due || (has_acknowledged && *commit < self.committable()))
        });
        self.stall
            .own
            .link
            .tick(heartbeat.map(|(_, commit)| commit));
        let waited = self.stall.own.link.ticks;
        if waited > 0 && waited.is_multiple_of(interval) {
            // Unlike a proposal, this gets a response. It also reveals entries that do not arrive.
            let context = self.reads.context();
            self.send_read_index(context);
        }
        waited >= self.timeouts(LINK_TIMEOUTS)
    }

    /// An expensive entry stalls all members alike, so a quorum must have confirmed that it applies.
    fn check_apply(&mut self) -> bool {
        let (applied, timeout) = (self.window.applied(), self.timeouts(1));
        let index = (applied < self.committable()).then_some(applied);
        self.stall.own.apply.tick(index);
        let Some(overdue) = self.apply_stall_ticks().checked_sub(timeout) else {
            self.stall.own.applying_since.clear();
            return false;
        };
        self.out.wants_apply_survey |=
            overdue.is_multiple_of(timeout.div_ceil(2)) && self.is_dispensable();
        self.is_quorum(self.voters_applying_for(1).count())
    }

    /// Returns whether this member is stuck although it has stored and applied all that has arrived.
    pub(super) fn is_starved(&self) -> bool {
        self.is_stuck() && self.unpersisted.is_empty() && self.stall.own.apply.index.is_none()
    }

    /// Returns whether this member follows a leader, has stored what is committed, and applies it.
    pub(super) fn keeps_up(&self) -> bool {
        let (raft, own) = (&self.node.raft, &self.stall.own);
        raft.state == StateRole::Follower
            && raft.leader_id != raft::INVALID_ID
            && raft.commit_to_current_term()
            && own.log.index.is_none()
            && own.apply.ticks == 0
    }

    pub(super) fn apply_stall_ticks(&self) -> u64 {
        self.stall.own.apply.ticks
    }

    /// Returns the voters that have been up to date for `timeouts` election timeouts while apply
    /// has stalled here.
    pub(super) fn voters_applying_for(&self, timeouts: u64) -> impl Iterator<Item = u64> {
        let (voters, ticks) = (
            self.node.raft.prs().conf().voters(),
            self.timeouts(timeouts),
        );
        let peers = self.stall.own.applying_since.iter();
        peers
            .filter(move |(id, since)| voters.contains(**id) && self.ticks - **since >= ticks)
            .map(|(id, _)| *id)
    }
}
