//! Trial of a peer tunnel that restarts within a fraction of an election timeout.

use super::Roles;
use super::load::{ELECTION, Load, Meter, REQUEST_TIMEOUT};
use crate::world::{MS, World};

/// How long the tunnel is down, in microseconds. It outlasts an early election, which a leader that
/// returns between the pre-vote and the vote would spoil.
const DOWNTIME: u64 = ELECTION * 6 / 10;

impl World {
    /// Every call that etcd would serve at the member with the tunnel succeeds.
    pub(super) fn try_tunnel(&mut self, roles: &Roles, variant: u64) -> Result<(), String> {
        let is_leader = variant.is_multiple_of(2);
        let member = if is_leader {
            roles.leader
        } else {
            roles.followers[0]
        };
        let load = Load {
            members: vec![member],
            // The writes of one outage must fit into the small queue of a simulated stream.
            interval: 5 * MS,
            // A follower can forward a write before it notices the break, and lose it, as in etcd.
            read_percent: if is_leader { 40 } else { 100 },
            // An overwritten write is not proposed again after a newer one of its key.
            has_distinct_keys: true,
            ..Load::light()
        };
        self.clients.impatient_percent = Some(0);
        let mut meter = Meter::start(self);
        meter.drive(self, &load, DOWNTIME / 3);
        let stopped = self.now;
        self.stop_tunnel(member, variant / 2, stopped + DOWNTIME);
        meter.drive(self, &load, 2 * DOWNTIME);
        self.run_until(self.now + REQUEST_TIMEOUT);
        let served = meter.served(self);
        let sent = meter.sent;
        if served < sent {
            let mut ops = self.clients.history.ops.iter();
            let last = ops.rfind(|op| op.response.is_none());
            return Err(format!(
                "only {served} of {sent} calls are served after a break at {stopped} µs, and not {last:?}"
            ));
        }
        meter.limit_elections(self, usize::from(is_leader))
    }
}
