//! Peer traffic metrics.

use std::sync::Arc;

use arc_swap::ArcSwap;
use go_compat::Hex;
use primitives::Mutex;
use prometheus::{HistogramVec, IntCounterVec, IntGaugeVec};

use super::buckets::{ROUND_TRIP, SNAPSHOT_SAVE};
use super::factory::MetricFactory;
use super::lazy::{Lazy, LazyCounter, LazyGauge, LazyHistogram};

/// Maximum number of peers with series. Any further IDs are assumed to be forged and are not
/// counted.
const MAX_PEERS: usize = 256;
/// The label for a snapshot whose sender is unknown.
const UNKNOWN_SENDER: &str = "UNKNOWN_SNAPSHOT_SENDER";

/// The `etcd_network_*` metrics for peers. Series appear with their first use.
#[derive(Debug)]
pub struct PeerMetrics {
    families: Families,
    local: String,
    /// Series by member. Lookups are lock-free; only adding a new member takes a lock.
    peers: ArcSwap<Vec<(u64, Arc<Peer>)>>,
    adding: Mutex<()>,
}

#[derive(Debug)]
struct Families {
    active: IntGaugeVec,
    known: IntGaugeVec,
    disconnected: IntCounterVec,
    sent_bytes: IntCounterVec,
    sent_failures: IntCounterVec,
    received_bytes: IntCounterVec,
    received_failures: IntCounterVec,
    round_trip: HistogramVec,
    send: SnapshotFamilies,
    receive: SnapshotFamilies,
}

/// The metrics of snapshot transfers in one direction.
#[derive(Debug)]
struct SnapshotFamilies {
    success: IntCounterVec,
    failures: IntCounterVec,
    inflights: IntGaugeVec,
    duration: HistogramVec,
}

/// The series of one member.
#[derive(Debug)]
#[allow(missing_docs)] // each field is the metric of its name
pub struct Peer {
    pub active: LazyGauge,
    pub known: LazyGauge,
    pub disconnected: LazyCounter,
    pub sent_bytes: LazyCounter,
    pub sent_failures: LazyCounter,
    pub received_bytes: LazyCounter,
    pub received_failures: LazyCounter,
    pub round_trip: LazyHistogram,
    pub send_success: LazyCounter,
    pub send_failures: LazyCounter,
    pub send_inflights: LazyGauge,
    pub send_duration: LazyHistogram,
    pub receive_success: LazyCounter,
    pub receive_failures: LazyCounter,
    pub receive_inflights: LazyGauge,
    pub receive_duration: LazyHistogram,
}

impl Families {
    fn new(factory: &MetricFactory<'_>) -> Self {
        let name = |name: &str| format!("etcd_network_{name}");
        let counter =
            |suffix: &str, help, label| factory.counter_vec(&name(suffix), help, &[label]);
        let pair = ["Local", "Remote"];
        Self {
            active: factory.gauge_vec(
                &name("active_peers"),
                "1 while this member can exchange messages with the peer, otherwise 0.",
                &pair,
            ),
            known: factory.gauge_vec(
                &name("known_peers"),
                "1 for each member of the cluster, including this one; 0 after its removal.",
                &pair,
            ),
            disconnected: factory.counter_vec(
                &name("disconnected_peers_total"),
                "Times that this member lost contact with the peer.",
                &pair,
            ),
            sent_bytes: counter(
                "peer_sent_bytes_total",
                "Cumulative size of the Raft messages to the peer.",
                "To",
            ),
            sent_failures: counter(
                "peer_sent_failures_total",
                "Failed attempts to send Raft messages to the peer.",
                "To",
            ),
            received_bytes: counter(
                "peer_received_bytes_total",
                "Cumulative size of the Raft messages from the peer.",
                "From",
            ),
            received_failures: counter(
                "peer_received_failures_total",
                "Raft messages from the peer that were malformed, or dropped because of overload.",
                "From",
            ),
            round_trip: factory.histogram_vec(
                &name("peer_round_trip_time_seconds"),
                "Smoothed response time of the health probes to the peer.",
                &["To"],
                ROUND_TRIP,
            ),
            send: SnapshotFamilies::sent(factory),
            receive: SnapshotFamilies::received(factory),
        }
    }

    fn resolve(&self, local: &str, id: u64) -> Peer {
        let id = Hex(id).to_string();
        let one = [&*id];
        let pair = [local, &*id];
        Peer {
            active: Lazy::new(&self.active, &pair),
            known: Lazy::new(&self.known, &pair),
            disconnected: Lazy::new(&self.disconnected, &pair),
            sent_bytes: Lazy::new(&self.sent_bytes, &one),
            sent_failures: Lazy::new(&self.sent_failures, &one),
            received_bytes: Lazy::new(&self.received_bytes, &one),
            received_failures: Lazy::new(&self.received_failures, &one),
            round_trip: Lazy::new(&self.round_trip, &one),
            send_success: Lazy::new(&self.send.success, &one),
            send_failures: Lazy::new(&self.send.failures, &one),
            send_inflights: Lazy::new(&self.send.inflights, &one),
            send_duration: Lazy::new(&self.send.duration, &one),
            receive_success: Lazy::new(&self.receive.success, &one),
            receive_failures: Lazy::new(&self.receive.failures, &one),
            receive_inflights: Lazy::new(&self.receive.inflights, &one),
            receive_duration: Lazy::new(&self.receive.duration, &one),
        }
    }
}

impl SnapshotFamilies {
    fn sent(factory: &MetricFactory<'_>) -> Self {
        Self {
            success: factory.counter_vec(
                "etcd_network_snapshot_send_success",
                "Database snapshots that the peer accepted from this member.",
                &["To"],
            ),
            failures: factory.counter_vec(
                "etcd_network_snapshot_send_failures",
                "Database snapshots that did not reach the peer.",
                &["To"],
            ),
            inflights: factory.gauge_vec(
                "etcd_network_snapshot_send_inflights_total",
                "Database snapshots in transit to the peer.",
                &["To"],
            ),
            duration: factory.histogram_vec(
                "etcd_network_snapshot_send_total_duration_seconds",
                "Time to transfer a database snapshot to the peer.",
                &["To"],
                SNAPSHOT_SAVE,
            ),
        }
    }

    fn received(factory: &MetricFactory<'_>) -> Self {
        Self {
            success: factory.counter_vec(
                "etcd_network_snapshot_receive_success",
                "Database snapshots that this member accepted from the peer.",
                &["From"],
            ),
            failures: factory.counter_vec(
                "etcd_network_snapshot_receive_failures",
                "Database snapshots from the peer that were rejected or incomplete.",
                &["From"],
            ),
            inflights: factory.gauge_vec(
                "etcd_network_snapshot_receive_inflights_total",
                "Database snapshots in transit from the peer.",
                &["From"],
            ),
            duration: factory.histogram_vec(
                "etcd_network_snapshot_receive_total_duration_seconds",
                "Time to download and store a database snapshot from the peer.",
                &["From"],
                SNAPSHOT_SAVE,
            ),
        }
    }
}

impl PeerMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>, local: u64) -> Self {
        Self {
            families: Families::new(factory),
            local: Hex(local).to_string(),
            peers: ArcSwap::default(),
            adding: Mutex::default(),
        }
    }

    /// Calls `act` with the series of a member.
    pub fn with(&self, id: u64, act: impl FnOnce(&Peer)) {
        let peers = self.peers.load();
        if let Some((_, peer)) = peers.iter().find(|(known, _)| *known == id) {
            act(peer);
        } else if let Some(peer) = self.add(id) {
            act(&peer);
        }
    }

    fn add(&self, id: u64) -> Option<Arc<Peer>> {
        let _one_at_a_time = self.adding.lock();
        let peers = self.peers.load();
        if let Some((_, peer)) = peers.iter().find(|(known, _)| *known == id) {
            return Some(Arc::clone(peer));
        }
        if peers.len() >= MAX_PEERS {
            return None;
        }
        let peer = Arc::new(self.families.resolve(&self.local, id));
        let mut more = Vec::clone(&peers);
        more.push((id, Arc::clone(&peer)));
        self.peers.store(Arc::new(more));
        Some(peer)
    }

    /// Sets the current members, including this one. Former members are reported as 0.
    pub fn set_known(&self, members: &[u64]) {
        for (id, peer) in self.peers.load().iter() {
            if !members.contains(id) && peer.known.is_used() {
                peer.known.get().set(0);
            }
        }
        for id in members {
            self.with(*id, |peer| peer.known.get().set(1));
        }
    }

    /// Counts a snapshot that was rejected before its sender was known.
    pub fn snapshot_rejected(&self) {
        let failures = &self.families.receive.failures;
        failures.with_label_values(&[UNKNOWN_SENDER]).inc();
    }
}
