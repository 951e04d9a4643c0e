//! Trial with a thin link.
//!
//! etcd keeps its log while it sends a snapshot and for a while after. A follower whose link is
//! faster than the writes therefore needs only one.

use super::load::{ELECTION, Load, Meter};
use super::{CATCHUP_ENTRIES, Roles, UNTIL_HEALED};
use crate::world::{MS, World};

/// The share of the link that the writes take.
const LOAD_PERCENT: u64 = 25;
/// The average size of a write of the heavy load on the wire.
const WRITE_BYTES: u64 = 1200;
/// Number of writes that the follower misses. The database then takes so long to send that the
/// writes meanwhile exceed the in-memory log.
const MISSED_WRITES: u64 = 200;
/// Time allowed for catching up, as a multiple of the time that the database takes on the link.
const MAX_TRANSFER_TIMES: u64 = 4;
/// The first snapshot may be sent before the follower is connected.
const MAX_SNAPSHOTS: usize = 2;

impl World {
    /// The follower catches up with one snapshot, while the others serve.
    pub(super) fn try_thin_link(
        &mut self,
        roles: &Roles,
        bytes_per_milli: u64,
    ) -> Result<(), String> {
        let follower = roles.followers[0];
        let rate = bytes_per_milli.max(1);
        let mut load = Load::heavy();
        self.hold_down(&[follower]);
        Meter::start(self).drive(self, &load, MISSED_WRITES * load.interval);

        let running = self.running();
        let sizes = running.map(|(_, process)| process.member.backend().size());
        let transfer_time = sizes.max().unwrap_or(0) * MS / rate;
        let timeout = MAX_TRANSFER_TIMES * transfer_time + 10 * ELECTION;
        load.interval = WRITE_BYTES * MS * 100 / (rate * LOAD_PERCENT);
        self.network.limit_bandwidth(follower, rate, UNTIL_HEALED);
        self.release(&[follower]);

        let mut meter = Meter::start(self);
        let before = self.report.transfers;
        let snapshots = |world: &World| world.report.transfers - before;
        // A follower without pre-vote may force an election, which voids the snapshot on its way.
        let has_too_many = |world: &World, meter: &Meter| {
            let leaders = 1 + usize::from(meter.new_terms(world) > 0);
            snapshots(world) > leaders * MAX_SNAPSHOTS
        };
        let is_over = |world: &World, meter: &Meter| {
            world.lag(follower) <= CATCHUP_ENTRIES / 2 || has_too_many(world, meter)
        };
        let is_in_time = meter.drive_until(self, &load, timeout, is_over)
            || meter.new_terms(self) > 0 && meter.drive_until(self, &load, timeout, is_over);
        if !is_in_time || has_too_many(self, &meter) {
            return Err(format!(
                "member {follower} lags by {} entries after {} snapshots",
                self.lag(follower),
                snapshots(self)
            ));
        }
        meter.require_service(self)
    }

    /// Returns how many entries a member has yet to apply to reach the most advanced one.
    pub(super) fn lag(&self, member: usize) -> u64 {
        let applied = self.running().map(|(_, process)| process.member.applied());
        let own = self.hosts[member].process.as_ref();
        applied.max().unwrap_or(0) - own.map_or(0, |process| process.member.applied())
    }
}
