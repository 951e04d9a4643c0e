//! The bootstrap sequence, with its inputs and its result.

use std::collections::BTreeMap;
use std::sync::Arc;

use backend::Backend;
use config::Config;
use consensus::Start;
use disk::Fs;
use membership::{Membership, Version};
use peer_transport::Dialer;
use wal::snap::Snapshotter;

use super::files::Files;
use super::{DataDir, DatabaseLock, DeferredScan, Grounds, compat};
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
}

/// The place in a cluster of a member without data. It follows from the flags, or `--auto-join` has
/// agreed on it with the peers. The member is the one with its name.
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
    },
}

impl Bootstrap<'_> {
    /// Opens the data directory or creates it for a new cluster.
    pub fn run(&self) -> Result<Boot, StartError> {
        self.run_with(&Grounds::new(self.config))
    }

    /// Like [`Bootstrap::run`], with the inputs of the plan that `--auto-join` has collected.
    pub fn run_with(&self, grounds: &Grounds) -> Result<Boot, StartError> {
        let fs = self.fs.as_ref();
        let config = self.config;
        let dirs = DataDir::new(&config.data_dir, config.wal_dir.as_deref());
        self.reclaim_if_full(&dirs, grounds.intent.force);
        let lock = DatabaseLock::acquire(fs, &dirs, config.backend.lock_timeout)?;
        dirs.prepare(fs)?;
        grounds.plan(fs, &dirs, grounds.survey.log.clone(), None)?;
        let initialized = dirs.has_log(fs);
        let place = (!initialized).then(|| self.find_place(&dirs, grounds.placement.clone()));
        let place = place.transpose()?;
        let oldest_release = place.as_ref().map(|place| place.oldest_release);
        let release = match &place {
            Some(place) => place.release,
            None => self.configured_release()?,
        };
        let mut files = Files::inspect(self, grounds, dirs, initialized, release)?;
        drop(lock);
        if initialized && config.chooses_release() {
            files.release = files.choose_release()?;
        }
        let database = files.open_database(oldest_release)?;
        tracing::info!("bootstrapping raft");
        let mut boot = match place {
            Some(place) => files.create_wal(place.placement, database)?,
            None => files.restart(database)?,
        };
        boot.oldest_release = oldest_release.unwrap_or(boot.oldest_release);
        compat::members::tag_log(&mut boot, config)?;
        tracing::info!("bootstrap successfully");
        Ok(boot)
    }

    /// Returns the release that `--act-as-release` selects. For `auto`, that is the newest, until
    /// the start has chosen one.
    pub(super) fn configured_release(&self) -> Result<Version, StartError> {
        if self.config.chooses_release() {
            return Ok(Version::RELEASE);
        }
        membership::select_release(&self.config.act_as_release).map_err(StartError::Failed)
    }
}
