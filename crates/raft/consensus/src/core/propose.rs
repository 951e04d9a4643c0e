//! Proposals: when they are appended, forwarded, held or refused.
//!
//! A follower sends its responses and its forwarded proposals on one stream, so large writes can
//! delay the responses for seconds. An etcd leader then hears no quorum and steps down. This leader
//! counts each forwarded proposal as a sign of life.

use std::collections::BTreeSet;

use api::raftpb::{ConfChange, ConfChangeType};
use membership::{Link, Reconfiguration, Voter};
use raft::{StateRole, eraftpb};

use super::{Core, Doubt};
use crate::proposals::{Origin, Proposals};
use crate::{Gate, Handoff, Position, Proposal, translate};

/// Maximum size of several proposals in one message to the leader, which hears nothing from this
/// follower until the whole message has arrived.
const MAX_FORWARDED_BYTES: u64 = 64 << 10;

/// What keeps a follower from forwarding proposals to its leader.
#[derive(Debug, Default)]
pub(super) struct Forwarding {
    /// The tick before which nothing is forwarded; see [`Core::resumed`].
    delayed_until: u64,
    /// A leader that was reported as unreachable and has sent nothing since.
    unreachable_leader: Option<u64>,
}

impl Forwarding {
    /// Holds the proposals for `leader` until it is heard again.
    pub fn lost(&mut self, leader: u64) {
        self.unreachable_leader = Some(leader);
    }

    /// Notes a message from `member`.
    pub fn heard(&mut self, member: u64) {
        self.unreachable_leader.take_if(|leader| *leader == member);
    }

    /// A proposal that was sent to a dead leader cannot be repeated, because it may have arrived.
    fn is_open(&self, leader: u64, now: u64) -> bool {
        leader != 0 && Some(leader) != self.unreachable_leader && now >= self.delayed_until
    }
}

/// Proposed conf changes. A leader accepts one at a time.
pub(super) struct ConfChanges {
    pub queue: Proposals,
    /// Set from the first poll that leaves a change in the queue, until one leaves it empty.
    hold: Option<Hold>,
}

/// The circumstances under which conf changes have been held.
struct Hold {
    /// The voters when the oldest of the changes was queued.
    voters: BTreeSet<u64>,
    /// The term in which this member, as the leader, has held them back for an earlier change.
    overlap_term: Option<u64>,
}

impl ConfChanges {
    pub fn new(queue: Proposals) -> Self {
        Self { queue, hold: None }
    }
}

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
        let pushed = self.conf_changes.queue.push(origin, entry, self.ticks);
        if pushed.is_err() {
            self.out.dropped.push(change.id);
        }
    }

    /// Returns whether any proposal or conf change is held.
    pub fn holds_proposals(&self) -> bool {
        !self.proposals.is_empty() || !self.conf_changes.queue.is_empty()
    }

    /// Reports that the process has resumed from a pause. The callers of held proposals may have left
    /// meanwhile, and get the overdue tick and a whole further one to withdraw them.
    pub fn resumed(&mut self) {
        // A delay is never extended, so a process whose ticks are all late still makes progress.
        if self.ticks >= self.forwarding.delayed_until {
            self.forwarding.delayed_until = self.ticks + 2;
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
                let is_confirmed = self.leader.as_ref().is_some_and(|it| it.doubt.is_none());
                let max_bytes = self.config.max_uncommitted_bytes;
                let has_room = self.node.store().fits_after(self.committable(), max_bytes);
                is_confirmed && has_room && self.can_append() && !self.is_backlogged()
            }
            StateRole::Follower => self.forwarding.is_open(raft.leader_id, self.ticks),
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
        let overlap_term = self
            .conf_changes
            .hold
            .as_ref()
            .and_then(|it| it.overlap_term);
        if overlap_term.is_some_and(|it| it != term || !is_leader) {
            self.conf_changes.queue.clear(&mut self.out.dropped);
        }
        while !self.conf_changes.queue.is_empty() && self.can_propose_change() {
            let mut one = self.conf_changes.queue.take(0, term);
            one.retain(|entry| !self.has_become_unsafe(entry));
            self.propose_entries(one);
        }
        if self.conf_changes.queue.is_empty() {
            self.conf_changes.hold = None;
            return;
        }
        let mut hold = self.conf_changes.hold.take().unwrap_or_else(|| Hold {
            voters: self.voter_set(),
            overlap_term: None,
        });
        if is_leader && self.node.raft.has_pending_conf() {
            hold.overlap_term = Some(term);
        }
        self.conf_changes.hold = Some(hold);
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
        let hold = self.conf_changes.hold.as_ref();
        let is_outdated = hold.is_some_and(|it| it.voters != voters);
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
