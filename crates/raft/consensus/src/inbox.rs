//! Input of the Ready loop. Each iteration takes all of it.

use std::mem;
use std::sync::mpsc::SyncSender;

use api::raftpb::{ConfChange, ConfState, Entry, Message, Snapshot};
use tokio::sync::oneshot;

use crate::{ApplySurvey, ConfChangeError, Handoff, LogRead, MemberProgress, Proposal};

pub(crate) type Inbox = threads::Inbox<Queue>;

/// Rare requests.
#[derive(Debug)]
pub(crate) enum Control {
    ProposeConfChange(ConfChange, Handoff),
    ApplyConfChange {
        index: u64,
        change: Option<ConfChange>,
        reply: SyncSender<Result<ConfState, ConfChangeError>>,
    },
    SaveSnapshot {
        snapshot: Snapshot,
        reply: oneshot::Sender<()>,
    },
    AdoptConfiguration {
        index: u64,
        state: ConfState,
        reply: SyncSender<Result<(), ConfChangeError>>,
    },
    ResumeVoting,
    ApplySurveyed(ApplySurvey),
    CompactTo(u64),
    Transfer(u64),
    RequestLeadership,
    AvoidLeadership(bool),
    Campaign,
    AdvanceTicks(u32),
    SnapshotSent {
        to: u64,
        ok: bool,
    },
    Progress(SyncSender<Vec<MemberProgress>>),
    TermAt(u64, SyncSender<Option<u64>>),
    Stop,
}

/// Pending input.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub proposals: Vec<Proposal>,
    pub proposal_bytes: usize,
    pub messages: Vec<Message>,
    pub message_bytes: usize,
    pub reads: Vec<u64>,
    /// The stamp of the last request to confirm the leadership.
    pub round: Option<u64>,
    pub controls: Vec<Control>,
    /// Members reported as unreachable, without duplicates.
    pub unreachable: Vec<u64>,
    /// Members reported as down, without duplicates.
    pub down: Vec<u64>,
    /// Epoch and number of the latest durable job.
    pub persisted: Option<(u64, u64)>,
    /// Results of reads from the WAL. The core requests one per member at a time.
    pub entries_read: Vec<(LogRead, Vec<Entry>)>,
    /// The applied index has advanced, or the gate may admit a delayed proposal.
    pub may_have_room: bool,
    /// The log thread has failed.
    pub log_failed: bool,
}

impl threads::Input for Queue {
    fn is_empty(&self) -> bool {
        self.proposals.is_empty()
            && self.messages.is_empty()
            && self.reads.is_empty()
            && self.round.is_none()
            && self.controls.is_empty()
            && self.unreachable.is_empty()
            && self.down.is_empty()
            && self.persisted.is_none()
            && self.entries_read.is_empty()
            && !self.may_have_room
            && !self.log_failed
    }
}

impl Queue {
    /// Returns whether a guest may process the queue: nothing in it stops the node.
    pub fn is_light(&self) -> bool {
        self.controls.is_empty() && !self.log_failed
    }

    /// Empties the queue, keeping its allocations.
    pub fn clear(&mut self) {
        let mut old = mem::take(self);
        old.proposals.clear();
        old.messages.clear();
        old.reads.clear();
        self.proposals = old.proposals;
        self.messages = old.messages;
        self.reads = old.reads;
    }
}

/// Estimates the memory that a queued message uses, in bytes.
pub(crate) fn message_size(message: &Message) -> usize {
    let entries: usize = message
        .entries
        .iter()
        .map(|entry| entry.data.len() + 56)
        .sum();
    let snapshot = message
        .snapshot
        .as_ref()
        .map_or(0, |snapshot| snapshot.data.len());
    entries + snapshot + message.context.len() + 160
}
