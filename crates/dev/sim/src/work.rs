//! Scheduling of a process's work. Where production has a thread, the simulator runs one iteration of its loop, at a random
//! time after there is something to do.

use std::mem;

use bootstrap::StartError;
use consensus::{Job, Role};

use crate::script::InjectedBug;
use crate::world::{Event, MS, World};

/// A commit of the database syncs its pages, and then its meta page.
const SYNCS_PER_COMMIT: u64 = 2;
/// The shortest iteration of the log thread.
const MIN_WRITE_MICROS: u64 = 50;
/// The longest read from the WAL on a healthy disk.
const MAX_READ_MICROS: u64 = 1500;

/// One kind of work of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// A task's timer or the Raft tick is due.
    Timer,
    /// The consensus thread was woken.
    Consensus,
    /// The log thread writes.
    Log,
    /// The apply thread takes the next batch, or retries a paused entry.
    Apply,
    /// One blocking job runs.
    Job,
    /// The backend commits.
    Commit,
    /// The scrubber takes a step.
    Scrub,
    /// The transport maintains its streams.
    Connect,
    /// A member that was removed exits.
    Leave,
    /// A log reader reads entries back for the apply thread.
    ReadForApply,
    /// A log reader reads entries back for a follower.
    ReadForPeer,
}

impl World {
    pub fn work(&mut self, member: usize, incarnation: u64, work: Work) {
        let host = &mut self.hosts[member];
        let Some(process) = host
            .process
            .as_ref()
            .filter(|_| host.incarnation == incarnation)
        else {
            return;
        };
        // In a single-member cluster, the consensus thread writes the log itself.
        let writes =
            work == Work::Log || work == Work::Consensus && process.node.is_single_member();
        let stalled_until = match work {
            _ if writes => host.paused_until.max(host.log_until),
            Work::Apply => host.paused_until.max(host.apply_until),
            Work::ReadForApply => host.paused_until.max(host.reads_until[0]),
            Work::ReadForPeer => host.paused_until.max(host.reads_until[1]),
            _ => host.paused_until,
        };
        if stalled_until > self.now {
            return self.schedule(
                stalled_until,
                Event::Work {
                    member,
                    incarnation,
                    work,
                },
            );
        }
        self.add_to_trace((member as u64) << 8 | work as u64);
        let result = self.perform(member, work);
        if self.hosts[member].process.is_some() && self.survives(member, result) {
            self.settle(member);
        }
    }

    fn perform(&mut self, member: usize, work: Work) -> Result<(), String> {
        let now = self.now;
        let choice = self.rng.below(100);
        let Some(process) = self.hosts[member].enter(now) else {
            return Ok(());
        };
        process.scheduled.retain(|scheduled| *scheduled != work);
        match work {
            Work::Timer if process.timer_at <= now => process.timer_at = u64::MAX,
            Work::Timer => {}
            Work::Consensus => process.raft.run_iteration(),
            Work::Log => process.write_log(),
            Work::Apply => process.apply.step(),
            Work::Job => match process.executor.take_job(choice) {
                Some(("storage-version", _)) if self.injected_bug == InjectedBug::Storage => {}
                Some((_, job)) => job(),
                None => {}
            },
            Work::Commit => {
                let committed = process.member.backend().flush();
                let host = &mut self.hosts[member];
                if committed.is_ok() {
                    host.record_stored_members();
                }
                let delay = (5 + choice as u64) * MS + SYNCS_PER_COMMIT * host.sync_time(now);
                self.schedule_work(member, work, delay);
                return committed.map_err(|error| error.to_string());
            }
            Work::Scrub => {
                process.scrubber.step();
                let pause = process.scrubber.pause().as_micros() as u64;
                self.schedule_work(member, work, pause);
            }
            Work::Connect => {
                self.connect(member);
                self.schedule_work(member, work, (5 + choice as u64 / 4) * MS);
            }
            Work::Leave => self.leave(member),
            Work::ReadForApply => process.raft.readers[0].read_next(),
            Work::ReadForPeer => {
                process.raft.readers[1].read_next();
                // The segment of the read is no newer than this one, and is purged no later.
                let newest = self.hosts[member].newest_segment_at_read.take();
                self.report.purged_reads += usize::from(newest.is_some_and(|it| !it.exists()));
            }
        }
        Ok(())
    }

    /// Runs a process's tasks, delivers what they have produced, and schedules its next work.
    pub fn settle(&mut self, member: usize) {
        if self.hosts[member].waiting.is_some() {
            return self.run_waiting(member);
        }
        if !self.is_awake(member) {
            return;
        }
        let Some(process) = self.hosts[member].enter(self.now) else {
            return;
        };
        process.executor.run();
        let events: Vec<_> = process.events.try_iter().collect();
        let outgoing = mem::take(&mut *process.peers.outbox.lock());
        let outcomes = mem::take(&mut *process.outcomes.lock());
        self.check_process(member);
        // The process was killed at its last disk access, so discard what it produced after that.
        if self.hosts[member].disk.killed() {
            drop(outgoing);
            return self.terminate(member);
        }
        for item in outgoing {
            self.dispatch(member, item);
        }
        self.schedule_ready_work(member);
        for event in events {
            self.handle_event(member, event);
        }
        for outcome in outcomes {
            self.respond(member, outcome);
        }
    }

    /// Lets the log thread begin to write to a slow disk. Jobs that arrive meanwhile wait for the
    /// next sync.
    fn begin_slow_write(&mut self, member: usize) {
        let host = &mut self.hosts[member];
        let sync_time = host.sync_time(self.now);
        if sync_time == 0 {
            return;
        }
        let Some(process) = host.process.as_mut() else {
            return;
        };
        if !process.raft.has_writes() || process.scheduled.contains(&Work::Log) {
            return;
        }
        process.scheduled.push(Work::Log);
        process.writing = process.raft.take_jobs();
        let syncs = |job: &Job| {
            matches!(job, Job::Snapshot { .. }) || matches!(job, Job::Persist(job) if job.sync)
        };
        let delay = if process.writing.iter().any(syncs) {
            sync_time - self.rng.below(sync_time / 20 + 1)
        } else {
            MIN_WRITE_MICROS
        };
        self.schedule_work(member, Work::Log, delay);
    }

    /// Lets the log readers begin their next reads. On a slow disk, a read takes as long as a sync.
    fn begin_reads(&mut self, member: usize) {
        for (reader, work) in [Work::ReadForApply, Work::ReadForPeer]
            .into_iter()
            .enumerate()
        {
            let host = &mut self.hosts[member];
            let Some(process) = &mut host.process else {
                return;
            };
            if !process.raft.readers[reader].has_reads() || process.scheduled.contains(&work) {
                continue;
            }
            process.scheduled.push(work);
            if work == Work::ReadForPeer {
                host.newest_segment_at_read = host.newest_segment();
            }
            let delay = host.sync_time(self.now) + 1 + self.rng.below(MAX_READ_MICROS);
            self.schedule_work(member, work, delay);
        }
    }

    fn schedule_ready_work(&mut self, member: usize) {
        self.begin_slow_write(member);
        self.begin_reads(member);
        let Some(process) = &mut self.hosts[member].process else {
            return;
        };
        let now = process.now();
        let tick = process.raft.next_tick();
        let is_due = tick.is_some_and(|tick| tick <= now);
        let wanted = [
            (Work::Consensus, process.raft.is_awake() || is_due, 1, 200),
            (Work::Log, process.raft.has_writes(), MIN_WRITE_MICROS, 1500),
            (Work::Apply, process.apply.waiting() > 0, 10, 300),
            (Work::Apply, process.apply.is_paused(), 1000, 10_000),
            (Work::Job, process.executor.jobs() > 0, 50, 8000),
        ];
        let mut to_schedule = Vec::new();
        for (work, is_wanted, least, spread) in wanted {
            if is_wanted && !process.scheduled.contains(&work) {
                process.scheduled.push(work);
                to_schedule.push((work, least + self.rng.below(spread) as u64));
            }
        }
        let timers = process
            .executor
            .next_timer()
            .into_iter()
            .chain(tick.filter(|_| !is_due));
        if let Some(next) = timers.min() {
            // Fire slightly late, so that a slow clock has reached the deadline too.
            let delay = next.saturating_duration_since(now).as_micros() as u64 * 1001 / 1000 + 2;
            if self.now + delay < process.timer_at {
                process.timer_at = self.now + delay;
                to_schedule.push((Work::Timer, delay));
            }
        }
        for (work, delay) in to_schedule {
            self.schedule_work(member, work, delay);
        }
    }

    /// Checks the invariants that must hold after every work item.
    fn check_process(&mut self, member: usize) {
        let host = &mut self.hosts[member];
        let Some(process) = &host.process else {
            return;
        };
        host.is_diverged = process.is_diverged();
        let node = &process.node;
        let status = node.status();
        if status.role == Role::Leader {
            self.oracle.record_leader(status.term, status.id);
        }
        if let Some(excess) = process.excess() {
            self.oracle
                .report_violation(format!("member {member} exceeds a queue bound: {excess}"));
        }
        if node.malformed_messages() > 0 {
            self.oracle
                .report_violation(format!("member {member} rejects a message as malformed"));
        }
        if status.leader != 0 {
            self.note_leader(member);
        }
        self.follow_rollback(member);
        // A small quota is a reason for an alarm, and its trial corrupts nothing.
        if self.hosts.iter().all(|host| host.quota_bytes.is_none()) {
            self.check_reactions(member);
        }
        self.check_defrag(member);
        self.check_seeding(member);
        self.check_removals(member);
    }

    /// Handles an event as the `server` thread does.
    fn handle_event(&mut self, member: usize, event: member::Event) {
        let Some(process) = &mut self.hosts[member].process else {
            return;
        };
        match event {
            member::Event::Published => process.serves = true,
            member::Event::Removed if !process.scheduled.contains(&Work::Leave) => {
                process.scheduled.push(Work::Leave);
                self.schedule_work(member, Work::Leave, MS);
            }
            member::Event::Fatal(StartError::Fatal { message, .. })
                if message == bootstrap::DATA_DIVERGED =>
            {
                self.shut_down(member);
            }
            member::Event::Fatal(error) => drop(self.survives(member, Err(format!("{error:?}")))),
            _ => {}
        }
    }

    /// Lets a removed member exit once no other member counts on it. As in etcd, exiting earlier
    /// can cost the quorum.
    fn leave(&mut self, member: usize) {
        let id = self.hosts[member].id;
        // Ignore other removed members: they have no vote, and may never learn of this removal.
        let is_removed = |id| {
            self.running()
                .any(|(_, process)| process.member.membership().is_removed(id))
        };
        let mut others = self
            .hosts
            .iter()
            .filter(|host| host.id != id && !host.gone && !is_removed(host.id))
            .filter(|host| host.waiting.is_none());
        let is_counted_on = others.any(|host| {
            let process = host.process.as_ref();
            process.is_none_or(|process| {
                let voters = process.member.membership().conf_state().voters;
                // A last voter that crashes before the removal is durable restarts with two voters.
                let may_forget = process.member.backend().pending_bytes() > 0;
                voters.contains(&id) || voters.len() == 1 && may_forget
            })
        });
        if !is_counted_on && self.deployment.is_some() {
            self.idle(member);
        } else if !is_counted_on {
            self.hosts[member].gone = true;
            self.terminate(member);
        } else if let Some(process) = &mut self.hosts[member].process {
            process.scheduled.push(Work::Leave);
            self.schedule_work(member, Work::Leave, 100 * MS);
        }
    }
}
