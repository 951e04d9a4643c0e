//! Member identity: created for a new or joining member, or recovered from the WAL.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb::Metadata;
use backend::Backend;
use config::ClusterState;
use consensus::Start;
use data_dir::{LogSurvey, Run, members_after};
use go_compat::Hex;
use membership::{Membership, Settings, Version};
use prost::Message;

use super::boot::Origin;
use super::compat::v2_keys::{LastUser, V2Content};
use super::files::{Files, applied};
use super::members::{self, Sources};
use super::{Marker, compat};
use crate::StartError;

/// Size of the committed entries that a member without peers keeps in memory at a restart, in bytes.
/// It keeps as many while it runs, and reads the others back from the WAL.
const SINGLE_MEMBER_REPLAY_BYTES: usize = 4 << 20;

/// A member's IDs, its WAL, and the initial state for consensus.
pub(super) struct Identity {
    pub member_id: u64,
    pub cluster_id: u64,
    pub wal: wal::Wal,
    pub membership: Membership,
    pub start: Start,
    /// A disk snapshot must be taken as soon as this entry is applied.
    pub snapshot_at: Option<u64>,
    /// Whether this member is the only voter once all committed entries are applied.
    pub is_sole_voter: bool,
    /// The oldest release that a member of the cluster may run.
    pub oldest_release: Version,
    /// The alarms, by type and member ID, that the database may have before their entry's index.
    pub early_alarms: BTreeMap<(i32, u64), u64>,
}

impl Files<'_> {
    /// Opens the WAL, or creates it for a new member.
    pub fn identity(&self, origin: &Origin, backend: &Backend) -> Result<Identity, StartError> {
        match origin {
            Origin::Restart => self.restart(backend),
            Origin::NewCluster {
                members,
                oldest_release,
            } => {
                let ids: Vec<u64> = members.iter().map(|m| m.id).collect();
                let cluster_id = membership::cluster_id(&ids);
                let plan = self.plan(LogSurvey::New { has_run: false })?;
                Ok(Identity {
                    oldest_release: *oldest_release,
                    ..self.create_wal(cluster_id, members, true, backend, plan)?
                })
            }
            Origin::Existing {
                cluster_id,
                members,
                oldest_release,
                lost_volume,
            } => {
                // The marker precedes the WAL, which makes the next start an ordinary restart.
                let has_run = lost_volume.is_some();
                let plan = self.plan(LogSurvey::New { has_run })?;
                let mut identity = self.create_wal(*cluster_id, members, false, backend, plan)?;
                identity.oldest_release = *oldest_release;
                identity.start.other_voter = lost_volume.and_then(|lost| lost.other_voter);
                Ok(identity)
            }
        }
    }

    fn wal_options(&self, backend: &Backend) -> wal::Options {
        let log = &self.bootstrap.log;
        // The IDs are in the WAL, which is not open yet. They do not affect the number of members.
        let stored = Membership::load(self.settings(0, 0), backend);
        let tail_bytes = if stored.is_ok_and(|it| it.members().count() > 1) {
            self.memory.raft_log()
        } else {
            SINGLE_MEMBER_REPLAY_BYTES
        };
        wal::Options {
            max_replay_bytes: log.max_replay_bytes.min(tail_bytes),
            is_always_needed: |entry| {
                membership::is_read_at_startup(entry) || compat::alarms::request_of(entry).is_some()
            },
            makes_room: self.bootstrap.config.max_wals > 0,
            no_sync: self.bootstrap.config.unsafe_no_fsync,
            observer: Arc::clone(&self.bootstrap.observers.wal),
            applied: applied(backend),
            ..log.clone()
        }
    }

    pub(super) fn settings(&self, local_id: u64, cluster_id: u64) -> Settings {
        Settings {
            local_id,
            cluster_id,
            max_learners: self.bootstrap.config.max_learners,
            server_version: self.release,
        }
    }

    /// Creates the WAL. In a new cluster, its first entries add the initial members; a joining
    /// member receives them from the leader.
    fn create_wal(
        &self,
        cluster_id: u64,
        members: &[membership::Member],
        is_new_cluster: bool,
        backend: &Backend,
        plan: Run,
    ) -> Result<Identity, StartError> {
        let own = members
            .iter()
            .find(|m| m.name == self.bootstrap.config.name);
        let member_id = own
            .map(|m| m.id)
            .expect("the initial cluster was validated to contain this member");
        let metadata = Metadata {
            node_id: member_id,
            cluster_id,
        };
        self.dirs.mark_unpublished(self.bootstrap.fs.as_ref())?;
        let mut wal = wal::Wal::create(
            Arc::clone(self.bootstrap.fs),
            &self.dirs.wal,
            &metadata.encode_to_vec(),
            self.wal_options(backend),
        )
        .map_err(|e| cannot_create_wal(&e))?;
        let start = if is_new_cluster {
            write_initial_members(&mut wal, members)?
        } else {
            Start::default()
        };
        tracing::info!(
            "local-member-id" = %Hex(member_id),
            "cluster-id" = %Hex(cluster_id),
            "starting local member"
        );
        self.new_member(metadata, wal, start, plan)
    }

    /// Returns the identity of a new member, whose membership is empty until it applies its first
    /// entries.
    fn new_member(
        &self,
        metadata: Metadata,
        wal: wal::Wal,
        mut start: Start,
        plan: Run,
    ) -> Result<Identity, StartError> {
        let (member_id, cluster_id) = (metadata.node_id, metadata.cluster_id);
        start.incomplete_log = self.settle_vote(plan)?;
        Ok(Identity {
            member_id,
            cluster_id,
            wal,
            membership: Membership::new(self.settings(member_id, cluster_id)),
            start,
            snapshot_at: None,
            is_sole_voter: false,
            oldest_release: self.release.cluster(),
            early_alarms: BTreeMap::new(),
        })
    }

    /// Restarts from the data directory: the IDs come from the WAL, the members from the database.
    fn restart(&self, backend: &Backend) -> Result<Identity, StartError> {
        let (began, config) = (Instant::now(), self.bootstrap.config);
        let (mut wal, mut recovered) = self.open_log(backend)?;
        let metadata =
            Metadata::decode(recovered.metadata.as_slice()).map_err(|error| StartError::Fatal {
                message: "failed to read WAL, cannot be repaired",
                error: error.to_string(),
            })?;
        if let Some(initial_members) = self.interrupted_bootstrap(&metadata, &recovered, backend)? {
            let plan = self.plan(LogSurvey::New { has_run: false })?;
            let start = write_initial_members(&mut wal, &initial_members)?;
            return self.new_member(metadata, wal, start, plan);
        }
        let (member_id, cluster_id) = (metadata.node_id, metadata.cluster_id);
        let database = Membership::load(self.settings(member_id, cluster_id), backend)
            .map_err(|e| fatal(&e))?;
        let index = applied(backend);
        let snapshot_at = self.check_v2_content(&recovered, &database, backend)?;
        // A snapshot keeps the next start from reading a long log again.
        let is_long = recovered.discarded_bytes > self.memory.raft_log();
        let snapshot_at = snapshot_at.or(is_long.then_some(index));
        let oldest_release = self
            .bootstrap
            .oldest_release(backend, &database, &recovered)?;
        let early_alarms = if oldest_release < Version::V3_5 {
            compat::alarms::raised_after(index, &recovered)
        } else {
            BTreeMap::new()
        };
        let sources = Sources {
            fs: self.bootstrap.fs.as_ref(),
            wal_dir: &self.dirs.wal,
            at: &self.snapshot,
            file: self.file.as_ref(),
            log: &recovered,
        };
        let must_start = self.grounds.intent.force || config.integrity_report_only;
        let membership = members::repair(backend, database, &sources, must_start)?;
        let log = LogSurvey::Open {
            is_sole_voter: members::is_sole_voter(&membership, &recovered, index),
            logged: members_after(&membership, &recovered.entries, index, u64::MAX),
        };
        let plan = self.plan(log)?;
        if plan.forces {
            let fs = self.bootstrap.fs.as_ref();
            (self.dirs).force_new_cluster(fs, &mut wal, &mut recovered, &membership, index)?;
        } else {
            tracing::info!(
                "cluster-id" = %Hex(cluster_id),
                "local-member-id" = %Hex(member_id),
                "commit-index" = recovered.hard_state.commit,
                "restarting local member"
            );
        }
        if config.discovery.is_used() {
            tracing::warn!(
                "wal-dir" = %self.dirs.wal.display(),
                "discovery token is ignored since cluster already initialized; valid logs are found"
            );
        }
        tracing::debug!(took = ?began.elapsed(), entries = recovered.entries.len(), "read WAL");
        membership.log_recovered();
        let is_sole_voter = members::is_sole_voter(&membership, &recovered, index);
        let mut start = Start::recovered(recovered, membership.conf_state(), index);
        start.incomplete_log = self.settle_vote(plan)?;
        self.skip_failed_entries(&mut start, index)?;
        Ok(Identity {
            member_id,
            cluster_id,
            wal,
            membership,
            start,
            snapshot_at,
            is_sole_voter,
            oldest_release,
            early_alarms,
        })
    }

    fn open_log(&self, backend: &Backend) -> Result<(wal::Wal, wal::Recovered), StartError> {
        let fs = self.bootstrap.fs;
        let open =
            |options| wal::Wal::open(Arc::clone(fs), &self.dirs.wal, &self.snapshot, options);
        let options = self.wal_options(backend);
        let opened = match open(options.clone()) {
            Err(error @ wal::Error::MissingAppliedEntries { .. }) => {
                self.accept_short_log(backend, &error)?;
                open(wal::Options {
                    accepts_stale: true,
                    ..options
                })
            }
            opened => opened,
        };
        opened.map_err(|error| wal_fatal(&error))
    }

    /// Removes from Raft's log the entries that this member failed as a single member: a new member
    /// would apply them successfully, and diverge. `index` is the database's consistent index.
    fn skip_failed_entries(&self, start: &mut Start, index: u64) -> Result<(), StartError> {
        let fs = self.bootstrap.fs.as_ref();
        match self.dirs.local_state(fs).failed_entry {
            Some(failed) if failed > self.snapshot.index => start.skip_to(failed.min(index)),
            Some(_) => self.dirs.remove_marker(fs, Marker::FailedEntry)?,
            None => {}
        }
        Ok(())
    }

    /// Returns the initial members to write again, if a bootstrap was interrupted after creating
    /// the WAL and before its first entries were durable. Such a WAL has no members, so no leader
    /// could ever be elected.
    ///
    /// A joining member that has not received anything yet has an empty WAL too, but with other
    /// IDs.
    fn interrupted_bootstrap(
        &self,
        metadata: &Metadata,
        recovered: &wal::Recovered,
        backend: &Backend,
    ) -> Result<Option<Vec<membership::Member>>, StartError> {
        let untouched = recovered.snapshot.index == 0
            && recovered.hard_state.commit == 0
            && backend.position().is_none();
        if !untouched || self.bootstrap.config.initial_cluster_state == ClusterState::Existing {
            return Ok(None);
        }
        let initial_members = (self.bootstrap.initial_members)()?;
        let ids: Vec<u64> = initial_members.iter().map(|m| m.id).collect();
        let ours =
            ids.contains(&metadata.node_id) && membership::cluster_id(&ids) == metadata.cluster_id;
        Ok(ours.then_some(initial_members))
    }

    /// Fails if starting would drop v2 keys without the operator's consent. Returns the index at
    /// which a snapshot must be taken to remove v2 content from the files: keys that are to be
    /// dropped, or requests that etcd 3.6 and later cannot replay.
    fn check_v2_content(
        &self,
        log: &wal::Recovered,
        database: &Membership,
        backend: &Backend,
    ) -> Result<Option<u64>, StartError> {
        let config = self.bootstrap.config;
        let content = V2Content::find(self.file.as_ref(), &log.entries);
        let storage = membership::detect_storage_version(backend).ok();
        let is_upgraded = storage.max(database.version()) >= Some(Version::V3_6);
        let last_user = if is_upgraded {
            LastUser::Upgraded
        } else if log.tag.is_some() {
            LastUser::Stele
        } else {
            LastUser::OldRelease
        };
        content.check(config, last_user)?;
        let needs_snapshot = match content.keys {
            0 => is_upgraded && content.requests > 0,
            _ => config.drop_v2_data,
        };
        Ok(needs_snapshot.then_some(content.last))
    }
}

fn wal_fatal(error: &wal::Error) -> StartError {
    if error.is_unexpected_eof() {
        return StartError::Fatal {
            message: "failed to repair WAL",
            error: error.to_string(),
        };
    }
    StartError::Fatal {
        message: "failed to read WAL, cannot be repaired",
        error: error.to_string(),
    }
}

fn cannot_create_wal(error: &wal::Error) -> StartError {
    StartError::Fatal {
        message: "failed to create WAL",
        error: error.to_string(),
    }
}

/// Durably writes the first entries of a new cluster, which add its initial members.
fn write_initial_members(
    wal: &mut wal::Wal,
    initial_members: &[membership::Member],
) -> Result<Start, StartError> {
    let mut contexts: Vec<_> = initial_members
        .iter()
        .map(|m| (m.id, bytes::Bytes::from(m.to_json())))
        .collect();
    contexts.sort_unstable_by_key(|(id, _)| *id);
    let start = Start::bootstrap(&contexts);
    wal.save(Some(&start.hard_state), &start.entries)
        .map_err(|e| cannot_create_wal(&e))?;
    Ok(start)
}

/// Returns the error for an unusable membership in the database, on which etcd panics.
fn fatal(error: &membership::FatalError) -> StartError {
    StartError::Panic {
        message: error.to_string(),
        error: String::new(),
    }
}
