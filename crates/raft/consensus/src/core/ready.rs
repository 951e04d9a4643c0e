//! Ready handling: turns Raft's output into messages, persist jobs and apply batches.

use api::raftpb::{HardState, Snapshot};
use raft::{Ready, StateRole, eraftpb};

use super::{Core, Unpersisted};
use crate::reads::RemoteRead;
use crate::storage::entry_size;
use crate::{
    Leadership, LeadershipChange, Output, Persist, ReadError, Role, transitions, translate,
};

/// Returns whether a follower may send `message` while its entries are being synced. A slow disk
/// then delays neither reads nor proposals, and does not look like a lost connection to the leader.
fn is_independent_of_log(message: &eraftpb::Message) -> bool {
    use eraftpb::MessageType::{MsgHeartbeatResponse, MsgPropose, MsgReadIndex};
    matches!(
        message.get_msg_type(),
        MsgHeartbeatResponse | MsgPropose | MsgReadIndex
    )
}

impl Core {
    /// Returns all output caused by the inputs since the last call.
    pub fn poll(&mut self) -> Output {
        self.try_campaign();
        loop {
            self.flush_proposals();
            self.start_reads();
            let mut had_ready = false;
            while self.node.has_ready() {
                self.handle_ready();
                had_ready = true;
            }
            let has_started_election = self.start_early_election();
            self.update_leadership();
            self.detect_first_commit();
            if !had_ready && !has_started_election {
                break;
            }
        }
        self.acknowledge();
        self.deliver_committed();
        self.read_for_followers();
        self.evict();
        self.flush_commit_index();
        self.assert_invariants();
        std::mem::take(&mut self.out)
    }

    fn try_campaign(&mut self) {
        if !self.campaign_wanted {
            return;
        }
        let raft = &self.node.raft;
        if raft.state == StateRole::Leader || raft.leader_id != 0 {
            self.campaign_wanted = false;
            return;
        }
        let applied = raft.raft_log.applied;
        let committed = raft.raft_log.committed;
        let pending = self.node.store().has_conf_change(applied + 1, committed);
        if raft.promotable() && self.may_campaign() && !pending {
            self.campaign_wanted = false;
            if let Err(error) = self.node.campaign() {
                tracing::debug!(target: "raft", %error, "campaign refused");
            }
            self.track_role();
            self.redraw_election_timeout();
        }
    }

    fn start_reads(&mut self) {
        if self.reads.is_idle() || self.removed_leader() {
            return;
        }
        if let Some(context) = self.reads.start(self.ticks) {
            self.send_read_index(context);
        }
    }

    /// Sends the read index to the members that requested it.
    pub(super) fn respond_to_remote_reads(&mut self, requests: Vec<RemoteRead>, index: u64) {
        let raft = &self.node.raft;
        // Do not respond based on a vote that a crash could lose. The requesters retry.
        if requests.is_empty() || raft.state != StateRole::Leader || self.vote_unsynced() {
            return;
        }
        let from = self.config.id;
        let term = raft.term;
        let responses = requests.into_iter().map(|request| {
            let entry = eraftpb::Entry {
                data: request.context.into(),
                ..Default::default()
            };
            eraftpb::Message {
                msg_type: eraftpb::MessageType::MsgReadIndexResp,
                to: request.from,
                from,
                term,
                index,
                entries: vec![entry].into(),
                ..Default::default()
            }
        });
        self.send(responses.collect());
    }

    pub(super) fn send_read_index(&mut self, context: u64) {
        if !self.removed_leader() {
            self.node.read_index(context.to_be_bytes().to_vec());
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

    fn update_leadership(&mut self) {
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
            self.expects_leader_until = 0;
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
        let is_first_leader = !self.has_seen_leader;
        self.has_seen_leader = true;
        if is_old && !is_first_leader {
            let failed = self.reads.fail(ReadError::LeaderChanged);
            self.out.reads.extend(failed);
        } else if let Some(context) = self.reads.resend(self.ticks) {
            self.send_read_index(context);
        }
    }

    /// Reports the first commit of a term and resends pending reads, which `raft` drops until then.
    fn detect_first_commit(&mut self) {
        let raft = &self.node.raft;
        if raft.term == self.committed_term || !raft.commit_to_current_term() {
            return;
        }
        self.committed_term = raft.term;
        self.out.first_commit_in_term = Some(raft.term);
        if let Some(context) = self.reads.resend(self.ticks) {
            tracing::info!("first commit in current term: resending ReadIndex request");
            self.send_read_index(context);
        }
    }

    pub(super) fn handle_ready(&mut self) {
        let mut ready = self.node.ready();
        let number = ready.number();
        debug_assert!(self.unpersisted.back().is_none_or(|job| job.ready < number));
        let vote_changed = self.update_hard_state(&ready);
        let snapshot = (!ready.snapshot().is_empty()).then(|| {
            // This happens before the snapshot is written. Nothing on top of it is applied or
            // acknowledged until it is durable.
            failpoint::pass!(raftBeforeApplySnap);
            self.node.mut_store().restore(ready.snapshot());
            failpoint::pass!(raftAfterApplySnap);
            self.conf_index = self.conf_index.max(ready.snapshot().get_metadata().index);
            translate::snapshot_out(ready.snapshot())
        });
        let entries = ready.take_entries();
        let written: Vec<_> = entries.iter().map(translate::entry_out).collect();
        let bytes = entries.iter().map(entry_size).sum();
        self.node.mut_store().append(entries);
        debug_assert!(
            written
                .iter()
                .all(|entry| entry.term <= self.hard_state.term)
        );
        debug_assert!(
            self.hard_state.commit <= self.node.store().last(),
            "replay would reject this hard state"
        );

        for state in ready.take_read_states() {
            self.end_doubt(&state.request_ctx);
            let completed = self.reads.on_response(&state.request_ctx, state.index);
            self.out.reads.extend(completed.local);
            self.respond_to_remote_reads(completed.remote, state.index);
        }
        let mut now = ready.take_messages();
        let mut later = ready.take_persisted_messages();
        self.node.advance_append_async(ready);

        // A leader may send entries that it has not persisted, but not in a term that a crash could
        // lose. A sole voter wins its election before its vote is on disk.
        if vote_changed || self.vote_unsynced() {
            later.append(&mut now);
            // A proposal has no term. A former leader whose disk hangs passes on those that it held.
            now.extend(later.extract_if(.., |it| it.msg_type == eraftpb::MessageType::MsgPropose));
        } else {
            now.extend(later.extract_if(.., |message| is_independent_of_log(message)));
        }
        self.send(now);
        let tests_disk = std::mem::take(&mut self.early.must_test_disk);
        let changes_log = snapshot.is_some() || !written.is_empty();
        if vote_changed || changes_log || tests_disk {
            self.commit_unsaved = false;
            self.commit_saved_at = self.ticks;
            self.unpersisted_bytes += bytes;
            let received = snapshot.clone().map(|it| self.persist_snapshot(it));
            self.out.persist.extend(received);
            self.out.persist.push(Persist {
                number,
                entries: written,
                ..self.persist_hard_state(true)
            });
            let job = Unpersisted {
                number,
                ready: number,
                messages: later,
                snapshot,
                vote_changed,
                bytes,
                submitted_at: self.ticks,
            };
            self.unpersisted.push_back(job);
        } else if let Some(last) = self.unpersisted.back_mut() {
            last.ready = number;
            last.messages.append(&mut later);
        } else {
            self.unacknowledged = Some(number);
            self.acknowledge();
            self.send(later);
        }
    }

    /// Returns the persist job for a received snapshot. Replay ignores a snapshot unless the log
    /// shows its index as committed. That hard state must precede the entries after the snapshot,
    /// or they would leave a gap in the log.
    fn persist_snapshot(&self, snapshot: Snapshot) -> Persist {
        debug_assert!(snapshot.metadata.index <= self.hard_state.commit);
        debug_assert!(snapshot.metadata.term <= self.hard_state.term);
        let hard_state = HardState {
            commit: snapshot.metadata.index,
            ..self.hard_state
        };
        Persist {
            snapshot: Some(snapshot),
            hard_state: Some(hard_state),
            ..self.persist_hard_state(true)
        }
    }

    /// Returns a persist job that writes only the hard state, and needs no report.
    fn persist_hard_state(&self, sync: bool) -> Persist {
        Persist {
            epoch: self.epoch,
            hard_state: Some(self.hard_state),
            sync,
            ..Persist::default()
        }
    }

    /// Stores the Ready's hard state. Returns whether the term or vote changed, which must be
    /// durable before any message reveals it.
    fn update_hard_state(&mut self, ready: &Ready) -> bool {
        let Some(state) = ready.hs() else {
            return false;
        };
        let state = translate::hard_state_out(state);
        let old = self.hard_state;
        debug_assert!(
            state.term >= old.term && state.commit >= old.commit,
            "the hard state regresses"
        );
        debug_assert!(
            state.term > old.term || old.vote == 0 || state.vote == old.vote,
            "two votes in one term"
        );
        let vote = (state.term, state.vote) != (old.term, old.vote);
        self.hard_state = state;
        self.commit_unsaved = true;
        vote
    }

    /// Writes the commit index, without a sync, if no other write has carried it for an election
    /// timeout.
    fn flush_commit_index(&mut self) {
        let due = self.commit_saved_at + u64::from(self.config.election_ticks);
        if !self.commit_unsaved || self.ticks < due || !self.unpersisted.is_empty() {
            return;
        }
        self.commit_unsaved = false;
        self.commit_saved_at = self.ticks;
        self.out.persist.push(self.persist_hard_state(false));
    }
}
