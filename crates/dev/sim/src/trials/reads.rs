//! Trial with reads from the WAL that hang.
//!
//! etcd sends a lagging follower its entries from memory, so it serves whatever its reads do.

use super::Roles;
use super::load::{ELECTION, Load, Meter};
use crate::world::World;

/// Number of writes that the follower misses. They exceed the tail, but not the log.
const MISSED_WRITES: u64 = 22;
/// Time allowed for the follower to catch up, or for the quorum to return, which may take elections.
const MAX_RECOVERY_TIME: u64 = 20 * ELECTION;

impl World {
    /// The follower catches up although its entries cannot be read, and the others keep serving.
    pub(super) fn try_hung_read(&mut self, roles: &Roles, is_needed: bool) -> Result<(), String> {
        let (needed, spare) = roles.split_quorum();
        let heavy = Load::heavy();
        let follower = needed[0];
        let load = Load::light();
        self.hold_down(&[follower]);
        Meter::start(self).drive(self, &heavy, MISSED_WRITES * heavy.interval);
        for host in &mut self.hosts {
            host.reads_until[1] = self.now + 2 * MAX_RECOVERY_TIME;
        }
        self.release(&[follower]);
        if is_needed {
            // Nothing commits from now on, so no compaction makes the leader send a snapshot.
            self.hold_down(spare);
            return self.require_write_within(&load, MAX_RECOVERY_TIME);
        }
        let mut meter = Meter::start(self);
        meter.drive(self, &load, MAX_RECOVERY_TIME);
        if self.lag(follower) >= MISSED_WRITES {
            return Err(format!("member {follower} does not catch up"));
        }
        meter.require_service(self)
    }
}
