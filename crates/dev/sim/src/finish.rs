//! Final phase of a run: all faults stop, and the cluster must converge.

use member_api::State as _;
use testkit::checked::check;

use crate::node::{Process, Waiting};
use crate::script::InjectedBug;
use crate::world::{MS, World};

/// Time allowed for each convergence condition, in microseconds.
const CONVERGENCE_TIMEOUT: u64 = 15_000 * MS;

impl World {
    /// Heals all faults, waits for the members to converge, and checks their state and the client
    /// history.
    pub fn finish(&mut self) {
        self.heal();
        if !self.settle_deployment() {
            return self.check_history();
        }
        self.check_safeguards();
        if self.operators.lacks_healthy_source {
            // No member with the cluster's data can catch up. The client history must still be
            // valid.
            return self.check_history();
        }
        if self.injected_bug != InjectedBug::Disks {
            for host in &mut self.hosts {
                host.restore_records().expect("the disk of a member");
            }
        }
        self.operators.removes_diverged = true;
        self.wait_until("members with corrupt data are replaced", |world| {
            let is_settled = |host: &crate::node::Host| {
                host.replaced || !host.marked_corrupt && (host.gone || !host.is_diverged)
            };
            world.hosts.iter().all(is_settled) || world.operators.lacks_healthy_source
        });
        if self.operators.lacks_healthy_source {
            return self.check_history();
        }
        self.wait_until(
            "all members serve and have the same applied index",
            Self::has_converged,
        );
        self.wait_until("the seeding has ended", Self::is_seeded);
        self.require_write();
        self.run_trials();
        self.end_downgrade();
        self.wait_until("all leases expire", |world| {
            world
                .running()
                .all(|(_, process)| process.member.lease_count() == 0)
        });
        self.wait_until(
            "all members have the same applied index",
            Self::has_converged,
        );
        let last = self.oracle.reference_log().last;
        self.wait_until("all watchers have seen the last change", |world| {
            world
                .watchers
                .iter()
                .all(|watcher| watcher.delivered >= last)
        });
        if self.oracle.is_clean() {
            self.compare_members();
            self.check_backups(last);
            self.check_history();
        }
    }

    /// Checks that a write succeeds. It retries, because a write can still be lost during a leader
    /// change.
    pub fn require_write(&mut self) {
        let first = self.clients.history.ops.len();
        for _ in 0..40 {
            if let Some(member) = self.healthy_voter() {
                self.send_put(member, "last".to_owned(), 0);
            }
            self.run_until(self.now + 200 * MS);
            let mut sent = self.clients.history.ops[first..].iter();
            if sent.any(|op| op.response.is_some()) || self.operators.lacks_healthy_source {
                return;
            }
        }
        let violation = format!("no write succeeds: {}", self.describe());
        self.oracle.report_violation(violation);
    }

    /// Checks that the members agree on versions, and that any downgrade can be cancelled.
    fn end_downgrade(&mut self) {
        self.wait_until("all agree on versions", Self::agrees_on_versions);
        for _ in 0..10 {
            if self.is_at_binary_version() {
                return;
            }
            if let Some(member) = self.healthy_voter() {
                self.send_downgrade(member, false);
            }
            self.run_until(self.now + 1000 * MS);
        }
        self.wait_until("no downgrade", Self::is_at_binary_version);
    }

    /// Stops all faults, and starts the members that are down.
    pub fn heal(&mut self) {
        self.network.heal();
        self.clients.impatient_percent = None;
        self.clients.deadline = None;
        for member in 0..self.hosts.len() {
            let host = &mut self.hosts[member];
            host.loses_power = false;
            host.is_held_down = false;
            host.slow_syncs = (0, 0);
            host.loses_power_at_start = None;
            host.misdirected_until = host.misdirected_until.min(self.now);
            host.disk.restart();
            host.disk.clear_faults();
            self.start(member);
        }
    }

    /// Returns whether all members serve, have a leader and have applied the same entries.
    pub fn has_converged(&self) -> bool {
        let members = self.oracle.conf_state();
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

    /// Advances time until `done` holds. A timeout is a violation.
    pub fn wait_until(&mut self, condition: &str, done: impl Fn(&Self) -> bool) {
        let deadline = self.now + CONVERGENCE_TIMEOUT;
        while self.oracle.is_clean() && !done(self) {
            if self.now >= deadline {
                self.oracle.report_violation(format!(
                    "timed out waiting until {condition}: {}",
                    self.describe()
                ));
                return;
            }
            self.run_until(self.now + 20 * MS);
        }
    }

    /// Describes the state of all members, for a violation.
    pub fn describe(&self) -> String {
        let describe_host = |host: &crate::node::Host| {
            let Some(process) = &host.process else {
                let id = host.id;
                let waits = host.waiting.is_some();
                let idles = host.waiting.as_ref().is_some_and(Waiting::is_idle);
                return format!(
                    "{} ({id:x}) is down (gone: {}, waits: {waits}, idles: {idles})",
                    host.number, host.gone
                );
            };
            let member = &process.member;
            format!(
                "{} {:x?} {:?} serves: {} diverged: {} applied {} leases {}",
                host.number,
                process.node.status(),
                member.condition(),
                process.serves,
                host.is_diverged,
                member.applied(),
                member.lease_count(),
            )
        };
        let hosts: Vec<String> = self.hosts.iter().map(describe_host).collect();
        let known: Vec<i64> = self
            .watchers
            .iter()
            .map(|watcher| watcher.delivered)
            .collect();
        format!(
            "{}; {:x?}; watchers at {known:?}",
            hosts.join("; "),
            self.oracle.conf_state()
        )
    }

    /// Checks that members with the same applied index have the same state.
    fn compare_members(&mut self) {
        let mut first = None;
        let running: Vec<usize> = self.running().map(|(at, _)| at).collect();
        for at in running {
            let Some(process) = &self.hosts[at].process else {
                continue;
            };
            let hash = match process.member.store().hashes().hash_kv(0) {
                Ok(hash) => (hash.hash, hash.compact_revision, hash.hash_revision),
                Err(error) => {
                    self.oracle
                        .report_violation(format!("no hash of member {at}: {error}"));
                    return;
                }
            };
            let database = process.member.backend().hash().ok();
            let members = process.member.membership().conf_state();
            // Applying a conf change that Raft has already seen only returns its configuration.
            let raft = process.node.apply_conf_change(0, None).unwrap_or_default();
            if members != raft {
                self.oracle.report_violation(format!(
                    "raft and the state machine of member {at} disagree on the members: {raft:?}, {members:?}"
                ));
            }
            let found = (hash, database, members);
            let expected = first.get_or_insert_with(|| (at, found.clone()));
            if expected.1 != found {
                self.oracle.report_violation(format!(
                    "members {} and {at} differ: {:?}, {found:?}",
                    expected.0, expected.1
                ));
            }
            self.report.trace ^= u64::from(found.0.0);
        }
    }

    /// Waits for the open calls, and checks the client history against what the members applied.
    fn check_history(&mut self) {
        self.operators.has_left = true;
        self.wait_until("all calls have ended", |world| {
            !world.running().any(|(_, process)| process.has_open_calls())
        });
        self.check_log();
        let mut history = std::mem::take(&mut self.clients.history);
        history.base = 1;
        history.watch_logs.push(self.oracle.reference_log());
        history
            .watch_logs
            .extend(self.watchers.iter().map(crate::watcher::Watcher::log));
        for problem in check::check(&history) {
            self.oracle.report_violation(problem);
        }
        self.clients.history = history;
    }
}
