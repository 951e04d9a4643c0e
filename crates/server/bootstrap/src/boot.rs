//! The bootstrap sequence, with its inputs and its result.

use std::collections::BTreeMap;
use std::sync::Arc;

use backend::Backend;
use config::{ClusterState, Config};
use consensus::Start;
use disk::Fs;
use membership::{Membership, Version};
use peer_transport::Dialer;
use wal::snap::Snapshotter;

use super::files::{Files, applied};
use super::wiped::LostVolume;
use super::{DataDir, DatabaseLock, DeferredScan, Grounds};
use crate::StartError;

/// The inputs of a bootstrap.
pub struct Bootstrap<'a> {
    /// The file system that holds the data directory.
    pub fs: &'a Arc<dyn Fs>,
    /// The server configuration, with `--initial-cluster` already resolved.
    pub config: &'a Config,
    /// WAL options that no flag controls.
    pub log: wal::Options,
    /// Opens connections to peers.
    pub dialer: &'a Arc<dyn Dialer>,
    /// Receives the measurements of the storage layers.
    pub observers: &'a Observers,
    /// Determines the members of a new cluster. Called only if there is no WAL, or one without
    /// entries.
    pub initial_members: &'a dyn Fn() -> Result<Vec<membership::Member>, StartError>,
}

/// Receivers of the storage layers' measurements.
#[derive(Clone)]
pub struct Observers {
    /// Observes the database.
    pub backend: Arc<dyn backend::Observer>,
    /// Observes the WAL and the snapshot files.
    pub wal: Arc<dyn wal::Observer>,
}

/// A member's initial state, read from its data directory or created for a new member.
pub struct Boot {
    /// The file system that holds the files.
    pub fs: Arc<dyn Fs>,
    /// The paths in the data directory.
    pub dirs: DataDir,
    /// This member's ID.
    pub member_id: u64,
    /// The cluster's ID.
    pub cluster_id: u64,
    /// Whether a WAL already existed.
    pub initialized: bool,
    /// Whether this start has forced a new cluster.
    pub is_forced: bool,
    /// The database.
    pub backend: Arc<Backend>,
    /// The write side of the database.
    pub db: backend::Writer,
    /// The validation of the database's pages, if it has yet to run.
    pub deferred_scan: Option<DeferredScan>,
    /// The WAL, open for appending.
    pub wal: wal::Wal,
    /// Reads and writes `.snap` files.
    pub snapshotter: Snapshotter,
    /// The members and versions, as stored in the database.
    pub membership: Membership,
    /// The members to connect to at startup, including this one.
    pub peers: Vec<membership::Member>,
    /// The initial state for consensus.
    pub start: Start,
    /// A disk snapshot must be taken as soon as this entry is applied.
    pub snapshot_at: Option<u64>,
    /// The oldest release that a member of the cluster may run, with patch 0.
    pub oldest_release: Version,
    /// The alarms, by type and member ID, that the database may have before their entry's index.
    pub early_alarms: BTreeMap<(i32, u64), u64>,
    /// Whether this member is the only voter once all committed entries are applied.
    pub is_sole_voter: bool,
}

impl Boot {
    /// Returns the release that the member reports.
    pub fn release(&self) -> Version {
        self.membership.settings().server_version
    }

    /// Returns the membership after all entries in the log, committed or not.
    pub fn logged_members(&self) -> Membership {
        let (log, applied) = (&self.start.entries, self.start.conf_index);
        data_dir::members_after(&self.membership, log, applied, u64::MAX)
    }
}

/// The place in a cluster that a member without data has agreed on with its peers. The member is
/// the one with its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    /// It is one of these initial members.
    Initial(Vec<membership::Member>),
    /// It is a member of a running cluster.
    Existing {
        /// The cluster's ID.
        cluster_id: u64,
        /// All members.
        members: Vec<membership::Member>,
        /// Whether a member may have run under its ID, on a volume that is lost.
        may_have_run: bool,
        /// The other voter, if there are two.
        other_voter: Option<u64>,
    },
}

/// Where a member's identity comes from.
pub(super) enum Origin {
    /// It restarts from its data directory.
    Restart,
    /// It bootstraps a new cluster with these members.
    NewCluster {
        members: Vec<membership::Member>,
        /// The oldest release among this member and those that have already started.
        oldest_release: Version,
    },
    /// It joins an existing cluster with these members.
    Existing {
        cluster_id: u64,
        members: Vec<membership::Member>,
        /// The oldest release that one of them may run.
        oldest_release: Version,
        /// Set if the member has run before.
        lost_volume: Option<LostVolume>,
    },
}

impl Bootstrap<'_> {
    /// Opens the data directory or creates it for a new cluster.
    pub fn run(&self) -> Result<Boot, StartError> {
        self.run_with(&Grounds::new(self.config))
    }

    /// Like [`Bootstrap::run`], with the inputs of the plan that `--auto-join` has collected.
    pub fn run_with(&self, grounds: &Grounds) -> Result<Boot, StartError> {
        let dirs = DataDir::new(&self.config.data_dir, self.config.wal_dir.as_deref());
        self.reclaim_if_full(&dirs, grounds.intent.force);
        let timeout = self.config.backend.lock_timeout;
        let lock = DatabaseLock::acquire(self.fs.as_ref(), &dirs, timeout)?;
        dirs.prepare(self.fs.as_ref())?;
        let run = grounds.plan(self.fs.as_ref(), &dirs, grounds.survey.log.clone(), None)?;
        let initialized = wal::exists(self.fs.as_ref(), &dirs.wal);
        let origin = self.origin(initialized, grounds.placement.clone())?;
        let files = Files::inspect(self, grounds, dirs, initialized)?;
        drop(lock);
        let (backend, db) = files.open_database(&origin)?;
        tracing::info!("bootstrapping raft");
        let mut identity = files.identity(&origin, &backend)?;
        // After the loss of the other members, such a file may have the newest data.
        if initialized && !run.forces {
            self.remove_unrecorded_databases(&files.dirs, files.snapshot.index);
        }
        super::compat::members::tag_log(&mut identity.wal, identity.oldest_release)?;
        identity.start.may_be_old_copy = !self.config.integrity_report_only;
        if run.forces {
            identity.start.forced_out = identity.membership.members().map(|it| it.id).collect();
        } else if identity.is_sole_voter {
            // `etcdutl recover`, or a start that was cut short, may have logged the removals.
            identity.start.forced_out = identity.membership.conf_state().voters;
        }
        if let Some(index) = identity.wal.wants_snapshot_at() {
            let index = index.max(applied(&backend).saturating_add(1));
            identity.snapshot_at.get_or_insert(index);
        }
        tracing::info!("bootstrap successfully");
        let peers = match origin {
            Origin::Restart => identity.membership.members().cloned().collect(),
            Origin::NewCluster { members, .. } | Origin::Existing { members, .. } => members,
        };
        Ok(Boot {
            fs: Arc::clone(self.fs),
            deferred_scan: files.deferred_scan(&backend),
            dirs: files.dirs,
            member_id: identity.member_id,
            cluster_id: identity.cluster_id,
            initialized,
            is_forced: run.forces,
            backend,
            db,
            wal: identity.wal,
            snapshotter: files.snapshotter,
            membership: identity.membership,
            peers,
            snapshot_at: identity.snapshot_at,
            oldest_release: identity.oldest_release,
            early_alarms: identity.early_alarms,
            is_sole_voter: !identity.start.incomplete_log
                && (identity.is_sole_voter
                    || identity.start.conf_state.voters == [identity.member_id]),
            start: identity.start,
        })
    }

    /// Returns the release that `--act-as-release` selects.
    pub(super) fn release(&self) -> Result<Version, StartError> {
        membership::select_release(&self.config.act_as_release).map_err(StartError::Failed)
    }

    /// Decides whether the member restarts or, without a WAL, bootstraps or joins a cluster.
    fn origin(
        &self,
        initialized: bool,
        placement: Option<Placement>,
    ) -> Result<Origin, StartError> {
        if initialized {
            return Ok(Origin::Restart);
        }
        if let Some(placement) = placement {
            return self.placed(placement);
        }
        if self.config.auto_join {
            return Err(super::checks::database_without_log(self.config));
        }
        if self.config.initial_cluster_state == ClusterState::Existing {
            return self.existing_cluster();
        }
        let members = (self.initial_members)()?;
        let started = self.check_not_bootstrapped(&members)?;
        let own = self.release()?.cluster();
        let oldest = self.oldest_peer(started.iter(), false)?;
        Ok(Origin::NewCluster {
            members,
            oldest_release: oldest.unwrap_or(own).min(own),
        })
    }
}
