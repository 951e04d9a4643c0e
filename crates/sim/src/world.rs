//! Time, and what is to happen when.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::TempDir;
use testkit::rng::Rng;

use crate::clients::Clients;
use crate::mail::Transfer;
use crate::network::{Network, Parcel, Turn};
use crate::node::{Flags, Host, LogCopy, Process, Refused, Request, Respond};
use crate::operators::Operators;
use crate::script::{Broken, Script, Step};
use crate::watcher::Watcher;
use crate::witness::Witness;
pub(crate) use crate::work::Work;

/// A millisecond in the unit of all times here.
pub(crate) const MS: u64 = 1000;
/// How long a member that has ended stays down at most, in milliseconds. It may be back within the same election.
const DOWN: [usize; 4] = [3, 40, 400, 400];
/// How much wall clocks differ at most, in microseconds.
const DIFFERENCE: usize = 1_000_000;

/// Something that is to happen.
pub(crate) enum Event {
    Step(Step),
    Start(usize),
    Work {
        member: usize,
        life: u64,
        work: Work,
    },
    Arrive(Parcel),
    /// Connections do something.
    Network(Turn),
    /// A member hears that what it had for another one is lost.
    Unreachable {
        from: usize,
        to: usize,
    },
    /// A database arrives, or its transfer fails.
    Database(Box<Transfer>),
    /// A request arrives.
    Request {
        from: usize,
        to: usize,
        request: Request,
    },
    /// A response arrives at this member.
    Response(usize, Respond),
    /// A member gets an older copy of its log back.
    OldLog(usize, LogCopy),
    Renew {
        lease: i64,
        until: u64,
    },
    Watch(usize),
    /// A full disk has room again.
    Room(usize),
    /// A process that stood still goes on.
    Wake(usize),
    /// Operators start new members and replace those that have stopped.
    Operate,
}

/// What a run was like.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// What is wrong; empty if nothing is.
    pub broken: Vec<String>,
    /// Requests with an answer.
    pub answered: usize,
    /// Changes of keys.
    pub changes: usize,
    /// Faults that happened, and work of operators.
    pub faults: usize,
    /// Processes that were started.
    pub starts: usize,
    /// Databases that were sent.
    pub transfers: usize,
    /// Elections that were won.
    pub elections: usize,
    /// Members that shut down because their data is corrupt.
    pub condemned: usize,
    /// Corrupt records that were repaired.
    pub repaired: usize,
    /// Members that got an older log back.
    pub old_logs: usize,
    /// Runs in which the cluster went to the release before.
    pub downgrades: usize,
    /// The same for two runs exactly if they were the same.
    pub trace: u64,
}

/// A cluster and everything that happens to it.
pub(crate) struct World {
    pub now: u64,
    events: BTreeMap<(u64, u64), Event>,
    planned: u64,
    pub dice: Rng,
    pub broken: Broken,
    pub hosts: Vec<Host>,
    /// The number of initial members.
    pub founders: usize,
    pub operators: Operators,
    /// Until then databases are sent with the snapshot of an earlier entry.
    pub ahead_until: u64,
    /// Lost requests and responses. Their senders notice nothing before their timeouts.
    pub lost: Vec<Event>,
    /// Where disks are.
    pub dir: PathBuf,
    pub network: Network,
    pub clients: Clients,
    pub watchers: Vec<Watcher>,
    /// What the system keeps for processes that stand still, in the order in which it came.
    pub held: BTreeMap<usize, Vec<Parcel>>,
    pub witness: Arc<Witness>,
    pub report: Report,
}

/// Plays a script. All files of the run are in a directory of its own that is gone afterwards.
///
/// # Panics
/// When that directory cannot be made or used.
pub fn play(script: &Script) -> Report {
    let dir = place();
    let mut world = World::new(script, dir.path());
    world.run(script);
    if world.witness.is_content() {
        world.finish();
    }
    world.report()
}

/// A new directory for a run, in memory if that is possible.
///
/// # Panics
/// When it cannot be made.
pub fn place() -> TempDir {
    let memory = Path::new("/dev/shm");
    let place = if memory.is_dir() {
        memory
    } else {
        Path::new("/tmp")
    };
    let dir = tempfile::Builder::new().prefix("sim").tempdir_in(place);
    dir.expect("a directory for the run")
}

impl World {
    pub fn new(script: &Script, dir: &Path) -> Self {
        let mut dice = Rng::new(script.seed);
        let mut hosts = Host::founders(dir, script.founders).expect("disks for the members");
        let mut network = Network::new(dice.bits());
        network.twice = script.broken == Broken::Once;
        for host in &mut hosts {
            network.add(host.id);
            host.break_promise(script.broken);
            host.clocks.set(dice.below(DIFFERENCE) as i64);
        }
        // Some clusters have etcd members, which neither report digests nor supply records.
        if dice.below(5) == 0 {
            for host in hosts.iter_mut().skip(1) {
                host.is_etcd = dice.below(3) > 0;
            }
        }
        if !tracing::dispatcher::has_been_set() {
            // Members write a few lines past `tracing`, such as rejected membership changes.
            logging::set_level(logging::Level::Fatal);
        }
        Self {
            now: 0,
            events: BTreeMap::new(),
            planned: 0,
            operators: Operators::new(&mut dice),
            dice,
            broken: script.broken,
            hosts,
            founders: script.founders,
            ahead_until: 0,
            lost: Vec::new(),
            dir: dir.to_path_buf(),
            network,
            clients: Clients::default(),
            watchers: (0..2).map(Watcher::new).collect(),
            held: BTreeMap::new(),
            witness: Arc::default(),
            report: Report::default(),
        }
    }

    /// Plays all steps.
    pub fn run(&mut self, script: &Script) {
        for member in 0..script.founders {
            self.start(member);
        }
        for step in &script.steps {
            self.plan(step.time * MS, Event::Step(*step));
        }
        self.plan(0, Event::Operate);
        for watcher in 0..self.watchers.len() {
            self.plan(200 * MS, Event::Watch(watcher));
        }
        let last = script.steps.last().map_or(0, |step| step.time * MS);
        self.run_until(last + 100 * MS);
    }

    /// Lets everything happen up to then, unless something is wrong.
    pub fn run_until(&mut self, time: u64) {
        while self.witness.is_content()
            && let Some(entry) = self.events.first_entry()
            && entry.key().0 <= time
        {
            let ((now, _), event) = entry.remove_entry();
            self.now = self.now.max(now);
            self.happen(event);
        }
        self.now = self.now.max(time);
    }

    pub fn plan(&mut self, time: u64, event: Event) {
        self.planned += 1;
        self.events
            .insert((time.max(self.now), self.planned), event);
    }

    pub fn plan_work(&mut self, member: usize, work: Work, delay: u64) {
        let life = self.hosts[member].life;
        let event = Event::Work { member, life, work };
        self.plan(self.now + delay, event);
    }

    pub fn note(&mut self, what: u64) {
        let mixed = self.report.trace ^ what.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ self.now;
        self.report.trace = mixed.rotate_left(17).wrapping_mul(0x0100_0000_01b3);
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Step(step) => {
                self.note(step.what as u64);
                self.step(step);
            }
            Event::Start(member) => self.start(member),
            Event::Work { member, life, work } => self.work(member, life, work),
            Event::Arrive(parcel) => self.arrive(parcel),
            Event::Network(turn) => self.turn(turn),
            Event::Unreachable { from, to } => self.unreachable(from, to),
            Event::Database(transfer) => self.database(*transfer),
            Event::Request { from, to, request } => self.serve(from, to, request),
            Event::Response(member, respond) => self.take_response(member, respond),
            Event::OldLog(member, copy) => self.restore_log(member, &copy),
            Event::Renew { lease, until } => self.renew(lease, until),
            Event::Watch(watcher) => self.watch(watcher),
            Event::Wake(member) => self.wake(member),
            Event::Room(member) => self.hosts[member].disk.clear_faults(),
            Event::Operate => self.look_after_members(),
        }
    }

    /// Whether a process lives on after some work. It ends by itself only where faults were injected.
    pub fn survives(&mut self, member: usize, result: Result<(), String>) -> bool {
        let host = &self.hosts[member];
        if host.disk.killed() {
            self.end(member);
            return false;
        }
        let Err(error) = result else {
            return true;
        };
        if !host.has_met_faults() {
            let text = format!("member {member} ended by itself: {error}");
            self.witness.accuse(text);
        }
        self.end(member);
        false
    }

    /// Starts a member's process, or plans to try again.
    pub fn start(&mut self, member: usize) {
        let host = &self.hosts[member];
        if host.process.is_some() || host.gone {
            return;
        }
        host.disk.restart();
        host.disk.clear_faults();
        let max_learners = self.choose_max_learners(member);
        let flags = Flags::draw(&mut self.dice, max_learners);
        let host = &mut self.hosts[member];
        host.max_learners = max_learners;
        self.report.starts += 1;
        match host.start(self.now, &flags, self.broken, &self.witness) {
            Ok(()) if host.condemned => {
                let text = format!("member {member} starts with data that it has given up");
                self.witness.accuse(text);
            }
            Ok(()) => {}
            Err(Refused::Condemned) => {
                (host.condemned, host.gone) = (true, true);
                return;
            }
            Err(Refused::Fault) => {
                self.end(member);
                return;
            }
            Err(Refused::Files(error)) => {
                let text = format!("member {member} does not start: {error}");
                self.witness.accuse(text);
                return;
            }
        }
        for work in [Work::Connect, Work::Commit, Work::Scrub] {
            let delay = self.dice.below(10) as u64;
            self.plan_work(member, work, delay * MS);
        }
        self.settle(member);
    }

    /// A process is over. Somebody starts it again.
    pub fn end(&mut self, member: usize) {
        let seed = self.dice.bits();
        for watcher in &mut self.watchers {
            watcher.leave(member);
        }
        let host = &mut self.hosts[member];
        if host.process.is_some() {
            (host.ended_at, host.stopping_since) = (self.now, None);
        }
        host.kill();
        if std::mem::take(&mut host.loses_power) {
            host.disk.cut_power(seed).expect("the disk of a member");
        }
        if self.broken != Broken::Disks {
            host.mend_unlisted().expect("the disk of a member");
        }
        self.network.disconnect(self.now, member);
        self.plan_network();
        if !self.hosts[member].gone {
            let longest = self.dice.pick(&DOWN);
            let delay = 1 + self.dice.below(longest) as u64;
            self.plan(self.now + delay * MS, Event::Start(member));
        }
    }

    /// Whether a member's process runs and does not stand still.
    pub fn is_awake(&self, member: usize) -> bool {
        let host = &self.hosts[member];
        host.process.is_some() && host.paused_until <= self.now
    }

    /// A process that clients can use. They keep away from a diverged member until it has found out: it serves wrong data
    /// before that, as etcd would.
    pub fn serving(&mut self, member: usize) -> Option<&mut Process> {
        let host = self
            .hosts
            .get_mut(member)
            .filter(|host| host.paused_until <= self.now)?;
        let is_usable = |process: &&mut Process| {
            process.serves
                && (!process.is_diverged() || process.member.condition().is_quarantined())
        };
        host.enter(self.now).filter(is_usable)
    }

    /// The members whose process runs.
    pub fn running(&self) -> impl Iterator<Item = (usize, &Process)> {
        self.hosts
            .iter()
            .filter_map(|host| Some((host.number, host.process.as_ref()?)))
    }

    fn report(mut self) -> Report {
        let mut report = std::mem::take(&mut self.report);
        report.broken = self.witness.broken();
        report.answered = self.clients.answered();
        report.changes = self.witness.everything().changes.len();
        report.elections = self.witness.elections();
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
