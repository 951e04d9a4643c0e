//! Stuck member: one that makes no progress while a quorum does.
//!
//! Any progress ends the state, so a member that merely lags keeps its clients.

use std::collections::BTreeMap;

use raft::StateRole;
use raft::eraftpb::{self, MessageType as Type};

use super::{Action, ApplySurvey, View, Wait};

/// How long the log must have been behind without growing, in election timeouts.
const LOG_TIMEOUTS: u64 = 2;
/// How long the leader must have ignored this member, in election timeouts. A leader that hears no
/// quorum steps down sooner.
const LINK_TIMEOUTS: u64 = 3;
/// How long a defragmentation or the installation of a snapshot may hold up apply, in election
/// timeouts.
const MAINTENANCE_TIMEOUTS: u64 = 30;

/// The progress of this member's log and apply, and of its link to the leader.
#[derive(Debug, Default)]
pub(super) struct Health {
    pub is_stuck: bool,
    log: Wait,
    link: Wait,
    pub apply: Wait,
    /// The leader's commit index, which can be beyond this member's log.
    leader_commit: u64,
    /// The tick and the commit index of the last heartbeat. That index is at most what the leader
    /// has seen this member acknowledge.
    heartbeat: Option<(u64, u64)>,
    /// Whether a request has gone to the leader since the last read index came back.
    pub has_requested: bool,
    /// While apply stalls: the tick since which every survey has found a peer up to date.
    applying_since: BTreeMap<u64, u64>,
    /// Index of the last received snapshot.
    snapshot_index: u64,
}

impl Health {
    pub fn received(&mut self, message: &eraftpb::Message, now: u64) {
        match message.get_msg_type() {
            Type::MsgAppend => self.leader_commit = message.commit,
            Type::MsgHeartbeat => self.heartbeat = Some((now, message.commit)),
            Type::MsgSnapshot => self.snapshot_index = message.get_snapshot().get_metadata().index,
            Type::MsgReadIndexResp => {
                self.leader_commit = message.index;
                self.has_requested = false;
                self.link = Wait::default();
            }
            _ => {}
        }
    }

    pub fn surveyed(&mut self, survey: &ApplySurvey, now: u64, timeout: u64) {
        let earlier = std::mem::take(&mut self.applying_since);
        let is_maintenance = survey.is_defragmenting || survey.applied < self.snapshot_index;
        let is_excused = is_maintenance && self.apply.stalled() < MAINTENANCE_TIMEOUTS * timeout;
        if self.apply.index == survey.applied && self.apply.waiting > 0 && !is_excused {
            let since = |id: &u64| (*id, earlier.get(id).copied().unwrap_or(now));
            self.applying_since = survey.up_to_date.iter().map(since).collect();
        }
    }

    pub fn tick(&mut self, view: &View, actions: &mut Vec<Action>) {
        let checks = [
            ("log", self.check_log(view)),
            ("link", self.check_link(view, actions)),
            ("apply", self.check_apply(view, actions)),
        ];
        let stalled = checks
            .iter()
            .find_map(|(name, is_stuck)| is_stuck.then_some(*name));
        if stalled.is_some() == self.is_stuck {
            return;
        }
        self.is_stuck = stalled.is_some();
        actions.push(Action::SetStuck(self.is_stuck));
        if let Some(stalled) = stalled {
            tracing::warn!(target: "raft", stalled, "this member is stuck while a quorum makes progress");
        } else {
            tracing::info!(target: "raft", "this member is no longer stuck");
        }
    }

    /// A quorum has synced every committed entry, and the term of every leader. Only a minority can
    /// lack either.
    fn check_log(&mut self, view: &View) -> bool {
        let raft = view.raft;
        let persisted = view.raft.raft_log.persisted;
        let follows = raft.state == StateRole::Follower && raft.leader_id != raft::INVALID_ID;
        let lacks_own_commit = persisted < raft.raft_log.committed;
        let lacks_leader_commit = raft.state != StateRole::Leader && persisted < self.leader_commit;
        let lacks_term = follows && view.vote_unsynced;
        self.log.tick(
            persisted,
            lacks_own_commit || lacks_leader_commit || lacks_term,
        );
        self.log.stalled() >= view.timeouts(LOG_TIMEOUTS)
    }

    /// Heartbeats keep arriving, so the leader has a quorum, but it neither counts this member's
    /// acknowledgements nor responds to its requests.
    fn check_link(&mut self, view: &View, actions: &mut Vec<Action>) -> bool {
        let raft = view.raft;
        let log = &view.raft.raft_log;
        let interval = view.query_interval();
        let has_acknowledged = log.match_term(log.persisted, raft.term);
        // A leader responds to no read before the first commit of its term.
        let is_response_due = self.has_requested && raft.commit_to_current_term();
        let committable = log.committed.min(log.persisted);
        let Some((at, commit)) = self.heartbeat else {
            return false;
        };
        let follows = raft.state == StateRole::Follower && view.now - at <= interval;
        let is_due = is_response_due || (has_acknowledged && commit < committable);
        self.link.tick(commit, follows && is_due);
        if self.link.stalled() > 0 && self.link.stalled().is_multiple_of(interval) {
            // Unlike a proposal, this gets a response. It also reveals entries that do not arrive.
            actions.push(Action::TestLink);
        }
        self.link.stalled() >= view.timeouts(LINK_TIMEOUTS)
    }

    /// An expensive entry stalls all members alike, so a quorum must have confirmed that it applies.
    fn check_apply(&mut self, view: &View, actions: &mut Vec<Action>) -> bool {
        let log = &view.raft.raft_log;
        let is_due = view.applied < log.committed.min(log.persisted);
        self.apply.tick(view.applied, is_due);
        let Some(overdue) = self.apply.stalled().checked_sub(view.timeouts(1)) else {
            self.applying_since.clear();
            return false;
        };
        if overdue.is_multiple_of(view.query_interval()) && view.is_dispensable() {
            actions.push(Action::SurveyApply);
        }
        view.is_quorum(self.voters_applying_for(view, 1).count())
    }

    /// Returns the voters that have been up to date for `timeouts` election timeouts while apply
    /// has stalled here.
    pub fn voters_applying_for(&self, view: &View, timeouts: u64) -> impl Iterator<Item = u64> {
        let peers = self.applying_since.iter();
        let ticks = view.timeouts(timeouts);
        peers
            .filter(move |(id, since)| view.is_other_voter(**id) && view.now - **since >= ticks)
            .map(|(id, _)| *id)
    }
}
