//! Trial of `--force-new-cluster` in a deployment, whose members all get the same flags.

use super::Roles;
use super::load::{ELECTION, Load, Meter};
use crate::world::World;

impl World {
    /// The flag is rolled out, stays on through a power failure, and is rolled back. One cluster
    /// with all members must result, and the oracle reports any removal of a member with a volume.
    pub(super) fn try_forcing(&mut self, roles: &Roles, loses_quorum: bool) -> Result<(), String> {
        let mut members = roles.all();
        let first = self.rng.below(members.len());
        members.rotate_left(first);
        let mut survivor = loses_quorum.then(|| self.rng.pick(&members));
        for &member in &members {
            if survivor.is_some_and(|survivor| survivor != member) {
                self.lose_volume(member, 0, true);
            }
        }
        for &member in &members {
            self.restart_forcing(member, true);
            survivor.take_if(|survivor| *survivor == member);
            if survivor.is_none() {
                self.require_whole_cluster()?;
            }
        }
        self.black_out();
        self.require_whole_cluster()?;
        for &member in &members {
            self.restart_forcing(member, false);
        }
        self.require_whole_cluster()
    }

    fn restart_forcing(&mut self, member: usize, forces: bool) {
        self.hosts[member].forces_new_cluster = forces;
        self.stop(member);
        Meter::start(self).drive(self, &Load::light(), 2 * ELECTION);
    }
}
