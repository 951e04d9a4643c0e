//! Trial of the split detector: two members of one cluster are both forced.
//!
//! The two sides commit different entries, so each is a world with an oracle of its own. Worlds with
//! the same number of initial members have the same cluster ID, member IDs and peer URLs.

use super::load::{ELECTION, Load};
use super::{Roles, SETTLE_TIME, UNTIL_HEALED};
use crate::node::{Flags, StartupPeers};
use crate::script::{InjectedBug, Script};
use crate::world::World;

/// The time in which a member must notice that a split has begun or ended, in microseconds.
const DETECTION_TIME: u64 = 30 * ELECTION;

impl World {
    /// Both sides report the split and keep serving. The report ends when the other side stops.
    pub(super) fn try_split(&mut self, roles: &Roles) -> Result<(), String> {
        let ours = roles.leader;
        let theirs = roles.followers[0];
        let script = Script {
            seed: self.rng.bits(),
            initial_members: self.initial_members,
            injected_bug: InjectedBug::Nothing,
            // A script with a trial has no member that stands in for etcd.
            steps: self.trials.clone(),
        };
        let mut other = self.second_world(&script);
        other.network.is_steady = true;
        other.network.heal();
        other.run(&script);
        other.wait_until("the second cluster has formed", Self::has_converged);
        other.run_until(other.now + SETTLE_TIME);
        other.wait_until("the second cluster is quiet", Self::has_converged);
        self.force_alone(ours);
        other.force_alone(theirs);
        let result = self.require_split_reports(ours, &mut other, theirs);
        self.end_second_world(other);
        result
    }

    /// Stops all members for good, except that `survivor` starts with `--force-new-cluster`. The
    /// addresses of the others then lead to the other world.
    fn force_alone(&mut self, survivor: usize) {
        for member in 0..self.hosts.len() {
            self.hosts[member].gone = true;
            self.stop(member);
        }
        self.run_until(self.now + SETTLE_TIME);
        self.is_split = true;
        for host in self.hosts.iter_mut().filter(|it| it.number != survivor) {
            host.misdirected_until = UNTIL_HEALED;
        }
        let host = &mut self.hosts[survivor];
        host.gone = false;
        host.disk.restart();
        host.disk.clear_faults();
        let mut flags = Flags::draw(&mut self.rng, host.max_learners);
        flags.add("--force-new-cluster");
        self.start_member(survivor, flags, StartupPeers::default(), None);
        self.wait_until("the forced member serves", Self::has_converged);
    }

    fn require_split_reports(
        &mut self,
        ours: usize,
        other: &mut Self,
        theirs: usize,
    ) -> Result<(), String> {
        if self.reports_split(ours) || other.reports_split(theirs) {
            return Err("a split is reported although no former member responds".to_owned());
        }
        self.run_beside(other, DETECTION_TIME);
        if !self.reports_split(ours) || !other.reports_split(theirs) {
            return Err("a side does not report the split".to_owned());
        }
        self.require_write_within(&Load::light(), 2 * ELECTION)?;
        other.require_write_within(&Load::light(), 2 * ELECTION)?;
        other.hold_down(&[theirs]);
        self.run_beside(other, DETECTION_TIME);
        if self.reports_split(ours) {
            return Err("the split is still reported after the other side has stopped".to_owned());
        }
        Ok(())
    }

    fn reports_split(&self, member: usize) -> bool {
        self.hosts[member].metrics.own.cluster_split.get() != 0
    }
}
