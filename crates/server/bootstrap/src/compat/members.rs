//! Detection of old etcd members at startup.

use api::raftpb::Entry;
use backend::{Backend, Bucket};
use config::{ClusterState, Config};
use go_compat::Hex;
use membership::{InitialCluster, Member, Membership, Replay, Version, is_legacy_entry};

use crate::checks::failed;
use crate::join::PROBE_TIMEOUT;
use crate::{Boot, Bootstrap, StartError};

/// The WAL is tagged while the cluster may have members before this release, the first without a v2
/// store.
const FIRST_UNTAGGED: Version = Version::V3_6;

/// Tags the WAL with the oldest release in the cluster, if that release has a v2 store. etcd ignores
/// the tag and does not write it, so the next start can tell whether etcd has run in between.
///
/// Until the cluster has agreed on a version, the tag instead records the choice of
/// `--act-as-release=auto`, because the peers may be down at the next start.
pub(crate) fn tag_log(boot: &mut Boot, config: &Config) -> Result<(), StartError> {
    let release = if config.chooses_release() && boot.membership.agreed_version().is_none() {
        boot.release()
    } else if boot.oldest_release < FIRST_UNTAGGED {
        boot.oldest_release
    } else {
        return Ok(());
    };
    boot.wal.set_tag(release.minor).map_err(failed)
}

/// Returns the members after `log`, and the lowest cluster version that is still in effect in the
/// database or at the end of the log. Old releases can leave either one behind the other.
fn after_log(database: &Membership, log: &[Entry]) -> (Membership, Option<Version>) {
    let mut replay = Replay::after(database);
    for entry in log {
        replay.apply(entry);
    }
    let logged = replay.finish();
    let versions = [database.agreed_version(), logged.agreed_version()];
    (logged, versions.into_iter().flatten().min())
}

impl Bootstrap<'_> {
    /// Returns the oldest release that a member of a restarting member's cluster may run.
    pub(crate) fn oldest_release(
        &self,
        backend: &Backend,
        database: &Membership,
        log: &wal::Recovered,
    ) -> Result<Version, StartError> {
        let release = database.settings().server_version.cluster();
        let (members, agreed) = after_log(database, &log.entries);
        if let Some(version) = agreed {
            return Ok(version.min(release));
        }
        // Version 3.0 is either real or the placeholder of a new cluster. Only releases before 3.5
        // store no term, and only those before 3.6 log v2 requests.
        let is_old_data = members.version().is_some()
            && backend.position().is_none_or(|at| at.term == 0)
            && (members.version() < Some(Version::MIN_CLUSTER)
                || log.snapshot.index > 0
                || log.entries.iter().any(|e| is_legacy_entry(&e.data)));
        let recorded = match log.tag {
            Some(minor) => Version::new(3, minor, 0),
            None if is_old_data => Version::MIN_CLUSTER,
            None => release,
        };
        let others = self.known_peers(&members);
        let running = self.oldest_peer(others.iter(), is_auth_enabled(backend))?;
        Ok(running.unwrap_or(release).min(recorded).min(release))
    }

    /// Returns the peers whose release is worth querying while the cluster version says nothing.
    fn known_peers(&self, members: &Membership) -> Vec<Member> {
        if members.version().is_some() {
            let others = members.members().filter(|m| m.id != members.local_id());
            return others.cloned().collect();
        }
        if self.config.initial_cluster_state != ClusterState::Existing {
            return Vec::new();
        }
        // The member was stopped while it joined, before it had received the cluster version.
        self.listed_peers()
    }

    /// Returns the other members in `--initial-cluster`.
    pub(crate) fn listed_peers(&self) -> Vec<Member> {
        let listed = InitialCluster::parse(&self.config.initial_cluster).ok();
        let listed = listed.and_then(|cluster| cluster.members("").ok());
        let others = listed.into_iter().flatten();
        others.filter(|m| m.name != self.config.name).collect()
    }

    /// Returns the oldest release among the members that respond. Fails if Stele cannot run next to
    /// it. Members that do not respond pass: when all members are replaced together, they start at
    /// the same time.
    pub(crate) fn oldest_peer<'m>(
        &self,
        others: impl Iterator<Item = &'m Member>,
        is_auth_enabled: bool,
    ) -> Result<Option<Version>, StartError> {
        let others: Vec<&Member> = others.collect();
        if others.is_empty() {
            return Ok(None);
        }
        let versions = self.query_peers(|client| async move {
            let mut versions = Vec::new();
            for member in others {
                let response = client.get_versions(&member.peer_urls, PROBE_TIMEOUT).await;
                let version = response.ok().and_then(|v| v.server.parse::<Version>().ok());
                versions.extend(version.map(|version| (member, version)));
            }
            versions
        })?;
        let Some((member, version)) = versions.into_iter().min_by_key(|(_, version)| *version)
        else {
            return Ok(None);
        };
        let (problem, upgrade) = if version < Version::MIN_CLUSTER {
            ("which has no v3 API", "3.0")
        } else if version < Version::V3_1 && is_auth_enabled {
            ("whose authentication is incompatible", "3.1")
        } else {
            return Ok(Some(version.cluster()));
        };
        Err(failed(format!(
            "member {} ({}) runs etcd {version}, {problem}. Either upgrade all members to {upgrade} \
             first, one at a time, or stop all members and restart them with this release",
            Hex(member.id),
            member.name
        )))
    }
}

fn is_auth_enabled(backend: &Backend) -> bool {
    let flag = backend.get(Bucket::Auth, b"authEnabled");
    flag.is_ok_and(|flag| flag.is_some_and(|flag| flag.as_ref() == [1]))
}
