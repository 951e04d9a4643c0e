//! The way to a member's state.

use std::sync::Arc;

use backend::Backend;
use cluster::Membership;
use config::{ClusterState, Config};
use consensus::Start;
use disk::Fs;
use peer::Dialer;
use process::StartError;
use wal::snap::Snapshotter;

use super::DataDir;
use super::files::Files;

/// What a start works with.
pub struct Bootstrap<'a> {
    /// Where the files are.
    pub fs: &'a Arc<dyn Fs>,
    /// What was configured; the initial cluster is as it was found.
    pub config: &'a Config,
    /// How the log is written, as far as no flag says.
    pub log: wal::Options,
    /// Makes connections to members.
    pub dialer: &'a Arc<dyn Dialer>,
    /// Who is told of what the storage layers measure.
    pub observers: &'a Observers,
    /// Finds the members of a new cluster. Asked only where there is no log, or one without entries.
    pub founders: &'a dyn Fn() -> Result<Vec<cluster::Member>, StartError>,
}

/// Who is told of what the storage layers measure.
#[derive(Clone)]
pub struct Observers {
    /// Of the database.
    pub backend: Arc<dyn backend::Observer>,
    /// Of the WAL and of snapshot files.
    pub wal: Arc<dyn wal::Observer>,
}

/// A member's state, read from its files or made for a new cluster.
pub struct Boot {
    /// The file system that holds the files.
    pub fs: Arc<dyn Fs>,
    /// Where the files are.
    pub dirs: DataDir,
    /// This member.
    pub member_id: u64,
    /// Its cluster.
    pub cluster_id: u64,
    /// Whether there was a log already.
    pub initialized: bool,
    /// The database.
    pub backend: Arc<Backend>,
    /// Its write side.
    pub db: backend::Writer,
    /// The log, ready to be appended to.
    pub wal: wal::Wal,
    /// Reads and writes `.snap` files.
    pub snapshotter: Snapshotter,
    /// Members and versions as of the database.
    pub membership: Membership,
    /// The members to talk to from the beginning on, this one included.
    pub peers: Vec<cluster::Member>,
    /// What consensus starts from.
    pub start: Start,
    /// A disk snapshot must be taken as soon as this entry is applied.
    pub snapshot_at: Option<u64>,
    /// There may be members of 3.4, which do not know all of today's entries.
    pub beside_old: bool,
    /// Once all committed entries are applied, nobody else has a vote.
    pub alone: bool,
}

/// Where a member's identity comes from.
pub(super) enum Origin {
    /// From its own files.
    Files,
    /// It founds a cluster with these members.
    Founders(Vec<cluster::Member>),
    /// It joins a cluster that has these members already.
    Existing {
        cluster_id: u64,
        members: Vec<cluster::Member>,
        /// Some of them may be of 3.4.
        beside_old: bool,
    },
}

impl Bootstrap<'_> {
    /// Opens the data directory or creates it for a new cluster.
    pub fn run(&self) -> Result<Boot, StartError> {
        let dirs = DataDir::new(&self.config.data_dir, self.config.wal_dir.as_deref());
        dirs.prepare(self.fs.as_ref())?;
        dirs.check_verdict(self.fs.as_ref(), self.config.integrity_report_only)?;
        let initialized = wal::exists(self.fs.as_ref(), &dirs.wal);
        let origin = self.origin(initialized)?;
        let files = Files::look(self, dirs, initialized)?;
        let (backend, db) = files.open_database()?;
        tracing::info!("bootstrapping raft");
        let identity = files.identity(&origin, &backend)?;
        let beside_old = match &origin {
            Origin::Files => self.is_beside_old(&identity.membership)?,
            Origin::Founders(_) => false,
            Origin::Existing { beside_old, .. } => *beside_old,
        };
        tracing::info!("bootstrap successfully");
        let peers = match origin {
            Origin::Files => identity.membership.members().cloned().collect(),
            Origin::Founders(members) | Origin::Existing { members, .. } => members,
        };
        Ok(Boot {
            fs: Arc::clone(self.fs),
            dirs: files.dirs,
            member_id: identity.member_id,
            cluster_id: identity.cluster_id,
            initialized,
            backend,
            db,
            wal: identity.wal,
            snapshotter: files.snapshotter,
            membership: identity.membership,
            peers,
            snapshot_at: identity.snapshot_at,
            beside_old,
            alone: identity.alone || identity.start.conf_state.voters == [identity.member_id],
            start: identity.start,
        })
    }

    /// Finds out who the member is: without a log it founds a cluster or joins one.
    fn origin(&self, initialized: bool) -> Result<Origin, StartError> {
        if initialized {
            return Ok(Origin::Files);
        }
        if self.config.initial_cluster_state == ClusterState::Existing {
            return self.existing_cluster();
        }
        let founders = (self.founders)()?;
        self.not_bootstrapped(&founders)?;
        Ok(Origin::Founders(founders))
    }
}
