//! Who a member is: a founder, a newcomer, or who its log says.

use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb::Metadata;
use api::raftpb::Entry;
use backend::Backend;
use cluster::{Membership, Settings, Version};
use config::ClusterState;
use consensus::Start;
use gotext::Hex;
use process::{StartError, server_version};
use prost::Message;

use super::boot::Origin;
use super::files::Files;
use super::members::{self, Sources};
use super::v2_keys::V2Content;
use super::{Marker, force};

/// A member, its log, and what consensus starts from.
pub(super) struct Identity {
    pub member_id: u64,
    pub cluster_id: u64,
    pub wal: wal::Wal,
    pub membership: Membership,
    pub start: Start,
    /// A disk snapshot must be taken as soon as this entry is applied.
    pub snapshot_at: Option<u64>,
    /// Once all committed entries are applied, nobody else has a vote.
    pub alone: bool,
}

impl Files<'_> {
    /// Opens the log or begins one.
    pub fn identity(&self, origin: &Origin, backend: &Backend) -> Result<Identity, StartError> {
        match origin {
            Origin::Files => self.restart(backend),
            Origin::Founders(founders) => {
                let ids: Vec<u64> = founders.iter().map(|m| m.id).collect();
                self.begin(cluster::cluster_id(&ids), founders, true, backend)
            }
            Origin::Existing {
                cluster_id,
                members,
                ..
            } => self.begin(*cluster_id, members, false, backend),
        }
    }

    fn wal_options(&self, backend: &Backend) -> wal::Options {
        wal::Options {
            no_sync: self.start.config.unsafe_no_fsync,
            observer: Arc::clone(&self.start.observers.wal),
            applied: backend.position().map_or(0, |p| p.index),
            ..self.start.log.clone()
        }
    }

    pub(super) fn settings(&self, local_id: u64, cluster_id: u64) -> Settings {
        Settings {
            local_id,
            cluster_id,
            max_learners: self.start.config.max_learners,
            server_version: server_version(),
        }
    }

    /// Begins a log. A founder writes the members as its first entries; to who joins a cluster that is there, they come
    /// from the leader.
    fn begin(
        &self,
        cluster_id: u64,
        members: &[cluster::Member],
        founds: bool,
        backend: &Backend,
    ) -> Result<Identity, StartError> {
        let own = members.iter().find(|m| m.name == self.start.config.name);
        let member_id = own
            .map(|m| m.id)
            .expect("the initial cluster was checked to name this member");
        let metadata = Metadata {
            node_id: member_id,
            cluster_id,
        };
        let mut wal = wal::Wal::create(
            Arc::clone(self.start.fs),
            &self.dirs.wal,
            &metadata.encode_to_vec(),
            self.wal_options(backend),
        )
        .map_err(|e| cannot_create_wal(&e))?;
        let start = if founds {
            write_founders(&mut wal, members)?
        } else {
            Start::default()
        };
        tracing::info!(
            "local-member-id" = %Hex(member_id),
            "cluster-id" = %Hex(cluster_id),
            "starting local member"
        );
        Ok(self.newcomer(metadata, wal, start))
    }

    /// A member that knows nobody yet but those in its first entries.
    fn newcomer(&self, metadata: Metadata, wal: wal::Wal, start: Start) -> Identity {
        let (member_id, cluster_id) = (metadata.node_id, metadata.cluster_id);
        Identity {
            member_id,
            cluster_id,
            wal,
            membership: Membership::new(self.settings(member_id, cluster_id)),
            start,
            snapshot_at: None,
            alone: false,
        }
    }

    /// Goes on where the files end: identity from the log, members from the database.
    fn restart(&self, backend: &Backend) -> Result<Identity, StartError> {
        let (began, config) = (Instant::now(), self.start.config);
        let (mut wal, mut recovered) = self.open_log(backend)?;
        let metadata =
            Metadata::decode(recovered.metadata.as_slice()).map_err(|error| StartError::Fatal {
                message: "failed to read WAL, cannot be repaired",
                error: error.to_string(),
            })?;
        if let Some(founders) = self.interrupted_founding(&metadata, &recovered, backend)? {
            let start = write_founders(&mut wal, &founders)?;
            return Ok(self.newcomer(metadata, wal, start));
        }
        let (member_id, cluster_id) = (metadata.node_id, metadata.cluster_id);
        let database = Membership::load(self.settings(member_id, cluster_id), backend)
            .map_err(|e| fatal(&e))?;
        let index = backend.position().map_or(0, |p| p.index);
        let snapshot_at = self.check_v2_content(&recovered.entries, backend)?;
        let sources = Sources {
            fs: self.start.fs.as_ref(),
            wal_dir: &self.dirs.wal,
            at: &self.snapshot,
            file: self.file.as_ref(),
            log: &recovered,
        };
        let must_start = config.force_new_cluster || config.integrity_report_only;
        let membership = members::repair(backend, database, &sources, must_start)?;
        if config.force_new_cluster {
            force::go_on_alone(&mut wal, &mut recovered, &membership, index)?;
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
        let alone = members::votes_alone(&membership, &recovered, index);
        let mut start = Start::recovered(recovered, membership.conf_state(), index);
        start.incomplete_log = self.must_catch_up(alone)?;
        self.skip_failed_entries(&mut start, index)?;
        Ok(Identity {
            member_id,
            cluster_id,
            wal,
            membership,
            start,
            snapshot_at,
            alone,
        })
    }

    fn open_log(&self, backend: &Backend) -> Result<(wal::Wal, wal::Recovered), StartError> {
        let fs = self.start.fs;
        let open =
            |options| wal::Wal::open(Arc::clone(fs), &self.dirs.wal, &self.snapshot, options);
        let options = self.wal_options(backend);
        let opened = match open(options.clone()) {
            Err(error @ wal::Error::EndsEarly { .. }) => {
                self.accept_short_log(backend, &error)?;
                open(wal::Options {
                    applied: 0,
                    ..options
                })
            }
            opened => opened,
        };
        opened.map_err(|error| wal_fatal(&error))
    }

    /// Keeps entries that this member failed while it was the only one out of the log that raft serves: a new member would
    /// apply them successfully, and diverge. `index` is that of the database.
    fn skip_failed_entries(&self, start: &mut Start, index: u64) -> Result<(), StartError> {
        let fs = self.start.fs.as_ref();
        match self.dirs.read_index_marker(fs, Marker::FailedEntry) {
            Some(failed) if failed > self.snapshot.index => start.skip_to(failed.min(index)),
            Some(_) => {
                let removed = self.dirs.remove_marker(fs, Marker::FailedEntry);
                removed.map_err(|error| self.marker_failed(Marker::FailedEntry, &error))?;
            }
            None => {}
        }
        Ok(())
    }

    /// The founders to write again, if the process that founded this cluster ended after the log was created and
    /// before its first entries were durable. Such a log has no members and could never elect a leader.
    ///
    /// A member that was to join a cluster and has heard of nobody yet has such a log too, but other ids in it.
    fn interrupted_founding(
        &self,
        metadata: &Metadata,
        recovered: &wal::Recovered,
        backend: &Backend,
    ) -> Result<Option<Vec<cluster::Member>>, StartError> {
        let untouched = recovered.snapshot.index == 0
            && recovered.hard_state.commit == 0
            && backend.position().is_none();
        if !untouched || self.start.config.initial_cluster_state == ClusterState::Existing {
            return Ok(None);
        }
        let founders = (self.start.founders)()?;
        let ids: Vec<u64> = founders.iter().map(|m| m.id).collect();
        let ours =
            ids.contains(&metadata.node_id) && cluster::cluster_id(&ids) == metadata.cluster_id;
        Ok(ours.then_some(founders))
    }

    /// Refuses to drop keys of the v2 store unasked. If they are to go, the entry at which there must be a snapshot
    /// without them: the next start must not find them again.
    fn check_v2_content(
        &self,
        log: &[Entry],
        backend: &Backend,
    ) -> Result<Option<u64>, StartError> {
        let config = self.start.config;
        let content = V2Content::find(self.file.as_ref(), log);
        let storage = cluster::detect_storage_version(backend);
        let taken_over = storage.is_ok_and(|version| version >= Version::V3_6);
        content.check(config, taken_over)?;
        Ok((content.keys > 0 && config.drop_v2_data).then_some(content.last))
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

/// Makes the first entries of a new cluster durable: its founding members.
fn write_founders(wal: &mut wal::Wal, founders: &[cluster::Member]) -> Result<Start, StartError> {
    let mut contexts: Vec<_> = founders
        .iter()
        .map(|m| (m.id, bytes::Bytes::from(m.to_json())))
        .collect();
    contexts.sort_unstable_by_key(|(id, _)| *id);
    let start = Start::bootstrap(&contexts);
    wal.save(Some(&start.hard_state), &start.entries)
        .map_err(|e| cannot_create_wal(&e))?;
    Ok(start)
}

/// What etcd ends with when the membership in the database is beyond it.
fn fatal(error: &cluster::FatalError) -> StartError {
    StartError::Panic {
        message: error.to_string(),
        error: String::new(),
    }
}
