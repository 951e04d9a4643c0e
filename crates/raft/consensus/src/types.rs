//! Input and output types of the consensus core.

use std::ops::Range;

use api::raftpb::{Entry, HardState, Message, Snapshot};
use bytes::Bytes;

use crate::{Handoff, Position};

/// A request to append an entry.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// Reported when the proposal is dropped; not part of the entry.
    pub id: u64,
    /// The entry's content.
    pub data: Bytes,
    /// Lets the caller withdraw the proposal until it is appended or forwarded.
    pub handoff: Handoff,
    /// For a leader's decision, the term in which it was taken. Such a proposal is appended at once
    /// by the leader of that term, or [refused](Output::refused). It is never held or forwarded.
    pub term: Option<u64>,
}

impl Proposal {
    /// Creates a proposal that any leader may append.
    pub fn new(id: u64, data: Bytes) -> Self {
        Self {
            id,
            data,
            handoff: Handoff::default(),
            term: None,
        }
    }
}

/// A proposal that a leader is about to append, unless its [gate](crate::Core::set_gate) delays it.
#[derive(Clone, Copy, Debug)]
pub struct NextEntry<'a> {
    /// The position that it would get. If its caller withdraws it, the next one gets that position.
    pub at: Position,
    /// Its content.
    pub data: &'a [u8],
    /// Whether it would overtake a proposal that the gate has delayed.
    pub overtakes: bool,
}

/// Returns whether a leader may append a proposal now.
pub type Gate = Box<dyn FnMut(NextEntry<'_>) -> bool + Send>;

/// The Raft role of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Role {
    /// Follows a leader or waits for one.
    #[default]
    Follower = 0,
    /// Requests votes.
    Candidate = 1,
    /// Replicates the log to the other members.
    Leader = 2,
    /// Requests pre-votes.
    PreCandidate = 3,
}

/// The current leader and term, and this member's role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// This member's role.
    pub role: Role,
    /// The leader; 0 if unknown.
    pub leader: u64,
    /// The current term.
    pub term: u64,
}

/// A change of [`Leadership`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadershipChange {
    /// The new state.
    pub now: Leadership,
    /// The previously reported state.
    pub before: Leadership,
}

impl LeadershipChange {
    /// Returns whether a different leader has become known.
    pub fn new_leader(&self) -> bool {
        self.now.leader != 0 && self.now.leader != self.before.leader
    }

    /// Returns whether this member has stopped being the leader.
    pub fn stepped_down(&self) -> bool {
        self.before.role == Role::Leader && self.now.role != Role::Leader
    }
}

/// Work for the apply thread. Batches arrive in log order. Within a batch, the received snapshot
/// comes first, then the entries, then the snapshots to send.
#[derive(Clone, Debug, Default)]
pub struct ApplyBatch {
    /// A received snapshot, already recorded in the WAL. The state machine continues after it.
    pub snapshot: Option<Snapshot>,
    /// Committed entries in order. They are contiguous with the previous batch unless `snapshot` is
    /// set.
    pub entries: Vec<Entry>,
    /// `MsgSnap` messages for followers that need a snapshot. Their metadata is a lower bound: the
    /// sender replaces it with the applied position and membership, and reports the outcome with
    /// [`crate::Node::report_snapshot`].
    pub send_snapshots: Vec<Message>,
}

/// A job for the log thread. It must be durable before `number` is reported to the core.
#[derive(Clone, Debug, Default)]
pub struct Persist {
    /// Identifies the core that created the job, because numbers restart after an in-process
    /// restart.
    pub epoch: u64,
    /// Increases with every job of a core; 0 if the job needs no report.
    pub number: u64,
    /// A received snapshot, written before the hard state. A job with a snapshot has no entries.
    pub snapshot: Option<Snapshot>,
    /// Entries to append; they may overwrite the tail of the log.
    pub entries: Vec<Entry>,
    /// The hard state, written after the entries.
    pub hard_state: Option<HardState>,
    /// False if only the commit index changed, which needs no sync.
    pub sync: bool,
}

/// A job for a log reader: evicted entries to read back from the WAL. The result goes to
/// [`crate::Core::entries_read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRead {
    /// The follower that needs the entries, or this member if it has yet to apply them.
    pub member: u64,
    /// The entries, all of which are durable.
    pub indexes: Range<u64>,
    /// The read ends with the entry whose data reaches this total size, or earlier on a slow disk.
    pub max_bytes: usize,
}

/// Why a read index request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// Another member became leader: `etcdserver: leader changed`.
    LeaderChanged,
    /// No response arrived in time: `etcdserver: request timed out`.
    TimedOut,
    /// The member is shutting down.
    Stopped,
}

/// The result of a group of read index requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadOutcome {
    /// The request IDs.
    pub ids: Vec<u64>,
    /// The index that must be applied before reading, or the error.
    pub result: Result<u64, ReadError>,
}

/// A member's replication progress, as seen by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    /// The member's ID.
    pub id: u64,
    /// Highest index known to be in the member's log.
    pub matched: u64,
    /// Index of the next entry to send.
    pub next: u64,
    /// Whether the member is a learner.
    pub learner: bool,
    /// Whether the member responded within the last election timeout.
    pub active: bool,
}

/// The output of one poll of a core. The order matters: publish the status first, then send the
/// messages, then handle the rest.
#[derive(Debug, Default)]
pub struct Output {
    /// Messages for peers, which can be sent immediately. Never contains a `MsgSnap`.
    pub messages: Vec<Message>,
    /// Jobs for the log thread, in order.
    pub persist: Vec<Persist>,
    /// Reads for the log readers.
    pub log_reads: Vec<LogRead>,
    /// Batches for the apply thread, in order.
    pub apply: Vec<ApplyBatch>,
    /// Finished read index requests.
    pub reads: Vec<ReadOutcome>,
    /// The term and the stamp of the last answered round; see [`crate::Core::confirm_leadership`].
    pub confirmed: Option<(u64, u64)>,
    /// Set if the leader, role or term changed.
    pub leadership: Option<LeadershipChange>,
    /// The current term, if one of its entries was committed for the first time.
    pub first_commit_in_term: Option<u64>,
    /// The member has just found that its log is incomplete, and has stopped voting.
    pub is_log_incomplete: bool,
    /// The new value of [`crate::Core::is_stuck`], if it changed.
    pub stuck: Option<bool>,
    /// Apply has stalled. The caller should ask the peers whether they apply, and
    /// report that with [`crate::Core::apply_surveyed`].
    pub wants_apply_survey: bool,
    /// IDs of dropped proposals.
    pub dropped: Vec<u64>,
    /// IDs of the proposals that could not be appended in their [`Proposal::term`].
    pub refused: Vec<u64>,
}

impl Output {
    /// Returns whether there is no output.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.persist.is_empty()
            && self.log_reads.is_empty()
            && self.apply.is_empty()
            && self.reads.is_empty()
            && self.confirmed.is_none()
            && self.leadership.is_none()
            && self.first_commit_in_term.is_none()
            && !self.is_log_incomplete
            && self.stuck.is_none()
            && !self.wants_apply_survey
            && self.dropped.is_empty()
            && self.refused.is_empty()
    }
}
