//! Membership state: members, removed IDs, the cluster version and the downgrade job.

use std::collections::{BTreeMap, BTreeSet};

use api::raftpb::ConfState;
use backend::{Bucket, Source, SourceError};
use bytes::Bytes;
use go_compat::Hex;
use logging::Json;
use tracing::{error, info, warn};

use crate::{Change, Downgrade, Effect, Error, FatalError, Member, Persist, Version};

pub(crate) const CLUSTER_VERSION_KEY: &str = "clusterVersion";
const DOWNGRADE_KEY: &str = "downgrade";
pub(crate) const REMOVED_VALUE: &str = "removed";

/// The inputs to the membership that do not come from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// This member's ID.
    pub local_id: u64,
    /// The cluster ID.
    pub cluster_id: u64,
    /// `--max-learners`. It must be equal on all members, or they validate changes differently.
    pub max_learners: usize,
    /// Version of this binary.
    pub server_version: Version,
}

/// The members, removed IDs, cluster version and downgrade job, as of the last applied entry.
///
/// The apply thread owns it and applies entries in order; other threads get clones. Memory and
/// backend agree at every entry boundary above the consistent index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub(crate) settings: Settings,
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) removed: BTreeSet<u64>,
    pub(crate) version: Option<Version>,
    pub(crate) downgrade: Downgrade,
}

/// A change of the cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionChange {
    /// The previous version, if any.
    pub from: Option<Version>,
    /// The new version.
    pub to: Version,
}

impl VersionChange {
    /// Returns whether the version decreased. A Raft snapshot must then be forced before the
    /// storage version can be lowered.
    pub fn is_downgrade(&self) -> bool {
        self.from.is_some_and(|from| self.to < from)
    }
}

/// The result of publishing a member's attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttributesOutcome {
    /// The name and client URLs were replaced.
    Updated,
    /// The member has been removed, so the update was skipped.
    MemberRemoved,
}

impl Membership {
    /// Creates an empty membership.
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            members: BTreeMap::new(),
            removed: BTreeSet::new(),
            version: None,
            downgrade: Downgrade::default(),
        }
    }

    /// Creates a membership from its parts.
    pub fn of(
        settings: Settings,
        members: impl IntoIterator<Item = Member>,
        removed: impl IntoIterator<Item = u64>,
        version: Option<Version>,
    ) -> Self {
        let members = members.into_iter().map(|member| (member.id, member));
        Self {
            members: members.collect(),
            removed: removed.into_iter().collect(),
            version,
            ..Self::new(settings)
        }
    }

    /// Loads the membership from the backend, at startup or after a snapshot from the leader. Fails
    /// if a record is corrupt or the cluster version is higher than this binary's.
    pub fn load(settings: Settings, source: &dyn Source) -> Result<Self, FatalError> {
        let mut loaded = Self::new(settings);
        loaded.load_members(source)?;
        loaded.load_removed(source)?;
        if let Some(value) = get(source, Bucket::Cluster, CLUSTER_VERSION_KEY)? {
            let text = String::from_utf8_lossy(&value);
            let version = text
                .parse()
                .map_err(|_| FatalError::BadVersion(text.clone().into_owned()))?;
            loaded.check_server_version(version)?;
            loaded.version = Some(version);
        }
        if let Some(value) = get(source, Bucket::Cluster, DOWNGRADE_KEY)? {
            loaded.downgrade = Downgrade::from_json(&value)
                .map_err(|cause| bad_record(Bucket::Cluster, DOWNGRADE_KEY.as_bytes(), cause))?;
        }
        Ok(loaded)
    }

    fn load_members(&mut self, source: &dyn Source) -> Result<(), FatalError> {
        let mut failed = None;
        let visit = &mut |key: &[u8], value: &[u8]| match read_member(key, value) {
            Ok(member) => {
                self.members.insert(member.id, member);
            }
            Err(cause) => failed = Some(bad_record(Bucket::Members, key, cause)),
        };
        source
            .for_each(Bucket::Members, visit)
            .map_err(|e| read_error(&e))?;
        failed.map_or(Ok(()), Err)
    }

    fn load_removed(&mut self, source: &dyn Source) -> Result<(), FatalError> {
        let mut failed = None;
        let visit = &mut |key: &[u8], _: &[u8]| match read_id(key) {
            Some(id) => {
                self.removed.insert(id);
            }
            None => {
                failed = Some(bad_record(
                    Bucket::MembersRemoved,
                    key,
                    "invalid member ID".to_owned(),
                ));
            }
        };
        source
            .for_each(Bucket::MembersRemoved, visit)
            .map_err(|e| read_error(&e))?;
        failed.map_or(Ok(()), Err)
    }

    /// Logs the loaded members and version, as etcd does at startup.
    pub fn log_recovered(&self) {
        let Settings {
            local_id,
            cluster_id,
            ..
        } = self.settings;
        for member in self.members.values() {
            info!(
                "cluster-id" = %Hex(cluster_id),
                "local-member-id" = %Hex(local_id),
                "recovered-remote-peer-id" = %Hex(member.id),
                "recovered-remote-peer-urls" = %Json(&member.peer_urls),
                "recovered-remote-peer-is-learner" = member.is_learner,
                "recovered/added member from store"
            );
        }
        if let Some(version) = self.version {
            let version = version.short();
            info!("cluster-version" = %version, "set cluster version from store");
            info!("cluster-version" = %version, "enabled capabilities for version");
        }
    }

    /// Returns this member's ID.
    pub fn local_id(&self) -> u64 {
        self.settings.local_id
    }

    /// Returns the cluster ID.
    pub fn cluster_id(&self) -> u64 {
        self.settings.cluster_id
    }

    /// Returns the settings given at creation.
    pub fn settings(&self) -> Settings {
        self.settings
    }

    /// Returns the member with this ID.
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.get(&id)
    }

    /// Returns the local member, once the log has added it.
    pub fn local(&self) -> Option<&Member> {
        self.member(self.settings.local_id)
    }

    /// Iterates over all members in ID order.
    pub fn members(&self) -> impl DoubleEndedIterator<Item = &Member> + Clone {
        self.members.values()
    }

    /// Iterates over the voters in ID order.
    pub fn voters(&self) -> impl DoubleEndedIterator<Item = &Member> + Clone {
        self.members().filter(|m| !m.is_learner)
    }

    /// Returns whether member `id` is the only voter.
    pub fn is_last_voter(&self, id: u64) -> bool {
        self.voters().map(|member| member.id).eq([id])
    }

    /// Returns the number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Returns whether there are no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Iterates over the removed IDs, which must never be reused.
    pub fn removed(&self) -> impl Iterator<Item = u64> + '_ {
        self.removed.iter().copied()
    }

    /// Returns whether the ID belongs to a removed member.
    pub fn is_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// Returns the cluster version, or `None` until the leader has set one.
    pub fn version(&self) -> Option<Version> {
        self.version
    }

    /// Returns the cluster version if it identifies a release. Version 3.0 does not: a new cluster
    /// of any release has it until all members have reported their versions.
    pub fn agreed_version(&self) -> Option<Version> {
        self.version
            .filter(|version| *version > Version::MIN_CLUSTER)
    }

    /// Returns whether the cluster version identifies a release before `release`.
    pub fn predates(&self, release: Version) -> bool {
        self.agreed_version()
            .is_some_and(|version| version < release)
    }

    /// Returns the maximum number of learners. Releases before 3.6 allow exactly one.
    fn max_learners(&self) -> usize {
        if self.predates(Version::V3_6) {
            1
        } else {
            self.settings.max_learners
        }
    }

    /// Returns the downgrade job.
    pub fn downgrade(&self) -> Downgrade {
        self.downgrade
    }

    /// Returns the voters and learners as a Raft conf state.
    pub fn conf_state(&self) -> ConfState {
        let ids = |learner: bool| {
            self.members()
                .filter(move |m| m.is_learner == learner)
                .map(|m| m.id)
                .collect()
        };
        ConfState {
            voters: ids(false),
            learners: ids(true),
            ..ConfState::default()
        }
    }

    /// Returns the body of `/members`: a JSON list in ID order, without a newline.
    pub fn members_json(&self) -> String {
        Member::list_to_json(self.members())
    }

    /// Validates a change. The result is the same on every member with the same `--max-learners`.
    pub fn validate(&self, change: &Change) -> Result<(), Error> {
        let id = change.member_id();
        if self.is_removed(id) {
            return Err(Error::IdRemoved);
        }
        let known = self.members.get(&id);
        match change {
            Change::Add { member, as_learner } => {
                if known.is_some() {
                    return Err(Error::IdExists);
                }
                self.check_urls(id, &member.peer_urls)?;
                let learners = self.members().filter(|m| m.is_learner).count();
                if *as_learner && learners >= self.max_learners() {
                    return Err(Error::TooManyLearners);
                }
                Ok(())
            }
            Change::Promote(_) => {
                let member = known.ok_or(Error::IdNotFound)?;
                if member.is_learner {
                    Ok(())
                } else {
                    Err(Error::NotLearner)
                }
            }
            Change::Remove(_) => {
                known.ok_or(Error::IdNotFound)?;
                if self.is_last_voter(id) {
                    Err(Error::LastVoter)
                } else {
                    Ok(())
                }
            }
            Change::Update { peer_urls, .. } => {
                known.ok_or(Error::IdNotFound)?;
                self.check_urls(id, peer_urls)
            }
        }
    }

    fn check_urls(&self, id: u64, urls: &[String]) -> Result<(), Error> {
        let mut others = self
            .members()
            .filter(|m| m.id != id)
            .flat_map(|m| &m.peer_urls);
        if others.any(|used| urls.contains(used)) {
            Err(Error::PeerUrlExists)
        } else {
            Ok(())
        }
    }

    /// Applies a change and returns its effect on the peer transport.
    ///
    /// With [`Persist::Backend`], the change must have passed [`Membership::validate`] and been
    /// applied to Raft. With [`Persist::MemoryOnly`] (a replayed entry), members are not added,
    /// removed, promoted or updated, because memory was loaded from a backend that already reflects
    /// the entry. The effect on the transport is still reported.
    pub fn apply(&mut self, change: &Change, mut persist: Persist<'_>) -> Effect {
        match change {
            Change::Add { member, .. } => self.add(member, &mut persist),
            Change::Promote(id) => self.promote(*id, &mut persist),
            Change::Remove(id) => self.remove(*id, &mut persist),
            Change::Update { id, peer_urls } => self.update(*id, peer_urls, &mut persist),
        }
    }

    fn add(&mut self, member: &Member, persist: &mut Persist<'_>) -> Effect {
        let Settings {
            local_id,
            cluster_id,
            ..
        } = self.settings;
        if persist.is_memory_only() {
            info!(
                "cluster-id" = %Hex(cluster_id),
                "local-member-id" = %Hex(local_id),
                "added-peer-id" = %Hex(member.id),
                "added-peer-peer-urls" = %Json(&member.peer_urls),
                "added-peer-is-learner" = member.is_learner,
                "ignore already added member"
            );
        } else {
            self.members.insert(member.id, member.clone());
            save(member, persist);
            info!(
                "cluster-id" = %Hex(cluster_id),
                "local-member-id" = %Hex(local_id),
                "added-peer-id" = %Hex(member.id),
                "added-peer-peer-urls" = %Json(&member.peer_urls),
                "added-peer-is-learner" = member.is_learner,
                "added member"
            );
        }
        // A replayed addition may have been rejected originally, or the member may have been
        // removed since.
        if member.id == local_id || !self.members.contains_key(&member.id) {
            Effect::None
        } else {
            Effect::AddPeer(member.clone())
        }
    }

    fn promote(&mut self, id: u64, persist: &mut Persist<'_>) -> Effect {
        let Settings {
            local_id,
            cluster_id,
            ..
        } = self.settings;
        let message = match self.members.get_mut(&id) {
            Some(member) if !persist.is_memory_only() => {
                member.is_learner = false;
                save(member, persist);
                "promote member"
            }
            _ => "ignore already promoted member",
        };
        info!(
            "cluster-id" = %Hex(cluster_id),
            "local-member-id" = %Hex(local_id),
            "promoted-member-id" = %Hex(id),
            "{message}"
        );
        Effect::None
    }

    fn remove(&mut self, id: u64, persist: &mut Persist<'_>) -> Effect {
        let Settings {
            local_id,
            cluster_id,
            ..
        } = self.settings;
        if persist.is_memory_only() {
            info!(
                "cluster-id" = %Hex(cluster_id),
                "local-member-id" = %Hex(local_id),
                "removed-remote-peer-id" = %Hex(id),
                "ignore already removed member"
            );
        } else {
            let member = self.members.remove(&id).unwrap_or_default();
            self.removed.insert(id);
            persist.delete(Bucket::Members, &Hex(id).to_string());
            persist.put(
                Bucket::MembersRemoved,
                &Hex(id).to_string(),
                REMOVED_VALUE.to_owned(),
            );
            info!(
                "cluster-id" = %Hex(cluster_id),
                "local-member-id" = %Hex(local_id),
                "removed-remote-peer-id" = %Hex(id),
                "removed-remote-peer-urls" = %Json(&member.peer_urls),
                "removed-remote-peer-is-learner" = member.is_learner,
                "removed member"
            );
        }
        if id == local_id {
            Effect::RemovedSelf
        } else {
            Effect::RemovePeer(id)
        }
    }

    fn update(&mut self, id: u64, peer_urls: &[String], persist: &mut Persist<'_>) -> Effect {
        let Settings {
            local_id,
            cluster_id,
            ..
        } = self.settings;
        // A replayed update may be about a member that was removed later.
        let Some(member) = self.members.get_mut(&id) else {
            return Effect::None;
        };
        // The backend already reflects the latest update. A replayed one may even have been
        // rejected originally, because the member did not exist yet.
        let message = if persist.is_memory_only() {
            "ignored already updated member"
        } else {
            member.peer_urls = peer_urls.to_vec();
            save(member, persist);
            "updated member"
        };
        info!(
            "cluster-id" = %Hex(cluster_id),
            "local-member-id" = %Hex(local_id),
            "updated-remote-peer-id" = %Hex(id),
            "updated-remote-peer-urls" = %Json(&member.peer_urls),
            "updated-remote-peer-is-learner" = member.is_learner,
            "{message}"
        );
        if id == local_id {
            Effect::None
        } else {
            Effect::UpdatePeer(member.clone())
        }
    }

    /// Applies a member's published name and client URLs.
    pub fn set_attributes(
        &mut self,
        id: u64,
        name: &str,
        client_urls: &[String],
        mut persist: Persist<'_>,
    ) -> Result<AttributesOutcome, FatalError> {
        let Settings {
            local_id,
            cluster_id,
            ..
        } = self.settings;
        if let Some(member) = self.members.get_mut(&id) {
            name.clone_into(&mut member.name);
            member.client_urls = client_urls.to_vec();
            save(member, &mut persist);
            return Ok(AttributesOutcome::Updated);
        }
        if self.is_removed(id) {
            warn!(
                "cluster-id" = %Hex(cluster_id),
                "local-member-id" = %Hex(local_id),
                "updated-peer-id" = %Hex(id),
                "skipped attributes update of removed member"
            );
            return Ok(AttributesOutcome::MemberRemoved);
        }
        error!(
            "cluster-id" = %Hex(cluster_id),
            "local-member-id" = %Hex(local_id),
            "unknown-remote-peer-id" = %Hex(id),
            "failed to update; member unknown"
        );
        Err(FatalError::MemberUnknown(id))
    }

    /// Sets the cluster version from its string form in the log.
    pub fn set_version(
        &mut self,
        text: &str,
        mut persist: Persist<'_>,
    ) -> Result<VersionChange, FatalError> {
        let Settings {
            local_id,
            cluster_id,
            ..
        } = self.settings;
        let to: Version = text
            .parse()
            .map_err(|_| FatalError::BadVersion(text.to_owned()))?;
        let from = self.version;
        match from {
            Some(from) => info!(
                "cluster-id" = %Hex(cluster_id),
                "local-member-id" = %Hex(local_id),
                from = from.short(),
                to = to.short(),
                "updated cluster version"
            ),
            None => info!(
                "cluster-id" = %Hex(cluster_id),
                "local-member-id" = %Hex(local_id),
                "cluster-version" = to.short(),
                "set initial cluster version"
            ),
        }
        self.check_server_version(to)?;
        self.version = Some(to);
        persist.put(Bucket::Cluster, CLUSTER_VERSION_KEY, to.to_string());
        Ok(VersionChange { from, to })
    }

    /// Starts a downgrade job if `enabled` is set, and ends it otherwise.
    pub fn set_downgrade(
        &mut self,
        enabled: bool,
        target: &str,
        mut persist: Persist<'_>,
    ) -> Result<Downgrade, FatalError> {
        let downgrade = if enabled {
            let target = target
                .parse()
                .map_err(|_| FatalError::BadVersion(target.to_owned()))?;
            Downgrade::to(target)
        } else {
            Downgrade::default()
        };
        self.downgrade = downgrade;
        persist.put(Bucket::Cluster, DOWNGRADE_KEY, downgrade.to_json());
        if let Some(target) = downgrade.target() {
            info!(
                "target-cluster-version" = %target,
                "current-server-version" = %self.settings.server_version,
                "cluster is downgrading to target version"
            );
        }
        Ok(downgrade)
    }

    fn check_server_version(&self, cluster: Version) -> Result<(), FatalError> {
        let server = self.settings.server_version;
        if cluster.cluster() <= server.cluster() {
            return Ok(());
        }
        error!(
            "current-server-version" = %server,
            "determined-cluster-version" = cluster.short(),
            "invalid downgrade; server version is lower than determined cluster version"
        );
        Err(FatalError::ServerTooOld { server, cluster })
    }

    /// Formats the cluster as etcd does in error messages.
    pub(crate) fn describe<'a>(
        cluster_id: u64,
        members: impl Iterator<Item = &'a Member>,
    ) -> String {
        let members: Vec<String> = members.map(Member::to_go_string).collect();
        format!(
            "{{ClusterID:{cluster_id:x} Members:[{}] RemovedMemberIDs:[]}}",
            members.join(" ")
        )
    }
}

fn save(member: &Member, persist: &mut Persist<'_>) {
    persist.put(
        Bucket::Members,
        &Hex(member.id).to_string(),
        member.to_json(),
    );
}

fn get(source: &dyn Source, bucket: Bucket, key: &str) -> Result<Option<Bytes>, FatalError> {
    source
        .get(bucket, key.as_bytes())
        .map_err(|e| read_error(&e))
}

fn read_error(error: &SourceError) -> FatalError {
    FatalError::Read(error.to_string())
}

fn read_id(key: &[u8]) -> Option<u64> {
    Hex::parse(std::str::from_utf8(key).ok()?)
}

fn read_member(key: &[u8], value: &[u8]) -> Result<Member, String> {
    let id = read_id(key).ok_or("invalid member ID")?;
    let member = Member::from_json(value)?;
    if member.id == id {
        Ok(member)
    } else {
        Err("member ID does not match the key".to_owned())
    }
}

fn bad_record(bucket: Bucket, key: &[u8], cause: String) -> FatalError {
    let key = String::from_utf8_lossy(key).into_owned();
    FatalError::BadRecord {
        bucket: bucket.name(),
        key,
        cause,
    }
}

#[cfg(test)]
#[path = "membership_tests.rs"]
mod tests;
