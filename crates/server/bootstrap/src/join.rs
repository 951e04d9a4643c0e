//! Peer queries at startup: whether this member was already bootstrapped, which cluster it joins,
//! and which versions its peers run.

use std::sync::Arc;
use std::time::Duration;

use go_compat::Hex;
use membership::{InitialCluster, Version};
use process::StartError;
use resolve::same_urls;
use transport::{PeerClient, PeerRuntime};

use super::Bootstrap;
use super::boot::Origin;

/// Per-member timeout for probes, which is short because most members may not be up yet.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Per-member timeout when joining a cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the temporary peer runtime to stop.
const RUNTIME_STOP_TIMEOUT: Duration = Duration::from_secs(1);

fn failed(error: String) -> StartError {
    tracing::error!(%error, "bootstrap failed");
    StartError::Failed(error)
}

impl Bootstrap<'_> {
    /// Runs `query` on a temporary peer runtime.
    fn query_peers<T, F: Future<Output = T>>(
        &self,
        query: impl FnOnce(PeerClient) -> F,
    ) -> Result<T, StartError> {
        let runtime = PeerRuntime::start(1).map_err(|error| failed(error.to_string()))?;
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
    /// again.
    pub(super) fn check_not_bootstrapped(
        &self,
        initial_members: &[membership::Member],
    ) -> Result<(), StartError> {
        let Some(own) = initial_members.iter().find(|m| m.name == self.config.name) else {
            return Ok(());
        };
        let urls: Vec<String> = initial_members
            .iter()
            .filter(|m| m.id != own.id)
            .flat_map(|m| m.peer_urls.clone())
            .collect();
        if urls.is_empty() {
            return Ok(());
        }
        let response = self.query_peers(|client| async move {
            client.get_members(&urls, PROBE_TIMEOUT, false).await
        })?;
        let known = response.is_ok_and(|cluster| {
            let mut members = cluster.members.iter();
            members.any(|m| m.id == own.id && !m.client_urls.is_empty())
        });
        if known {
            return Err(failed(format!(
                "member {} has already been bootstrapped",
                Hex(own.id)
            )));
        }
        Ok(())
    }

    /// Fetches the cluster that the listed members belong to, and adopts its member IDs.
    pub(super) fn existing_cluster(&self) -> Result<Origin, StartError> {
        let listed = InitialCluster::parse(&self.config.initial_cluster)
            .map_err(|e| failed(e.to_string()))?;
        let mut same = same_urls();
        listed
            .verify_join(
                &self.config.name,
                &self.config.advertise_peer_urls,
                &mut same,
            )
            .map_err(|e| failed(e.to_string()))?;
        if self.config.discovery.is_used() {
            let error = "discovery URL should not be set when joining existing initial cluster";
            return Err(failed(error.into()));
        }
        let others = listed.other_urls(&self.config.name);
        let cluster = self
            .query_peers(
                |client| async move { client.get_members(&others, JOIN_TIMEOUT, true).await },
            )?
            .map_err(|e| failed(format!("cannot fetch cluster info from peer urls: {e}")))?;
        let members = listed
            .members(&self.config.initial_cluster_token)
            .map_err(|e| failed(e.to_string()))?;
        let members = membership::adopt_existing(cluster.id, members, &cluster.members, &mut same)
            .map_err(failed)?;
        let (name, own) = (&self.config.name, self.release()?);
        let (compatible, version) =
            self.query_peers(|client| check_compatibility(client, name, own, &members))?;
        if !compatible {
            return Err(failed("incompatible with current running cluster".into()));
        }
        if version < Some(Version::V3_4) {
            self.check_min_peer_version(members.iter().filter(|m| m.name != self.config.name))?;
        }
        let learners = members.iter().filter(|m| m.is_learner).count();
        if learners > self.config.max_learners {
            return Err(failed(membership::Error::TooManyLearners.to_string()));
        }
        Ok(Origin::Existing {
            cluster_id: cluster.id,
            members,
            has_legacy_members: is_legacy_version(version).unwrap_or(false),
        })
    }

    /// Returns whether the cluster of a restarting member may contain 3.4 members. Fails if there
    /// are older ones.
    pub(super) fn has_legacy_members(
        &self,
        membership: &membership::Membership,
    ) -> Result<bool, StartError> {
        let version = membership.version();
        if membership.len() < 2 || version.is_none_or(|version| version >= Version::V3_5) {
            return Ok(false);
        }
        if version < Some(Version::V3_4) {
            let others = membership.members();
            self.check_min_peer_version(others.filter(|m| m.id != membership.local_id()))?;
        }
        Ok(is_legacy_version(version).unwrap_or(false))
    }

    /// Fails if a member runs 3.3 or earlier, because it would crash on the log entries of later
    /// releases. Members that do not respond pass: when all members are upgraded together, they
    /// start at the same time.
    fn check_min_peer_version<'m>(
        &self,
        others: impl Iterator<Item = &'m membership::Member>,
    ) -> Result<(), StartError> {
        let versions = self.query_peers(|client| async move {
            let mut versions = Vec::new();
            for member in others {
                let response = client.get_versions(&member.peer_urls, PROBE_TIMEOUT).await;
                let version = response.ok().and_then(|v| v.server.parse::<Version>().ok());
                versions.extend(version.map(|version| (member, version)));
            }
            versions
        })?;
        let too_old = versions.into_iter().find(|(_, v)| *v < Version::V3_4);
        let Some((member, version)) = too_old else {
            return Ok(());
        };
        Err(failed(format!(
            "member {} ({}) runs etcd {version}, which crashes on log entries written by this release. Either upgrade all members \
         to 3.4 first, one at a time, or stop all members and restart them with this release",
            Hex(member.id),
            member.name
        )))
    }
}

/// Returns whether this release is compatible with the cluster version, and the lowest cluster
/// version that a peer reports.
async fn check_compatibility(
    client: PeerClient,
    name: &str,
    own: Version,
    members: &[membership::Member],
) -> (bool, Option<Version>) {
    let mut versions = Vec::new();
    let others = || members.iter().filter(|m| m.name != name);
    for member in others() {
        match client.get_versions(&member.peer_urls, JOIN_TIMEOUT).await {
            Ok(response) => {
                let version = response
                    .cluster
                    .and_then(|v| v.parse::<membership::Version>().ok());
                versions.extend(version);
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
        let response = client
            .downgrade_enabled(&member.peer_urls, JOIN_TIMEOUT)
            .await;
        if let Ok(enabled) = response {
            downgrade = enabled;
            break;
        }
    }
    let compatible = membership::compatible_with_cluster(own, versions, downgrade);
    (compatible, lowest)
}

/// Returns whether a cluster at this version may have members that do not support all entry types,
/// or `None` if that is unknown. Even a new cluster is at 3.0 until all of its members have
/// reported their versions.
pub fn is_legacy_version(version: Option<Version>) -> Option<bool> {
    let version = version.filter(|version| *version != Version::MIN_CLUSTER)?;
    Some(version < Version::V3_5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_before_3_5_are_legacy_except_3_0() {
        for (version, old) in [
            ("2.3.0", Some(true)),
            ("3.0.0", None),
            ("3.4.0", Some(true)),
            ("3.5.0", Some(false)),
        ] {
            assert_eq!(is_legacy_version(version.parse().ok()), old);
        }
        assert_eq!(is_legacy_version(None), None);
    }
}
