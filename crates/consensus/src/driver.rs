//! A step round: drains the inbox into the core, then gives away what the core produced. Who runs it: [`crate::rounds`].

use std::collections::HashMap;
use std::mem;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use api::raftpb::{Message, MessageType};

use crate::inbox::{Control, Inbox, Queue};
use crate::log_thread::{Job, Jobs, LogWriter};
use crate::status::Shared;
use crate::{
    Apply, Clock, ConfChangeError, Config, Core, Error, Events, Output, Persist, ReadSink, Role,
    StepError, StoreError, Transport,
};

/// Steps with at most so many entries are written by the consensus thread of a lone member.
const MAX_OWN_ENTRIES: usize = 8;

/// Pause between two lines about messages that were refused.
const REFUSAL_EVERY: Duration = Duration::from_secs(1);

/// Where the output of a round goes.
pub(crate) struct Outlets {
    pub writer: Arc<Mutex<LogWriter>>,
    pub jobs: Arc<Jobs>,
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
    shared: Arc<Shared>,
    to: Outlets,
    /// What this round is about; empty between rounds.
    queue: Queue,
    next_tick: Instant,
    /// When each follower was last sent a heartbeat.
    heartbeats: HashMap<u64, Instant>,
    /// Messages refused since the last tick.
    refused: u64,
    /// Followers that need the log as it is.
    compaction_pauses: usize,
    /// When a refused message was last told of.
    refusal_told: Option<Instant>,
}

/// How a round ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    Go,
    Stop,
    Abandon,
}

impl Driver {
    pub fn new(
        core: Core,
        config: &Config,
        inbox: Arc<Inbox>,
        shared: Arc<Shared>,
        to: Outlets,
    ) -> Self {
        Self {
            core,
            tick: config.tick,
            inbox,
            shared,
            queue: Queue::default(),
            next_tick: (to.clock)() + config.tick,
            to,
            heartbeats: HashMap::new(),
            refused: 0,
            compaction_pauses: 0,
            refusal_told: None,
        }
    }

    /// When the clock ticks next.
    pub fn next_tick(&self) -> Instant {
        self.next_tick
    }

    /// Does all that waits, the clock included; for the consensus thread. Afterwards the node runs on or takes nothing
    /// any more.
    pub fn turn(&mut self) -> Next {
        self.inbox.take(&mut self.queue);
        let mut next = self.feed();
        if next != Next::Abandon {
            self.tick();
            if next == Next::Stop {
                self.stop();
            } else {
                next = self.round(true);
            }
        }
        self.settle(next)
    }

    /// The first round: what was committed before the start.
    pub fn begin(&mut self) -> Next {
        let next = self.round(true);
        self.settle(next)
    }

    /// Once the node does not go on, nobody may give it anything.
    fn settle(&self, next: Next) -> Next {
        if next != Next::Go {
            self.shared.close();
            self.inbox.close();
        }
        next
    }

    /// Does what waits on another thread; whether there was anything for it.
    pub fn run_waiting(&mut self) -> bool {
        let any = self.inbox.take_light(&mut self.queue);
        if any {
            // Both end well: nothing was taken that ends the node, and nothing is written here.
            self.feed();
            self.round(false);
        }
        any
    }

    /// Behind what arrived: a heartbeat that waited must count before time passes. A thread that slept too long ticks
    /// once, not as often as it missed.
    fn tick(&mut self) {
        let now = (self.to.clock)();
        if now >= self.next_tick {
            self.core.tick();
            self.refused = 0;
            self.next_tick += self.tick;
            if self.next_tick <= now {
                self.next_tick = now + self.tick;
            }
        }
    }

    /// Gives the core everything that waited.
    fn feed(&mut self) -> Next {
        let mut queue = mem::take(&mut self.queue);
        if queue.log_failed {
            return Next::Abandon;
        }
        self.core.applied(self.shared.applied());
        if let Some((epoch, number)) = queue.persisted {
            self.core.persisted(epoch, number);
        }
        let mut next = Next::Go;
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
                self.note_refusal(kind, from, &error);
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

    /// One line per second at most: a peer must not fill the disk with them.
    fn note_refusal(&mut self, kind: i32, from: u64, error: &StepError) {
        self.refused += 1;
        if matches!(error, StepError::Malformed(_)) {
            self.shared.malformed.fetch_add(1, Ordering::Relaxed);
        }
        let now = (self.to.clock)();
        let due = self
            .refusal_told
            .is_none_or(|told| now.saturating_duration_since(told) >= REFUSAL_EVERY);
        if self.refused == 1 && due {
            self.refusal_told = Some(now);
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
                // Whoever asked may have gone.
                let _ = reply.try_send(result.map_err(ConfChangeError::Invalid));
            }
            Control::SaveSnapshot { snapshot, reply } => {
                self.to.jobs.push([Job::Snapshot { snapshot, reply }]);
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
            Control::PauseCompaction(paused) => {
                let pauses = self.compaction_pauses;
                self.compaction_pauses = if paused {
                    pauses + 1
                } else {
                    pauses.saturating_sub(1)
                };
                self.core.pause_compaction(self.compaction_pauses > 0);
            }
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

    /// Ends a step round, and further ones as long as the apply thread made room meanwhile. Where `may_write`, it may
    /// wait for the disk.
    fn round(&mut self, may_write: bool) -> Next {
        let mut wrote = false;
        loop {
            let mut out = self.core.poll();
            self.shared.publish(&self.core);
            // A leader's messages do not wait for its disk. Each of its Readies counts, as in etcd, also one without
            // messages: a lone member has no others.
            failpoint::pass!(raftBeforeLeaderSend, if self.core.leadership().role == Role::Leader && !out.is_empty());
            // What others must not hear before it is durable comes out of the core only after that.
            failpoint::pass!(raftBeforeFollowerSend, if self.core.leadership().role != Role::Leader && !out.messages.is_empty());
            let step = may_write.then(|| self.take_small_step(&mut out)).flatten();
            self.dispatch(out, wrote && self.inbox.is_empty());
            if let Some(step) = step {
                if !self.write_now(|writer| writer.write_now(&step)) {
                    return Next::Abandon;
                }
                self.core.persisted(step.epoch, step.number);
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
            return Next::Abandon;
        }
        Next::Go
    }

    /// A member without others has nothing to do while few entries become durable: this thread writes them itself,
    /// which saves waking the log thread and being woken by it. Larger steps go to the log thread, so that the
    /// next one is prepared while the disk works.
    fn take_small_step(&self, out: &mut Output) -> Option<Persist> {
        let small = match &out.persist[..] {
            [step] => step.snapshot.is_none() && step.entries.len() <= MAX_OWN_ENTRIES,
            _ => false,
        };
        if small && self.core.is_alone() && self.to.jobs.is_idle() {
            out.persist.pop()
        } else {
            None
        }
    }

    /// Writes on this thread; whether that went well. If not, the member has heard of it.
    fn write_now(&self, write: impl FnOnce(&mut LogWriter) -> Result<(), StoreError>) -> bool {
        let mut writer = self
            .to
            .writer
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let Err(error) = write(&mut writer) else {
            return true;
        };
        drop(writer);
        tracing::error!(%error, "failed to write the log");
        self.to.events.fatal(&Error::Log(error));
        self.to.jobs.push([Job::Stop]);
        false
    }

    /// Gives away what the core produced. `alone`: nobody waits for this thread.
    fn dispatch(&mut self, out: Output, alone: bool) {
        if let Some(change) = out.leadership {
            if change.now.role != Role::Leader {
                self.heartbeats.clear();
            }
            self.to.events.leadership(change);
        }
        if !out.persist.is_empty() {
            self.to.jobs.push(out.persist.into_iter().map(Job::Persist));
        }
        if !out.messages.is_empty() {
            self.watch_heartbeats(&out.messages);
            self.to.transport.send(out.messages);
        }
        for batch in out.apply {
            if alone {
                self.to.apply.apply_alone(batch);
            } else {
                self.to.apply.apply(batch);
            }
        }
        if let Some(term) = out.first_commit_in_term {
            self.to.events.first_commit_in_term(term);
        }
        for outcome in out.reads {
            self.to.reads.read_done(outcome);
        }
        if !out.dropped.is_empty() {
            self.to.events.proposals_dropped(&out.dropped);
        }
    }

    /// Warns as etcd does when this thread could not keep the pace of the heartbeats.
    fn watch_heartbeats(&mut self, messages: &[Message]) {
        let now = (self.to.clock)();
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
                    "heartbeat-interval" = %gotext::GoDuration(self.tick),
                    "expected-duration" = %gotext::GoDuration(allowed),
                    "exceeded-duration" = %gotext::GoDuration(exceeded),
                    "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk"
                );
                self.to.events.heartbeat_late();
            }
        }
    }

    /// The last round: nothing is lost that was appended, and whoever waits is told.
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
        // Whoever hears that we follow nobody any more must not wait for this thread.
        self.shared.close();
        let messages = mem::take(&mut out.messages);
        self.dispatch(out, false);
        self.to.transport.send(messages);
        self.to.jobs.push([Job::Stop]);
    }
}
