//! Simulated operators: they add, promote, remove and replace members through the cluster API, and
//! choose flags.

use member_api::{Cluster as _, Maintenance as _, State as _};
use primitives::Rng;

use crate::node::Host;
use crate::script::{Action, Script, Step};
use crate::world::{Event, MS, World};

/// Interval between two reconciliation passes, in microseconds.
const RECONCILE_INTERVAL: u64 = 200 * MS;
/// Scripts add no members beyond this number of hosts. Replacements may.
const MAX_HOSTS: usize = 8;
/// The highest `--max-learners`.
const MAX_LEARNER_LIMIT: usize = 3;

/// The operators' state.
#[derive(Debug, Default)]
pub(crate) struct Operators {
    /// `--max-learners` of every member that may still have to validate the addition of a learner. As in etcd, members that
    /// validate one under different limits disagree on the membership.
    learner_limit: usize,
    /// Number of learner additions proposed.
    additions: usize,
    /// An addition is waiting until all members run with `learner_limit`.
    wants_addition: bool,
    /// A member removal was requested. The cluster cannot also afford to lose members to
    /// corruption.
    pub has_removed: bool,
    /// Some member was given a diverged history or an older log.
    pub has_tampered: bool,
    /// Some member was given a diverged history.
    pub has_diverged: bool,
    /// Members that got an older log and have not caught up since.
    pub rolled_back: Vec<usize>,
    /// The script puts earlier volumes back.
    pub keeps_volumes: bool,
    /// A diverged leader was the only source for a member that needs a snapshot.
    pub lacks_healthy_source: bool,
    /// The script is over, so no more faults are injected.
    pub is_done: bool,
    /// The operators make no more calls.
    pub has_left: bool,
    /// Diverged members that still run are removed, too.
    pub removes_diverged: bool,
}

impl Operators {
    pub fn new(script: &Script, rng: &mut Rng) -> Self {
        Self {
            learner_limit: 1 + rng.below(MAX_LEARNER_LIMIT),
            keeps_volumes: script.has(Action::OldVolume) || script.has(Action::TryReturnedVolume),
            ..Self::default()
        }
    }
}

impl World {
    /// Sends an operator's request to a member.
    pub fn operate(&mut self, member: usize, other: usize, step: Step) {
        let id = self.hosts[other].id;
        match step.action {
            Action::Transfer => self.call(member, async move |member| {
                drop(member.move_leader(id).await);
            }),
            Action::Join if self.hosts.len() < MAX_HOSTS && self.prepare_addition() => {
                let joiner = self.provision_host(member);
                self.add(member, joiner);
            }
            Action::Promote => {
                let learners = self.oracle.conf_state().learners;
                if let Some(learner) = learners.get(step.a as usize % learners.len().max(1)) {
                    self.promote(member, *learner);
                }
            }
            Action::Remove if !self.has_corrupted_members() => {
                self.operators.has_removed = true;
                self.remove(member, id);
            }
            Action::Defragment => self.call(member, async |member| {
                drop(member.backend().defrag());
            }),
            Action::Downgrade => self.send_downgrade(member, true),
            Action::CallOff => self.send_downgrade(member, false),
            _ => {}
        }
    }

    /// Sends a request to a member, if it is serving. Operators ignore the response, and inspect
    /// the cluster again later.
    #[track_caller]
    pub fn call<F>(
        &mut self,
        member: usize,
        request: impl FnOnce(std::sync::Arc<member::Member>) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let Some(process) = self.serving(member) else {
            return;
        };
        process.request(|member| {
            let response = request(member);
            async move {
                response.await;
                None
            }
        });
        self.settle(member);
    }

    /// Returns a voter that serves the cluster's data, preferring the leader.
    pub fn healthy_voter(&mut self) -> Option<usize> {
        let voters = self.oracle.conf_state().voters;
        let healthy = self.running().filter(|(at, process)| {
            self.is_awake(*at)
                && process.is_healthy()
                && voters.contains(&process.member.id)
                && !process.member.is_learner()
        });
        healthy
            .max_by_key(|(_, process)| process.member.is_leader())
            .map(|(at, _)| at)
    }

    /// Chooses `--max-learners` for a start. Any value is safe once the member's database contains
    /// all learner additions.
    pub fn choose_max_learners(&mut self, member: usize) -> usize {
        let (applied, last) = self.oracle.additions();
        let operators = &self.operators;
        let is_settled = !operators.wants_addition && applied == operators.additions && applied > 0;
        if is_settled && self.hosts[member].stored_index() >= last {
            1 + self.rng.below(MAX_LEARNER_LIMIT)
        } else {
            self.operators.learner_limit
        }
    }

    /// Returns whether all members run with the same learner limit. If not, restarts one that
    /// differs.
    fn prepare_addition(&mut self) -> bool {
        let limit = self.operators.learner_limit;
        let differs = self
            .running()
            .map(|(at, _)| at)
            .find(|at| self.hosts[*at].max_learners != limit);
        self.operators.wants_addition = differs.is_some();
        if let Some(member) = differs {
            self.stop(member);
        }
        differs.is_none()
    }

    /// Creates the host for a member that is added through `member`. Every second one gets an ID
    /// with the same low bits as the initial members, so that their request IDs collide.
    fn provision_host(&mut self, member: usize) -> usize {
        let number = self.hosts.len();
        let time = self.hosts[member].clocks.unix_time(self.now);
        let added =
            (!(number - self.initial_members).is_multiple_of(2)).then_some(time.as_secs() as i64);
        let mut host =
            Host::joiner(&self.dir, number, added).expect("a disk for a member that joins");
        host.inject_bug(self.injected_bug);
        self.network.add(host.id);
        self.hosts.push(host);
        number
    }

    fn add(&mut self, member: usize, joiner: usize) {
        let Some(cluster_id) = self
            .serving(member)
            .map(|process| process.member.cluster_id)
        else {
            return;
        };
        let host = &mut self.hosts[joiner];
        host.is_expected = true;
        if let Err(error) = host.prepare_to_join(cluster_id) {
            self.oracle
                .report_violation(format!("cannot create the log of a new member: {error}"));
        }
        let learner = host.as_learner();
        self.operators.additions += 1;
        self.call(member, async move |member| {
            let _ = member.add_member(learner).await;
        });
    }

    fn promote(&mut self, member: usize, id: u64) {
        // As in etcd, only `--strict-reconfig-check` keeps a learner that has stopped from being promoted.
        let is_running = self
            .hosts
            .iter()
            .any(|host| host.id == id && !host.gone && !host.marked_corrupt);
        if is_running {
            let caller = self.operator();
            self.call(member, async move |member| {
                drop(member.member_promote(&caller, id).await);
            });
        }
    }

    /// Asks a member to remove the one with this ID.
    pub fn remove(&mut self, member: usize, id: u64) {
        self.call(member, async move |member| {
            let _ = member.member_remove(id).await;
        });
    }

    /// Runs one reconciliation pass: starts added members, and takes the next step to replace a
    /// member with corrupt data.
    pub fn reconcile_members(&mut self) {
        if self.operators.has_left {
            return;
        }
        self.schedule(self.now + RECONCILE_INTERVAL, Event::Operate);
        if self.deployment.is_some() {
            return self.reconcile_deployment();
        }
        let members = self.oracle.conf_state();
        let is_member = |id| members.voters.contains(&id) || members.learners.contains(&id);
        for number in 0..self.hosts.len() {
            let host = &mut self.hosts[number];
            if host.is_expected && is_member(host.id) {
                host.is_expected = false;
                host.gone = false;
                self.start(number);
            }
        }
        let Some(member) = self.healthy_voter() else {
            return;
        };
        // Remove stopped members first: until then, the others may be needed for the quorum.
        let is_unwanted = |host: &&Host| {
            is_member(host.id)
                && (host.marked_corrupt || host.is_diverged && self.operators.removes_diverged)
        };
        // A member that is about to shut down counts on the others, and cannot foresee a removal.
        if self.hosts.iter().any(|host| host.stopping_since.is_some()) {
            return;
        }
        if let Some(host) = self
            .hosts
            .iter()
            .filter(is_unwanted)
            .max_by_key(|host| host.marked_corrupt)
        {
            return self.remove(member, host.id);
        }
        if let Some(old) = self
            .hosts
            .iter()
            .position(|host| host.marked_corrupt && !host.replaced)
        {
            self.replace(member, old);
        }
    }

    /// Takes the next step to replace a removed member with a new voter.
    fn replace(&mut self, member: usize, old: usize) {
        let members = self.oracle.conf_state();
        let successor = self.hosts[old]
            .successor
            .unwrap_or_else(|| self.provision_host(member));
        self.hosts[old].successor = Some(successor);
        let host = &self.hosts[successor];
        if members.voters.contains(&host.id)
            || host.incarnation > 0 && (host.gone || host.marked_corrupt)
        {
            self.hosts[old].replaced = true;
        } else if !members.learners.is_empty() {
            // Existing learners may use up the learner limit.
            for id in members.learners {
                self.promote(member, id);
            }
        } else if self.prepare_addition() {
            self.add(member, successor);
        }
    }
}
