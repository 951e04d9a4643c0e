//! Trials with a stalled apply thread.
//!
//! An etcd member that applies nothing still replicates, so the other members keep serving and the
//! leader stays.

use super::Roles;
use super::load::{ELECTION, Load, Meter, REQUEST_TIMEOUT};
use crate::world::World;

/// Duration of a load that writes more than twice the limit of the in-memory log.
const LOAD_TIME: u64 = 20 * ELECTION;
/// Duration of a stall on all members.
const CLUSTER_STALL_TIME: u64 = 60 * ELECTION;

impl World {
    /// Stalls apply on `members` for `duration` microseconds.
    pub(super) fn stall_apply(&mut self, roles: &Roles, members: &[usize], duration: u64) {
        for member in members {
            self.hosts[*member].apply_until = self.now + duration;
        }
        // Small entries bypass an idle apply thread, but a range deletion does not.
        self.send_delete(roles.leader, 0);
    }

    /// The followers keep serving, and one of them takes over.
    pub(super) fn try_stalled_leader(&mut self, roles: &Roles) -> Result<(), String> {
        self.stall_apply(roles, &[roles.leader], LOAD_TIME + REQUEST_TIMEOUT);
        let load = Load {
            members: roles.followers.clone(),
            ..Load::heavy()
        };
        let mut meter = Meter::start(self);
        meter.drive(self, &load, LOAD_TIME);
        if self.leader() == Some(roles.leader) {
            return Err("the only member that applies nothing still leads".to_owned());
        }
        meter.limit_elections(self, 1)?;
        meter.require_service(self)
    }

    /// The leader keeps serving, although the quorum needs the stalled follower.
    pub(super) fn try_stalled_follower(&mut self, roles: &Roles) -> Result<(), String> {
        let (needed, spare) = roles.split_quorum();
        self.hold_down(spare);
        self.stall_apply(roles, &needed[..1], LOAD_TIME + REQUEST_TIMEOUT);
        let mut meter = Meter::start(self);
        meter.drive(self, &Load::heavy(), LOAD_TIME);
        meter.limit_elections(self, 0)?;
        meter.require_service(self)
    }

    /// No member can serve, and passing leadership around does not help.
    pub(super) fn try_stalled_cluster(&mut self, roles: &Roles) -> Result<(), String> {
        let members = roles.all();
        self.stall_apply(roles, &members, CLUSTER_STALL_TIME);
        let mut meter = Meter::start(self);
        meter.drive(self, &Load::heavy(), LOAD_TIME);
        meter.drive(self, &Load::light(), CLUSTER_STALL_TIME - LOAD_TIME);
        // A leader cannot see whether its followers apply, so each member may have to try.
        meter.limit_elections(self, 2 * members.len())
    }
}
