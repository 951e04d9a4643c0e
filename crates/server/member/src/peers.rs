//! Peer handling: incoming transport events, connection updates, version queries and leadership
//! handover.

use std::cmp::Reverse;
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};

use api::raftpb::Message;
use consensus::StepError;
use go_compat::Hex;
use member_api::Maintenance as _;
use membership::{Effect, Membership, Version};
use primitives::{Mutex, RwLock};

use crate::Event;
use crate::Member;
use crate::snapshot::receive::SnapshotReceiver;
use crate::tasks::apply_survey;

/// Another member.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its ID.
    pub id: u64,
    /// Its peer URLs.
    pub urls: Vec<String>,
}

impl From<&membership::Member> for Peer {
    fn from(member: &membership::Member) -> Self {
        Self {
            id: member.id,
            urls: member.peer_urls.clone(),
        }
    }
}

/// Passes incoming messages and transport events to Raft.
pub(crate) struct PeerSink {
    /// Unset during the initial corruption check. Messages that arrive meanwhile are dropped, and
    /// Raft resends them.
    node: OnceLock<consensus::Node>,
    membership: Arc<RwLock<Membership>>,
    receiver: SnapshotReceiver,
    /// `--integrity-report-only`, with which the member follows any leader.
    report_only: bool,
    to_main: Mutex<Sender<Event>>,
}

impl PeerSink {
    pub fn new(
        membership: &Arc<RwLock<Membership>>,
        receiver: SnapshotReceiver,
        report_only: bool,
        to_main: &Sender<Event>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: OnceLock::new(),
            membership: Arc::clone(membership),
            receiver,
            report_only,
            to_main: Mutex::new(to_main.clone()),
        })
    }

    /// Starts passing messages to `node`. Must be called only once.
    pub fn start(&self, node: &consensus::Node) {
        if self.node.set(node.clone()).is_err() {
            unreachable!("the peer sink was started twice");
        }
    }
}

impl peer_transport::Sink for PeerSink {
    fn step(&self, message: Message) -> Result<(), StepError> {
        match self.node.get() {
            Some(node) => node.enqueue_message(message),
            None => Ok(()),
        }
    }

    fn flush(&self) {
        if let Some(node) = self.node.get() {
            node.run_waiting();
        }
    }

    fn report_unreachable(&self, id: u64) {
        if let Some(node) = self.node.get() {
            node.report_unreachable(id);
        }
    }

    fn report_down(&self, id: u64) {
        if let Some(node) = self.node.get() {
            node.report_down(id);
        }
    }

    fn report_snapshot(&self, id: u64, ok: bool) {
        if let Some(node) = self.node.get() {
            // A stopped node sends no snapshots, so it needs no report.
            let _ = node.report_snapshot(id, ok);
        }
    }

    fn is_removed(&self, id: u64) -> bool {
        self.membership.read().is_removed(id)
    }

    fn voters_once_published(&self) -> Vec<membership::Member> {
        let membership = self.membership.read();
        let own = membership.local();
        if self.report_only || own.is_none_or(|it| it.client_urls.is_empty()) {
            return Vec::new();
        }
        membership.voters().cloned().collect()
    }

    fn receive_snapshot(
        &self,
        index: u64,
    ) -> Result<Box<dyn peer_transport::SnapshotFile>, peer_transport::BoxError> {
        if self.node.get().is_none() {
            return Err("the member is not started yet".into());
        }
        let settings = self.membership.read().settings();
        self.receiver.begin(index, settings)
    }

    fn removed(&self) {
        let to_main = self.to_main.lock();
        // Without a receiver the process is already exiting.
        let _ = to_main.send(Event::Removed);
    }
}

impl Member {
    /// Returns all members except this one.
    pub(crate) fn others(&self) -> Vec<Peer> {
        let membership = self.membership();
        let others = membership.members().filter(|member| member.id != self.id);
        others.map(Peer::from).collect()
    }

    /// Updates the peer connections after a membership change.
    pub(crate) fn update_peers(&self, effect: &Effect) {
        match effect {
            Effect::AddPeer(member) => self.network.add_peer(member.id, &member.peer_urls),
            Effect::RemovePeer(id) => self.network.remove_peer(*id),
            Effect::UpdatePeer(member) => self.network.update_peer(member.id, &member.peer_urls),
            Effect::None | Effect::RemovedSelf => {}
        }
    }

    /// Returns the leader's peer URLs, or `None` if this member is the leader or no leader is
    /// known.
    pub(crate) fn leader_urls(&self) -> Option<Vec<String>> {
        let leader = self.log.leader();
        if leader == 0 || leader == self.id {
            return None;
        }
        let membership = self.membership();
        membership
            .member(leader)
            .map(|member| member.peer_urls.clone())
    }

    /// Returns the server version of each member, including this one, with `None` for those that do
    /// not respond.
    pub(crate) async fn member_versions(&self) -> Vec<Option<Version>> {
        let others = self.others();
        let requests = others
            .iter()
            .map(|peer| self.version_of(peer.id, &peer.urls));
        let mut versions = futures_util::future::join_all(requests).await;
        versions.push(Some(self.release));
        versions
    }

    async fn version_of(&self, id: u64, urls: &[String]) -> Option<Version> {
        let response = self
            .network
            .versions(urls, self.intervals.peer_request)
            .await;
        let version = response
            .map_err(|error| error.to_string())
            .and_then(|versions| {
                let version = versions.server.parse::<Version>();
                version.map_err(|error| error.to_string())
            });
        match version {
            Ok(version) => {
                warn_if_newer(id, version, self.release);
                Some(version)
            }
            Err(error) => {
                tracing::warn!("remote-member-id" = %Hex(id), error, "failed to get version");
                None
            }
        }
    }

    /// Returns the connected voter with the longest log that still responds and applies. Ties go to
    /// the one that has been connected the longest, which is etcd's only criterion. A voter with
    /// suspect data is the last resort.
    async fn successor(&self) -> Option<u64> {
        let progress = self.log.progress().ok()?;
        let peers = self.others();
        let mut voters: Vec<_> = peers
            .iter()
            .filter_map(|peer| {
                let voter = progress.iter().find(|it| it.id == peer.id && !it.learner)?;
                Some((voter.matched, self.network.active_since(peer.id)?, peer))
            })
            .collect();
        voters.sort_by_key(|(matched, since, _)| (Reverse(*matched), *since));
        let &(longest, _, best) = voters.first()?;
        let limit = self.limits.election_timeout / 2;
        let mut fallback = None;
        for (_, _, peer) in voters {
            let is_up_to_date = apply_survey::is_up_to_date(self, peer, limit);
            let id = peer.id;
            let is_suspect = self.extensions.any(move |it| it.suspects_peer(id));
            let is_suspect = self.runtime.timeout(limit, is_suspect);
            let (is_up_to_date, is_suspect) =
                futures_util::future::join(is_up_to_date, is_suspect).await;
            if is_suspect == Some(true) {
                continue;
            }
            fallback.get_or_insert(id);
            if is_up_to_date {
                // A voter that receives no entries has none to apply either.
                let progress = self.log.progress().ok()?;
                if progress
                    .iter()
                    .any(|it| it.id == peer.id && it.matched >= longest)
                {
                    return Some(peer.id);
                }
            }
        }
        fallback.or(Some(best.id))
    }

    /// Transfers leadership before a stop, to an up-to-date voter.
    pub async fn hand_over_leadership(&self) {
        let id = Hex(self.id);
        let leader = self.log.leader();
        if leader != self.id || self.membership().local().is_none() {
            tracing::info!(
                "local-member-id" = %id,
                "current-leader-member-id" = %Hex(leader),
                "skipped leadership transfer; local server is not leader"
            );
            return;
        }
        if self.membership().voters().all(|voter| voter.id == self.id) {
            tracing::info!(
                "local-member-id" = %id,
                "current-leader-member-id" = %id,
                "skipped leadership transfer for single voting member cluster"
            );
            return;
        }
        let began = self.runtime.now();
        let result = match self.successor().await {
            Some(to) => {
                tracing::info!(
                    "local-member-id" = %id,
                    "current-leader-member-id" = %id,
                    "transferee-member-id" = %Hex(to),
                    "leadership transfer starting"
                );
                self.move_leader(to).await.map(|()| to)
            }
            None => Err(api::Error::Unhealthy),
        };
        match result {
            Ok(to) => tracing::info!(
                "local-member-id" = %id,
                "old-leader-member-id" = %id,
                "new-leader-member-id" = %Hex(to),
                took = %go_compat::GoDuration(self.runtime.since(began)),
                "leadership transfer finished"
            ),
            Err(error) => tracing::warn!(
                "local-member-id" = %id,
                %error,
                "leadership transfer failed"
            ),
        }
    }

    /// Returns the state of the connection to a member, for `--strict-reconfig-check`.
    pub(crate) fn link(&self, id: u64) -> membership::Link {
        match self.network.active_since(id) {
            None => membership::Link::Down,
            Some(since) if self.runtime.since(since) >= self.intervals.stable_connection => {
                membership::Link::Stable
            }
            Some(_) => membership::Link::Fresh,
        }
    }
}

/// Warns if a peer runs a newer release: the cluster upgrade is waiting for this member, which
/// operators tend to forget.
fn warn_if_newer(id: u64, version: Version, own: Version) {
    if version > own {
        tracing::warn!(
            "local-member-version" = %own,
            "remote-member-id" = %Hex(id),
            "remote-member-version" = %version,
            "leader found higher-versioned member"
        );
    }
}
