//! The adapted node: the `raft` crate's `RawNode`, with every deviation from it as a named operation.
//!
//! The core reads the node freely, but can change it only through this module. The first group of
//! methods is the crate's own API. Each of the others changes its internals, and says why that keeps
//! Raft's safety. Most arguments rest on two facts:
//!
//! * Raft is safe with any timing, and when messages are lost, delayed or repeated.
//! * Of a leader's progress records, only the match indexes decide what is committed. The rest chooses
//!   what to send, and the follower checks every append against its own log.
//!
//! Architecture invariant: no mutable reference to the `RawNode` leaves this module.

use std::ops::Deref;

use bytes::Bytes;
use raft::eraftpb::{ConfChange, ConfState, Entry, Message, MessageType};
use raft::{INVALID_ID, Progress, ProgressState, RawNode, Ready, SnapshotStatus, StateRole};

use crate::storage::LogStorage;
use crate::transitions;

/// A `RawNode` that is lent only for reading.
pub(super) struct AdaptedNode(RawNode<LogStorage>);

impl Deref for AdaptedNode {
    type Target = RawNode<LogStorage>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// The API of `RawNode`, unchanged.
impl AdaptedNode {
    pub fn new(config: &raft::Config, storage: LogStorage) -> raft::Result<Self> {
        RawNode::new(config, storage, &transitions::discard_logger()).map(Self)
    }

    pub fn tick(&mut self) {
        self.0.tick();
    }

    pub fn step(&mut self, message: Message) -> raft::Result<()> {
        self.0.step(message)
    }

    pub fn campaign(&mut self) -> raft::Result<()> {
        self.0.campaign()
    }

    pub fn ping(&mut self) {
        self.0.ping();
    }

    pub fn read_index(&mut self, context: Vec<u8>) {
        self.0.read_index(context);
    }

    pub fn transfer_leader(&mut self, to: u64) {
        self.0.transfer_leader(to);
    }

    pub fn report_unreachable(&mut self, id: u64) {
        self.0.report_unreachable(id);
    }

    pub fn report_snapshot(&mut self, id: u64, status: SnapshotStatus) {
        self.0.report_snapshot(id, status);
    }

    pub fn apply_conf_change(&mut self, change: &ConfChange) -> raft::Result<ConfState> {
        self.0.apply_conf_change(change)
    }

    pub fn ready(&mut self) -> Ready {
        self.0.ready()
    }

    pub fn advance_append_async(&mut self, ready: Ready) {
        self.0.advance_append_async(ready);
    }

    pub fn on_persist_ready(&mut self, number: u64) {
        self.0.on_persist_ready(number);
    }

    pub fn advance_apply_to(&mut self, index: u64) {
        self.0.advance_apply_to(index);
    }

    pub fn mut_store(&mut self) -> &mut LogStorage {
        self.0.mut_store()
    }
}

/// Timers.
impl AdaptedNode {
    /// Replaces the randomized election timeout, in ticks. Only the timing changes: reads are
    /// confirmed by a quorum, and never by a timer.
    pub fn set_election_timeout(&mut self, ticks: usize) {
        self.0.raft.set_randomized_election_timeout(ticks);
    }

    /// Advances the election timer by a tick, without acting on it. A fast clock would do the same.
    pub fn advance_election_timer(&mut self) {
        self.0.raft.election_elapsed += 1;
    }

    /// Sets the election timer back by a tick, and with it a leader's quorum check. A slow clock would
    /// do the same.
    pub fn delay_election_timer(&mut self) {
        let elapsed = &mut self.0.raft.election_elapsed;
        *elapsed = elapsed.saturating_sub(1);
    }

    /// Counts a follower as active for the next quorum check. That can keep a leader in its role,
    /// but every commit and read still needs the responses of a quorum.
    pub fn mark_active(&mut self, follower: u64) {
        if let Some(progress) = self.progress_mut(follower) {
            progress.recent_active = true;
        }
    }
}

/// Roles and terms. No operation lowers the term, or clears the vote of the current one.
impl AdaptedNode {
    /// Makes a follower forget its leader, so that it considers vote requests at once. Its election
    /// timer keeps running. Ignoring them only prevents needless elections: the rules of one vote per
    /// term and of the up-to-date log still apply.
    pub fn forget_leader(&mut self) {
        debug_assert_eq!(self.raft.state, StateRole::Follower);
        self.0.raft.leader_id = INVALID_ID;
    }

    /// Becomes a follower without a leader. The term and the vote stay, as in a restart.
    pub fn become_leaderless(&mut self) {
        self.0.raft.become_follower(self.raft.term, INVALID_ID);
    }

    /// Follows the leader that has sent `message` in the current or a later term, as a heartbeat
    /// from it would cause.
    pub fn follow_sender(&mut self, message: &Message) {
        debug_assert!(message.term >= self.raft.term);
        self.0.raft.become_follower(message.term, message.from);
    }

    /// Moves past both `term` and the current term, without a vote. A failed campaign would raise
    /// the term too, and the new one is durable before any message reveals it.
    pub fn leave_term(&mut self, term: u64) {
        let next = term.max(self.raft.term) + 1;
        self.0.raft.become_follower(next, INVALID_ID);
    }
}

/// A leader's progress records. No operation raises a match index.
impl AdaptedNode {
    fn progress_mut(&mut self, follower: u64) -> Option<&mut Progress> {
        self.0.raft.mut_prs().get_mut(follower)
    }

    /// Discards what a follower has acknowledged, and probes its log again, as a new leader does.
    /// The commit index never falls, so a lower match index only delays later commits.
    pub fn forget_progress(&mut self, follower: u64) {
        let next = self.raft.raft_log.last_index() + 1;
        if let Some(progress) = self.progress_mut(follower) {
            progress.matched = 0;
            if progress.state != ProgressState::Snapshot {
                progress.become_probe();
                progress.next_idx = next;
            }
        }
    }

    /// Keeps a probe above the match index, past which a stale rejection moves it in `raft` 0.7. The
    /// follower has acknowledged the skipped entries. This is etcd's rule.
    pub fn clamp_next_above_match(&mut self, follower: u64) {
        if let Some(progress) = self.progress_mut(follower)
            && progress.state == ProgressState::Probe
        {
            progress.next_idx = progress.next_idx.max(progress.matched + 1);
        }
    }

    /// Probes a follower right after its match index, up to which the two logs are known to agree.
    pub fn probe_after_match(&mut self, follower: u64) {
        if let Some(progress) = self.progress_mut(follower) {
            progress.next_idx = progress.matched + 1;
            progress.resume();
            self.0.raft.send_append(follower);
        }
    }

    /// If a follower needs entry `index` next, sends it nothing until it responds to a heartbeat.
    /// A lost probe would leave the same state.
    pub fn pause_at(&mut self, follower: u64, index: u64) {
        if let Some(progress) = self.progress_mut(follower)
            && progress.next_idx == index
        {
            progress.become_probe();
            progress.next_idx = index;
            progress.pause();
        }
    }

    /// Limits the number of appends in flight to a follower, which only delays them.
    pub fn limit_appends_in_flight(&mut self, follower: u64, count: usize) {
        self.0.raft.adjust_max_inflight_msgs(follower, count);
    }
}

/// Messages.
impl AdaptedNode {
    /// Proposes several entries in one message. `RawNode::propose` builds the same message for one.
    pub fn propose(&mut self, entries: Vec<Entry>) -> raft::Result<()> {
        self.0.raft.step(Message {
            msg_type: MessageType::MsgPropose,
            from: self.raft.id,
            entries: entries.into(),
            ..Default::default()
        })
    }

    /// Steps a heartbeat response of the current term, but omits the append that it would trigger, as
    /// if that were lost. The response still confirms reads, and shows that its sender is active.
    pub fn step_without_append(&mut self, response: Message) -> raft::Result<()> {
        let follower = response.from;
        let Some(progress) = self.progress_mut(follower) else {
            return self.step(response);
        };
        let was_paused = progress.paused;
        // `raft` sends nothing to a follower in this state.
        let state = std::mem::replace(&mut progress.state, ProgressState::Snapshot);
        let result = self.step(response);
        if let Some(progress) = self.progress_mut(follower) {
            progress.state = state;
            progress.paused = was_paused;
        }
        result
    }

    /// Sends an append without entries after a full window. The follower rejects it if part of the
    /// window was lost. It names an entry of this leader's log, like any append that `raft` builds.
    pub fn send_empty_append(&mut self, to: u64) {
        let raft = &mut self.0.raft;
        debug_assert_eq!(raft.state, StateRole::Leader);
        let Some(index) = raft.prs().get(to).map(|progress| progress.next_idx - 1) else {
            return;
        };
        let Ok(log_term @ 1..) = raft.raft_log.term(index) else {
            // The follower needs a snapshot.
            return self.report_unreachable(to);
        };
        raft.msgs.push(Message {
            msg_type: MessageType::MsgAppend,
            to,
            from: raft.id,
            term: raft.term,
            log_term,
            index,
            commit: raft.raft_log.committed,
            ..Default::default()
        });
    }

    /// Sends a follower as many of the evicted `entries` as its window admits. Evicted entries are
    /// committed, so they cannot have changed while they were read back.
    pub fn send_evicted(&mut self, follower: u64, entries: Vec<Entry>) {
        let Some((first, last)) = entries.first().zip(entries.last()) else {
            return;
        };
        let indexes = first.index..=last.index;
        let is_ready = |it: &Progress| !it.is_paused() && indexes.contains(&it.next_idx);
        self.mut_store().read_back = entries;
        while self.raft.state == StateRole::Leader
            && self.raft.prs().get(follower).is_some_and(is_ready)
        {
            self.0.raft.send_append(follower);
        }
        self.mut_store().read_back = Vec::new();
    }

    /// Drops the newest outgoing message, as the network might.
    pub fn drop_last_message(&mut self) {
        self.0.raft.msgs.pop();
    }

    /// Appends `suffix` to the contexts of the outgoing heartbeats that `lacks_it` selects. Followers
    /// only echo a context, and one that still has its suffix on return confirms no read.
    pub fn extend_heartbeat_contexts(&mut self, suffix: &[u8], lacks_it: impl Fn(&[u8]) -> bool) {
        for message in &mut self.0.raft.msgs {
            if message.msg_type == MessageType::MsgHeartbeat && lacks_it(&message.context) {
                message.context = Bytes::from([&message.context[..], suffix].concat());
            }
        }
    }
}
