//! Lost volumes: a member restarts with an empty directory, its old flags and
//! `--initial-cluster-state=existing`, and learns its ID from its peers.

use crate::node::{Host, StartupPeers};
use crate::world::World;

impl World {
    /// Kills a member and empties its directory, if the cluster can be expected to survive that.
    /// Unless `changes` is 0, the next start loses power after that many mutating disk calls.
    pub fn wipe(&mut self, member: usize, changes: u64) {
        // One of two voters is no quorum, and a wiped member does not vote.
        if self.initial_members < 3 || !self.may_wipe(member) {
            return;
        }
        self.terminate(member);
        self.keep_volume(member);
        let host = &mut self.hosts[member];
        host.loses_power_at_start = (changes > 0).then_some(changes);
        if let Err(error) = host.wipe() {
            self.oracle
                .report_violation(format!("cannot wipe a member: {error}"));
        }
        self.operators.has_tampered = true;
        self.operators.rolled_back.push(member);
        self.report.wipes += 1;
    }

    /// Returns whether all other members have complete logs, and know this one as started even
    /// after a crash. Otherwise it could not detect that it has lost its data.
    pub fn may_wipe(&self, member: usize) -> bool {
        let id = self.hosts[member].id;
        let is_witness = |host: &Host| {
            host.stored_members.contains(&id)
                && !host.has_incomplete_log()
                && !self.operators.rolled_back.contains(&host.number)
        };
        let mut others = self.hosts.iter().filter(|host| host.number != member);
        !self.hosts[member].is_etcd
            && self.initial_members > 1
            && self.hosts.len() == self.initial_members
            && !self.operators.has_removed
            && others.all(is_witness)
    }

    /// Returns the peers that a starting member can query. Only a wiped member needs any: initial
    /// members start together, and added members start from a prepared WAL.
    pub fn peers_at_startup(&mut self, member: usize) -> StartupPeers {
        if self.hosts[member].was_wiped {
            self.reachable_peers(member)
        } else {
            StartupPeers::default()
        }
    }

    /// Returns the running peers that a member can reach.
    pub fn reachable_peers(&mut self, member: usize) -> StartupPeers {
        let mut peers = StartupPeers::default();
        for (other, host) in self.hosts.iter().enumerate() {
            if let Some(process) = &host.process
                && self.is_awake(other)
                && self.network.passes(self.now, member, other)
                && self.network.passes(self.now, other, member)
            {
                peers.add(&host.url, process);
            }
        }
        peers
    }
}
