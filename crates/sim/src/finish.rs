//! The end of a run: nothing goes wrong any more, and everything must come right.

use service::State as _;
use testkit::checked::check;

use crate::node::Process;
use crate::script::Broken;
use crate::world::{MS, World};

/// How long the members may take for each thing that has to come right.
const PATIENCE: u64 = 15_000 * MS;

impl World {
    /// Heals everything, waits until the members agree, and compares what everybody knows.
    pub fn finish(&mut self) {
        self.heal();
        self.check_safeguards();
        if self.operators.lacks_healthy_source {
            // No member with the cluster's data can catch up. Clients must not have been misled all the same.
            return self.check();
        }
        if self.broken != Broken::Disks {
            for host in &mut self.hosts {
                host.mend().expect("the disk of a member");
            }
        }
        self.operators.removes_diverged = true;
        self.come_right("members with corrupt data are replaced", |world| {
            let is_settled = |host: &crate::node::Host| {
                host.replaced || !host.condemned && (host.gone || !host.is_diverged)
            };
            world.hosts.iter().all(is_settled) || world.operators.lacks_healthy_source
        });
        if self.operators.lacks_healthy_source {
            return self.check();
        }
        self.come_right(
            "all members serve and have applied the same",
            Self::is_quiet,
        );
        self.change_something();
        self.end_downgrade();
        self.come_right("all leases end", |world| {
            world
                .running()
                .all(|(_, process)| process.member.lessor().is_empty())
        });
        self.come_right("all have applied the same", Self::is_quiet);
        let last = self.witness.everything().last;
        self.come_right("all watchers have seen the last change", |world| {
            world.watchers.iter().all(|watcher| watcher.known >= last)
        });
        if self.witness.is_content() {
            self.compare();
            self.check();
        }
    }

    /// Whatever was wrong before, a write must succeed now. One can still get lost while leadership moves.
    pub fn change_something(&mut self) {
        let answered = self.clients.answered();
        for _ in 0..40 {
            if let Some(member) = self.healthy_voter() {
                self.ask_put(member, "last".to_owned(), 0);
            }
            self.run_until(self.now + 200 * MS);
            if self.clients.answered() > answered || self.operators.lacks_healthy_source {
                return;
            }
        }
        let text = format!("no write succeeds: {}", self.describe());
        self.witness.accuse(text);
    }

    /// Members agree on versions, and the cluster can always go back to what its members' release does.
    fn end_downgrade(&mut self) {
        self.come_right("all agree on versions", Self::agrees_on_versions);
        for _ in 0..10 {
            if self.is_at_its_release() {
                return;
            }
            if let Some(member) = self.healthy_voter() {
                self.ask_downgrade(member, false);
            }
            self.run_until(self.now + 1000 * MS);
        }
        self.come_right("no downgrade", Self::is_at_its_release);
    }

    fn heal(&mut self) {
        self.network.heal();
        for member in 0..self.hosts.len() {
            let host = &mut self.hosts[member];
            host.loses_power = false;
            host.disk.restart();
            host.disk.clear_faults();
            self.start(member);
        }
    }

    fn is_quiet(&self) -> bool {
        let members = self.witness.conf_state();
        let is_member = |id| members.voters.contains(&id) || members.learners.contains(&id);
        let all = self
            .hosts
            .iter()
            .filter(|host| !host.gone || is_member(host.id));
        let applied = |process: &Process| process.is_healthy().then(|| process.member.applied());
        let applied: Option<Vec<u64>> = all.map(|host| applied(host.process.as_ref()?)).collect();
        let equal = applied.is_some_and(|applied| applied.windows(2).all(|two| two[0] == two[1]));
        let awake = self.hosts.iter().all(|host| host.paused_until <= self.now);
        equal
            && awake
            && self
                .running()
                .any(|(_, process)| process.member.is_leader())
    }

    /// Lets time pass until `done`; it is a fault if that takes too long.
    pub fn come_right(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        let limit = self.now + PATIENCE;
        while self.witness.is_content() && !done(self) {
            if self.now >= limit {
                self.witness
                    .accuse(format!("not in time: {what}: {}", self.describe()));
                return;
            }
            self.run_until(self.now + 20 * MS);
        }
    }

    fn describe(&self) -> String {
        let one = |host: &crate::node::Host| {
            let Some(process) = &host.process else {
                return format!("{} is down (gone: {})", host.number, host.gone);
            };
            let member = &process.member;
            format!(
                "{} {:x?} {:?} serves: {} diverged: {} applied {} leases {}",
                host.number,
                member.node().status(),
                member.condition(),
                process.serves,
                host.is_diverged,
                member.applied(),
                member.lessor().len(),
            )
        };
        let hosts: Vec<String> = self.hosts.iter().map(one).collect();
        let known: Vec<i64> = self.watchers.iter().map(|watcher| watcher.known).collect();
        format!(
            "{}; {:x?}; watchers at {known:?}",
            hosts.join("; "),
            self.witness.conf_state()
        )
    }

    /// Members that have applied the same hold the same.
    fn compare(&mut self) {
        let mut first = None;
        let running: Vec<usize> = self.running().map(|(at, _)| at).collect();
        for at in running {
            let Some(process) = &self.hosts[at].process else {
                continue;
            };
            let hash = match process.member.store().hash_kv(0) {
                Ok(hash) => (hash.hash, hash.compact_revision, hash.hash_revision),
                Err(error) => {
                    self.witness
                        .accuse(format!("no hash of member {at}: {error}"));
                    return;
                }
            };
            let database = process.member.store().backend().hash().ok();
            let members = process.member.membership().conf_state();
            // A change that raft has seen already only yields its configuration.
            let raft = process
                .member
                .node()
                .apply_conf_change(0, None)
                .unwrap_or_default();
            if members != raft {
                self.witness.accuse(format!(
                    "raft and the state machine of member {at} disagree on the members: {raft:?}, {members:?}"
                ));
            }
            let found = (hash, database, members);
            let expected = first.get_or_insert_with(|| (at, found.clone()));
            if expected.1 != found {
                self.witness.accuse(format!(
                    "members {} and {at} differ: {:?}, {found:?}",
                    expected.0, expected.1
                ));
            }
            self.report.trace ^= u64::from(found.0.0);
        }
    }

    /// What clients were told must be what the members did.
    fn check(&mut self) {
        let mut history = std::mem::take(&mut self.clients.history);
        history.base = 1;
        history.seen.push(self.witness.everything());
        history
            .seen
            .extend(self.watchers.iter().map(crate::watcher::Watcher::seen));
        for problem in check::check(&history) {
            self.witness.accuse(problem);
        }
        self.clients.history = history;
    }
}
