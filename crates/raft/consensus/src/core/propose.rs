//! Proposals: when they are appended, forwarded, held or refused.

use std::collections::BTreeSet;

use api::raftpb::{ConfChange, ConfChangeType};
use membership::{Link, Reconfiguration, Voter};
use raft::{StateRole, eraftpb};

use super::{Core, Doubt};
use crate::proposals::Origin;
use crate::{Gate, Handoff, Position, Proposal, translate};

/// Maximum size of several proposals in one message to the leader, which hears nothing from this
/// follower until the whole message has arrived.
const MAX_FORWARDED_BYTES: u64 = 64 << 10;

impl Core {
    /// Lets `gate` delay proposals, forwarded ones too, while this member leads. Every poll offers them
    /// again. Conf changes and proposals with a [`Proposal::term`] do not pass the gate.
    pub fn set_gate(&mut self, gate: Gate) {
        self.gate = gate;
    }

    /// Queues proposals to be appended or forwarded to the leader. Those with a [`Proposal::term`]
    /// bypass the queue.
    pub fn propose(&mut self, proposals: impl IntoIterator<Item = Proposal>) {
        let mut decisions = Vec::new();
        for Proposal {
            id,
            data,
            handoff,
            term,
        } in proposals
        {
            let entry = eraftpb::Entry {
                data,
                ..Default::default()
            };
            match term {
                None => {
                    let pushed = self
                        .proposals
                        .push(Origin::Local(id, handoff), entry, self.ticks);
                    if pushed.is_err() {
                        self.out.dropped.push(id);
                    }
                }
                // A backlog does not count: decisions are small, and leases must expire under load.
                Some(term) if term == self.node.raft.term && self.can_append() => {
                    let is_taken = handoff.take(term);
                    if is_taken {
                        decisions.push(entry);
                    }
                }
                Some(_) => self.out.refused.push(id),
            }
        }
        self.propose_entries(decisions);
    }

    /// Proposes a conf change. `change.id` is reported if it is dropped.
    pub fn propose_conf_change(&mut self, change: &ConfChange, handoff: Handoff) {
        let entry = translate::entry_in(api::raftpb::Entry {
            r#type: api::raftpb::EntryType::ConfChange as i32,
            term: 0,
            index: 0,
            data: prost::Message::encode_to_vec(change).into(),
        });
        let origin = Origin::Local(change.id, handoff);
        let pushed = self.conf_changes.push(origin, entry, self.ticks);
        if pushed.is_err() {
            self.out.dropped.push(change.id);
        }
    }

    /// Returns whether any proposal or conf change is held.
    pub fn holds_proposals(&self) -> bool {
        !self.proposals.is_empty() || !self.conf_changes.is_empty()
    }

    /// Reports that the process has resumed from a pause. The callers of held proposals may have left
    /// meanwhile, and get the overdue tick and a whole further one to withdraw them.
    pub fn resumed(&mut self) {
        // A delay is never extended, so a process whose ticks are all late still makes progress.
        if self.ticks >= self.forward_at {
            self.forward_at = self.ticks + 2;
        }
    }

    /// Reports a pause in which the others may have elected another leader. A leader then holds proposals
    /// until a quorum confirms it: appended in an old term they would be lost, while held ones reach its
    /// successor.
    pub fn doubt_leadership(&mut self) {
        // `raft` drops a read before the first commit of a term. Otherwise every heartbeat repeats it.
        if self.node.raft.commit_to_current_term()
            && self.is_dispensable()
            && let Some(leader) = self.leader.as_mut().filter(|it| it.doubt.is_none())
        {
            let context = self.reads.context();
            // Followers before etcd 3.1 confirm no read. Without a quorum, the leader has stepped down by then.
            let until = self.ticks + 2 * u64::from(self.config.election_ticks);
            leader.doubt = Some(Doubt { context, until });
            self.send_read_index(context);
        }
    }

    /// Ends the [doubt](Self::doubt_leadership), if the read with this context was its test.
    pub(super) fn end_doubt(&mut self, context: &[u8]) {
        if let Some(leader) = &mut self.leader {
            leader
                .doubt
                .take_if(|it| context == it.context.to_be_bytes());
        }
    }

    /// Returns the last term that is known to have begun with a leadership transfer, or 0.
    pub fn transfer_term(&self) -> u64 {
        self.transfer_term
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
        if term > self.transfer_term {
            self.transfer_term = term;
            self.expect_successor();
        }
    }

    /// Returns whether this member is a leader that may append entries.
    fn can_append(&self) -> bool {
        let raft = &self.node.raft;
        let is_active = raft.state == StateRole::Leader && !self.is_paused();
        is_active && raft.lead_transferee.is_none() && !self.removed_leader()
    }

    /// Returns whether `raft` would accept a proposal now. Proposals that it would drop are held
    /// instead.
    fn can_propose(&self) -> bool {
        let raft = &self.node.raft;
        match raft.state {
            StateRole::Leader => {
                let is_confirmed = (self.leader.as_ref()).is_some_and(|it| it.doubt.is_none());
                let max_bytes = self.config.max_uncommitted_bytes;
                let has_room = self.node.store().fits_after(self.committable(), max_bytes);
                is_confirmed && has_room && self.can_append() && !self.is_backlogged()
            }
            // A proposal that was sent to a dead leader cannot be repeated, because it may have arrived.
            StateRole::Follower => {
                raft.leader_id != 0
                    && Some(raft.leader_id) != self.unreachable_leader
                    && self.ticks >= self.forward_at
            }
            StateRole::Candidate | StateRole::PreCandidate => false,
        }
    }

    /// Returns whether `raft` would accept a conf change now. While an earlier one is unapplied,
    /// `raft` appends an empty entry instead, and the request would time out.
    fn can_propose_change(&self) -> bool {
        let raft = &self.node.raft;
        let would_overlap = raft.state == StateRole::Leader && raft.has_pending_conf();
        self.can_propose() && !would_overlap
    }

    /// Steps the held conf changes, one at a time.
    fn flush_conf_changes(&mut self) {
        let raft = &self.node.raft;
        let term = raft.term;
        let is_leader = raft.state == StateRole::Leader;
        // A successor would not know that it must check them again. They time out, as in etcd.
        if self.overlap_term.is_some_and(|it| it != term || !is_leader) {
            self.conf_changes.clear(&mut self.out.dropped);
        }
        while !self.conf_changes.is_empty() && self.can_propose_change() {
            let mut one = self.conf_changes.take(0, term);
            one.retain(|entry| !self.has_become_unsafe(entry));
            self.propose_entries(one);
        }
        if self.conf_changes.is_empty() {
            self.voters_at_hold = None;
            self.overlap_term = None;
            return;
        }
        if self.voters_at_hold.is_none() {
            self.voters_at_hold = Some(self.voter_set());
        }
        if is_leader && self.node.raft.has_pending_conf() {
            self.overlap_term = Some(term);
        }
    }

    /// Steps the held proposals in batches, one append per batch.
    pub(super) fn flush_proposals(&mut self) {
        self.flush_conf_changes();
        let term = self.node.raft.term;
        let max_bytes = self.config.max_size_per_message;
        while !self.proposals.is_empty() && self.can_propose() {
            let entries = if self.node.raft.state == StateRole::Leader {
                let index = self.node.raft.raft_log.last_index() + 1;
                let first = Position { index, term };
                self.proposals
                    .take_admitted(max_bytes, first, &mut self.gate)
            } else {
                self.proposals
                    .take(max_bytes.min(MAX_FORWARDED_BYTES), term)
            };
            if entries.is_empty() {
                break;
            }
            self.propose_entries(entries);
        }
    }

    fn voter_set(&self) -> BTreeSet<u64> {
        self.node.raft.prs().conf().voters().ids().iter().collect()
    }

    /// Returns whether a held conf change was checked against other voters, and would now leave no
    /// responsive quorum. It then times out, as any overlapping change does in etcd.
    fn has_become_unsafe(&self, entry: &eraftpb::Entry) -> bool {
        let raft = &self.node.raft;
        let voters = self.voter_set();
        let is_outdated = self.voters_at_hold.as_ref().is_some_and(|it| *it != voters);
        if raft.state != StateRole::Leader || !is_outdated {
            return false;
        }
        let data = translate::entry_out(entry).data;
        let Ok(change) = <ConfChange as prost::Message>::decode(data) else {
            return false;
        };
        let id = change.node_id;
        let is_learner = raft.prs().conf().learners().contains(&id);
        let change = match (change.r#type(), voters.contains(&id)) {
            (ConfChangeType::AddNode, false) if is_learner => Reconfiguration::Promote(id),
            (ConfChangeType::AddNode, false) => Reconfiguration::AddVoter,
            (ConfChangeType::RemoveNode, true) => Reconfiguration::Remove(id),
            _ => return false,
        };
        // etcd members crash on the removal of the last voter.
        let removes_last = voters.iter().eq([&id]);
        let voters: Vec<_> = voters.iter().map(|id| self.observed_voter(*id)).collect();
        let fails_strict_check =
            self.config.strict_reconfig && membership::check_quorum(&voters, change).is_err();
        let is_unsafe = removes_last || fails_strict_check;
        if is_unsafe {
            tracing::warn!(
                target: "raft",
                member = %format_args!("{id:x}"),
                "dropped a membership change that would break the quorum after a concurrent one"
            );
        }
        is_unsafe
    }

    /// Describes a voter, which counts as started and connected if it responds to this leader.
    fn observed_voter(&self, id: u64) -> Voter {
        let responds = id == self.config.id || self.monitor.has_heard(id, self.timeouts(1));
        Voter {
            id,
            is_started: responds,
            link: if responds { Link::Stable } else { Link::Down },
        }
    }

    fn propose_entries(&mut self, entries: Vec<eraftpb::Entry>) {
        if entries.is_empty() {
            return;
        }
        if let Err(error) = self.node.propose(entries) {
            // `can_propose` rules this out. Should it happen, the requests time out.
            tracing::warn!(target: "raft", %error, "proposals dropped");
        }
        if self.node.raft.state == StateRole::Leader {
            // Updates `unpersisted_bytes`, which `can_propose` checks next.
            while self.node.has_ready() {
                self.handle_ready();
            }
        }
    }
}
