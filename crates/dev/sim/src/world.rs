//! Simulation core: virtual time, the event queue and the lifecycle of member processes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use auto_join::Arrival;
use primitives::Rng;
use tempfile::TempDir;

use crate::access::{Access, has_auth};
use crate::clients::{Call, CallCounts, Clients};
use crate::defrag::Defrags;
use crate::delivery::Transfer;
use crate::deployment::Deployment;
use crate::network::{Network, Packet, TransportEvent};
use crate::node::{
    Flags, Host, LogCopy, Outgoing, Process, Request, Respond, StartFailure, StartupPeers,
};
use crate::old_volumes::Rollback;
use crate::operators::Operators;
use crate::oracle::Oracle;
use crate::script::{Action, InjectedBug, Script, Step};
use crate::trials::CATCHUP_ENTRIES;
use crate::watcher::Watcher;
pub(crate) use crate::work::Work;

/// One millisecond in simulated time, whose unit is the microsecond.
pub(crate) const MS: u64 = 1000;
/// Choices for the maximum downtime of a member, in milliseconds. The shortest restarts it within
/// one election.
const MAX_DOWNTIMES_MILLIS: [usize; 4] = [3, 40, 400, 400];
/// Maximum initial offset between wall clocks, in microseconds.
const MAX_CLOCK_SKEW_MICROS: usize = 1_000_000;

/// A scheduled event.
pub(crate) enum Event {
    Step(Step),
    Start(usize),
    /// A timer of a process that waits to join is due.
    WaitingTimer(usize),
    Work {
        member: usize,
        incarnation: u64,
        work: Work,
    },
    Arrive(Packet),
    /// A member's transport acts.
    Network(TransportEvent),
    /// Member `from` learns that its messages to member `to` were lost.
    Unreachable {
        from: usize,
        to: usize,
    },
    /// A database or its next chunk arrives, or its transfer fails.
    Database(Box<Transfer>),
    /// A request arrives.
    Request {
        from: usize,
        to: usize,
        request: Request,
    },
    /// A response arrives at this member.
    Response(usize, Respond),
    /// A member's log is replaced with an older copy.
    OldLog(usize, LogCopy),
    Renew {
        lease: i64,
        until: u64,
    },
    /// The caller of the operation with this index leaves.
    Abandon(usize),
    /// A client repeats a call that has failed on this member.
    Retry(usize, Call),
    /// Requests pass between this cluster and the second one.
    Exchange,
    Watch(usize),
    /// A full disk has free space again.
    FreeSpace(usize),
    /// A paused process resumes.
    Wake(usize),
    /// The backup store works again for this member, and delayed uploads arrive.
    StoreRecovers(usize),
    /// Operators start new members and replace those that have stopped.
    Operate,
}

/// Violations and statistics of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The violations found; empty if the run passed.
    pub violations: Vec<String>,
    /// Number of requests that received a response.
    pub completed: usize,
    /// What the calls went through.
    pub calls: CallCounts,
    /// Number of key changes.
    pub changes: usize,
    /// Number of faults and operator actions.
    pub faults: usize,
    /// Number of process starts.
    pub starts: usize,
    /// Number of database snapshots sent.
    pub transfers: usize,
    /// Number of reads from the WAL whose segment was purged before they finished.
    pub purged_reads: usize,
    /// Number of times that closed streams and refused connections made a peer count as down.
    pub peers_down: usize,
    /// Number of elections won.
    pub elections: usize,
    /// Number of members that shut down because their data is corrupt.
    pub corruption_shutdowns: usize,
    /// Number of corrupt records repaired.
    pub repaired: usize,
    /// Number of processes that exited after an injected error of their disk.
    pub disk_failures: usize,
    /// Number of times that an older log was restored.
    pub old_logs: usize,
    /// Number of snapshots that starts on a nearly full disk have taken.
    pub snapshots_at_start: usize,
    /// Number of times that an earlier volume was put back.
    pub old_volumes: usize,
    /// Number of requests that reached the second cluster.
    pub misdirected: usize,
    /// Number of times that a member lost its volume.
    pub wipes: usize,
    /// Number of members that started under a new ID in a running cluster, with `--auto-join`.
    pub joins: usize,
    /// Number of times that a removed member set its data aside.
    pub set_aside: usize,
    /// Number of trials that ran.
    pub trials: usize,
    /// Number of runs in which the cluster was downgraded.
    pub downgrades: usize,
    /// Number of automatic defragmentations started.
    pub defrags: usize,
    /// Number of those that a leader with followers started.
    pub leader_defrags: usize,
    /// What the backups went through.
    pub backups: crate::backups::BackupCounts,
    /// The actions of the steps that found their member running.
    pub actions: BTreeSet<Action>,
    /// The messages that the members have logged.
    pub messages: BTreeSet<String>,
    /// A hash of the run's steps, Raft messages and responses to clients, and of their times.
    pub trace: u64,
}

/// A cluster and its simulated environment.
pub(crate) struct World {
    pub now: u64,
    events: BTreeMap<(u64, u64), Event>,
    event_count: u64,
    pub rng: Rng,
    pub injected_bug: InjectedBug,
    pub hosts: Vec<Host>,
    /// The number of initial members.
    pub initial_members: usize,
    pub operators: Operators,
    pub defrags: Defrags,
    /// Set if the members have `--auto-join`.
    pub deployment: Option<Deployment>,
    /// Set if the cluster has authentication.
    pub access: Option<Access>,
    /// The second cluster, while an address leads to it.
    pub neighbor: Option<Box<World>>,
    /// Requests and responses for the other cluster.
    pub exports: Vec<Outgoing>,
    /// Whether the other cluster has this cluster's ID.
    pub is_split: bool,
    /// The script's trials.
    pub trials: Vec<Step>,
    /// Until this time, databases are sent with the snapshot of an earlier entry.
    pub ahead_until: u64,
    /// Lost requests and responses, kept alive so that their senders notice nothing before they
    /// time out.
    pub lost: Vec<Event>,
    /// The directory that contains the hosts' disks.
    pub dir: PathBuf,
    pub network: Network,
    pub clients: Clients,
    pub watchers: Vec<Watcher>,
    /// Packets buffered for paused processes, in order of arrival.
    pub held: BTreeMap<usize, Vec<Packet>>,
    pub oracle: Arc<Oracle>,
    /// The backup store, if the script has backups.
    pub backup_store: Option<backup::store::Memory>,
    /// Whether all members have `FastLeaseKeepAlive=false`.
    pub has_strict_leases: bool,
    pub report: Report,
}

/// Runs a script in a temporary directory.
///
/// # Panics
/// If the directory cannot be created or used.
pub fn simulate(script: &Script) -> Report {
    let dir = scratch_dir();
    // A run that has panicked leaves its messages behind.
    crate::messages::take();
    let mut world = World::new(script, dir.path());
    world.run(script);
    if world.oracle.is_clean() {
        world.finish();
    }
    let report = world.report();
    let messages = crate::messages::take();
    Report { messages, ..report }
}

/// Creates a temporary directory for a run, in memory if possible.
///
/// # Panics
/// If the directory cannot be created.
pub fn scratch_dir() -> TempDir {
    let memory = Path::new("/dev/shm");
    let parent = if memory.is_dir() {
        memory
    } else {
        Path::new("/tmp")
    };
    let dir = tempfile::Builder::new().prefix("sim").tempdir_in(parent);
    dir.expect("a directory for the run")
}

impl World {
    pub fn new(script: &Script, dir: &Path) -> Self {
        let mut rng = Rng::new(script.seed);
        let mut hosts =
            Host::initial_members(dir, script.initial_members).expect("disks for the members");
        let mut network = Network::new(rng.bits());
        network.duplicates_proposals = script.injected_bug == InjectedBug::Once;
        for host in &mut hosts {
            network.add(host.id);
            host.inject_bug(script.injected_bug);
            host.forces_new_cluster = script.has(Action::ForceFlag);
            host.clocks
                .shift_wall_clock(rng.below(MAX_CLOCK_SKEW_MICROS) as i64);
        }
        let mut trials = script.steps.clone();
        trials.retain(|step| step.action.is_trial());
        // Some clusters have etcd members, which neither report digests nor supply records.
        let deployment = Deployment::of(script);
        if rng.below(5) == 0 && trials.is_empty() && deployment.is_none() {
            for host in hosts.iter_mut().skip(1) {
                host.is_etcd = rng.below(3) > 0;
            }
        }
        Self {
            now: 0,
            events: BTreeMap::new(),
            event_count: 0,
            operators: Operators::new(script, &mut rng),
            defrags: Defrags::default(),
            deployment,
            access: Access::of(script),
            neighbor: None,
            exports: Vec::new(),
            is_split: false,
            trials,
            rng,
            injected_bug: script.injected_bug,
            hosts,
            initial_members: script.initial_members,
            ahead_until: 0,
            lost: Vec::new(),
            dir: dir.to_path_buf(),
            network,
            clients: Clients::default(),
            watchers: (0..2).map(Watcher::new).collect(),
            held: BTreeMap::new(),
            oracle: Arc::default(),
            backup_store: crate::backups::store_for(script),
            has_strict_leases: script.seed.is_multiple_of(3),
            report: Report::default(),
        }
    }

    /// Runs all steps of `script`, except its trials.
    pub fn run(&mut self, script: &Script) {
        for member in 0..script.initial_members {
            match &self.deployment {
                Some(deployment) => {
                    let delay = self.rng.below(deployment.start_millis * MS);
                    self.schedule(delay, Event::Start(member));
                }
                None => self.start(member),
            }
        }
        for step in script.steps.iter().filter(|step| !step.action.is_trial()) {
            self.schedule(step.time * MS, Event::Step(*step));
        }
        self.schedule(0, Event::Operate);
        for watcher in 0..self.watchers.len() {
            self.schedule(200 * MS, Event::Watch(watcher));
        }
        let last = script.steps.last().map_or(0, |step| step.time * MS);
        self.run_until(last + 100 * MS);
    }

    /// Processes events up to `time`, or until the first violation.
    pub fn run_until(&mut self, time: u64) {
        while self.oracle.is_clean()
            && let Some(entry) = self.events.first_entry()
            && entry.key().0 <= time
        {
            let ((now, _), event) = entry.remove_entry();
            self.now = self.now.max(now);
            self.oracle.set_time(self.now);
            self.process_event(event);
        }
        self.now = self.now.max(time);
    }

    pub fn schedule(&mut self, time: u64, event: Event) {
        self.event_count += 1;
        self.events
            .insert((time.max(self.now), self.event_count), event);
    }

    pub fn schedule_work(&mut self, member: usize, work: Work, delay: u64) {
        let incarnation = self.hosts[member].incarnation;
        let event = Event::Work {
            member,
            incarnation,
            work,
        };
        self.schedule(self.now + delay, event);
    }

    pub fn add_to_trace(&mut self, value: u64) {
        let mixed = self.report.trace ^ value.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ self.now;
        self.report.trace = mixed.rotate_left(17).wrapping_mul(0x0100_0000_01b3);
    }

    fn process_event(&mut self, event: Event) {
        match event {
            Event::Step(step) => {
                self.add_to_trace(step.action as u64);
                self.step(step);
            }
            Event::Start(member) => self.start(member),
            Event::WaitingTimer(member) => self.run_waiting(member),
            Event::Work {
                member,
                incarnation,
                work,
            } => self.work(member, incarnation, work),
            Event::Arrive(packet) => self.arrive(packet),
            Event::Network(turn) => self.transport_event(turn),
            Event::Unreachable { from, to } => self.unreachable(from, to),
            Event::Database(transfer) => self.continue_transfer(transfer),
            Event::Request { from, to, request } => self.serve(from, to, request),
            Event::Response(member, respond) => self.take_response(member, respond),
            Event::OldLog(member, copy) => self.restore_log(member, &copy),
            Event::Renew { lease, until } => self.renew(lease, until),
            Event::Abandon(index) => self.abandon(index),
            Event::Retry(member, call) => self.retry(member, call),
            Event::Exchange => self.exchange(),
            Event::Watch(watcher) => self.watch(watcher),
            Event::Wake(member) => self.wake(member),
            Event::FreeSpace(member) => self.hosts[member].disk.clear_faults(),
            Event::StoreRecovers(member) => self.recover_store(member),
            Event::Operate => self.reconcile_members(),
        }
    }

    /// Returns whether a process survives work that returned `result`. An error without an injected
    /// fault is a violation.
    pub fn survives(&mut self, member: usize, result: Result<(), String>) -> bool {
        let host = &self.hosts[member];
        if host.disk.killed() {
            self.terminate(member);
            return false;
        }
        let Err(error) = result else {
            return true;
        };
        if host.has_hit_faults() {
            self.report.disk_failures += 1;
        } else {
            let violation = format!("member {member} exited unexpectedly: {error}");
            self.oracle.report_violation(violation);
        }
        self.terminate(member);
        false
    }

    /// Starts a member's process, or schedules another attempt.
    pub fn start(&mut self, member: usize) {
        let host = &self.hosts[member];
        if host.is_up() || host.gone || host.is_held_down {
            return;
        }
        host.disk.restart();
        host.disk.clear_faults();
        let max_learners = self.choose_max_learners(member);
        self.hosts[member].max_learners = max_learners;
        let mut flags = Flags::draw(&mut self.rng, max_learners);
        if let Some(interval) = self.defrags.intervals.get(&member) {
            flags.add_auto_defrag(*interval);
            let retention = self.defrags.nospace_retention;
            flags.add(&format!("--auto-compact-on-nospace={retention}us"));
        }
        if !self.trials.is_empty() {
            flags.add(&format!("--snapshot-catchup-entries={CATCHUP_ENTRIES}"));
        }
        if self.trials.iter().any(|it| {
            matches!(
                it.action,
                Action::TryFailover | Action::TryBlockedRejoin | Action::TryMinimalQuorum
            )
        }) {
            // Their requirements hold for the default flags.
            flags.add("--strict-reconfig-check=true");
            flags.add("--pre-vote=true");
            flags.add("--election-timeout=100");
        }
        self.add_auth_file(member, &mut flags);
        if self.deployment.is_some() {
            return self.start_waiting(member, flags);
        }
        let peers = self.peers_at_startup(member);
        self.start_member(member, flags, peers, None);
    }

    /// Loads the data directory, and starts the member.
    pub fn start_member(
        &mut self,
        member: usize,
        mut flags: Flags,
        peers: StartupPeers,
        arrival: Option<Arrival>,
    ) {
        let host = &mut self.hosts[member];
        if self.has_strict_leases {
            flags.add("--feature-gates=FastLeaseKeepAlive=false");
        }
        if let Some(bytes) = host.quota_bytes {
            flags.add(&format!("--quota-backend-bytes={bytes}"));
        }
        if !host.is_etcd
            && let Some(store) = self.backup_store.as_ref()
        {
            host.backup_store
                .get_or_insert_with(|| Arc::new(store.client()));
        }
        self.report.starts += 1;
        let old_snapshot = host.starts_nearly_full.then(|| host.snapshot_index());
        match host.start(
            self.now,
            &flags,
            (peers, arrival),
            self.injected_bug,
            &self.oracle,
        ) {
            Ok(()) if host.marked_corrupt => {
                let violation =
                    format!("member {member} starts with data that it had marked as corrupt");
                self.oracle.report_violation(violation);
            }
            Ok(()) if old_snapshot.is_some_and(|old| old < host.snapshot_index()) => {
                self.report.snapshots_at_start += 1;
            }
            Ok(()) => {}
            Err(StartFailure::MarkedCorrupt) => {
                host.marked_corrupt = true;
                host.gone = true;
                return;
            }
            Err(StartFailure::Fault | StartFailure::NoPeer) => {
                self.terminate(member);
                return;
            }
            Err(StartFailure::BadFiles(error)) => {
                let violation = format!("member {member} does not start: {error}");
                self.oracle.report_violation(violation);
                return;
            }
        }
        self.check_arrival(member);
        for work in [Work::Connect, Work::Commit, Work::Scrub] {
            let delay = self.rng.below(10) as u64;
            self.schedule_work(member, work, delay * MS);
        }
        self.settle(member);
    }

    /// Terminates a member's process and schedules its restart, unless the member is gone.
    pub fn terminate(&mut self, member: usize) {
        let seed = self.rng.bits();
        for watcher in &mut self.watchers {
            watcher.leave(member);
        }
        let host = &mut self.hosts[member];
        if host.process.is_some() {
            host.exited_at = self.now;
            host.stopping_since = None;
        }
        host.kill();
        if std::mem::take(&mut host.loses_power) {
            host.disk.cut_power(seed).expect("the disk of a member");
        }
        if self.injected_bug != InjectedBug::Disks {
            host.restore_unlisted_records()
                .expect("the disk of a member");
        }
        // A process may die before it has recorded that it has lost entries.
        if host.rollback.is_some() && !host.has_incomplete_log() {
            host.rollback = Some(Rollback::Unaware);
        }
        self.disconnect_clients(member);
        self.network.disconnect(self.now, member);
        self.schedule_network_events();
        if !self.hosts[member].gone {
            let longest = self.rng.pick(&MAX_DOWNTIMES_MILLIS);
            let delay = 1 + self.rng.below(longest) as u64;
            self.schedule(self.now + delay * MS, Event::Start(member));
        }
    }

    /// Returns whether a member's process is running and not paused.
    pub fn is_awake(&self, member: usize) -> bool {
        let host = &self.hosts[member];
        host.process.is_some() && host.paused_until <= self.now
    }

    /// Returns the member's process if clients can use it. They avoid a diverged member until it
    /// has detected the divergence, because until then it serves wrong data, as etcd would.
    /// They also wait for the seeding, which their writes through a member without the flag would prevent.
    pub fn serving(&mut self, member: usize) -> Option<&mut Process> {
        let needs_auth = self.access.is_some();
        let host = self
            .hosts
            .get_mut(member)
            .filter(|host| host.paused_until <= self.now)?;
        let is_usable = |process: &&mut Process| {
            process.serves
                && (!needs_auth || has_auth(process))
                && (!process.is_diverged() || process.member.condition().is_quarantined())
        };
        host.enter(self.now).filter(is_usable)
    }

    /// Returns the members that have a process.
    pub fn running(&self) -> impl Iterator<Item = (usize, &Process)> {
        self.hosts
            .iter()
            .filter_map(|host| Some((host.number, host.process.as_ref()?)))
    }

    /// Ends the run.
    pub fn report(mut self) -> Report {
        let mut report = std::mem::take(&mut self.report);
        report.violations = self.oracle.violations();
        report.completed = self.clients.completed();
        report.changes = self.oracle.reference_log().changes.len();
        report.elections = self.oracle.elections();
        let repaired = self
            .hosts
            .iter()
            .map(|host| host.metrics.own.records_repaired.get());
        report.repaired = repaired.sum::<u64>() as usize;
        self.watchers.clear();
        for member in 0..self.hosts.len() {
            self.hosts[member].kill();
        }
        report
    }
}
