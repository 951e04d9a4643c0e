//! Trials with slow disks.
//!
//! etcd's timers pause while it syncs. It therefore keeps its leader however slow the disks
//! are, and serves every request whose syncs fit into the request timeout.

use member_api::State as _;

use super::load::{ELECTION, Load, Meter, REQUEST_TIMEOUT};
use super::{Roles, UNTIL_HEALED};
use crate::world::World;

/// Duration of the load on slow disks.
const LOAD_TIME: u64 = 40 * ELECTION;
/// The most syncs that a read or a forwarded write waits for, one after another.
const MAX_SYNCS_PER_REQUEST: u64 = 8;
/// A sync that outlasts the election timeout of every member.
const STALLED_SYNC_TIME: u64 = 14 * ELECTION / 10;
/// Time allowed for an election. Slow votes make several split votes in a row likely.
const MAX_ELECTION_TIME: u64 = 150 * ELECTION;
/// Time allowed for a partitioned leader to step down. A busy etcd leader ticks once per sync, and
/// needs up to two election timeouts of ticks.
const MAX_STEP_DOWN_TIME: u64 = 40 * ELECTION;
/// Time allowed for replacing a leader whose quorum includes a hung disk.
const MAX_REPLACEMENT_TIME: u64 = 15 * ELECTION;

impl World {
    fn slow_down(&mut self, members: &[usize], sync_time: u64) {
        for member in members {
            self.hosts[*member].slow_syncs = (sync_time, UNTIL_HEALED);
        }
    }

    /// Requests are served, and leadership moves at most once, from a slow disk to a fast one.
    pub(super) fn try_slow_disks(
        &mut self,
        roles: &Roles,
        sync_time: u64,
        variant: u64,
    ) -> Result<(), String> {
        let leader = roles.leader;
        let follower = roles.followers[0];
        let (slow, max_elections) = match variant {
            0 => (vec![leader], 1),
            1 => (vec![follower], 0),
            2 => (vec![leader, follower], 1),
            _ => (roles.all(), 0),
        };
        self.slow_down(&slow, sync_time);
        let mut load = Load::light();
        if MAX_SYNCS_PER_REQUEST * sync_time < REQUEST_TIMEOUT {
            load.members = roles.all();
            load.read_percent = 30;
        }
        let mut meter = Meter::start(self);
        meter.drive(self, &load, LOAD_TIME);
        meter.limit_elections(self, max_elections)?;
        meter.require_service(self)?;
        let must_move = variant == 0 && sync_time >= STALLED_SYNC_TIME && roles.followers.len() > 1;
        if must_move && self.leader() == Some(leader) {
            return Err("the only member with a stalled disk still leads".to_owned());
        }
        Ok(())
    }

    /// The survivors elect a leader, and keep it.
    pub(super) fn try_slow_election(
        &mut self,
        roles: &Roles,
        sync_time: u64,
    ) -> Result<(), String> {
        let load = Load::light();
        self.slow_down(&roles.all(), sync_time);
        Meter::start(self).drive(self, &load, 5 * ELECTION);
        self.hold_down(&[self.leader().unwrap_or(roles.leader)]);
        self.require_write_within(&load, MAX_ELECTION_TIME)?;
        // The proposals that were held during the election go first.
        Meter::start(self).drive(self, &load, REQUEST_TIMEOUT);
        let mut meter = Meter::start(self);
        meter.drive(self, &load, LOAD_TIME / 2);
        meter.limit_elections(self, 0)?;
        meter.require_service(self)
    }

    /// The healthy members replace a leader that cannot commit, although it does not hear them all.
    pub(super) fn try_hung_minimal_quorum(
        &mut self,
        roles: &Roles,
        variant: u64,
    ) -> Result<(), String> {
        let leader = roles.leader;
        let (heard, unheard) = roles.split_quorum();
        let mut load = Load::light();
        let lead_time = 3 * ELECTION;
        let until = self.now + lead_time + MAX_REPLACEMENT_TIME;
        for member in unheard {
            self.cut(*member, leader, until);
            if variant > 0 {
                self.cut(leader, *member, until);
            }
        }
        Meter::start(self).drive(self, &load, lead_time);
        let hung = if variant == 2 { heard[0] } else { leader };
        self.hosts[hung].log_until = until;
        load.members = vec![heard[heard.len() - 1]];
        // Writes that were already synced may still succeed.
        Meter::start(self).drive(self, &load, ELECTION);
        self.require_write_within(&load, MAX_REPLACEMENT_TIME - 2 * ELECTION)
    }

    /// The healthy members replace a leader that commits slowly, although it does not hear them all.
    pub(super) fn try_slow_cut_off_leader(
        &mut self,
        roles: &Roles,
        sync_time: u64,
    ) -> Result<(), String> {
        let leader = roles.leader;
        let load = Load::light();
        let until = self.now + MAX_REPLACEMENT_TIME;
        for member in roles.split_quorum().1 {
            self.cut(*member, leader, until);
            self.cut(leader, *member, until);
        }
        self.slow_down(&[leader], sync_time);
        let is_replaced = |world: &World, meter: &Meter| meter.new_terms(world) > 0;
        if !Meter::start(self).drive_until(self, &load, MAX_REPLACEMENT_TIME, is_replaced) {
            return Err("the only member with a slow disk still leads".to_owned());
        }
        self.require_write_within(&load, MAX_REPLACEMENT_TIME)
    }

    /// The only member that reaches all others keeps leading, however slow its disk is.
    pub(super) fn try_separated_followers(
        &mut self,
        roles: &Roles,
        sync_time: u64,
    ) -> Result<(), String> {
        let until = self.now + LOAD_TIME + REQUEST_TIMEOUT;
        for from in &roles.followers {
            for to in roles.followers.iter().filter(|to| *to != from) {
                self.cut(*from, *to, until);
            }
        }
        self.slow_down(&[roles.leader], sync_time);
        let load = Load {
            members: roles.followers.clone(),
            ..Load::light()
        };
        let mut meter = Meter::start(self);
        meter.drive(self, &load, LOAD_TIME);
        meter.limit_elections(self, 0)?;
        meter.require_service(self)
    }

    /// A slow leader is replaced in one step, by a member whose database works.
    pub(super) fn try_hung_successor(
        &mut self,
        roles: &Roles,
        sync_time: u64,
    ) -> Result<(), String> {
        let hung = roles.followers[0];
        let load = Load::light();
        self.stall_apply(roles, &[hung], MAX_REPLACEMENT_TIME + ELECTION);
        let mut meter = Meter::start(self);
        meter.drive(self, &load, ELECTION);
        self.slow_down(&[roles.leader], sync_time);
        meter.drive(self, &load, MAX_REPLACEMENT_TIME - ELECTION);
        match self.leader() {
            Some(leader) if leader != roles.leader && leader != hung => {
                meter.limit_elections(self, 1)
            }
            leader => Err(format!("{leader:?} leads while member {hung} hangs")),
        }
    }

    /// The leader stays, because its vote would take longer than any successor waits.
    pub(super) fn try_slow_minimal_quorum(&mut self, roles: &Roles) -> Result<(), String> {
        self.hold_down(roles.split_quorum().1);
        self.slow_down(&[roles.leader], 5 * ELECTION);
        let mut meter = Meter::start(self);
        meter.drive(self, &Load::light(), LOAD_TIME);
        meter.limit_elections(self, 0)
    }

    /// The leader steps down although it is always syncing, and the others replace it.
    pub(super) fn try_slow_partition(
        &mut self,
        roles: &Roles,
        sync_time: u64,
    ) -> Result<(), String> {
        let leader = roles.leader;
        let mut load = Load {
            members: vec![leader],
            interval: (sync_time / 2).max(ELECTION / 10),
            ..Load::light()
        };
        self.slow_down(&[leader], sync_time);
        self.isolate(leader, self.now + 2 * MAX_STEP_DOWN_TIME);
        let has_stepped_down = |world: &World, _: &Meter| {
            let process = world.hosts[leader].process.as_ref();
            process.is_some_and(|process| !process.member.is_leader())
        };
        if !Meter::start(self).drive_until(self, &load, MAX_STEP_DOWN_TIME, has_stepped_down) {
            return Err("the partitioned leader does not step down".to_owned());
        }
        load.members.clone_from(&roles.followers);
        self.require_write_within(&load, MAX_STEP_DOWN_TIME)?;
        // The streams that survived the partition are stuck until its planned end.
        self.hold_down(&[leader]);
        Ok(())
    }
}
