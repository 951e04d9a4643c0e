//! Ready handling: turns Raft's output into messages, persist jobs and apply batches.
//!
//! The leader announces each commit at once, because waiting for the next append would delay the
//! followers' watch events.

use raft::{StateRole, eraftpb};

use super::Core;
use super::durability::Unpersisted;
use crate::reads::RemoteRead;
use crate::storage::entry_size;
use crate::{Output, translate};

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
        let commit = self
            .durability
            .save_overdue_commit(self.ticks, self.timeouts(1));
        self.out.persist.extend(commit);
        self.assert_invariants();
        std::mem::take(&mut self.out)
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
        if requests.is_empty() || raft.state != StateRole::Leader || self.durability.vote_unsynced()
        {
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

    pub(super) fn handle_ready(&mut self) {
        let mut ready = self.node.ready();
        let number = ready.number();
        let vote_changed = self.durability.update_hard_state(&ready);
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
                .all(|entry| entry.term <= self.hard_state().term)
        );
        debug_assert!(
            self.hard_state().commit <= self.node.store().last(),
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
        if vote_changed || self.durability.vote_unsynced() {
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
            let job = Unpersisted {
                number,
                ready: number,
                messages: later,
                snapshot,
                vote_changed,
                bytes,
                submitted_at: self.ticks,
            };
            self.durability.submit(job, written, &mut self.out.persist);
        } else if let Some(last) = self.durability.newest_job() {
            last.ready = number;
            last.messages.append(&mut later);
        } else {
            self.durability.unacknowledged = Some(number);
            self.acknowledge();
            self.send(later);
        }
    }
}
