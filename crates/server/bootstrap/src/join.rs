//! The place of a member without data: whether it was already bootstrapped, and which cluster it
//! joins.

use std::sync::Arc;
use std::time::Duration;

use config::ClusterState;
use futures_util::future::join_all;
use go_compat::Hex;
use membership::{Member, Version};
use peer_transport::{PeerClient, PeerRuntime};
use resolve::same_urls;

use super::checks::{database_without_log, failed};
use super::{Bootstrap, DataDir, Placement, configured_cluster_to_join, wiped};
use crate::StartError;

/// Per-member timeout for probes, which is short because most members may not be up yet.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Per-member timeout when joining a cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the temporary peer runtime to stop.
const RUNTIME_STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Where and as what a member without a WAL starts.
pub(super) struct Place {
    pub placement: Placement,
    /// The release that the member reports.
    pub release: Version,
    /// The oldest release that a member of its cluster may run.
    pub oldest_release: Version,
}

impl Bootstrap<'_> {
    /// Returns the place of a member without a WAL. One that `--auto-join` has `agreed` on overrides
    /// the flags.
    pub(super) fn find_place(
        &self,
        dirs: &DataDir,
        agreed: Option<Placement>,
    ) -> Result<Place, StartError> {
        let (placement, started) = match (agreed, self.config.initial_cluster_state) {
            (Some(placement), _) => (placement, Vec::new()),
            _ if self.config.auto_join => return Err(database_without_log(dirs)),
            (_, ClusterState::Existing) => (self.existing_cluster()?, Vec::new()),
            _ => {
                let members = (self.initial_members)()?;
                let started = self.check_not_bootstrapped(&members)?;
                (Placement::Initial(members), started)
            }
        };
        let release = self.release_for(&placement)?;
        let oldest = match &placement {
            Placement::Initial(_) => self.oldest_peer(started.iter(), false)?,
            Placement::Existing {
                cluster_id,
                members,
                ..
            } => self.check_can_join(release, *cluster_id, members)?,
        };
        Ok(Place {
            placement,
            release,
            oldest_release: oldest.unwrap_or(release).min(release).cluster(),
        })
    }

    /// Returns how long a joining member waits for the versions of a peer. With `--auto-join`, a peer
    /// has responded a moment ago, and one that hangs must not delay the start.
    pub(super) fn join_timeout(&self) -> Duration {
        if self.config.auto_join {
            self.config.dial_timeout()
        } else {
            JOIN_TIMEOUT
        }
    }

    /// Returns this member among the `members` of its place.
    pub(super) fn own<'m>(&self, members: &'m [Member]) -> &'m Member {
        let own = members.iter().find(|m| m.name == self.config.name);
        own.expect("the initial cluster was validated to contain this member")
    }

    /// Runs `query` on a temporary peer runtime.
    pub(super) fn query_peers<T, F: Future<Output = T>>(
        &self,
        query: impl FnOnce(PeerClient) -> F,
    ) -> Result<T, StartError> {
        let runtime = PeerRuntime::start(1).map_err(failed)?;
        let client = PeerClient::new(
            &runtime,
            Arc::clone(self.dialer),
            self.config.dial_timeout(),
        );
        let response = runtime.block_on(query(client));
        runtime.stop(RUNTIME_STOP_TIMEOUT);
        Ok(response)
    }

    /// Fails if a peer knows this member as started. A member that lost its data must not bootstrap
    /// again. Returns the initial members that are known to have started without this one.
    fn check_not_bootstrapped(
        &self,
        initial_members: &[Member],
    ) -> Result<Vec<Member>, StartError> {
        let own = self.own(initial_members);
        let urls: Vec<String> = initial_members
            .iter()
            .filter(|m| m.id != own.id)
            .flat_map(|m| m.peer_urls.clone())
            .collect();
        if urls.is_empty() {
            return Ok(Vec::new());
        }
        let response = self.query_peers(|client| async move {
            client.get_members(&urls, PROBE_TIMEOUT, false).await
        })?;
        let mut started = response.map_or_default(|cluster| cluster.members);
        wiped::log_advice(own, &started);
        started.retain(|m| !m.client_urls.is_empty());
        if started.iter().any(|m| m.id == own.id) {
            return Err(failed(format!(
                "member {} has already been bootstrapped",
                Hex(own.id)
            )));
        }
        started.retain(|m| initial_members.iter().any(|initial| initial.id == m.id));
        Ok(started)
    }

    /// Fetches the cluster that the listed members belong to, and adopts its member IDs.
    fn existing_cluster(&self) -> Result<Placement, StartError> {
        let name = &self.config.name;
        let listed = configured_cluster_to_join(self.config)?;
        let mut same = same_urls();
        let others = listed.other_urls(name);
        let cluster = self
            .query_peers(
                |client| async move { client.get_members(&others, JOIN_TIMEOUT, true).await },
            )?
            .map_err(|e| failed(format!("cannot fetch cluster info from peer urls: {e}")))?;
        let members = listed
            .members(&self.config.initial_cluster_token)
            .map_err(failed)?;
        let members = membership::adopt_existing(cluster.id, members, &cluster.members, &mut same)
            .map_err(failed)?;
        let own = self.own(&members);
        wiped::log_advice(own, &cluster.members);
        let lists = self.member_lists(cluster.id, &members, cluster.members)?;
        Ok(Placement::Existing {
            cluster_id: cluster.id,
            may_have_run: wiped::has_run(own.id, &lists),
            members,
        })
    }

    /// Fails unless this member can run as release `own` beside `members`, which include it. Returns
    /// the oldest release that one of them may run, if that is known.
    fn check_can_join(
        &self,
        own: Version,
        cluster_id: u64,
        members: &[Member],
    ) -> Result<Option<Version>, StartError> {
        let name = &self.config.name;
        let timeout = self.join_timeout();
        let (compatible, version) = self.query_peers(|client| {
            check_compatibility(client.for_cluster(cluster_id), name, own, members, timeout)
        })?;
        // A cluster that has just formed may need this member's vote to agree on a version.
        let is_undecided = self.config.auto_join && version.is_none();
        if !compatible && !is_undecided {
            return Err(failed("incompatible with current running cluster"));
        }
        let oldest = match version.filter(|version| *version > Version::MIN_CLUSTER) {
            None => self.oldest_peer(members.iter().filter(|m| m.name != *name), false)?,
            agreed => agreed,
        };
        let learners = members.iter().filter(|m| m.is_learner).count();
        if learners > self.config.max_learners {
            return Err(failed(membership::Error::TooManyLearners));
        }
        Ok(oldest)
    }

    /// Returns the member lists of all peers that respond, because the one that has supplied
    /// `first_list` may lag.
    fn member_lists(
        &self,
        cluster_id: u64,
        members: &[Member],
        first_list: Vec<Member>,
    ) -> Result<Vec<Vec<Member>>, StartError> {
        let own = self.own(members);
        self.query_peers(|client| async move {
            let peers: Vec<_> = members.iter().filter(|m| m.id != own.id).collect();
            let mut lists = vec![first_list];
            if peers.len() == 1 {
                return lists;
            }
            for peer in peers {
                let response = client.get_members(&peer.peer_urls, PROBE_TIMEOUT, false);
                let cluster = response.await.ok().filter(|it| it.id == cluster_id);
                lists.extend(cluster.map(|cluster| cluster.members));
            }
            lists
        })
    }
}

/// Returns whether this release is compatible with the cluster version, and the lowest cluster
/// version that a peer reports.
async fn check_compatibility(
    client: PeerClient,
    name: &str,
    own: Version,
    members: &[Member],
    timeout: Duration,
) -> (bool, Option<Version>) {
    let mut versions = Vec::new();
    let others = || members.iter().filter(|m| m.name != name);
    let requests = others().map(|member| client.get_versions(&member.peer_urls, timeout));
    for (member, response) in others().zip(join_all(requests).await) {
        match response {
            Ok(response) => {
                versions.extend(response.cluster.and_then(|v| v.parse::<Version>().ok()));
            }
            Err(error) => tracing::warn!(
                "remote-member-id" = %Hex(member.id),
                %error,
                "failed to get version"
            ),
        }
    }
    let lowest = versions.iter().min().copied();
    if membership::compatible_with_cluster(own, versions.iter().copied(), false) {
        return (true, lowest);
    }
    // Query this only when necessary: it needs a quorum, which may be waiting for this member.
    let mut downgrade = false;
    for member in others() {
        let response = client.downgrade_enabled(&member.peer_urls, timeout).await;
        if let Ok(enabled) = response {
            downgrade = enabled;
            break;
        }
    }
    let compatible = membership::compatible_with_cluster(own, versions, downgrade);
    (compatible, lowest)
}
