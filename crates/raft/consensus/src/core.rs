//! Deterministic Raft core without threads, clock or I/O.
//!
//! The same inputs with the same seed produce the same [`Output`], so whole clusters can be
//! simulated. The driver supplies any number of inputs, calls [`Core::poll`] and acts on the
//! output. It must report every [`crate::Persist`] job, in order, with [`Core::persisted`], every
//! [`crate::LogRead`] with [`Core::entries_read`], and every applied entry with [`Core::applied`].
//!
//! Architecture invariant: nothing here blocks, reads a clock or uses an entropy source.

mod adapted_node;
mod candidacy;
mod catch_up;
mod compaction;
mod delivery;
mod durability;
mod early_election;
mod flow;
mod inbound;
mod invariants;
mod monitor;
mod propose;
mod ready;
mod responses;
mod rounds;
mod stalls;
mod succession;
mod timers;

use std::collections::BTreeMap;

use api::raftpb::{ConfChange, ConfChangeType, ConfState, HardState, Message};
use raft::{SnapshotStatus, StateRole, eraftpb};

use self::adapted_node::AdaptedNode;
use self::candidacy::Candidacy;
use self::catch_up::Completeness;
use self::compaction::Retention;
use self::durability::Durability;
use self::early_election::EarlyElection;
use self::flow::Flow;
pub use self::monitor::ApplySurvey;
use self::monitor::Monitor;
use self::propose::{ConfChanges, Forwarding};
use self::responses::Responses;
use self::rounds::Rounds;
use self::succession::Succession;
use self::timers::Timer;
use crate::proposals::Proposals;
use crate::reads::Reads;
use crate::storage::LogStorage;
use crate::window::Window;
use crate::{
    Config, Error, Gate, Leadership, MemberProgress, Output, Position, ReadError, Start,
    transitions, translate,
};
use primitives::Rng;

/// A leader's wait for a quorum to confirm it.
#[derive(Debug)]
struct Doubt {
    /// The context of the read that tests the leadership.
    context: u64,
    /// The tick at which the leader stops waiting.
    until: u64,
}

/// The reading back of evicted entries for the apply thread.
#[derive(Clone, Copy, Debug)]
enum ReadBack {
    /// A read may begin from this tick on.
    AllowedFrom(u64),
    InFlight,
}

/// The reads of evicted entries from the WAL.
#[derive(Debug)]
struct ReadBacks {
    for_apply: ReadBack,
    /// For each follower whose entries are being read back, the tick from which that read counts as
    /// hung. A read outlasts the term that began it.
    deadlines: BTreeMap<u64, u64>,
}

/// The state that only a leader has. It ends with the leadership.
#[derive(Debug, Default)]
struct LeaderState {
    /// The followers that are catching up after a snapshot.
    retained: BTreeMap<u64, Retention>,
    /// The flow control state of each follower.
    flows: BTreeMap<u64, Flow>,
    /// See [`Core::doubt_leadership`].
    doubt: Option<Doubt>,
    rounds: Rounds,
    /// See [`Core::is_paused`].
    is_paused: bool,
}

/// The Raft state machine of one member.
pub struct Core {
    config: Config,
    node: AdaptedNode,
    rng: Rng,
    ticks: u64,
    /// Output accumulated since the last poll.
    out: Output,

    // Who leads.
    /// The leadership that was last reported.
    leadership: Leadership,
    succession: Succession,
    /// Set while this member is the leader.
    leader: Option<LeaderState>,
    timer: Timer,
    candidacy: Candidacy,
    early: EarlyElection,
    monitor: Monitor,

    // The requests.
    proposals: Proposals,
    conf_changes: ConfChanges,
    gate: Gate,
    forwarding: Forwarding,
    reads: Reads,

    // The log.
    durability: Durability,
    completeness: Completeness,
    responses: Responses,
    window: Window,
    read_backs: ReadBacks,
    /// The index up to which every member has the log, according to the last heartbeat.
    announced_replicated: u64,

    // The membership.
    /// Index of the last applied conf change, or of the snapshot that set the current
    /// configuration.
    conf_index: u64,
    /// See [`Start::forced_out`].
    forced_out: Vec<u64>,
}

impl Core {
    /// Creates a core. `epoch` tags its persist jobs and must differ from the epochs of earlier
    /// cores whose jobs may still be in flight.
    pub fn new(config: Config, start: Start, epoch: u64) -> Result<Self, Error> {
        let start = start.validated(&config)?;
        let hard_state = start.hard_state;
        let completeness = Completeness::new(&start, config.seed);
        let mut storage = LogStorage::new(
            start.snapshot,
            start.entries.into_iter().map(translate::entry_in).collect(),
            translate::hard_state_in(&hard_state),
            translate::conf_state_in(&start.conf_state),
        );
        storage.evict(start.evicted_to, 0);
        let node = AdaptedNode::new(&raft_config(&config, start.applied), storage)
            .map_err(|error| Error::Start(error.to_string()))?;
        let leadership = Leadership {
            term: node.raft.term,
            ..Leadership::default()
        };
        transitions::log_configuration(config.id, &start.conf_state);
        tracing::info!(target: "raft", "{:x} became follower at term {}", config.id, leadership.term);
        let mut core = Self {
            // Members with equal seeds must not time out in lockstep, or they split the vote in
            // every term. The ID is hashed so that it cannot cancel out a seed derived from it.
            rng: Rng::new(config.seed ^ Rng::new(config.id).bits()),
            ticks: 0,
            out: Output::default(),
            leadership,
            succession: Succession::default(),
            leader: None,
            timer: Timer::default(),
            candidacy: Candidacy::default(),
            early: EarlyElection::default(),
            monitor: Monitor::default(),
            proposals: new_proposal_queue(&config),
            conf_changes: ConfChanges::new(new_proposal_queue(&config)),
            gate: Box::new(|_| true),
            forwarding: Forwarding::default(),
            reads: Reads::new(
                config.id,
                config.seed,
                config.ticks(config.read_resend),
                config.ticks(config.read_timeout),
            ),
            durability: Durability::new(epoch, hard_state),
            completeness,
            announced_replicated: 0,
            responses: Responses::default(),
            window: Window::new(
                start.applied,
                config.max_applying_bytes,
                config.max_applying_entries,
            ),
            read_backs: ReadBacks {
                for_apply: ReadBack::AllowedFrom(0),
                deadlines: BTreeMap::new(),
            },
            conf_index: start.conf_index.max(start.snapshot.index),
            forced_out: start.forced_out,
            node,
            config,
        };
        if core.node.raft.commit_to_current_term() {
            // The first commit of this term happened before the restart.
            core.succession = Succession::after_first_commit(core.leadership.term);
        }
        core.redraw_election_timeout();
        Ok(core)
    }

    /// Advances the logical clock by one tick.
    pub fn tick(&mut self) {
        self.ticks += 1;
        // The monitor comes first, so that a pause begins and ends with this tick's heartbeats.
        self.tick_monitor();
        let has_timer = self.node.raft.state == StateRole::Leader || self.may_campaign();
        if has_timer && !self.is_paused() {
            self.extend_timer();
            self.node.tick();
            self.track_role();
        }
        if let Some(leader) = &mut self.leader {
            leader.doubt.take_if(|doubt| self.ticks >= doubt.until);
        }
        self.tick_catch_up();
        self.update_retained();
        self.limit_inflight_bytes();
        self.proposals.expire(self.ticks, &mut self.out.dropped);
        self.conf_changes
            .queue
            .expire(self.ticks, &mut self.out.dropped);
        let (context, outcome) = self.reads.tick(self.ticks, self.config.read_resend);
        self.out.reads.extend(outcome);
        if let Some(context) = context {
            self.send_read_index(context);
        }
        self.redraw_election_timeout();
    }

    /// Fast-forwards only the election timer. Used at startup, when there cannot be a leader yet.
    pub fn advance_election_ticks(&mut self, ticks: u32) {
        for _ in 0..ticks.min(self.config.election_ticks) {
            if self.node.raft.state != StateRole::Leader && self.may_campaign() {
                self.node.advance_election_timer();
            }
        }
    }

    /// Requests a read index that covers everything committed before this call. The outcome is
    /// reported under `ids`.
    pub fn read_index(&mut self, ids: &[u64]) {
        self.reads.add(ids);
    }

    /// Transfers leadership to `to`, if this member is the leader.
    pub fn transfer_leader(&mut self, to: u64) {
        // A follower would forward the request, which etcd's API never needs.
        if self.node.raft.state == StateRole::Leader {
            self.node.transfer_leader(to);
            self.redraw_election_timeout();
        }
    }

    /// Asks the leader to transfer leadership to this member, if it is a follower.
    pub fn request_leadership(&mut self) {
        if self.node.raft.state == StateRole::Follower && self.may_campaign() {
            self.node.transfer_leader(self.config.id);
        }
    }

    /// Reports that messages to member `id` were lost.
    pub fn report_unreachable(&mut self, id: u64) {
        if id == self.node.raft.leader_id {
            self.forwarding.lost(id);
        }
        self.monitor.lost(id, self.ticks);
        self.node.report_unreachable(id);
    }

    /// Reports whether the snapshot requested by a `MsgSnap` was sent.
    pub fn report_snapshot(&mut self, id: u64, ok: bool) {
        let status = if ok {
            SnapshotStatus::Finish
        } else {
            SnapshotStatus::Failure
        };
        self.node.report_snapshot(id, status);
    }

    /// Reports that all jobs up to `number` of epoch `epoch` are durable.
    pub fn persisted(&mut self, epoch: u64, number: u64) {
        if epoch != self.durability.epoch() {
            return;
        }
        let mut ready = None;
        let mut snapshot = None;
        let mut messages = Vec::new();
        while let Some(job) = self.durability.pop_durable(number) {
            debug_assert!(
                ready < Some(job.number) && job.number <= job.ready,
                "Readies complete in order"
            );
            ready = Some(job.ready);
            // The last snapshot supersedes earlier ones.
            snapshot = job.snapshot.or(snapshot);
            if messages.is_empty() {
                messages = job.messages;
            } else {
                messages.extend(job.messages);
            }
        }
        if let Some(ready) = ready {
            self.durability.unacknowledged = Some(ready);
            self.acknowledge();
        }
        self.send(drop_superseded_acks(messages));
        if let Some(snapshot) = snapshot {
            self.deliver_snapshot(snapshot);
        }
    }

    /// Reports durable Readies to `raft`. Deferred on a removed leader, where `raft` would panic
    /// looking up its own progress.
    fn acknowledge(&mut self) {
        if self.removed_leader() {
            return;
        }
        if let Some(ready) = self.durability.unacknowledged.take() {
            // The Ready was advanced asynchronously; it completes only now that it is durable.
            failpoint::pass!(raftBeforeAdvance);
            self.node.on_persist_ready(ready);
        }
    }

    /// Reports that the state machine has applied everything up to `index`.
    pub fn applied(&mut self, index: u64) {
        if index <= self.window.applied() {
            return;
        }
        self.window.finish(index);
        self.advance_raft_applied(self.window.applied());
        self.compact();
    }

    fn advance_raft_applied(&mut self, index: u64) {
        let log = &self.node.raft.raft_log;
        let index = index.min(log.committed).min(log.persisted);
        if index > log.applied {
            self.node.advance_apply_to(index);
        }
    }

    /// Applies the conf change at `index`; `change` is `None` if the state machine rejected it. A
    /// change that the configuration already reflects is skipped.
    ///
    /// Returns Raft's conf state, which is ahead of the entry if a later snapshot was received.
    pub fn apply_conf_change(
        &mut self,
        index: u64,
        change: Option<&ConfChange>,
    ) -> Result<ConfState, String> {
        // `raft` adopts a received snapshot's membership immediately, before the state machine
        // does.
        if let Some(snapshot) = self.node.snap() {
            self.conf_index = self.conf_index.max(snapshot.get_metadata().index);
        }
        if index > self.conf_index {
            self.conf_index = index;
            if let Some(change) = change.and_then(conf_change_in) {
                self.node
                    .apply_conf_change(&change)
                    .map_err(|error| error.to_string())?;
                let state = self.conf_state();
                transitions::log_configuration(self.config.id, &state);
                self.redraw_election_timeout();
            }
        }
        Ok(self.conf_state())
    }

    /// Adopts the configuration of a database that is ahead of the last snapshot, as of entry
    /// `index`. The state machine skips the entries up to `index`, so their conf changes would
    /// never reach Raft. As at a restart, a committed configuration is safe to use early.
    pub fn adopt_configuration(&mut self, index: u64, wanted: &ConfState) -> Result<(), String> {
        let received = self
            .node
            .snap()
            .map(|snapshot| snapshot.get_metadata().index);
        if index < self.conf_index.max(received.unwrap_or(0)) {
            return Ok(());
        }
        self.conf_index = index;
        let known = self.conf_state();
        let voters = wanted.voters.iter().filter(|id| !known.voters.contains(id));
        let learners = wanted
            .learners
            .iter()
            .filter(|id| !known.learners.contains(id));
        let is_gone = |id: &&u64| !wanted.voters.contains(id) && !wanted.learners.contains(id);
        let removed = known.voters.iter().chain(&known.learners).filter(is_gone);
        let changes = voters
            .map(|id| (eraftpb::ConfChangeType::AddNode, *id))
            .chain(learners.map(|id| (eraftpb::ConfChangeType::AddLearnerNode, *id)))
            .chain(removed.map(|id| (eraftpb::ConfChangeType::RemoveNode, *id)));
        for (change_type, node_id) in changes {
            let change = eraftpb::ConfChange {
                change_type,
                node_id,
                ..Default::default()
            };
            let applied = self.node.apply_conf_change(&change);
            applied.map_err(|error| error.to_string())?;
        }
        transitions::log_configuration(self.config.id, &self.conf_state());
        self.redraw_election_timeout();
        Ok(())
    }

    /// Fails pending reads and drops held proposals, for shutdown.
    pub fn close(&mut self) {
        self.proposals.clear(&mut self.out.dropped);
        self.conf_changes.queue.clear(&mut self.out.dropped);
        self.out
            .reads
            .extend(self.reads.fail_all(ReadError::Stopped));
    }

    /// Returns the hard state with the latest commit index, for the last write before shutdown and
    /// for snapshot records. Replay ignores a snapshot record unless the log shows its index as
    /// committed.
    pub fn hard_state(&self) -> HardState {
        self.durability.hard_state()
    }

    /// Returns whether the latest commit index is not yet part of a persist job.
    pub fn commit_unsaved(&self) -> bool {
        self.durability.commit_unsaved()
    }

    /// Returns the role, leader and term as last reported.
    pub fn leadership(&self) -> Leadership {
        self.leadership
    }

    /// Returns the member voted for in the current term, or 0.
    pub fn vote(&self) -> u64 {
        self.node.raft.vote
    }

    /// Returns the commit index.
    pub fn committed(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// Returns the applied index that the state machine last reported.
    pub fn applied_index(&self) -> u64 {
        self.window.applied()
    }

    /// Returns the first and last index of the log.
    pub fn log_range(&self) -> (u64, u64) {
        (self.node.store().first(), self.node.store().last())
    }

    /// Returns the size of the held proposals in bytes.
    pub fn held_bytes(&self) -> usize {
        self.proposals.bytes()
    }

    /// Returns the size of the entries in memory, in bytes.
    pub fn log_bytes(&self) -> usize {
        self.node.store().bytes()
    }

    /// Returns Raft's view of the membership.
    pub fn conf_state(&self) -> ConfState {
        translate::conf_state_out(&self.node.raft.prs().conf().to_conf_state())
    }

    /// Returns whether the log has a conf change that is not known to be committed.
    pub fn has_uncommitted_change(&self) -> bool {
        let log = self.node.store();
        log.has_conf_change(self.committed() + 1, log.last())
    }

    /// Returns the target of the leadership transfer in progress, or 0.
    pub fn transferee(&self) -> u64 {
        self.node.raft.lead_transferee.unwrap_or(0)
    }

    /// Returns the term of an entry, unless it is compacted or beyond the end of the log.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.node.store().term_at(index)
    }

    /// Returns the replication progress of all members. Empty unless this member is the leader.
    pub fn progress(&self) -> Vec<MemberProgress> {
        if self.node.raft.state != StateRole::Leader {
            return Vec::new();
        }
        let prs = self.node.raft.prs();
        let mut list: Vec<_> = prs
            .iter()
            .map(|(id, progress)| MemberProgress {
                id: *id,
                matched: progress.matched,
                next: progress.next_idx,
                learner: prs.conf().learners().contains(id),
                active: progress.recent_active || *id == self.config.id,
            })
            .collect();
        list.sort_unstable_by_key(|progress| progress.id);
        list
    }

    /// Returns a read index without a ReadIndex round, if this member is the sole voter, is the
    /// leader and has committed in its term. No other member can commit without its vote, and
    /// granting the vote ends this state.
    pub fn sole_voter_read_index(&self) -> Option<u64> {
        let raft = &self.node.raft;
        let is_sole_leader = raft.state == StateRole::Leader
            && self.sole_voter()
            && !self.durability.vote_unsynced();
        (is_sole_leader && raft.commit_to_current_term()).then_some(raft.raft_log.committed)
    }

    /// Returns whether the driver must report apply progress immediately: committed entries are
    /// waiting for room in the apply window, or a campaign or a proposal is waiting for entries to
    /// be applied.
    pub fn wants_applied(&self) -> bool {
        let has_waiting_proposal =
            !self.conf_changes.queue.is_empty() || self.proposals.has_delayed();
        let has_undelivered = self.window.delivered() < self.committable();
        self.candidacy.is_campaign_wanted() || has_waiting_proposal || has_undelivered
    }

    /// Creates or drops the leader's state, after anything that can change the role.
    fn track_role(&mut self) {
        let leads = self.node.raft.state == StateRole::Leader;
        if leads != self.leader.is_some() {
            self.leader = leads.then(LeaderState::default);
        }
    }

    /// Converts election timeouts to ticks.
    fn timeouts(&self, count: u64) -> u64 {
        count * u64::from(self.config.election_ticks)
    }

    /// Returns whether the log must not grow until the disk has caught up.
    fn is_backlogged(&self) -> bool {
        self.durability.unpersisted_bytes() >= self.config.max_unpersisted_bytes
    }

    /// Returns whether this is a single-member cluster, without learners.
    pub fn is_single_member(&self) -> bool {
        self.sole_voter() && self.node.raft.prs().conf().learners().is_empty()
    }

    /// Returns whether this member is the only voter.
    fn sole_voter(&self) -> bool {
        let prs = self.node.raft.prs();
        prs.is_singleton() && prs.conf().voters().contains(self.config.id)
    }

    /// Returns whether this member is the leader but has been removed. It remains leader until it
    /// loses its quorum, so that the others learn of the removal, but `raft` panics if it commits
    /// anything more.
    fn removed_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
            && self.node.raft.prs().get(self.config.id).is_none()
    }

    /// Returns whether an election can be handled now. It cannot while the log is incomplete, while
    /// a snapshot is being written (the applied index is then outside the log), or on a sole voter
    /// with unpersisted entries, which would win immediately. All committed entries must also have
    /// reached the storage, or `raft` could overlook a conf change among them.
    fn may_campaign(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let is_writing_snapshot = log.applied + 1 < log.first_index();
        let has_stored_commits = log.committed < log.unstable.offset;
        let would_win_unsynced = self.sole_voter() && log.persisted < log.last_index();
        !self.completeness.is_catching_up()
            && !is_writing_snapshot
            && has_stored_commits
            && !would_win_unsynced
    }

    /// Returns the highest index that is both committed and locally durable.
    pub(crate) fn committable(&self) -> u64 {
        let log = &self.node.raft.raft_log;
        log.committed.min(log.persisted)
    }

    /// Returns the position of the last log entry.
    pub fn last_position(&self) -> Position {
        let log = &self.node.raft.raft_log;
        Position {
            index: log.last_index(),
            term: log.last_term(),
        }
    }

    /// Translates, logs and queues messages for peers. A `MsgSnap` goes to the apply thread
    /// instead.
    fn send(&mut self, messages: Vec<eraftpb::Message>) {
        for mut message in messages {
            if self.is_silenced(&message) {
                continue;
            }
            self.mark_vote_request(&mut message);
            self.mark_early_request(&mut message);
            self.mark_heartbeat(&mut message);
            if message.get_msg_type() == eraftpb::MessageType::MsgAppendResponse && !message.reject
            {
                self.completeness.acknowledged(message.term);
            }
            let message = translate::message_out(message);
            self.monitor.sending(&message);
            transitions::log_sent(self.config.id, &message);
            if message.r#type == api::raftpb::MessageType::MsgSnap as i32 {
                self.request_snapshot_send(message);
            } else {
                self.out.messages.push(message);
            }
        }
    }

    fn request_snapshot_send(&mut self, message: Message) {
        self.retain_for(&message);
        match self.out.apply.last_mut() {
            Some(batch) => batch.send_snapshots.push(message),
            None => self.out.apply.push(crate::ApplyBatch {
                send_snapshots: vec![message],
                ..Default::default()
            }),
        }
    }
}

fn new_proposal_queue(config: &Config) -> Proposals {
    Proposals::new(
        config.ticks(config.hold_proposals),
        config.max_queued_bytes,
        config.max_queued_items,
    )
}

fn raft_config(config: &Config, applied: u64) -> raft::Config {
    raft::Config {
        id: config.id,
        election_tick: config.election_ticks as usize,
        heartbeat_tick: 1,
        applied,
        max_size_per_msg: config.max_size_per_message,
        max_inflight_msgs: config.max_inflight_messages,
        check_quorum: true,
        pre_vote: config.pre_vote,
        min_election_tick: 0,
        // Exclusive. A follower that is unfit to lead waits one tick longer than any other.
        max_election_tick: 2 * config.election_ticks as usize + 1,
        read_only_option: raft::ReadOnlyOption::Safe,
        skip_bcast_commit: false,
        batch_append: false,
        priority: 0,
        max_uncommitted_size: raft::NO_LIMIT,
        max_committed_size_per_ready: config.max_size_per_message,
    }
}

/// Drops acknowledgements that a later one in the same batch supersedes.
fn drop_superseded_acks(messages: Vec<eraftpb::Message>) -> Vec<eraftpb::Message> {
    if messages.len() < 2 {
        return messages;
    }
    let mut later = None;
    let mut kept: Vec<_> = messages
        .into_iter()
        .rev()
        .filter(|message| {
            let acknowledges = message.get_msg_type() == eraftpb::MessageType::MsgAppendResponse
                && !message.reject;
            let superseded = later.is_some_and(|(to, term, index)| {
                (message.to, message.term) == (to, term) && message.index <= index
            });
            if acknowledges && !superseded {
                later = Some((message.to, message.term, message.index));
            }
            !(acknowledges && superseded)
        })
        .collect();
    kept.reverse();
    kept
}

/// Converts a conf change for `raft`. Returns `None` if it does not affect the configuration.
fn conf_change_in(change: &ConfChange) -> Option<eraftpb::ConfChange> {
    let kind = match ConfChangeType::try_from(change.r#type).ok()? {
        ConfChangeType::AddNode => eraftpb::ConfChangeType::AddNode,
        ConfChangeType::AddLearnerNode => eraftpb::ConfChangeType::AddLearnerNode,
        ConfChangeType::RemoveNode => eraftpb::ConfChangeType::RemoveNode,
        ConfChangeType::UpdateNode => return None,
    };
    let mut out = eraftpb::ConfChange::default();
    out.set_change_type(kind);
    out.node_id = change.node_id;
    (change.node_id != 0).then_some(out)
}
