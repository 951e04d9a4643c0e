//! Trial of the NOSPACE alarm under `--auto-defrag`.

use member_api::Maintenance as _;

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
