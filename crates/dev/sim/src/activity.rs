//! Peer activity: the production code judges each peer by the fate of the simulated connections.

use std::sync::Arc;

use member::Network as _;
use peer_transport::NoObserver;
use peer_transport::queues::Activity;

use crate::network::Notice;
use crate::world::World;

fn deactivate(activity: &Activity) {
    activity.deactivate("reach", "a simulated link", "fault");
}

impl World {
    /// Maintains a member's streams, and checks that it considers its connected peers active.
    pub fn connect(&mut self, member: usize) {
        self.network.maintain_streams(self.now, member, &self.hosts);
        self.schedule_network_events();
        let Some(process) = &self.hosts[member].process else {
            return;
        };
        // Streams are dialled by host, so the failing dials to a host's earlier IDs are made up here.
        for (id, activity) in process.peers.activity.lock().iter() {
            if self.network.find(*id).is_none() {
                deactivate(activity);
            }
        }
        let connected = self
            .running()
            .filter(|(other, _)| self.network.is_connected(member, *other));
        for (other, peer) in connected {
            if process.peers.active_since(self.network.id(other)).is_none() {
                let violation =
                    format!("member {member} considers connected member {other} inactive");
                self.oracle.report_violation(violation);
            }
            // A member with nothing to send learns of its removal only when a peer rejects its connection.
            if peer.sink().is_removed(process.member.id) {
                process.sink().removed();
            }
        }
    }

    /// Tells the members what has become of their connections.
    pub fn deliver_notices(&mut self) {
        for (member, id, notice) in std::mem::take(&mut self.network.notices) {
            let responds = self.network.find(id).is_some_and(|it| self.is_awake(it));
            let is_etcd = self
                .network
                .find(id)
                .is_some_and(|it| self.hosts[it].is_etcd);
            let Some(process) = self.hosts[member].enter(self.now) else {
                continue;
            };
            if is_etcd && matches!(notice, Notice::Opened) {
                process.peers.etcd_ids.lock().insert(id);
            }
            let mut peers = process.peers.activity.lock();
            let activity = peers
                .entry(id)
                .or_insert_with(|| Activity::new(id, Arc::new(NoObserver)));
            match notice {
                Notice::Opened => activity.stream_opened(process.now()),
                Notice::Replaced => activity.stream_closed(),
                Notice::Lost => {
                    activity.stream_closed();
                    deactivate(activity);
                }
                Notice::Posted if responds => activity.activate(process.now()),
                Notice::Posted | Notice::Failed => deactivate(activity),
                Notice::Refused(url, count) => {
                    deactivate(activity);
                    if activity.refused(&url, count) {
                        self.report.peers_down += 1;
                        process.sink().report_down(id);
                    }
                }
            }
        }
    }
}
