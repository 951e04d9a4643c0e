//! Ready loop iteration: drains the inbox into the core, then dispatches the core's output. See
//! [`crate::ready_loop`] for the threads that run it.

use std::collections::HashMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use api::raftpb::{Message, MessageType};
use threads::Input as _;
use threads::roles::{MAX_INLINE_WAL_ENTRIES, Shortcuts, Work};

use crate::inbox::{Control, Inbox, Queue, message_size};
use crate::log_reader::LogReaders;
use crate::log_thread::LogThread;
use crate::status::SharedStatus;
use crate::{
    Apply, Clock, ConfChangeError, Config, Core, Events, Job, Output, Persist, ReadSink, Retained,
    Role, StepError, Stopped, Transport,
};

/// Minimum interval between log lines about rejected messages.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Destinations of the core's output.
pub(crate) struct Sinks {
    pub log: Arc<LogThread>,
    pub log_readers: LogReaders,
    pub transport: Box<dyn Transport>,
    pub apply: Box<dyn Apply>,
    pub reads: Box<dyn ReadSink>,
    pub events: Arc<dyn Events>,
    pub clock: Clock,
}

pub(crate) struct Driver {
    core: Core,
    tick: Duration,
    election_timeout: Duration,
    shortcuts: Shortcuts,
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
    /// The last retention that was sent to the WAL.
    retained: Retained,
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
            election_timeout: config.tick.saturating_mul(config.election_ticks),
            shortcuts: config.shortcuts,
            inbox,
            shared,
            queue: Queue::default(),
            next_tick: (sinks.clock)() + config.tick,
            sinks,
            heartbeats: HashMap::new(),
            rejected: 0,
            snapshot_index: 0,
            retained: Retained::Nothing,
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
        debug_assert!(self.queue.is_empty());
        self.inbox.take(|queue| mem::swap(queue, &mut self.queue));
        let mut next = self.feed();
        if next != Next::Abort {
            self.tick();
            if next == Next::Stop {
                self.stop();
            } else {
                next = self.process_output();
            }
        }
        self.close_if_done(next)
    }

    /// Runs the first iteration, which delivers the entries committed before startup.
    pub fn begin(&mut self) -> Next {
        let next = self.process_output();
        self.close_if_done(next)
    }

    /// Closes the node to further input unless the loop continues.
    fn close_if_done(&self, next: Next) -> Next {
        if next != Next::Continue {
            self.shared.close();
            self.inbox.abort();
        }
        next
    }

    /// Runs an iteration on another thread than the consensus thread. Returns whether there was
    /// work for it.
    pub fn run_as_guest(&mut self) -> bool {
        debug_assert!(self.queue.is_empty());
        let is_taken = self.inbox.take(|queue| {
            let is_for_guest = !queue.is_empty() && queue.is_light();
            if is_for_guest {
                mem::swap(queue, &mut self.queue);
            }
            is_for_guest
        });
        if is_taken {
            self.detect_long_pause((self.sinks.clock)());
            let fed = self.feed();
            let processed = self.process_output();
            // The queue held nothing that stops the node, and a guest does not write the WAL.
            debug_assert!(fed == Next::Continue && processed == Next::Continue);
        }
        is_taken
    }

    /// Ticks if a tick is due. Called after messages are stepped, so that a queued heartbeat still
    /// prevents an election. A thread that overslept several ticks ticks once.
    fn tick(&mut self) {
        let now = (self.sinks.clock)();
        if now >= self.next_tick {
            self.detect_long_pause(now);
            self.core.tick();
            if self.core.leadership().role == Role::Leader
                && let Some(stamp) = self.sinks.events.begin_round()
            {
                self.core.stamp_heartbeats(stamp);
            }
            self.update_retention();
            self.rejected = 0;
            self.next_tick += self.tick;
            if self.next_tick <= now {
                self.next_tick = now + self.tick;
            }
        }
    }

    /// Tells the core if heartbeats are so overdue that the followers may have campaigned.
    fn detect_long_pause(&mut self, now: Instant) {
        if now.saturating_duration_since(self.next_tick) >= self.election_timeout / 2 {
            self.core.doubt_leadership();
        }
    }

    /// Keeps a local snapshot from releasing the WAL segments that a follower needs.
    fn update_retention(&mut self) {
        let needed = self.core.needed_after();
        let is_released = |index| index < self.snapshot_index;
        let is_leader = self.core.leadership().role == Role::Leader;
        let retained = if !is_released(needed) {
            Retained::Nothing
        } else if is_leader && self.core.needed_by_members().any(is_released) {
            Retained::ForLaggingMember(needed)
        } else {
            Retained::AsPrecaution(needed)
        };
        if retained != self.retained {
            self.retained = retained;
            self.sinks.log.push([Job::Retain(retained)]);
        }
    }

    /// Feeds all queued input to the core.
    fn feed(&mut self) -> Next {
        let mut queue = mem::take(&mut self.queue);
        if queue.log_failed {
            return Next::Abort;
        }
        debug_assert_eq!(
            queue.message_bytes,
            queue.messages.iter().map(message_size).sum::<usize>()
        );
        debug_assert_eq!(
            queue.proposal_bytes,
            queue
                .proposals
                .iter()
                .map(|it| it.data.len())
                .sum::<usize>()
        );
        if self.core.holds_proposals() && (self.sinks.clock)() > self.next_tick + self.tick {
            self.core.resumed();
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
            let kind = message.r#type;
            let from = message.from;
            if let Err(error) = self.core.step(message) {
                self.log_rejection(kind, from, &error);
            }
        }
        for id in queue.down.drain(..) {
            self.core.report_down(id);
        }
        self.core.propose(queue.proposals.drain(..));
        if !queue.reads.is_empty() {
            self.core.read_index(&queue.reads);
        }
        if let Some(stamp) = queue.round {
            self.core.confirm_leadership(stamp);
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
            Control::ProposeConfChange(change, handoff) => {
                self.core.propose_conf_change(&change, handoff);
            }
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
                self.sinks.log.push([Job::Snapshot { snapshot, reply }]);
            }
            Control::AdoptConfiguration {
                index,
                state,
                reply,
            } => {
                let result = self.core.adopt_configuration(index, &state);
                let _ = reply.try_send(result.map_err(ConfChangeError::Invalid));
            }
            Control::ApplySurveyed(survey) => self.core.apply_surveyed(&survey),
            Control::ResumeVoting => self.core.resume_voting(),
            Control::CompactTo(index) => self.core.compact_to(index),
            Control::RequestLeadership => self.core.request_leadership(),
            Control::AvoidLeadership(avoids) => self.core.avoid_leadership(avoids),
            Control::Transfer(to) => self.core.transfer_leader(to),
            Control::Campaign => self.core.campaign(),
            Control::AdvanceTicks(ticks) => self.core.advance_election_ticks(ticks),
            Control::SnapshotSent { to, ok } => self.core.report_snapshot(to, ok),
            Control::Progress(reply) => {
                let _ = reply.try_send(self.core.progress());
            }
            Control::TermAt(index, reply) => {
                let _ = reply.try_send(self.core.term_at(index));
            }
            Control::Stop => {}
        }
    }

    /// Polls the core and dispatches its output, repeating while the apply thread makes room.
    fn process_output(&mut self) -> Next {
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
            // etcd passes this one even with nothing to save, and its tests stall an idle leader there.
            failpoint::pass!(raftBeforeSave, if failpoint::may_sleep!(raftBeforeSave) && out.persist.is_empty() && !out.messages.is_empty());
            self.report_appended(&out.persist);
            let job = self.take_inline_job(&mut out);
            self.dispatch(out);
            if let Some(job) = job {
                let epoch = job.epoch;
                let number = job.number;
                match self.sinks.log.write_inline(job) {
                    Ok(false) => {}
                    Ok(true) => {
                        self.core.persisted(epoch, number);
                        wrote = true;
                        continue;
                    }
                    Err(Stopped) => return Next::Abort,
                }
            }
            let wanted = self.core.wants_applied();
            let applied = self.shared.want_applied(wanted);
            if !wanted || applied <= self.core.applied_index() {
                break;
            }
            self.core.applied(applied);
        }
        if wrote && self.sinks.log.idle_inline().is_err() {
            return Next::Abort;
        }
        Next::Continue
    }

    /// Takes a small persist job to be written inline. A single-member cluster has nothing else to
    /// do meanwhile. A follower's next append would wait for the sync.
    fn take_inline_job(&self, out: &mut Output) -> Option<Persist> {
        let is_small = matches!(&out.persist[..], [job]
            if job.snapshot.is_none() && job.entries.len() <= MAX_INLINE_WAL_ENTRIES);
        if is_small && self.core.is_single_member() && self.shortcuts.allow(Work::WalWrite) {
            return out.persist.pop();
        }
        None
    }

    /// Passes the core's output to the other threads and to the callbacks.
    fn dispatch(&mut self, out: Output) {
        if let Some(change) = out.leadership {
            if change.now.role != Role::Leader {
                self.heartbeats.clear();
            }
            self.sinks.events.leadership(change);
        }
        if !out.persist.is_empty() {
            self.sinks
                .log
                .push(out.persist.into_iter().map(Job::Persist));
        }
        for read in out.log_reads {
            self.sinks.log_readers.push(read);
        }
        if !out.messages.is_empty() {
            let is_snapshot = |message: &Message| message.r#type == MessageType::MsgSnap as i32;
            debug_assert!(
                !out.messages.iter().any(is_snapshot),
                "the apply thread sends snapshots"
            );
            self.watch_heartbeats(&out.messages);
            self.sinks.transport.send(out.messages);
        }
        for batch in out.apply {
            debug_assert!(batch.entries.is_sorted_by(|a, b| a.index + 1 == b.index));
            debug_assert!(
                batch
                    .entries
                    .last()
                    .is_none_or(|last| last.index <= self.core.committed())
            );
            self.sinks.apply.apply(batch);
        }
        if let Some(term) = out.first_commit_in_term {
            self.sinks.events.first_commit_in_term(term);
        }
        if let Some(stuck) = out.stuck {
            self.sinks.events.stuck_changed(stuck);
        }
        if out.wants_apply_survey {
            self.sinks.events.apply_stalled();
        }
        if out.is_log_incomplete {
            self.sinks.events.log_incomplete();
        }
        if let Some((term, stamp)) = out.confirmed {
            self.sinks.events.confirmed(term, stamp);
        }
        for outcome in out.reads {
            self.sinks.reads.read_done(outcome);
        }
        if !out.refused.is_empty() {
            self.sinks.events.proposals_refused(&out.refused);
        }
        if !out.dropped.is_empty() {
            self.sinks.events.proposals_dropped(&out.dropped);
        }
    }

    /// Reports a leader's new entries, which it must not have written or sent yet.
    fn report_appended(&self, jobs: &[Persist]) {
        if self.core.leadership().role == Role::Leader {
            for job in jobs {
                self.sinks.events.replicating(&job.entries);
            }
        }
    }

    /// Warns, as etcd does, when heartbeats are sent late.
    fn watch_heartbeats(&mut self, messages: &[Message]) {
        let allowed = 2 * self.tick;
        for message in messages
            .iter()
            .filter(|message| message.r#type == MessageType::MsgHeartbeat as i32)
        {
            let now = (self.sinks.clock)();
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
        self.dispatch(out);
        self.sinks.transport.send(messages);
        self.sinks.log.push([Job::Stop]);
    }
}
