//! Ready loop iteration: drains the inbox into the core, then dispatches the core's output. See
//! [`crate::ready_loop`] for the threads that run it.

use std::collections::HashMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use api::raftpb::{Message, MessageType};
use locks::Mutex;

use crate::inbox::{Control, Inbox, Queue};
use crate::log_thread::{Job, JobQueue, LogWriter};
use crate::status::SharedStatus;
use crate::{
    Apply, Clock, ConfChangeError, Config, Core, Error, Events, Output, Persist, ReadSink, Role,
    StepError, StoreError, Transport,
};

/// Largest persist job that the consensus thread of a single-member cluster writes itself.
const MAX_INLINE_WRITE_ENTRIES: usize = 8;

/// Minimum interval between log lines about rejected messages.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Destinations of the core's output.
pub(crate) struct Sinks {
    pub writer: Arc<Mutex<LogWriter>>,
    pub jobs: Arc<JobQueue>,
    pub transport: Box<dyn Transport>,
    pub apply: Box<dyn Apply>,
    pub reads: Box<dyn ReadSink>,
    pub events: Arc<dyn Events>,
    pub clock: Clock,
}

pub(crate) struct Driver {
    core: Core,
    tick: Duration,
    inbox: Arc<Inbox>,
    shared: Arc<SharedStatus>,
    sinks: Sinks,
    /// Input of the current iteration; empty between iterations.
    queue: Queue,
    next_tick: Instant,
    /// When each follower was last sent a heartbeat.
    heartbeats: HashMap<u64, Instant>,
    /// Messages rejected since the last tick.
    rejected: u64,
    /// Index of the last local snapshot.
    snapshot_index: u64,
    /// The WAL retains the entries after this index.
    retained_after: u64,
    /// When a rejected message was last logged.
    rejection_logged_at: Option<Instant>,
}

/// What the Ready loop does after an iteration.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    Continue,
    Stop,
    Abort,
}

impl Driver {
    pub fn new(
        core: Core,
        config: &Config,
        inbox: Arc<Inbox>,
        shared: Arc<SharedStatus>,
        sinks: Sinks,
    ) -> Self {
        Self {
            core,
            tick: config.tick,
            inbox,
            shared,
            queue: Queue::default(),
            next_tick: (sinks.clock)() + config.tick,
            sinks,
            heartbeats: HashMap::new(),
            rejected: 0,
            snapshot_index: 0,
            retained_after: u64::MAX,
            rejection_logged_at: None,
        }
    }

    /// Returns the time of the next tick.
    pub fn next_tick(&self) -> Instant {
        self.next_tick
    }

    /// Runs a full iteration on the consensus thread, including the tick. Closes the node unless
    /// the result is [`Next::Continue`].
    pub fn run_iteration(&mut self) -> Next {
        self.inbox.take(&mut self.queue);
        let mut next = self.feed();
        if next != Next::Abort {
            self.tick();
            if next == Next::Stop {
                self.stop();
            } else {
                next = self.process_output(true);
            }
        }
        self.close_if_done(next)
    }

    /// Runs the first iteration, which delivers the entries committed before startup.
    pub fn begin(&mut self) -> Next {
        let next = self.process_output(true);
        self.close_if_done(next)
    }

    /// Closes the node to further input unless the loop continues.
    fn close_if_done(&self, next: Next) -> Next {
        if next != Next::Continue {
            self.shared.close();
            self.inbox.close();
        }
        next
    }

    /// Runs an iteration on a borrowed thread. Returns whether there was work for it.
    pub fn run_waiting(&mut self) -> bool {
        let any = self.inbox.take_light(&mut self.queue);
        if any {
            // Neither call can fail: the queue holds nothing that stops the node, and nothing is
            // written here.
            self.feed();
            self.process_output(false);
        }
        any
    }

    /// Ticks if a tick is due. Called after messages are stepped, so that a queued heartbeat still
    /// prevents an election. A thread that overslept several ticks ticks once.
    fn tick(&mut self) {
        let now = (self.sinks.clock)();
        if now >= self.next_tick {
            self.core.tick();
            self.update_retention();
            self.rejected = 0;
            self.next_tick += self.tick;
            if self.next_tick <= now {
                self.next_tick = now + self.tick;
            }
        }
    }

    /// Keeps a local snapshot from releasing the WAL segments that a follower needs.
    fn update_retention(&mut self) {
        let needed = Some(self.core.needed_after()).filter(|index| *index < self.snapshot_index);
        let needed = needed.unwrap_or(u64::MAX);
        if mem::replace(&mut self.retained_after, needed) != needed {
            self.sinks.jobs.push([Job::Retain(needed)]);
        }
    }

    /// Feeds all queued input to the core.
    fn feed(&mut self) -> Next {
        let mut queue = mem::take(&mut self.queue);
        if queue.log_failed {
            return Next::Abort;
        }
        self.core.applied(self.shared.applied());
        if let Some((epoch, number)) = queue.persisted {
            self.core.persisted(epoch, number);
        }
        for (read, entries) in queue.entries_read.drain(..) {
            self.core.entries_read(&read, entries);
        }
        let mut next = Next::Continue;
        for control in queue.controls.drain(..) {
            if matches!(control, Control::Stop) {
                next = Next::Stop;
            } else {
                self.control(control);
            }
        }
        for id in queue.unreachable.drain(..) {
            self.core.report_unreachable(id);
        }
        for message in queue.messages.drain(..) {
            let (kind, from) = (message.r#type, message.from);
            if let Err(error) = self.core.step(message) {
                self.log_rejection(kind, from, &error);
            }
        }
        self.core.propose(queue.proposals.drain(..));
        if !queue.reads.is_empty() {
            self.core.read_index(&queue.reads);
        }
        queue.clear();
        self.queue = queue;
        next
    }

    /// Logs a rejected message, at most once per second so that a peer cannot fill the disk.
    fn log_rejection(&mut self, kind: i32, from: u64, error: &StepError) {
        self.rejected += 1;
        if matches!(error, StepError::Malformed(_)) {
            self.shared.malformed.fetch_add(1, Ordering::Relaxed);
        }
        let now = (self.sinks.clock)();
        let due = self.rejection_logged_at.is_none_or(|logged_at| {
            now.saturating_duration_since(logged_at) >= REJECTION_LOG_INTERVAL
        });
        if self.rejected == 1 && due {
            self.rejection_logged_at = Some(now);
            let from = format_args!("{from:x}");
            tracing::warn!("message-type" = kind, %from, %error, "refused raft message");
        }
    }

    fn control(&mut self, control: Control) {
        match control {
            Control::ProposeConfChange(change) => self.core.propose_conf_change(&change),
            Control::ApplyConfChange {
                index,
                change,
                reply,
            } => {
                let result = self.core.apply_conf_change(index, change.as_ref());
                // The caller may have stopped waiting.
                let _ = reply.try_send(result.map_err(ConfChangeError::Invalid));
            }
            Control::SaveSnapshot { snapshot, reply } => {
                self.snapshot_index = snapshot.metadata.index;
                self.update_retention();
                self.sinks.jobs.push([Job::Snapshot { snapshot, reply }]);
            }
            Control::AdoptConfiguration {
                index,
                state,
                reply,
            } => {
                let result = self.core.adopt_configuration(index, &state);
                let _ = reply.try_send(result.map_err(ConfChangeError::Invalid));
            }
            Control::ResumeVoting => self.core.resume_voting(),
            Control::CompactTo(index) => self.core.compact_to(index),
            Control::Transfer(to) => self.core.transfer_leader(to),
            Control::Campaign => self.core.campaign(),
            Control::AdvanceTicks(ticks) => self.core.advance_election_ticks(ticks),
            Control::SnapshotSent { to, ok } => self.core.report_snapshot(to, ok),
            Control::Progress(reply) => {
                let _ = reply.try_send(self.core.progress());
            }
            Control::Stop => {}
        }
    }

    /// Polls the core and dispatches its output, repeating while the apply thread makes room. May
    /// block on the disk if `may_write` is set.
    fn process_output(&mut self, may_write: bool) -> Next {
        let mut wrote = false;
        loop {
            let mut out = self.core.poll();
            self.shared.publish(&self.core);
            // A leader's messages do not wait for its disk. As in etcd, the failpoint fires for
            // every Ready, even one without messages, since a single-member cluster sends none.
            failpoint::pass!(raftBeforeLeaderSend, if self.core.leadership().role == Role::Leader && !out.is_empty());
            // The core releases a follower's messages only once the state they depend on is
            // durable.
            failpoint::pass!(raftBeforeFollowerSend, if self.core.leadership().role != Role::Leader && !out.messages.is_empty());
            let job = may_write.then(|| self.take_inline_job(&mut out)).flatten();
            self.dispatch(out, wrote || !may_write);
            if let Some(job) = job {
                if !self.write_now(|writer| writer.write_now(&job)) {
                    return Next::Abort;
                }
                self.core.persisted(job.epoch, job.number);
                wrote = true;
                continue;
            }
            let wanted = self.core.wants_applied();
            let applied = self.shared.want_applied(wanted);
            if !wanted || applied <= self.core.applied_index() {
                break;
            }
            self.core.applied(applied);
        }
        if wrote && !self.write_now(LogWriter::idle) {
            return Next::Abort;
        }
        Next::Continue
    }

    /// Takes a small persist job to be written inline. A single-member cluster has nothing else to
    /// do meanwhile, and writing on this thread saves two wake-ups. Larger jobs go to the log
    /// thread, so that the next batch is prepared during the sync.
    fn take_inline_job(&self, out: &mut Output) -> Option<Persist> {
        let small = match &out.persist[..] {
            [job] => job.snapshot.is_none() && job.entries.len() <= MAX_INLINE_WRITE_ENTRIES,
            _ => false,
        };
        if small && self.core.is_single_member() && self.sinks.jobs.is_idle() {
            out.persist.pop()
        } else {
            None
        }
    }

    /// Writes on the current thread. On failure, reports the fatal error and returns false.
    fn write_now(&self, write: impl FnOnce(&mut LogWriter) -> Result<(), StoreError>) -> bool {
        let mut writer = self.sinks.writer.lock();
        let Err(error) = write(&mut writer) else {
            return true;
        };
        drop(writer);
        tracing::error!(%error, "failed to write the log");
        self.sinks.events.fatal(&Error::Log(error));
        self.sinks.jobs.push([Job::Stop]);
        false
    }

    /// Dispatches the core's output. `may_apply_inline` means that this thread has just learned of
    /// a commit, from its own write or from borrowed work.
    fn dispatch(&mut self, out: Output, may_apply_inline: bool) {
        if let Some(change) = out.leadership {
            if change.now.role != Role::Leader {
                self.heartbeats.clear();
            }
            self.sinks.events.leadership(change);
        }
        if !out.persist.is_empty() {
            self.sinks
                .jobs
                .push(out.persist.into_iter().map(Job::Persist));
        }
        if !out.log_reads.is_empty() {
            let reads = out.log_reads.into_iter();
            self.sinks.jobs.push(reads.map(Job::Read));
        }
        if !out.messages.is_empty() {
            self.watch_heartbeats(&out.messages);
            self.sinks.transport.send(out.messages);
        }
        for batch in out.apply {
            if may_apply_inline {
                self.sinks.apply.apply_inline(batch);
            } else {
                self.sinks.apply.apply(batch);
            }
        }
        if let Some(term) = out.first_commit_in_term {
            self.sinks.events.first_commit_in_term(term);
        }
        for outcome in out.reads {
            self.sinks.reads.read_done(outcome);
        }
        if !out.dropped.is_empty() {
            self.sinks.events.proposals_dropped(&out.dropped);
        }
    }

    /// Warns, as etcd does, when heartbeats are sent late.
    fn watch_heartbeats(&mut self, messages: &[Message]) {
        let now = (self.sinks.clock)();
        let allowed = 2 * self.tick;
        for message in messages
            .iter()
            .filter(|message| message.r#type == MessageType::MsgHeartbeat as i32)
        {
            let Some(last) = self.heartbeats.insert(message.to, now) else {
                continue;
            };
            let exceeded = now.saturating_duration_since(last).saturating_sub(allowed);
            if !exceeded.is_zero() {
                tracing::warn!(
                    to = %format_args!("{:x}", message.to),
                    "heartbeat-interval" = %go_compat::GoDuration(self.tick),
                    "expected-duration" = %go_compat::GoDuration(allowed),
                    "exceeded-duration" = %go_compat::GoDuration(exceeded),
                    "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk"
                );
                self.sinks.events.heartbeat_late();
            }
        }
    }

    /// Runs the last iteration: persists everything that was appended and fails pending requests.
    fn stop(&mut self) {
        self.core.close();
        let mut out = self.core.poll();
        if self.core.commit_unsaved() {
            let hard_state = Some(self.core.hard_state());
            out.persist.push(Persist {
                hard_state,
                ..Persist::default()
            });
        }
        // Close first, so that callers woken by the output below do not wait for this thread.
        self.shared.close();
        let messages = mem::take(&mut out.messages);
        self.dispatch(out, false);
        self.sinks.transport.send(messages);
        self.sinks.jobs.push([Job::Stop]);
    }
}
