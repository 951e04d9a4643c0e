//! Trials with one failing member, under a light load from clients that use all members.

use super::Roles;
use super::load::{ELECTION, Load, Meter};
use crate::network::MAX_SMALL_PACKET_BYTES;
use crate::world::{MS, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Isolated,
    CannotSend,
    CannotReceive,
    HungLog,
    /// What a hung database leads to.
    HungApply,
    LargePackets {
        is_inbound: bool,
    },
    Firewall,
    Crash,
}

const FAULTS: [Fault; 9] = [
    Fault::Isolated,
    Fault::CannotSend,
    Fault::CannotReceive,
    Fault::HungLog,
    Fault::HungApply,
    Fault::LargePackets { is_inbound: false },
    Fault::LargePackets { is_inbound: true },
    Fault::Firewall,
    Fault::Crash,
];
pub(crate) const FAULT_COUNT: u64 = FAULTS.len() as u64;

/// The deadline of every call.
const DEADLINE: u64 = 5 * ELECTION;
/// From this long after the fault, no call may fail.
const SETTLE_TIME: u64 = 5 * ELECTION;
/// The same after all members have had the fault, or if a stream must time out first.
const SHARED_SETTLE_TIME: u64 = 20 * ELECTION;
/// The same if a leader must see its streams break twice, three unscaled seconds apart.
const BREAKS_SETTLE_TIME: u64 = 45 * ELECTION;
/// How long all members share a fault.
const SHARED_TIME: u64 = 10 * ELECTION;
/// Long enough for a lease of two seconds to expire after an election.
const MEASURED_TIME: u64 = 25 * ELECTION;

impl World {
    /// Soon after the fault no call fails, a renewed lease stays, and an abandoned one expires.
    pub(super) fn try_failover(
        &mut self,
        roles: &Roles,
        fault: u64,
        variant: u64,
    ) -> Result<(), String> {
        let fault = FAULTS[(fault % FAULT_COUNT) as usize];
        let is_shared = variant >= 2;
        let victim = if variant % 2 == 1 {
            roles.leader
        } else {
            roles.followers[0]
        };
        let mut others = roles.all();
        others.retain(|member| *member != victim);
        let is_large = matches!(fault, Fault::LargePackets { .. });
        let mut load = Load {
            // A member that loses only large packets seems healthy again after each redial.
            members: if fault == Fault::Crash || is_large {
                others.clone()
            } else {
                roles.all()
            },
            padding: MAX_SMALL_PACKET_BYTES * usize::from(is_large),
            read_percent: 30,
            ..Load::light()
        };
        let shared_time = SHARED_TIME * u64::from(is_shared);
        let settle_time = match fault {
            Fault::LargePackets { is_inbound: false } => BREAKS_SETTLE_TIME,
            _ if is_shared || is_large => SHARED_SETTLE_TIME,
            _ => SETTLE_TIME,
        };
        let duration = shared_time + settle_time + MEASURED_TIME + DEADLINE;
        self.clients.impatient_percent = Some(0);
        self.clients.deadline = Some(DEADLINE);
        self.send_lease_grant(roles.leader, 1, 0);
        self.send_lease_grant(roles.leader, 2 + 2 * i64::from(is_shared), duration / MS);
        self.run_until(self.now + ELECTION);

        for member in others.iter().filter(|_| is_shared) {
            self.strike(fault, *member, self.now + shared_time);
        }
        self.strike(fault, victim, self.now + duration);
        // Small entries bypass an idle apply thread, but a range deletion does not.
        self.send_delete(roles.leader, 0);
        self.send_padded_put(others[0], 0, load.padding);
        Meter::start(self).drive(self, &load, shared_time);
        self.release(&others);
        let settled = self.now + settle_time;
        let before = self.status_of(victim);
        if !is_shared && matches!(fault, Fault::Crash | Fault::Firewall) {
            self.require_early_leader(victim)?;
        }
        Meter::start(self).drive(self, &load, settled - self.now);
        // A member that has no entry of its new leader cannot tell that this leader does not hear it.
        // It keeps its clients, as an etcd member does.
        if let (Fault::CannotSend, Some(old), Some(new)) = (fault, before, self.status_of(victim))
            && new.term > old.term
            && new.last_index == old.last_index
            && !new.stuck
        {
            load.members = others;
        }
        self.require_full_service(&load)
            .map_err(|problem| format!("{fault:?} on member {victim}: {problem}"))
    }

    fn status_of(&self, member: usize) -> Option<consensus::Status> {
        Some(self.hosts[member].process.as_ref()?.node.status())
    }

    fn strike(&mut self, fault: Fault, member: usize, until: u64) {
        let now = self.now;
        let peers = 0..self.hosts.len();
        match fault {
            Fault::Isolated => self.isolate(member, until),
            Fault::CannotSend => peers.for_each(|peer| self.cut(member, peer, until)),
            Fault::CannotReceive => peers.for_each(|peer| self.cut(peer, member, until)),
            Fault::HungLog => self.hosts[member].log_until = until,
            Fault::HungApply => self.hosts[member].apply_until = until,
            Fault::LargePackets { is_inbound } => {
                self.network.lose_large_packets(member, is_inbound, until);
            }
            Fault::Firewall => peers.for_each(|peer| {
                self.network.reject(now, peer, member, until);
                self.network.reject(now, member, peer, until);
            }),
            Fault::Crash => self.hold_down(&[member]),
        }
        self.schedule_network_events();
    }

    /// Fails unless another member than `victim` leads before any election timer can have fired.
    fn require_early_leader(&mut self, victim: usize) -> Result<(), String> {
        self.run_until(self.now + ELECTION * 9 / 10);
        match self.leader() {
            Some(leader) if leader != victim => Ok(()),
            _ => Err(format!("no early election replaces member {victim}")),
        }
    }

    fn require_full_service(&mut self, load: &Load) -> Result<(), String> {
        let start = self.now;
        let mut meter = Meter::start(self);
        meter.drive(self, load, MEASURED_TIME);
        self.run_until(self.now + DEADLINE - load.interval);
        let served = self.clients.served_calls.iter();
        let served = served.filter(|began| **began >= start).count();
        let sent = meter.sent;
        if served < sent {
            return Err(format!("only {served} of {sent} calls are served"));
        }
        let leader = self.leader().and_then(|it| self.hosts[it].process.as_ref());
        match leader.map(|process| process.member.lease_count()) {
            Some(1) => meter.limit_elections(self, 0),
            count => Err(format!(
                "one lease is renewed, but the leader has {count:?}"
            )),
        }
    }
}
