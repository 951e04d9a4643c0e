//! The other members, as the transport reaches them: what comes from them, and what this member does with its way
//! to them.

use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use api::raftpb::Message;
use cluster::{Effect, Membership, Version};
use consensus::StepError;
use gotext::Hex;
use process::{Event, server_version};
use service::Maintenance as _;

use super::Member;
use super::receiving::Receiver;

/// Another member.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub id: u64,
    pub urls: Vec<String>,
}

impl From<&cluster::Member> for Peer {
    fn from(member: &cluster::Member) -> Self {
        Self {
            id: member.id,
            urls: member.peer_urls.clone(),
        }
    }
}

/// Takes what the transport receives.
pub(crate) struct FromPeers {
    /// Not there while the data are still compared with those of the others. What comes meanwhile is as good as lost on
    /// the way: raft sends it again.
    node: OnceLock<consensus::Node>,
    membership: Arc<RwLock<Membership>>,
    receiver: Receiver,
    to_main: Mutex<Sender<Event>>,
}

impl FromPeers {
    pub fn new(
        membership: &Arc<RwLock<Membership>>,
        receiver: Receiver,
        to_main: &Sender<Event>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: OnceLock::new(),
            membership: Arc::clone(membership),
            receiver,
            to_main: Mutex::new(to_main.clone()),
        })
    }

    /// From now on raft gets what comes. To be called once.
    pub fn start(&self, node: &consensus::Node) {
        if self.node.set(node.clone()).is_err() {
            unreachable!("a member has one node");
        }
    }
}

impl peer::Sink for FromPeers {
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

    fn report_snapshot(&self, id: u64, ok: bool) {
        if let Some(node) = self.node.get() {
            // A stopped node sends no more.
            let _ = node.report_snapshot(id, ok);
        }
    }

    fn is_removed(&self, id: u64) -> bool {
        self.membership
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .is_removed(id)
    }

    fn receive_snapshot(&self, index: u64) -> Result<Box<dyn peer::SnapshotFile>, peer::BoxError> {
        if self.node.get().is_none() {
            return Err("the member is not started yet".into());
        }
        let membership = self.membership.read();
        let settings = membership
            .unwrap_or_else(PoisonError::into_inner)
            .settings();
        self.receiver.begin(index, settings)
    }

    fn removed(&self) {
        let to_main = self.to_main.lock().unwrap_or_else(PoisonError::into_inner);
        // If nobody listens, the process is ending already.
        let _ = to_main.send(Event::Removed);
    }
}

impl Member {
    /// The other members.
    pub(crate) fn others(&self) -> Vec<Peer> {
        let membership = self.membership();
        let others = membership.members().filter(|member| member.id != self.id);
        others.map(Peer::from).collect()
    }

    /// Makes the network follow a membership change.
    pub(crate) fn update_peers(&self, effect: &Effect) {
        match effect {
            Effect::AddPeer(member) => self.network.add_peer(member.id, &member.peer_urls),
            Effect::RemovePeer(id) => self.network.remove_peer(*id),
            Effect::UpdatePeer(member) => self.network.update_peer(member.id, &member.peer_urls),
            Effect::None | Effect::RemovedSelf => {}
        }
    }

    /// The peer URLs of the leader; `None` while this member leads or nobody is known to.
    pub(crate) fn leader_urls(&self) -> Option<Vec<String>> {
        let leader = self.node.leader();
        if leader == 0 || leader == self.id {
            return None;
        }
        let membership = self.membership();
        membership
            .member(leader)
            .map(|member| member.peer_urls.clone())
    }

    /// The release of each member, this one included; `None` for those that do not tell.
    pub(crate) async fn releases(&self) -> Vec<Option<Version>> {
        let own = server_version();
        let others = self.others();
        let asked = others
            .iter()
            .map(|peer| self.version_of(peer.id, &peer.urls));
        let mut versions = futures_util::future::join_all(asked).await;
        versions.push(Some(own));
        versions
    }

    async fn version_of(&self, id: u64, urls: &[String]) -> Option<Version> {
        let answer = self
            .network
            .versions(urls, self.intervals.peer_request)
            .await;
        let version = answer.map_err(|error| error.to_string()).and_then(|told| {
            let version = told.server.parse::<Version>();
            version.map_err(|error| error.to_string())
        });
        match version {
            Ok(version) => {
                note_version(id, version);
                Some(version)
            }
            Err(error) => {
                tracing::warn!("remote-member-id" = %Hex(id), error, "failed to get version");
                None
            }
        }
    }

    /// Hands leadership on before a stop, to the voter that has been connected for longest.
    pub async fn hand_over_leadership(&self) {
        let id = Hex(self.id);
        let leader = self.node.leader();
        if leader != self.id || self.membership().local().is_none() {
            tracing::info!(
                "local-member-id" = %id,
                "current-leader-member-id" = %Hex(leader),
                "skipped leadership transfer; local server is not leader"
            );
            return;
        }
        let voters: Vec<u64> = self.membership().voters().map(|voter| voter.id).collect();
        let others = || voters.iter().copied().filter(|voter| *voter != self.id);
        if others().next().is_none() {
            tracing::info!(
                "local-member-id" = %id,
                "current-leader-member-id" = %id,
                "skipped leadership transfer for single voting member cluster"
            );
            return;
        }
        let longest = others()
            .filter_map(|voter| Some((self.network.active_since(voter)?, voter)))
            .min();
        let began = self.runtime.now();
        let result = match longest {
            Some((_, to)) => {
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
                took = %gotext::GoDuration(self.runtime.since(began)),
                "leadership transfer finished"
            ),
            Err(error) => tracing::warn!(
                "local-member-id" = %id,
                %error,
                "leadership transfer failed"
            ),
        }
    }

    /// How the connection to a member is, for the checks of `--strict-reconfig-check`.
    pub(crate) fn link(&self, id: u64) -> cluster::Link {
        match self.network.active_since(id) {
            None => cluster::Link::Down,
            Some(since) if self.runtime.since(since) >= self.intervals.stable_connection => {
                cluster::Link::Stable
            }
            Some(_) => cluster::Link::Fresh,
        }
    }
}

/// A member runs a later release: the cluster waits for this one, and operators forget that.
fn note_version(id: u64, version: Version) {
    let own = server_version();
    if version > own {
        tracing::warn!(
            "local-member-version" = %own,
            "remote-member-id" = %Hex(id),
            "remote-member-version" = %version,
            "leader found higher-versioned member"
        );
    }
}
