//! Inbound messages: validation against the local log, and workarounds for `raft` 0.7.

use api::raftpb::Message;
use raft::eraftpb::{self, MessageType as Type};
use raft::{ProgressState, StateRole};

use super::Core;
use super::catch_up::is_recovery_request;
use crate::proposals::Origin;
use crate::reads::RemoteRead;
use crate::{StepError, transitions, translate};

impl Core {
    /// Steps a message from a peer. An error means that the message was rejected without being
    /// stepped.
    pub fn step(&mut self, message: Message) -> Result<(), StepError> {
        let mut message = translate::message_in(message, self.config.id)?;
        // A forwarded proposal can return with this member as its sender.
        if message.from != self.config.id && self.forced_out.contains(&message.from) {
            return Ok(());
        }
        if self.is_from_outdated_stranger(&message) {
            return Ok(());
        }
        self.forwarding.heard(message.from);
        if !self.admit_while_catching_up(&message) {
            return Ok(());
        }
        if message.term >= self.node.raft.term {
            self.monitor.received(&message, self.ticks);
        }
        self.note_transfer(&message);
        match message.get_msg_type() {
            Type::MsgPropose => {
                self.handle_forwarded_proposal(message);
                return Ok(());
            }
            Type::MsgAppend if message.term >= self.node.raft.term => {
                self.check_append(&message)?;
                self.step_append(message);
                return Ok(());
            }
            Type::MsgHeartbeat if message.term >= self.node.raft.term => {
                self.check_heartbeat(&message)?;
                self.announced_replicated = message.index;
            }
            Type::MsgSnapshot if message.term >= self.node.raft.term => {
                self.check_snapshot(&message)?;
            }
            Type::MsgAppendResponse if message.term == self.node.raft.term => {
                return self.step_append_response(message);
            }
            Type::MsgHeartbeatResponse if message.term == self.node.raft.term => {
                self.take_stamp(&mut message);
                self.step_heartbeat_response(message);
                return Ok(());
            }
            Type::MsgRequestVote | Type::MsgRequestPreVote
                if message.term > self.node.raft.term =>
            {
                self.step_vote_request(message);
                return Ok(());
            }
            Type::MsgRequestVoteResponse | Type::MsgRequestPreVoteResponse
                if message.term >= self.node.raft.term =>
            {
                self.step_vote(message);
                return Ok(());
            }
            // A `raft` follower cannot forward this message once it has a term.
            Type::MsgTransferLeader if self.node.raft.state != StateRole::Leader => return Ok(()),
            Type::MsgTimeoutNow if message.term >= self.node.raft.term => {
                if !self.may_campaign() {
                    return Ok(());
                }
                if message.term == self.node.raft.term && self.node.raft.promotable() {
                    transitions::log_timeout_now(self.config.id, message.term, message.from);
                }
            }
            Type::MsgReadIndex if self.node.raft.state == StateRole::Leader => {
                self.handle_remote_read(message);
                return Ok(());
            }
            _ => {}
        }
        self.step_raft(message);
        Ok(())
    }

    /// Returns whether the sender is no member, and its term precedes a committed entry.
    ///
    /// It may belong to the cluster from before a recovery, which could not name it. Raft would respond with the
    /// current term, and a quorum of such members would then elect a leader above it. No current leader or
    /// viable candidate has such a term, so the message is not needed.
    fn is_from_outdated_stranger(&self, message: &eraftpb::Message) -> bool {
        let raft = &self.node.raft;
        let is_older = (1..raft.term).contains(&message.term);
        if !is_older || raft.prs().get(message.from).is_some() {
            return false;
        }
        let committed_term = raft.raft_log.term(raft.raft_log.committed);
        committed_term.is_ok_and(|term| message.term < term)
    }

    pub(super) fn step_raft(&mut self, message: eraftpb::Message) {
        let stepped = self.node.step(message);
        self.finish_step(stepped);
    }

    /// Follows up on a message that `raft` has stepped.
    pub(super) fn finish_step(&mut self, stepped: raft::Result<()>) {
        // An error means a dropped message: a response from an unknown member, or a proposal
        // without a leader.
        if let Err(error) = stepped {
            tracing::debug!(target: "raft", %error, "message dropped");
        }
        self.track_role();
        self.redraw_election_timeout();
    }

    /// Queues a forwarded proposal. Like a local one, it is held until it can be appended or
    /// forwarded.
    fn handle_forwarded_proposal(&mut self, mut message: eraftpb::Message) {
        // On a full link, a follower's responses queue behind its proposals for seconds. It forwards
        // only to a leader that it hears, so the proposals show as well that it still follows.
        if self.node.raft.state == StateRole::Leader {
            self.node.mark_active(message.from);
        }
        for mut entry in message.take_entries() {
            entry.term = 0;
            entry.index = 0;
            let queue = if entry.entry_type == eraftpb::EntryType::EntryNormal {
                &mut self.proposals
            } else {
                &mut self.conf_changes.queue
            };
            // Overflow is dropped, like a lost message.
            let _ = queue.push(Origin::Forwarded, entry, self.ticks);
        }
    }

    /// Handles another member's read index request. It joins the next ReadIndex round, whereas
    /// `raft` would broadcast heartbeats for each request.
    fn handle_remote_read(&mut self, mut message: eraftpb::Message) {
        let from = message.from;
        // A removed leader mistakes the last voter for itself and would respond without
        // confirmation. A local request that comes back was sent under another leader; its waiters
        // have already been notified of the change.
        if self.removed_leader() || from == self.config.id {
            return;
        }
        let context = message
            .take_entries()
            .into_iter()
            .next()
            .map(|mut entry| entry.take_data().to_vec());
        let Some(context) = context else { return };
        // A member that has lost part of its log may have forgotten a later term too, so its request confirms nothing.
        let is_recovering = is_recovery_request(&context);
        if is_recovering {
            self.node.forget_progress(from);
        }
        let request = RemoteRead { from, context };
        if !is_recovering && self.confirms_leader(from) {
            self.respond_to_remote_reads(vec![request], self.node.raft.raft_log.committed);
        } else {
            self.reads.add_remote(request);
        }
    }

    /// Returns whether a read from `member` needs no heartbeats because `member` and the leader
    /// form a quorum. The request proves what a heartbeat response would: when it was sent,
    /// `member` had taken part in no later term, so no other leader could have committed anything.
    fn confirms_leader(&self, member: u64) -> bool {
        let raft = &self.node.raft;
        let both = [self.config.id, member].into_iter().collect();
        raft.commit_to_current_term()
            && !self.durability.vote_unsynced()
            && raft.prs().has_quorum(&both)
    }

    /// Rejects an append if this member is backlogged, if it builds on lost entries, or if it
    /// contradicts a committed entry.
    fn check_append(&self, message: &eraftpb::Message) -> Result<(), StepError> {
        if !message.entries.is_empty() && self.is_backlogged() {
            return Err(StepError::Full);
        }
        let log = &self.node.raft.raft_log;
        // The leader never resends acknowledged entries, so each rejection would trigger the same
        // append again.
        let commit = message.index;
        let last = log.last_index();
        if Some(message.term) == self.completeness.lost_in_term && commit > last {
            return Err(StepError::LostLog { commit, last });
        }
        let already_committed = message
            .entries
            .iter()
            .take_while(|entry| entry.index <= log.committed);
        for entry in already_committed {
            if log
                .term(entry.index)
                .is_ok_and(|term| term != 0 && term != entry.term)
            {
                return Err(StepError::Malformed("append contradicts a committed entry"));
            }
        }
        Ok(())
    }

    /// Rejects a heartbeat whose commit index is beyond the log. A leader only sends a commit index
    /// that this member has acknowledged, so part of the log was lost, and responding would make it
    /// count as stored.
    fn check_heartbeat(&mut self, message: &eraftpb::Message) -> Result<(), StepError> {
        let commit = message.commit;
        let last = self.max_commit_from(message.term);
        if commit <= last {
            self.completeness.lost_in_term = None;
            return Ok(());
        }
        self.completeness.lost_in_term = Some(message.term);
        self.on_lost_entries(message.from);
        Err(StepError::LostLog { commit, last })
    }

    fn check_snapshot(&self, message: &eraftpb::Message) -> Result<(), StepError> {
        let log = &self.node.raft.raft_log;
        let metadata = message.get_snapshot().get_metadata();
        if metadata.index == log.committed
            && log
                .term(log.committed)
                .is_ok_and(|term| term != metadata.term)
        {
            return Err(StepError::Malformed(
                "snapshot contradicts a committed entry",
            ));
        }
        Ok(())
    }

    /// Steps a vote response. A candidate ignores it unless it is a voter and its own vote and log
    /// are durable, which they always are before a peer can respond.
    fn step_vote(&mut self, message: eraftpb::Message) {
        let raft = &self.node.raft;
        let candidate = matches!(raft.state, StateRole::Candidate | StateRole::PreCandidate);
        let is_unsynced =
            raft.raft_log.persisted < raft.raft_log.last_index() || self.durability.vote_unsynced();
        let is_too_early = raft.state == StateRole::Candidate && is_unsynced;
        let is_ineligible = candidate && !raft.promotable();
        if is_too_early || is_ineligible {
            return;
        }
        let pre = message.get_msg_type() == Type::MsgRequestPreVoteResponse;
        let counted = candidate && pre == (raft.state == StateRole::PreCandidate);
        if counted && raft.prs().get(message.from).is_some() {
            let from = message.from;
            let term = message.term;
            let mut tracker = raft.prs().clone();
            tracker.record_vote(from, !message.reject);
            let (granted, rejected, _) = tracker.tally_votes();
            transitions::log_votes(self.config.id, pre, from, term, granted, rejected);
        } else if !pre && raft.state == StateRole::PreCandidate {
            self.candidacy.note_late_vote(self.ticks);
        }
        self.step_raft(message);
    }

    /// Steps a follower's response to an append.
    fn step_append_response(&mut self, mut message: eraftpb::Message) -> Result<(), StepError> {
        if self.node.raft.state != StateRole::Leader {
            return Ok(());
        }
        if message.index > self.node.raft.raft_log.last_index() {
            return Err(StepError::Malformed(
                "response to an entry that was never sent",
            ));
        }
        let from = message.from;
        if self.removed_leader() {
            // Stepping could commit, which panics (see `removed_leader`). The sender still counts
            // as active.
            self.node.mark_active(from);
            return Ok(());
        }
        if message.reject {
            let was_stale = self.intercept_stale_rejection(&mut message);
            if was_stale {
                return Ok(());
            }
        } else {
            self.on_acknowledged(from, message.index);
        }
        self.step_raft(message);
        self.node.clamp_next_above_match(from);
        Ok(())
    }

    /// Handles a rejection that an acknowledgement has superseded, and returns whether it was one.
    /// etcd never probes below the match index; `raft` 0.7 does, and may send a needless snapshot.
    /// If only the hint is too low, it is raised.
    fn intercept_stale_rejection(&mut self, message: &mut eraftpb::Message) -> bool {
        let raft = &self.node.raft;
        let hint = if message.log_term > 0 {
            raft.raft_log
                .find_conflict_by_term(message.reject_hint, message.log_term)
                .0
        } else {
            message.reject_hint
        };
        let Some(progress) = raft.prs().get(message.from) else {
            return false;
        };
        if progress.state != ProgressState::Probe {
            return false;
        }
        if message.index <= progress.matched {
            let is_expected = progress.next_idx == message.index + 1;
            self.node.mark_active(message.from);
            if is_expected {
                self.node.probe_after_match(message.from);
            }
            return true;
        }
        message.reject_hint = hint.max(progress.matched);
        message.log_term = 0;
        false
    }
}
