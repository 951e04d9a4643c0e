//! Succession: how one leader follows another, and what the core reports of that.

use raft::eraftpb;

use super::Core;
use crate::{Leadership, LeadershipChange, ReadError, Role, transitions};

/// What this member knows of the changes of leader since its start.
#[derive(Debug, Default)]
pub(super) struct Succession {
    /// Whether any leader has been known.
    has_seen_leader: bool,
    /// See [`Core::transfer_term`].
    transfer_term: u64,
    /// The tick until which [`Core::has_or_expects_leader`] holds without a leader.
    expects_leader_until: u64,
    /// The term whose first commit was reported.
    committed_term: u64,
}

impl Succession {
    /// Returns the state of a member that starts in `term`, whose first commit has already happened.
    pub fn after_first_commit(term: u64) -> Self {
        Self {
            committed_term: term,
            ..Self::default()
        }
    }

    /// Expects the winner of an early election by `tick`.
    pub fn expect_leader_until(&mut self, tick: u64) {
        self.expects_leader_until = tick;
    }
}

impl Core {
    /// Returns the last term that is known to have begun with a leadership transfer, or 0.
    pub fn transfer_term(&self) -> u64 {
        self.succession.transfer_term
    }

    /// Records the leadership transfer that `message` reveals, if any.
    pub(super) fn note_transfer(&mut self, message: &eraftpb::Message) {
        let term = match message.get_msg_type() {
            eraftpb::MessageType::MsgTimeoutNow => message.term.saturating_add(1),
            eraftpb::MessageType::MsgRequestVote if message.context == raft::CAMPAIGN_TRANSFER => {
                message.term
            }
            _ => return,
        };
        if term > self.succession.transfer_term {
            self.succession.transfer_term = term;
            self.expect_successor();
        }
    }

    /// Returns whether this member has a leader, or has just given it up for an early election or a
    /// leadership transfer. etcd holds no early election and makes fewer transfers, so it would often
    /// still name the old leader.
    pub fn has_or_expects_leader(&self) -> bool {
        self.leadership.leader != raft::INVALID_ID
            || self.ticks < self.succession.expects_leader_until
    }

    /// Expects the successor of a leader that hands over, for the longest randomized election timeout.
    fn expect_successor(&mut self) {
        if self.leadership.leader != raft::INVALID_ID {
            self.succession.expects_leader_until = self.ticks + self.timeouts(2);
        }
    }

    /// Returns the role, leader and term in `raft`, which may not have been reported yet.
    pub(super) fn current_leadership(&self) -> Leadership {
        let raft = &self.node.raft;
        Leadership {
            role: transitions::role(raft.state),
            leader: raft.leader_id,
            term: raft.term,
        }
    }

    /// Reports a change of role, leader or term.
    pub(super) fn update_leadership(&mut self) {
        self.track_role();
        let now = self.current_leadership();
        if now == self.leadership {
            return;
        }
        transitions::log_transition(self.config.id, self.config.pre_vote, self.leadership, now);
        let before = self
            .out
            .leadership
            .map_or(self.leadership, |change| change.before);
        let step = LeadershipChange {
            now,
            before: self.leadership,
        };
        if now.role != Role::Leader {
            self.reads.drop_remote();
        }
        if step.new_leader() {
            self.succession.expects_leader_until = 0;
            self.redirect_reads_to_new_leader();
        }
        self.leadership = now;
        self.out.leadership = Some(LeadershipChange { now, before });
    }

    /// Resends the round in flight to a new leader. A round that has lasted an election timeout fails
    /// instead, as in etcd, unless it was waiting for the first leader. A younger one may have met an
    /// early election, which etcd would not have held.
    fn redirect_reads_to_new_leader(&mut self) {
        let is_old = self.reads.age(self.ticks) >= u64::from(self.config.election_ticks);
        let is_first_leader = !self.succession.has_seen_leader;
        self.succession.has_seen_leader = true;
        if is_old && !is_first_leader {
            let failed = self.reads.fail(ReadError::LeaderChanged);
            self.out.reads.extend(failed);
        } else if let Some(context) = self.reads.resend(self.ticks) {
            self.send_read_index(context);
        }
    }

    /// Reports the first commit of a term and resends pending reads, which `raft` drops until then.
    pub(super) fn detect_first_commit(&mut self) {
        let raft = &self.node.raft;
        if raft.term == self.succession.committed_term || !raft.commit_to_current_term() {
            return;
        }
        self.succession.committed_term = raft.term;
        self.out.first_commit_in_term = Some(raft.term);
        if let Some(context) = self.reads.resend(self.ticks) {
            tracing::info!("first commit in current term: resending ReadIndex request");
            self.send_read_index(context);
        }
    }
}
