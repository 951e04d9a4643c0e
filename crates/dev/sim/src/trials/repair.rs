//! Trial with a corrupt record whose repair has to wait.

use member_api::State as _;

use super::load::{ELECTION, Load};
use super::{Roles, UNTIL_HEALED};
use crate::world::World;

/// A value of this size does not fit into the value cache, so it is read from the database.
const UNCACHED_BYTES: usize = 2000;
/// Time for a write to reach the database file of every member.
const COMMIT_TIME: u64 = 3 * ELECTION;

impl World {
    /// A follower needs a corrupt record while its requests reach no peer. It serves no data
    /// meanwhile, and returns to service without a restart once they do.
    pub(super) fn try_late_repair(&mut self, roles: &Roles) -> Result<(), String> {
        let follower = roles.followers[0];
        let incarnation = self.hosts[follower].incarnation;
        self.send_padded_put(roles.leader, 0, UNCACHED_BYTES);
        self.run_until(self.now + COMMIT_TIME);
        for host in self.hosts.iter_mut().filter(|it| it.number != follower) {
            host.misdirected_until = UNTIL_HEALED;
        }
        self.damage(follower, 0, UNCACHED_BYTES / 2);
        self.send_swap(roles.leader, vec![0]);
        self.wait_until("the follower is quarantined", |world| {
            let process = world.hosts[follower].process.as_ref();
            process.is_some_and(|it| it.member.is_quarantined())
        });
        self.require_write_within(&Load::light(), 2 * ELECTION)?;
        self.heal();
        self.wait_until("the follower serves again", Self::has_converged);
        if self.hosts[follower].incarnation != incarnation {
            return Err(format!("member {follower} has restarted"));
        }
        Ok(())
    }
}
