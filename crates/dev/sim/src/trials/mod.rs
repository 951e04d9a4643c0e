//! Trials: checks of progress while a fault lasts.
//!
//! Random faults overlap, so a run can only require that the cluster recovers after them. A trial
//! starts from a converged cluster on a steady network, holds one fault in place under a load, and
//! requires a level of service that leaves a margin below etcd's. The safety checks stay active.

mod apply;
mod auto_join;
mod disks;
mod failover;
mod forcing;
mod link;
mod load;
mod reads;
mod repair;
mod space;
mod split;
mod tunnel;
mod volume;

use member_api::State as _;

pub(crate) use self::failover::FAULT_COUNT;
use crate::script::{Action, Step};
use crate::world::{MS, World};

/// `--snapshot-catchup-entries` in runs with trials. With fewer, a follower on a thin link would
/// need a snapshot whenever a few entries are in flight.
pub(crate) const CATCHUP_ENTRIES: u64 = 30;
/// The time for restarts and delayed messages to pass before a trial, in microseconds.
const SETTLE_TIME: u64 = 600 * MS;
/// The end of a fault that lasts until the trial heals it.
const UNTIL_HEALED: u64 = u64::MAX;

/// The voters' roles at one moment.
pub(crate) struct Roles {
    pub leader: usize,
    /// In random order; never empty.
    followers: Vec<usize>,
}

impl Roles {
    fn all(&self) -> Vec<usize> {
        [&[self.leader][..], &self.followers].concat()
    }

    /// Splits the followers into those that form a minimal quorum with the leader, and the rest.
    pub fn split_quorum(&self) -> (&[usize], &[usize]) {
        self.followers.split_at(self.followers.len().div_ceil(2))
    }
}

impl World {
    /// Runs the script's trials. The cluster must converge after each.
    pub fn run_trials(&mut self) {
        for step in self.trials.clone() {
            self.network.is_steady = true;
            self.run_until(self.now + SETTLE_TIME);
            self.wait_until("the cluster is ready for a trial", Self::has_converged);
            if !self.oracle.is_clean() {
                return;
            }
            let Some(roles) = self.roles() else {
                return;
            };
            self.report.trials += 1;
            self.report.actions.insert(step.action);
            // A violation during the trial explains its failure.
            if let Err(problem) = self.run_trial(step, &roles)
                && self.oracle.is_clean()
            {
                let violation = format!("{:?}: {problem}: {}", step.action, self.describe());
                return self.oracle.report_violation(violation);
            }
            self.heal();
            self.wait_until("the cluster converges after a trial", Self::has_converged);
            if self.oracle.is_clean() {
                self.require_write();
            }
        }
    }

    fn run_trial(&mut self, step: Step, roles: &Roles) -> Result<(), String> {
        let a = step.a;
        let b = step.b;
        match step.action {
            Action::TrySlowDisks => self.try_slow_disks(roles, a * MS, b),
            Action::TrySlowElection => self.try_slow_election(roles, a * MS),
            Action::TrySlowPartition => self.try_slow_partition(roles, a * MS),
            Action::TryThinLink => self.try_thin_link(roles, a),
            Action::TryStalledApply if b == 0 => self.try_stalled_leader(roles),
            Action::TryStalledApply if b == 1 => self.try_stalled_follower(roles),
            Action::TryStalledApply => self.try_stalled_cluster(roles),
            Action::TryHungRead => self.try_hung_read(roles, b == 1),
            Action::TryWipe if b == 1 => self.try_wipe_without_quorum(roles, a),
            Action::TryWipe => self.try_wipe(roles, a),
            Action::TryBlockedRejoin => self.try_blocked_rejoin(roles),
            Action::TryRejoin => self.try_rejoin(roles, b == 1),
            Action::TryOldVolume => self.try_old_volume(roles, b == 1),
            Action::TryReturnedVolume => self.try_returned_volume(roles, b == 1),
            Action::TryForcing => self.try_forcing(roles, b == 1),
            Action::TryNoSpace => self.try_no_space(roles, step.member % self.initial_members),
            Action::TryFullHistory => {
                self.try_full_history(roles, step.member % self.initial_members, b)
            }
            Action::TryLateRepair => self.try_late_repair(roles),
            Action::TrySplit => self.try_split(roles),
            Action::TryTunnel => self.try_tunnel(roles, b),
            Action::TryFailover => self.try_failover(roles, a, b),
            Action::TryMinimalQuorum if b == 3 => self.try_slow_minimal_quorum(roles),
            Action::TryMinimalQuorum if b == 4 => self.try_slow_cut_off_leader(roles, a * MS),
            Action::TryMinimalQuorum if b == 5 => self.try_separated_followers(roles, a * MS),
            Action::TryMinimalQuorum if b == 6 => self.try_hung_successor(roles, a * MS),
            Action::TryMinimalQuorum => self.try_hung_minimal_quorum(roles, b),
            action => Err(format!("{action:?} is not a trial")),
        }
    }

    /// Returns the current roles, if there is a leader with followers.
    pub fn roles(&mut self) -> Option<Roles> {
        let leader = self.leader()?;
        let voters = self.oracle.conf_state().voters;
        let followers = self.hosts.iter().filter(|host| voters.contains(&host.id));
        let mut followers: Vec<usize> = followers.map(|host| host.number).collect();
        followers.retain(|member| *member != leader);
        let first = self.rng.below(followers.len().max(1));
        followers.rotate_left(first);
        (!followers.is_empty()).then_some(Roles { leader, followers })
    }

    /// Returns the member that leads the highest term.
    pub fn leader(&self) -> Option<usize> {
        let running = self.running();
        let leaders = running.filter(|(_, process)| process.member.is_leader());
        let newest = leaders.max_by_key(|(_, process)| process.node.term());
        newest.map(|(member, _)| member)
    }

    /// Returns the highest term of any running member.
    fn term(&self) -> u64 {
        let running = self.running();
        let terms = running.map(|(_, process)| process.node.term());
        terms.max().unwrap_or(0)
    }

    /// Kills members, and keeps them down until they are released or the trial is over.
    fn hold_down(&mut self, members: &[usize]) {
        for member in members {
            self.hosts[*member].is_held_down = true;
            self.terminate(*member);
        }
    }

    fn release(&mut self, members: &[usize]) {
        for member in members {
            self.hosts[*member].is_held_down = false;
            self.start(*member);
        }
    }
}
