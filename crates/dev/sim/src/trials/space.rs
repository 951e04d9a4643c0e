//! Trials of the NOSPACE alarm under `--auto-defrag` and `--auto-compact-on-nospace`.

use std::cell::RefCell;

use member_api::Maintenance as _;
use mvcc::Store;

use super::Roles;
use super::load::{ELECTION, Load, Meter};
use crate::world::World;

/// The quota of the member that runs full.
const QUOTA_BYTES: u64 = 192 << 10;
/// `--auto-defrag-interval`.
const CHECK_INTERVAL_MILLIS: u64 = 50;
/// Time allowed for the alarm to be raised, and to be disarmed.
const MAX_ALARM_TIME: u64 = 100 * ELECTION;
/// How long an alarm that must stay is observed.
const OBSERVATION_TIME: u64 = 6 * ELECTION;
/// `--auto-compact-on-nospace`.
const RETENTION: u64 = 60 * ELECTION;

impl World {
    fn has_alarm(&self) -> bool {
        let mut running = self.running();
        running.any(|(_, process)| !process.member.alarms().is_empty())
    }

    /// The alarm stays while one member is full or down, and goes once that member has room.
    pub(super) fn try_no_space(&mut self, roles: &Roles, full: usize) -> Result<(), String> {
        self.hosts[full].quota_bytes = Some(QUOTA_BYTES);
        for member in roles.all() {
            let interval = if member == full {
                0
            } else {
                CHECK_INTERVAL_MILLIS
            };
            self.set_auto_defrag(member, interval);
        }
        self.wait_until("the members have restarted", Self::has_converged);
        let is_raised = |world: &World, _: &Meter| world.has_alarm();
        if !Meter::start(self).drive_until(self, &Load::heavy(), MAX_ALARM_TIME, is_raised) {
            return Err(format!("member {full} raises no alarm"));
        }
        self.run_until(self.now + ELECTION);
        self.require_alarm("full")?;
        self.set_auto_defrag(full, CHECK_INTERVAL_MILLIS);
        self.hold_down(&[full]);
        self.require_alarm("down")?;

        self.release(&[full]);
        let deadline = self.now + MAX_ALARM_TIME;
        while self.has_alarm() && self.now < deadline {
            // A compaction is limited to what the watchers have seen, so it may take several.
            if let Some(member) = self.healthy_voter() {
                self.send_compaction(member);
            }
            self.run_until(self.now + 5 * ELECTION);
        }
        if self.has_alarm() {
            return Err("the alarm outlasts the compaction".to_owned());
        }
        Ok(())
    }

    /// The alarm ends without an operator, and no revision is compacted before its time.
    pub(super) fn try_full_history(
        &mut self,
        roles: &Roles,
        full: usize,
        fault: u64,
    ) -> Result<(), String> {
        self.hosts[full].quota_bytes = Some(QUOTA_BYTES);
        self.defrags.nospace_retention = RETENTION;
        for member in roles.all() {
            self.set_auto_defrag(member, CHECK_INTERVAL_MILLIS);
        }
        self.wait_until("the members have restarted", Self::has_converged);
        let compacted = self.highest(Store::compact_revision);
        // Otherwise the members' uptime alone would keep them from compacting early.
        self.run_until(self.now + RETENTION);
        let seen = RefCell::new(Vec::new());
        let observe = |world: &World| {
            seen.borrow_mut()
                .push((world.now, world.highest(Store::current_revision)));
        };
        observe(self);
        let is_full = |world: &World, _: &Meter| {
            observe(world);
            // With fewer bytes in use, a defragmentation alone may end the alarm.
            let process = world.hosts[full].process.as_ref();
            let in_use = process.map_or(0, |process| process.standard.defrag.report().in_use);
            world.has_alarm() && in_use >= QUOTA_BYTES / 10 * 9
        };
        if !Meter::start(self).drive_until(self, &Load::heavy(), MAX_ALARM_TIME, is_full) {
            return Err(format!("member {full} does not run full"));
        }
        let raised = self.now;
        self.run_until(raised + RETENTION / 2);
        let crashed = match fault {
            0 => Vec::new(),
            1 => Vec::from_iter(self.leader()),
            _ => roles.all(),
        };
        self.hold_down(&crashed);
        self.run_until(self.now + OBSERVATION_TIME);
        self.release(&crashed);
        // A new leader knows the ages too. Only after a restart must it wait again.
        let deadline = if fault < 2 { raised } else { self.now } + RETENTION + RETENTION / 3;
        while self.highest(Store::compact_revision) <= compacted {
            if self.now > deadline {
                return Err("the leader does not compact".to_owned());
            }
            self.run_until(self.now + ELECTION / 10);
        }
        let revision = self.highest(Store::compact_revision);
        let is_too_young =
            |(at, current): &(u64, i64)| *current < revision && at + RETENTION > self.now;
        if seen.borrow().iter().any(is_too_young) {
            return Err(format!("revision {revision} is compacted too early"));
        }
        self.wait_until("the alarm is disarmed", |world| !world.has_alarm());
        // The load may have left the member just below its quota.
        self.hosts[full].quota_bytes = None;
        self.stop(full);
        Ok(())
    }

    fn highest(&self, revision: fn(&Store) -> i64) -> i64 {
        let revisions = self
            .running()
            .map(|(_, process)| revision(process.member.store()));
        revisions.max().unwrap_or(-1)
    }

    /// Fails if the alarm is disarmed, even briefly, while the full member is in this `state`.
    fn require_alarm(&mut self, state: &str) -> Result<(), String> {
        let end = self.now + OBSERVATION_TIME;
        while self.now < end {
            if !self.has_alarm() {
                return Err(format!("the alarm is disarmed while a member is {state}"));
            }
            self.run_until(self.now + ELECTION / 10);
        }
        Ok(())
    }
}
