//! Trials of members with `--auto-join`. That of an old volume also runs without the flag.

use super::Roles;
use super::load::{ELECTION, Load, Meter};
use crate::world::World;

/// Time allowed from the restart of a wiped member until it votes: 15 s with the default timeout.
const MAX_REJOIN_TIME: u64 = 15 * ELECTION;
/// Time allowed for a member to notice that its volume is old, and again to catch up.
const MAX_RECOVERY_TIME: u64 = 30 * ELECTION;

impl World {
    /// A wiped member is a voter again soon, under a new ID.
    pub(super) fn try_rejoin(&mut self, roles: &Roles, wipes_leader: bool) -> Result<(), String> {
        let wiped = if wipes_leader {
            roles.leader
        } else {
            roles.followers[0]
        };
        let load = Load::light();
        let old_id = self.hosts[wiped].id;
        let wipes = self.report.wipes;
        let mut meter = Meter::start(self);
        meter.drive(self, &load, 10 * ELECTION);
        self.lose_volume(wiped, 0, false);
        if self.report.wipes == wipes {
            return Err(format!("member {wiped} cannot be wiped"));
        }
        self.start(wiped);
        let votes = |world: &World, _: &Meter| {
            let host = &world.hosts[wiped];
            let serves = host.process.as_ref().is_some_and(|process| process.serves);
            serves && world.is_deployed() && !host.has_incomplete_log()
        };
        if !meter.drive_until(self, &load, MAX_REJOIN_TIME, votes) {
            return Err(format!("wiped member {wiped} is no voter yet"));
        }
        if self.hosts[wiped].id == old_id {
            return Err(format!("wiped member {wiped} has its old ID"));
        }
        Ok(())
    }

    /// The leader has a quorum but cannot dial its followers, so it could not add a replacement for a
    /// wiped member. It keeps the old ID until it can.
    pub(super) fn try_blocked_rejoin(&mut self, roles: &Roles) -> Result<(), String> {
        let wiped = roles.followers[0];
        let load = Load::light();
        let old_id = self.hosts[wiped].id;
        let mut meter = Meter::start(self);
        meter.drive(self, &load, 10 * ELECTION);
        for follower in &roles.followers[1..] {
            self.network
                .reject(self.now, roles.leader, *follower, super::UNTIL_HEALED);
        }
        self.lose_volume(wiped, 0, false);
        self.start(wiped);
        meter.drive(self, &load, MAX_REJOIN_TIME);
        let members = self.oracle.conf_state();
        if members.voters.len() + members.learners.len() < roles.all().len() {
            return Err(format!("wiped member {wiped} was removed but not added"));
        }
        self.network.heal();
        let is_replaced =
            |world: &World, _: &Meter| world.hosts[wiped].id != old_id && world.is_deployed();
        if !meter.drive_until(self, &load, MAX_RECOVERY_TIME, is_replaced) {
            return Err(format!("wiped member {wiped} is no voter yet"));
        }
        Ok(())
    }

    /// A member has replaced itself after a failed mount, and gets its real volume back. It becomes a
    /// voter without help, even if it `starts_first`, when no peer can tell it of its removal.
    pub(super) fn try_returned_volume(
        &mut self,
        roles: &Roles,
        starts_first: bool,
    ) -> Result<(), String> {
        let member = roles.followers[0];
        let before = self.report.old_volumes;
        self.try_rejoin(roles, false)?;
        Meter::start(self).drive(self, &Load::light(), 3 * ELECTION);
        self.put_back_volume(member, 0);
        if self.report.old_volumes == before {
            return Err(format!("member {member} cannot get its volume back"));
        }
        if starts_first {
            self.hold_down(&roles.all());
            self.release(&[member]);
            let delay = self.rng.below(8 * ELECTION);
            self.run_until(self.now + delay);
            self.release(&roles.all());
        }
        self.require_whole_cluster()
    }

    /// Waits until all listed members are voters with the same entries, and a write succeeds.
    pub(super) fn require_whole_cluster(&mut self) -> Result<(), String> {
        self.wait_until("the listed members form one cluster", |world| {
            world.is_deployed() && world.has_converged()
        });
        self.require_write_within(&Load::light(), MAX_RECOVERY_TIME)
    }

    /// A follower notices that its volume is an old copy. It then either catches up, or, if the
    /// members with the latest writes die, does not help the others to elect a leader.
    pub(super) fn try_old_volume(
        &mut self,
        roles: &Roles,
        loses_quorum: bool,
    ) -> Result<(), String> {
        let (needed, lagging) = roles.split_quorum();
        let load = Load::light();
        let member = needed[0];
        let io = |error: std::io::Error| error.to_string();
        self.hold_down(&[member]);
        let copy = self.hosts[member].copy_volume().map_err(io)?;
        self.release(&[member]);
        self.require_write_within(&load, MAX_RECOVERY_TIME)?;
        let mut meter = Meter::start(self);
        meter.drive(self, &load, 5 * ELECTION);
        if loses_quorum {
            self.hold_down(lagging);
            meter.drive(self, &load, 5 * ELECTION);
        }
        let term = self.term();
        if self.leader() == Some(member) {
            return Ok(());
        }
        self.hold_down(&[member]);
        self.hosts[member].restore_volume(&copy).map_err(io)?;
        self.release(&[member]);
        // A new leader does not know what the member had acknowledged.
        let is_over = |world: &World, _: &Meter| {
            let host = &world.hosts[member];
            let has_caught_up = host.process.as_ref().is_some_and(|process| process.serves);
            host.has_incomplete_log() || has_caught_up || world.term() > term
        };
        if !meter.drive_until(self, &load, MAX_RECOVERY_TIME, is_over) {
            return Err(format!("member {member} does not notice its old volume"));
        }
        if !loses_quorum || !self.hosts[member].has_incomplete_log() {
            return Ok(());
        }
        self.report.old_logs += 1;
        self.hold_down(&[self.leader().unwrap_or(roles.leader)]);
        self.hold_down(&needed[1..]);
        self.release(lagging);
        self.terminate(member);
        meter.drive(self, &load, 15 * ELECTION);
        match self.leader() {
            Some(leader) => Err(format!("member {leader} leads without the latest writes")),
            None => Ok(()),
        }
    }
}
