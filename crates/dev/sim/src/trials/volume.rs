//! Trials with a wiped follower.

use super::Roles;
use super::load::{ELECTION, Load, Meter};
use crate::world::World;

/// Time allowed for a wiped member to catch up, and for an election.
const MAX_RECOVERY_TIME: u64 = 50 * ELECTION;

impl World {
    fn require_wipe(&mut self, member: usize, changes: u64) -> Result<(), String> {
        let before = self.report.wipes;
        self.wipe(member, changes);
        if self.report.wipes == before {
            return Err(format!("member {member} cannot be wiped"));
        }
        Ok(())
    }

    /// The member catches up under writes, and then votes again.
    pub(super) fn try_wipe(&mut self, roles: &Roles, changes: u64) -> Result<(), String> {
        let (needed, spare) = roles.split_quorum();
        let load = Load::light();
        let wiped = needed[0];
        Meter::start(self).drive(self, &load, 10 * ELECTION);
        self.require_wipe(wiped, changes)?;
        let has_recovered = |world: &World, _: &Meter| {
            let host = &world.hosts[wiped];
            host.process.as_ref().is_some_and(|process| process.serves)
                && !host.has_incomplete_log()
        };
        let mut meter = Meter::start(self);
        if !meter.drive_until(self, &load, MAX_RECOVERY_TIME, has_recovered) {
            return Err(format!("wiped member {wiped} does not catch up"));
        }
        // Cancel a power failure that has not struck yet.
        self.heal();
        // Leave only a quorum that includes the member, and has no leader.
        if let Some((_, others)) = spare.split_first() {
            self.hold_down(others);
            self.hold_down(&[roles.leader]);
        }
        self.require_write_within(&load, MAX_RECOVERY_TIME)
    }

    /// Only the wiped member could give lagging members a quorum. If it did, they would overwrite
    /// acknowledged writes, which the oracle reports.
    pub(super) fn try_wipe_without_quorum(
        &mut self,
        roles: &Roles,
        changes: u64,
    ) -> Result<(), String> {
        let (needed, lagging) = roles.split_quorum();
        let load = Load::light();
        let wiped = needed[0];
        self.hold_down(lagging);
        let mut meter = Meter::start(self);
        meter.drive(self, &load, 5 * ELECTION);
        meter.require_service(self)?;
        self.hold_down(&[roles.leader]);
        self.hold_down(&needed[1..]);
        self.release(lagging);
        self.require_wipe(wiped, changes)?;
        meter.drive(self, &load, 10 * ELECTION);
        // The directory is no longer empty at the next start.
        self.hosts[wiped].loses_power = true;
        self.terminate(wiped);
        meter.drive(self, &load, 10 * ELECTION);
        match self.leader() {
            Some(leader) => Err(format!("member {leader} leads without the latest writes")),
            None => Ok(()),
        }
    }
}
