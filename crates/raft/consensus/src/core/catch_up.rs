//! Recovery of a member that has lost its volume, runs on an old copy of it, or whose log ends
//! before its database.
//!
//! Such a member may have lost acknowledged entries and votes. Raft's safety depends on both, so
//! the member recovers in two phases:
//!
//! 1. It responds to nothing. It requests a read index from each leader it hears from, which only a
//!    quorum of the *other* members can confirm. That proves that the leader is current and was not
//!    deposed by a forgotten vote.
//! 2. It replicates as a follower, but neither votes nor campaigns. The caller ends this phase with
//!    [`Core::resume_voting`] once an entry that the member proposed during the recovery is committed
//!    and locally durable. That entry follows everything the member can ever have acknowledged.
//!
//! With two voters, the other one is no quorum. Nothing is committed without it, though, unless a
//! conf change that it has not applied has enlarged the cluster. The recovering member therefore
//! votes for it, and that election takes the place of the first phase.
//!
//! That does not hold for a member that has lost its volume, which may only have failed to mount. The
//! two voters could each have a second volume with the same ID, and either pair could elect a leader.

use raft::eraftpb::{self, MessageType as Type};

use super::Core;
use crate::Start;

/// Marks the context of a recovering member's read index request. etcd's own contexts are 8 bytes long.
const CONTEXT_PREFIX: &[u8] = b"incomplete-log";

/// Context of a vote request from one of two voters that has applied every conf change in its log.
/// etcd ignores it.
const HAS_ALL_ENTRIES: &[u8] = b"two-voters";
/// Context of a vote request from one of two voters that has an unapplied conf change.
const MAY_LACK_ENTRIES: &[u8] = b"two-voters-changing";

/// What this member knows about entries that it has acknowledged and may have lost.
#[derive(Debug)]
pub(super) struct Completeness {
    source: Source,
    /// The term whose leader counts on entries that this member has lost.
    pub lost_in_term: Option<u64>,
    /// Set while the member recovers from an incomplete log.
    catch_up: Option<CatchUp>,
}

/// Where the log comes from.
#[derive(Clone, Copy, Debug)]
enum Source {
    /// It is not checked for being an old copy.
    Trusted,
    /// See [`Start::may_be_old_copy`].
    MaybeOldCopy {
        /// The last term in which this copy can have been acknowledged.
        acknowledged_term: u64,
    },
}

impl Completeness {
    pub fn new(start: &Start, seed: u64) -> Self {
        let acknowledged_term = if start.incomplete_log {
            0
        } else {
            start.hard_state.term
        };
        let source = if start.may_be_old_copy {
            Source::MaybeOldCopy { acknowledged_term }
        } else {
            Source::Trusted
        };
        let recover = || CatchUp::new(start.conf_index, None, seed);
        Self {
            source,
            lost_in_term: None,
            catch_up: start.incomplete_log.then(recover),
        }
    }

    /// Returns whether the member recovers from an incomplete log.
    pub fn is_catching_up(&self) -> bool {
        self.catch_up.is_some()
    }

    /// Notes that this member acknowledges an append of `term`.
    pub fn acknowledged(&mut self, term: u64) {
        if let Source::MaybeOldCopy { acknowledged_term } = &mut self.source {
            *acknowledged_term = term.max(*acknowledged_term);
        }
    }
}

/// State of the recovery.
#[derive(Debug)]
struct CatchUp {
    /// Index of the last entry in the database.
    database_index: u64,
    /// The other one of two voters, if it has revealed the old copy. It gets a vote even if its request
    /// has no context, as etcd's have none. Its appends are then checked for a conf change instead.
    other_voter: Option<u64>,
    /// The leader was elected by such a request.
    checks_appends: bool,
    /// Context of the read index request; differs between recoveries.
    context: Vec<u8>,
    /// A quorum of the other members has confirmed a leader.
    confirmed: bool,
    /// The tick from which the next request may be sent.
    next_request_at: u64,
    /// The tick at which a leader was last heard.
    heard_at: u64,
    /// The tick since which the leader has counted on entries that this member has lost.
    lost_since: Option<u64>,
    /// Whether the error about a leader that does not fit the database has been logged.
    reported: bool,
}

impl CatchUp {
    fn new(database_index: u64, other_voter: Option<u64>, seed: u64) -> Self {
        Self {
            database_index,
            other_voter,
            checks_appends: false,
            context: [CONTEXT_PREFIX, &seed.to_be_bytes()].concat(),
            confirmed: false,
            next_request_at: 0,
            heard_at: 0,
            lost_since: None,
            reported: false,
        }
    }

    /// Returns whether a vote request comes from a member that has every committed entry.
    fn may_vote_for(&mut self, request: &eraftpb::Message) -> bool {
        if !request.context.is_empty() {
            self.other_voter = None;
        }
        let has_all = request.context == HAS_ALL_ENTRIES || self.other_voter == Some(request.from);
        let has_volume = self.database_index > 0;
        has_all && has_volume && request.index >= self.database_index
    }
}

/// Returns whether an append shows that its sender was elected with an uncommitted conf change.
fn reveals_pending_change(append: &eraftpb::Message) -> bool {
    append.entries.iter().any(|entry| {
        entry.entry_type != eraftpb::EntryType::EntryNormal
            && entry.index > append.commit
            && entry.term < append.term
    })
}

/// Returns whether a read index request comes from a recovering member.
pub(super) fn is_recovery_request(context: &[u8]) -> bool {
    context.starts_with(CONTEXT_PREFIX)
}

impl Core {
    /// Ends the recovery: the member votes and campaigns again.
    pub fn resume_voting(&mut self) {
        self.completeness.catch_up = None;
    }

    /// Returns the highest index that a heartbeat of `term` can commit, unless entries were lost.
    ///
    /// A heartbeat commits only what the member has acknowledged in that term. An old copy from an
    /// earlier term may be long enough, but end in entries that the leader has since replaced.
    pub(super) fn max_commit_from(&self, term: u64) -> u64 {
        let log = &self.node.raft.raft_log;
        match self.completeness.source {
            Source::MaybeOldCopy { acknowledged_term } if term > acknowledged_term => log.committed,
            Source::MaybeOldCopy { .. } | Source::Trusted => log.last_index(),
        }
    }

    /// Starts the recovery, because a heartbeat of `leader` has revealed that the log is an old copy.
    pub(super) fn on_lost_entries(&mut self, leader: u64) {
        let is_trusted = matches!(self.completeness.source, Source::Trusted);
        if is_trusted || self.completeness.is_catching_up() {
            return;
        }
        let voters = self.conf_state().voters;
        let own = self.config.id;
        let other_voter = (voters == [own, leader] || voters == [leader, own]).then_some(leader);
        self.node.become_leaderless();
        self.completeness.catch_up =
            Some(CatchUp::new(self.committed(), other_voter, self.rng.bits()));
        self.out.is_log_incomplete = true;
    }

    /// Handles a message during the recovery. Returns false if raft must not see it.
    pub(super) fn admit_while_catching_up(&mut self, message: &eraftpb::Message) -> bool {
        // Members that were restored in turn have heard the old leader, but now form a new cluster.
        let is_restored_alike = message.log_term == 1 && self.restored_at() == Some(message.index);
        let Some(state) = &mut self.completeness.catch_up else {
            return true;
        };
        let is_current = message.term >= self.node.raft.term;
        state.other_voter.take_if(|id| *id != message.from);
        match message.get_msg_type() {
            Type::MsgTimeoutNow => false,
            Type::MsgRequestPreVote => is_restored_alike || state.may_vote_for(message),
            Type::MsgRequestVote => {
                let may_vote = is_current && (is_restored_alike || state.may_vote_for(message));
                if may_vote {
                    state.confirmed = true;
                    state.heard_at = self.ticks;
                    state.checks_appends = !is_restored_alike && message.context.is_empty();
                }
                may_vote
            }
            // The leader commits nothing in its term before this append is acknowledged.
            Type::MsgAppend if state.checks_appends && reveals_pending_change(message) => {
                state.confirmed = false;
                state.checks_appends = false;
                state.other_voter = None;
                self.node.become_leaderless();
                false
            }
            // Raft responds with its own term, which makes a stale leader step down.
            Type::MsgHeartbeat | Type::MsgAppend if !is_current => true,
            Type::MsgHeartbeat | Type::MsgAppend if state.confirmed => {
                state.heard_at = self.ticks;
                true
            }
            _ if state.confirmed => true,
            Type::MsgHeartbeat => {
                if !self.is_restored_alone(message) {
                    self.request_confirmation(message.from);
                }
                false
            }
            Type::MsgReadIndexResp if is_current => {
                self.handle_confirmation(message);
                false
            }
            _ => false,
        }
    }

    /// States in a vote request whether the other one of two voters may grant it with an incomplete log.
    pub(super) fn mark_vote_request(&self, message: &mut eraftpb::Message) {
        let is_request = matches!(
            message.get_msg_type(),
            Type::MsgRequestVote | Type::MsgRequestPreVote
        );
        let voters = self.node.raft.prs().conf().voters();
        if !is_request || !message.context.is_empty() || voters.ids().iter().count() != 2 {
            return;
        }
        let log = self.node.store();
        message.context = if log.has_conf_change(self.conf_index + 1, log.last()) {
            MAY_LACK_ENTRIES.into()
        } else {
            HAS_ALL_ENTRIES.into()
        };
    }

    /// During a recovery, returns the last index of a log that is still as a restore has left it.
    fn restored_at(&self) -> Option<u64> {
        let database_index = self.completeness.catch_up.as_ref()?.database_index;
        let last = self.last_position();
        let (first, _) = self.log_range();
        (last.term == 1 && first > last.index && database_index <= last.index).then_some(last.index)
    }

    /// Returns whether a heartbeat shows that this member was restored from a snapshot file while its
    /// cluster kept running, and reports that. A restore resets the log to a snapshot of term 1, so
    /// the leader would send entries that the database already contains.
    fn is_restored_alone(&mut self, heartbeat: &eraftpb::Message) -> bool {
        let is_alone = self
            .restored_at()
            .is_some_and(|index| heartbeat.commit > index);
        let Some(state) = &mut self.completeness.catch_up else {
            return false;
        };
        if is_alone && !state.reported {
            state.reported = true;
            tracing::error!(
                "this member was restored from a snapshot, but its cluster was not; remove it and add it again with \
                 an empty data directory, or stop all members and restore each"
            );
        }
        is_alone
    }

    fn request_confirmation(&mut self, leader: u64) {
        let Some(state) = self
            .completeness
            .catch_up
            .as_mut()
            .filter(|s| self.ticks >= s.next_request_at)
        else {
            return;
        };
        state.next_request_at = self.ticks + self.config.ticks(self.config.read_resend);
        let context = eraftpb::Entry {
            data: state.context.clone().into(),
            ..Default::default()
        };
        self.send(vec![eraftpb::Message {
            msg_type: Type::MsgReadIndex,
            to: leader,
            from: self.config.id,
            entries: vec![context].into(),
            ..Default::default()
        }]);
    }

    fn handle_confirmation(&mut self, response: &eraftpb::Message) {
        let context = response.entries.first().map(|entry| &entry.data[..]);
        let Some(state) = self.completeness.catch_up.as_mut() else {
            return;
        };
        if context != Some(&state.context[..]) {
            return;
        }
        if response.index < state.database_index {
            // Following this leader would skip its next entries as already applied.
            if !state.reported {
                state.reported = true;
                tracing::error!(
                    "consistent-index" = state.database_index,
                    "leader-commit-index" = response.index,
                    "the database is ahead of the whole cluster and cannot belong to it; remove this member and add it \
                     again with an empty data directory"
                );
            }
            return;
        }
        state.confirmed = true;
        state.heard_at = self.ticks;
        self.node.follow_sender(response);
    }

    /// Runs the recovery timers, which replace Raft's election timer.
    pub(super) fn tick_catch_up(&mut self) {
        let Some(state) = self
            .completeness
            .catch_up
            .as_mut()
            .filter(|state| state.confirmed)
        else {
            return;
        };
        let timeout = u64::from(self.config.election_ticks);
        if self.node.raft.leader_id != 0 && self.ticks - state.heard_at > 2 * timeout {
            self.node.become_leaderless();
        }
        let Some(term) = self.completeness.lost_in_term else {
            state.lost_since = None;
            return;
        };
        let lost_since = *state.lost_since.get_or_insert(self.ticks);
        if self.ticks - lost_since >= timeout {
            // etcd never resends entries that a follower has acknowledged in the same term. A higher term makes the leader
            // step down and forget that; the other members were a quorum a moment ago, so they elect a new one.
            tracing::warn!(
                target: "raft",
                term,
                "the leader counts on entries that this member has lost; forcing a new term"
            );
            self.node.leave_term(term);
            self.completeness.lost_in_term = None;
            state.lost_since = None;
        }
    }
}
