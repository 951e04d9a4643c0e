//! Node handle: the public interface to the consensus and log threads.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::JoinHandle;
use std::time::Instant;

use api::raftpb::{ConfChange, ConfState, Entry, Message, Snapshot};
use primitives::Mutex;
use tokio::sync::oneshot;

use crate::driver::{Driver, Sinks};
use crate::inbox::{Control, Inbox, Queue, message_size};
use crate::log_reader::LogReaders;
use crate::log_thread::LogThread;
use crate::ready_loop::ReadyLoop;
use crate::status::{SharedStatus, Status};
use crate::{
    ApplyBatch, ApplySurvey, ConfChangeError, Config, Core, Error, Handoff, Job, LeadershipChange,
    LogReader, LogStore, LogWriter, MemberProgress, NextEntry, Proposal, ProposalsRejected,
    ReadOutcome, Start, StepError, Steps, Stopped,
};

/// Maximum number of queued control requests; never reached in normal operation.
const MAX_QUEUED_CONTROLS: usize = 4096;

/// The monotonic clock from which a node derives its ticks.
pub type Clock = Arc<dyn Fn() -> Instant + Send + Sync>;

/// Sends messages to peers.
pub trait Transport: Send {
    /// Sends `messages`, or drops them. Called inside the Ready loop and must not block. Never
    /// receives a `MsgSnap`; see [`ApplyBatch::send_snapshots`].
    fn send(&self, messages: Vec<Message>);
}

/// A transport for a member without peers.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoPeers;

impl Transport for NoPeers {
    fn send(&self, _messages: Vec<Message>) {}
}

/// Passes batches to the apply thread.
pub trait Apply: Send {
    /// Queues a batch, or applies a short one at once. Called inside the Ready loop and must not
    /// block. The entries in flight are bounded by `Config::max_applying_bytes` and
    /// `Config::max_applying_entries`; [`Node::applied`] makes room.
    fn apply(&self, batch: ApplyBatch);
}

/// Receives the results of [`Node::read_index`].
pub trait ReadSink: Send {
    /// Completes read index requests. Called inside the Ready loop and must not block.
    fn read_done(&self, outcome: ReadOutcome);
}

/// Receives a node's events. The methods must not block. They are called inside the Ready loop,
/// except for [`Events::fatal`], which can be called from any thread.
pub trait Events: Send + Sync {
    /// The leader, role or term changed. Called before any output that the change causes.
    fn leadership(&self, _change: LeadershipChange) {}
    /// Returns whether this leader may append a proposal now. Otherwise it is offered again after any
    /// input, such as a tick, the progress of apply or [`Node::retry_delayed`].
    fn may_append(&self, _entry: NextEntry<'_>) -> bool {
        true
    }
    /// This leader is about to replicate `entries`, which may be committed before its own WAL has them.
    fn replicating(&self, _entries: &[Entry]) {}
    /// This leader is about to send the heartbeats of a tick. Returns the stamp that makes them a round.
    fn begin_round(&self) -> Option<u64> {
        None
    }
    /// A quorum has answered the round with this stamp, and this member has led `term` since it was sent.
    fn confirmed(&self, _term: u64, _stamp: u64) {}
    /// An entry of the current term was committed for the first time. It may not be applied yet.
    fn first_commit_in_term(&self, _term: u64) {}
    /// A leader has revealed lost entries ([`Start::may_be_old_copy`]), and this member has stopped
    /// voting.
    fn log_incomplete(&self) {}
    /// This member dropped the proposals with these IDs. One that was forwarded may still be
    /// appended by the leader. etcd lets such requests time out.
    fn proposals_dropped(&self, _ids: &[u64]) {}
    /// The proposals with these IDs could not be appended in their [`Proposal::term`], and never will be.
    fn proposals_refused(&self, _ids: &[u64]) {}
    /// [`Status::stuck`] has changed.
    fn stuck_changed(&self, _stuck: bool) {}
    /// Apply has stalled, and [`Node::apply_surveyed`] should follow. Repeats while that lasts.
    fn apply_stalled(&self) {}
    /// A heartbeat was sent late enough that the follower may have missed it.
    fn heartbeat_late(&self) {}
    /// A log write failed or a thread panicked, and the member must stop immediately. Only durable
    /// data was acknowledged, and the node accepts no further input.
    fn fatal(&self, error: &Error);
}

/// The components that a node is connected to.
pub struct Wiring {
    /// The durable log. It must already contain the state described by [`Start`].
    pub log: Box<dyn LogStore>,
    /// Sends messages to peers.
    pub transport: Box<dyn Transport>,
    /// Receives committed entries and snapshots.
    pub apply: Box<dyn Apply>,
    /// Receives the results of read index requests.
    pub reads: Box<dyn ReadSink>,
    /// Receives leadership changes and other events.
    pub events: Arc<dyn Events>,
}

/// A node, and the work of its log thread and its log readers.
type Assembled = (Node, Arc<LogThread>, [Arc<LogReader>; 2]);

struct Inner {
    id: u64,
    config: Config,
    inbox: Arc<Inbox>,
    ready_loop: Arc<ReadyLoop>,
    shared: Arc<SharedStatus>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// False if a simulator runs the threads' work through [`Steps`].
    has_threads: bool,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // The last handle is gone: ask the threads to exit, without joining them.
        let _ = self.inbox.push(|queue| queue.controls.push(Control::Stop));
    }
}

/// A handle to a running Raft member. Clones refer to the same member.
///
/// All methods may be called from any thread. Those that wait for a reply
/// ([`Node::apply_conf_change`], [`Node::progress`], [`Node::stop`], [`Ticket::wait`]) must not be
/// called from inside [`Transport`], [`Apply`], [`ReadSink`] or [`Events`].
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("status", &self.status())
            .finish_non_exhaustive()
    }
}

impl Node {
    /// Spawns the node's threads. Committed entries of `start` beyond its applied index
    /// are handed to the apply thread.
    pub fn start(config: Config, start: Start, wiring: Wiring) -> Result<Self, Error> {
        let events = Arc::clone(&wiring.events);
        let (node, log, readers) =
            Self::assemble(config, start, wiring, Arc::new(Instant::now), true)?;
        let ready_loop = Arc::clone(&node.inner.ready_loop);
        let guard = || ExitGuard {
            inbox: Arc::clone(&node.inner.inbox),
            shared: Arc::clone(&node.inner.shared),
            ready_loop: Arc::clone(&node.inner.ready_loop),
            log: Arc::clone(&log),
            events: Arc::clone(&events),
            has_finished: false,
        };
        let spawn = |name: &str, guard: ExitGuard, run: Box<dyn FnOnce() + Send>| {
            threads::spawn(name, move || guard.run(run)).map_err(Error::Thread)
        };
        let writer = Arc::clone(&log);
        let threads = vec![
            spawn("log", guard(), Box::new(move || writer.run()))?,
            spawn("consensus", guard(), Box::new(move || ready_loop.run()))?,
        ];
        *node.inner.threads.lock() = threads;
        // These are not joined, so that a hung read does not keep the member from closing its files.
        for (name, reader) in std::iter::zip(["log-read-apply", "log-read-peers"], readers) {
            threads::spawn(name, move || reader.run()).map_err(Error::Thread)?;
        }
        Ok(node)
    }

    /// Creates a node without threads, for a simulator that runs their work through [`Steps`]. A
    /// call that waits for a reply runs an iteration of the consensus thread itself.
    pub fn without_threads(
        config: Config,
        start: Start,
        wiring: Wiring,
        clock: Clock,
    ) -> Result<(Self, Steps), Error> {
        let (node, log, readers) = Self::assemble(config, start, wiring, clock, false)?;
        log.jobs.set_asleep(true);
        let steps = Steps {
            inbox: Arc::clone(&node.inner.inbox),
            ready_loop: Arc::clone(&node.inner.ready_loop),
            log,
            readers,
        };
        Ok((node, steps))
    }

    fn assemble(
        config: Config,
        start: Start,
        wiring: Wiring,
        clock: Clock,
        has_threads: bool,
    ) -> Result<Assembled, Error> {
        let last_snapshot = start.snapshot.index;
        let mut core = Core::new(config.clone(), start, config.seed)?;
        let events = Arc::clone(&wiring.events);
        core.set_gate(Box::new(move |entry| events.may_append(entry)));
        let shared = Arc::new(SharedStatus::new(&core));
        let inbox = Arc::new(Inbox::default());
        let log_readers = LogReaders::new(config.id, wiring.log.reader(), &inbox, &clock);
        let readers = log_readers.both.clone();
        let writer = LogWriter::new(wiring.log, core.hard_state(), last_snapshot);
        let log = LogThread::new(writer, Arc::clone(&inbox), Arc::clone(&wiring.events));
        let sinks = Sinks {
            log: Arc::clone(&log),
            log_readers,
            transport: wiring.transport,
            apply: wiring.apply,
            reads: wiring.reads,
            events: wiring.events,
            clock,
        };
        let driver = Driver::new(
            core,
            &config,
            Arc::clone(&inbox),
            Arc::clone(&shared),
            sinks,
        );
        let ready_loop = ReadyLoop::new(driver, Arc::clone(&inbox), config.shortcuts);
        let inner = Inner {
            id: config.id,
            config,
            inbox,
            ready_loop,
            shared,
            threads: Mutex::default(),
            has_threads,
        };
        let inner = Arc::new(inner);
        Ok((Self { inner }, log, readers))
    }

    /// Queues proposals in order. Either all are accepted or, if the queue is full, none. Accepted
    /// proposals can still be lost if leadership changes or no leader is elected in time.
    pub fn propose(&self, proposals: Vec<Proposal>) -> Result<(), ProposalsRejected> {
        let size: usize = proposals.iter().map(|proposal| proposal.data.len()).sum();
        let limits = &self.inner.config;
        // Held proposals count too. The caller can retry a rejection, but never learns of a drop.
        let held = self.inner.shared.held_bytes();
        let mut proposals = Some(proposals);
        let taken = self.inner.inbox.push(|queue| {
            let count = proposals.as_ref().map_or(0, Vec::len);
            let queued = queue.proposal_bytes + held;
            let exceeds_items = queue.proposals.len() + count > limits.max_queued_items;
            let exceeds_bytes = queued + size > limits.max_queued_bytes && queued > 0;
            if exceeds_items || exceeds_bytes {
                return;
            }
            queue.proposal_bytes += size;
            queue
                .proposals
                .append(&mut proposals.take().unwrap_or_default());
        });
        match proposals {
            None => Ok(()),
            Some(proposals) => Err(ProposalsRejected {
                proposals,
                stopped: taken.is_err(),
            }),
        }
    }

    /// Offers the proposals again that [`Events::may_append`] has delayed.
    pub fn retry_delayed(&self) {
        // A stopped node has dropped them.
        let _ = self.inner.inbox.push(|queue| queue.may_have_room = true);
    }

    /// Returns whether this is a single-member cluster, without learners.
    pub fn is_single_member(&self) -> bool {
        self.inner.shared.is_single_member()
    }

    /// Proposes a conf change; its `id` is reported if it is dropped. If this member is the leader,
    /// the change is held until earlier ones are applied. An etcd leader may turn it into an empty
    /// entry instead.
    pub fn propose_conf_change(&self, change: ConfChange, handoff: Handoff) -> Result<(), Stopped> {
        self.control(Control::ProposeConfChange(change, handoff))
    }

    /// Requests a read index: once it is applied, a read sees everything committed before this
    /// call.
    ///
    /// The result goes to the [`ReadSink`] under `ids`. Requests made during a ReadIndex round
    /// share the next one. The round may start on the calling thread; see [`Node::run_waiting`].
    pub fn read_index(&self, ids: &[u64]) -> Result<(), Stopped> {
        self.inner
            .inbox
            .enqueue(|queue| queue.reads.extend_from_slice(ids))?;
        self.run_waiting();
        Ok(())
    }

    /// Asks for a round between two ticks; see [`Events::confirmed`]. Stamps must rise, because a later
    /// request can take the place of this one. A request may be dropped. The round may start on the
    /// calling thread; see [`Node::run_waiting`].
    pub fn confirm_leadership(&self, stamp: u64) {
        let request = |queue: &mut Queue| queue.round = queue.round.max(Some(stamp));
        if self.inner.inbox.enqueue(request).is_ok() {
            self.run_waiting();
        }
    }

    /// Returns a read index immediately if this member is the leader and the sole voter.
    pub fn read_index_now(&self) -> Option<u64> {
        self.inner.shared.sole_voter_read_index()
    }

    /// Queues a message from a peer. Fails if the queue is full, in which case the sender's Raft
    /// retries. A malformed message is dropped and logged later.
    pub fn step(&self, message: Message) -> Result<(), StepError> {
        self.step_with(message, |add| self.inner.inbox.push(add))
    }

    /// Like [`Node::step`], but does not wake the consensus thread. [`Node::run_waiting`] must
    /// follow right after the last message of the batch. The server's transport uses this pair.
    pub fn enqueue_message(&self, message: Message) -> Result<(), StepError> {
        self.step_with(message, |add| self.inner.inbox.enqueue(add))
    }

    fn step_with(
        &self,
        message: Message,
        push: impl FnOnce(&mut dyn FnMut(&mut Queue)) -> Result<(), threads::Closed>,
    ) -> Result<(), StepError> {
        let size = message_size(&message);
        let limits = &self.inner.config;
        let mut message = Some(message);
        push(&mut |queue| {
            let fits =
                queue.message_bytes + size <= limits.max_queued_bytes || queue.messages.is_empty();
            if fits && queue.messages.len() < limits.max_queued_items {
                queue.message_bytes += size;
                queue.messages.extend(message.take());
            }
        })
        .map_err(Stopped::from)?;
        match message {
            None => Ok(()),
            Some(_) => Err(StepError::Full),
        }
    }

    /// Has the queued input processed: on the calling thread if [`threads::roles`] allows that, or
    /// else on the consensus thread. Never waits for a disk write.
    ///
    /// This may call [`Transport`], [`Apply`], [`ReadSink`] and [`Events`], so the caller must not
    /// hold anything that they could wait for.
    pub fn run_waiting(&self) {
        self.inner.ready_loop.run_waiting();
    }

    /// Transfers leadership to `to`, if this member is the leader. [`Status::leader`] shows the
    /// result.
    pub fn transfer_leader(&self, to: u64) -> Result<(), Stopped> {
        self.control(Control::Transfer(to))
    }

    /// Asks the leader to transfer leadership to this member. The request may be lost.
    pub fn request_leadership(&self) -> Result<(), Stopped> {
        self.control(Control::RequestLeadership)
    }

    /// Campaigns as soon as possible, without waiting for the election timeout. Used by a sole
    /// voter at startup.
    pub fn campaign(&self) -> Result<(), Stopped> {
        self.control(Control::Campaign)
    }

    /// Fast-forwards the election timer. Used at startup, when peers are connected and none of them
    /// is the leader.
    pub fn advance_election_ticks(&self, ticks: u32) -> Result<(), Stopped> {
        self.control(Control::AdvanceTicks(ticks))
    }

    /// Reports that everything up to `index` is applied. Must be called after each batch, to make
    /// room in the apply window.
    pub fn applied(&self, index: u64) {
        if self.inner.shared.set_applied(index) {
            // A stopped node is not waiting for room.
            let _ = self.inner.inbox.push(|queue| queue.may_have_room = true);
        }
    }

    /// Applies the conf change at `index` to Raft; `change` is `None` if the state machine rejected
    /// it. Called by the apply thread when it reaches that entry.
    ///
    /// Changes that the configuration already reflects, through [`Start::conf_index`] or a later
    /// snapshot, are skipped. Returns Raft's conf state, which is ahead of the entry only if a
    /// received snapshot is queued for the apply thread.
    pub fn apply_conf_change(
        &self,
        index: u64,
        change: Option<ConfChange>,
    ) -> Result<ConfState, ConfChangeError> {
        let (reply, result) = sync_channel(1);
        self.control(Control::ApplyConfChange {
            index,
            change,
            reply,
        })?;
        self.wait_for(&result)?
    }

    /// Adopts the membership of a database that is ahead of the last received snapshot; see
    /// [`Core::adopt_configuration`]. Called by the apply thread.
    pub fn adopt_configuration(&self, index: u64, state: ConfState) -> Result<(), ConfChangeError> {
        let (reply, result) = sync_channel(1);
        self.control(Control::AdoptConfiguration {
            index,
            state,
            reply,
        })?;
        self.wait_for(&result)?
    }

    /// Lets a member vote again after [`Start::incomplete_log`] or [`Events::log_incomplete`]. The caller
    /// must have applied an entry that it proposed after that.
    pub fn resume_voting(&self) -> Result<(), Stopped> {
        self.control(Control::ResumeVoting)
    }

    /// Sets whether this member lets the other voters campaign first. It then wins an election only if
    /// none of them can, and its votes are unaffected.
    pub fn avoid_leadership(&self, avoids: bool) -> Result<(), Stopped> {
        self.control(Control::AvoidLeadership(avoids))
    }

    /// Writes a local snapshot: the `.snap` file, then the WAL record. The state machine must
    /// already be durable at its index. Older WAL segments can be purged afterwards.
    pub fn save_snapshot(&self, snapshot: Snapshot) -> Result<Ticket, Stopped> {
        let (reply, done) = oneshot::channel();
        self.control(Control::SaveSnapshot { snapshot, reply })?;
        Ok(Ticket { done })
    }

    /// Compacts the log up to `index`, but not past the applied index. Normally
    /// unnecessary: the log is compacted every `Config::compact_every` applied entries, keeping
    /// `Config::catchup_entries`.
    pub fn compact_to(&self, index: u64) -> Result<(), Stopped> {
        self.control(Control::CompactTo(index))
    }

    /// Reports that messages to member `id` are being lost.
    pub fn report_unreachable(&self, id: u64) {
        // A stopped node sends nothing.
        let _ = self.inner.inbox.push(|queue| {
            if !queue.unreachable.contains(&id) {
                queue.unreachable.push(id);
            }
        });
    }

    /// Reports that all streams of member `id` have closed, and that it refuses new connections.
    pub fn report_down(&self, id: u64) {
        // A stopped node does not campaign.
        let _ = self.inner.inbox.push(|queue| {
            if !queue.down.contains(&id) {
                queue.down.push(id);
            }
        });
    }

    /// Reports which peers still apply, after [`Events::apply_stalled`].
    pub fn apply_surveyed(&self, survey: ApplySurvey) -> Result<(), Stopped> {
        self.control(Control::ApplySurveyed(survey))
    }

    /// Reports whether the snapshot requested by a `MsgSnap` reached `to`. Must be called for every
    /// `MsgSnap`, or the follower receives nothing more.
    pub fn report_snapshot(&self, to: u64, ok: bool) -> Result<(), Stopped> {
        self.control(Control::SnapshotSent { to, ok })
    }

    /// Returns the leader, or 0 if unknown.
    pub fn leader(&self) -> u64 {
        self.inner.shared.leader()
    }

    /// Returns [`Core::has_or_expects_leader`].
    pub fn has_or_expects_leader(&self) -> bool {
        self.inner.shared.has_or_expects_leader()
    }

    /// Returns [`Status::stuck`].
    pub fn is_stuck(&self) -> bool {
        self.inner.shared.is_stuck()
    }

    /// Returns the current term.
    pub fn term(&self) -> u64 {
        self.inner.shared.term()
    }

    /// Returns the role, term and indexes, without blocking.
    pub fn status(&self) -> Status {
        self.inner.shared.status(self.inner.id)
    }

    /// Returns each member's replication progress; empty unless this member is the leader. Waits
    /// for the consensus thread.
    pub fn progress(&self) -> Result<Vec<MemberProgress>, Stopped> {
        let (reply, result) = sync_channel(1);
        self.control(Control::Progress(reply))?;
        self.wait_for(&result)
    }

    /// Returns the term of an entry, or `None` if the log does not have it. Waits for the consensus
    /// thread.
    pub fn term_at(&self, index: u64) -> Result<Option<u64>, Stopped> {
        let (reply, result) = sync_channel(1);
        self.control(Control::TermAt(index, reply))?;
        self.wait_for(&result)
    }

    /// Returns the number of peer messages rejected as malformed. Correct peers never send one.
    pub fn malformed_messages(&self) -> u64 {
        self.inner.shared.malformed.load(Ordering::Relaxed)
    }

    /// Returns whether the node has stopped accepting input.
    pub fn is_stopped(&self) -> bool {
        self.inner.inbox.is_closed()
    }

    /// Stops and joins the consensus and log threads. Appended entries are written and synced, pending
    /// reads fail, and held proposals are dropped. The apply thread can still finish its batches.
    pub fn stop(&self) {
        threads::roles::assert_may_block();
        // If the node has already stopped, only the joins remain.
        let _ = self
            .inner
            .inbox
            .push(|queue| queue.controls.push(Control::Stop));
        let threads = std::mem::take(&mut *self.inner.threads.lock());
        for thread in threads {
            // `ExitGuard` has already reported a panic.
            let _ = thread.join();
        }
    }

    fn wait_for<T>(&self, reply: &Receiver<T>) -> Result<T, Stopped> {
        threads::roles::assert_may_block();
        if !self.inner.has_threads {
            self.inner.ready_loop.step();
        }
        reply.recv().map_err(|_| Stopped)
    }

    fn control(&self, control: Control) -> Result<(), Stopped> {
        let pushed = self.inner.inbox.push(|queue| {
            if queue.controls.len() < MAX_QUEUED_CONTROLS {
                queue.controls.push(control);
            } else {
                // Dropping the request disconnects its reply channel, which unblocks the caller.
                tracing::warn!(
                    ?control,
                    "too many requests to consensus are waiting, dropped one"
                );
            }
        });
        Ok(pushed?)
    }
}

/// Signals when a snapshot is durable.
#[derive(Debug)]
pub struct Ticket {
    done: oneshot::Receiver<()>,
}

impl Ticket {
    /// Blocks until the snapshot is durable. Returns [`Stopped`] if the node stops first.
    pub fn wait(self) -> Result<(), Stopped> {
        threads::roles::assert_may_block();
        self.done.blocking_recv().map_err(|_| Stopped)
    }

    /// Waits asynchronously until the snapshot is durable. Returns [`Stopped`] if the node stops
    /// first.
    pub async fn durable(self) -> Result<(), Stopped> {
        self.done.await.map_err(|_| Stopped)
    }
}

/// Stops the node if one of its threads panics or cannot be started, so that neither the other
/// thread nor any caller waits forever.
struct ExitGuard {
    inbox: Arc<Inbox>,
    shared: Arc<SharedStatus>,
    ready_loop: Arc<ReadyLoop>,
    log: Arc<LogThread>,
    events: Arc<dyn Events>,
    has_finished: bool,
}

impl ExitGuard {
    fn run(mut self, thread: impl FnOnce()) {
        thread();
        self.has_finished = true;
    }
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        if self.has_finished {
            return;
        }
        self.inbox.abort();
        if std::thread::panicking() {
            let name = std::thread::current().name().unwrap_or("?").to_owned();
            self.events
                .fatal(&Error::Panicked(format!("thread {name} panicked")));
        }
        self.ready_loop.shut_down();
        self.shared.close();
        self.log.push([Job::Stop]);
    }
}
