//! The durability of the log: the persist jobs in flight, and the hard state that they write.

use std::collections::VecDeque;

use api::raftpb::{Entry, HardState, Snapshot};
use raft::{Ready, eraftpb};

use crate::{Persist, translate};

/// A Ready whose messages are held until it is durable.
#[derive(Debug)]
pub(super) struct Unpersisted {
    /// Number of the persist job.
    pub number: u64,
    /// Ready number to acknowledge when the job is durable. Covers later Readies that had nothing
    /// to write.
    pub ready: u64,
    /// Messages that depend on state that is not durable yet.
    pub messages: Vec<eraftpb::Message>,
    /// A received snapshot, to be applied once it is durable.
    pub snapshot: Option<Snapshot>,
    /// Whether the term or vote changed.
    pub vote_changed: bool,
    /// Size of the entries in bytes.
    pub bytes: usize,
    /// The tick at which the job was submitted.
    pub submitted_at: u64,
}

/// What the core has yet to write, and what it has asked the log to write.
#[derive(Debug)]
pub(super) struct Durability {
    /// Tags the persist jobs of this core.
    epoch: u64,
    /// The latest term, vote and commit index from `raft`.
    hard_state: HardState,
    /// Whether the commit index in `hard_state` is not yet part of a persist job.
    commit_unsaved: bool,
    /// The tick of the last persist job.
    commit_saved_at: u64,
    unpersisted: VecDeque<Unpersisted>,
    unpersisted_bytes: usize,
    /// A durable Ready that could not be acknowledged yet; see [`super::Core::removed_leader`].
    pub unacknowledged: Option<u64>,
}

impl Durability {
    pub fn new(epoch: u64, hard_state: HardState) -> Self {
        Self {
            epoch,
            hard_state,
            commit_unsaved: false,
            commit_saved_at: 0,
            unpersisted: VecDeque::new(),
            unpersisted_bytes: 0,
            unacknowledged: None,
        }
    }

    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    pub fn commit_unsaved(&self) -> bool {
        self.commit_unsaved
    }

    /// Returns the size of the entries that are not durable yet.
    pub fn unpersisted_bytes(&self) -> usize {
        self.unpersisted_bytes
    }

    /// Returns whether a change of term or vote is not durable yet.
    pub fn vote_unsynced(&self) -> bool {
        self.unpersisted.iter().any(|job| job.vote_changed)
    }

    /// Returns the tick at which the oldest job in flight was submitted.
    pub fn waiting_since(&self) -> Option<u64> {
        self.unpersisted.front().map(|job| job.submitted_at)
    }

    /// Returns the job that a Ready with nothing to write must wait for.
    pub fn newest_job(&mut self) -> Option<&mut Unpersisted> {
        self.unpersisted.back_mut()
    }

    /// Stores the Ready's hard state. Returns whether the term or vote changed, which must be
    /// durable before any message reveals it.
    pub fn update_hard_state(&mut self, ready: &Ready) -> bool {
        debug_assert!(
            self.unpersisted
                .back()
                .is_none_or(|job| job.ready < ready.number())
        );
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
        self.hard_state = state;
        self.commit_unsaved = true;
        (state.term, state.vote) != (old.term, old.vote)
    }

    /// Adds the persist jobs for a Ready to `out`: its snapshot, then its entries and the hard state.
    pub fn submit(&mut self, job: Unpersisted, entries: Vec<Entry>, out: &mut Vec<Persist>) {
        self.commit_unsaved = false;
        self.commit_saved_at = job.submitted_at;
        self.unpersisted_bytes += job.bytes;
        out.extend(job.snapshot.clone().map(|it| self.persist_snapshot(it)));
        out.push(Persist {
            number: job.number,
            entries,
            ..self.persist_hard_state()
        });
        self.unpersisted.push_back(job);
    }

    /// Removes the oldest job, if it is among those up to `number`, which are durable.
    pub fn pop_durable(&mut self, number: u64) -> Option<Unpersisted> {
        let job = self.unpersisted.pop_front_if(|job| job.number <= number)?;
        self.unpersisted_bytes -= job.bytes;
        debug_assert!(!self.unpersisted.is_empty() || self.unpersisted_bytes == 0);
        Some(job)
    }

    /// Returns a job that writes the commit index, without a sync, if no other write has carried it
    /// for `interval` ticks.
    pub fn save_overdue_commit(&mut self, now: u64, interval: u64) -> Option<Persist> {
        let due = self.commit_saved_at + interval;
        if !self.commit_unsaved || now < due || !self.unpersisted.is_empty() {
            return None;
        }
        self.commit_unsaved = false;
        self.commit_saved_at = now;
        Some(Persist {
            sync: false,
            ..self.persist_hard_state()
        })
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
            ..self.persist_hard_state()
        }
    }

    /// Returns a persist job that writes and syncs only the hard state, and needs no report.
    fn persist_hard_state(&self) -> Persist {
        Persist {
            epoch: self.epoch,
            hard_state: Some(self.hard_state),
            sync: true,
            ..Persist::default()
        }
    }
}
