//! What a data directory holds, and opening its database.

use std::num::NonZeroUsize;
use std::sync::Arc;

use backend::Backend;
use disk::Fs;
use process::{StartError, server_version};
use wal::WalSnapshot;
use wal::snap::Snapshotter;

use super::members::SnapshotFile;
use super::v2_keys::V2Content;
use super::{Bootstrap, DataDir, Marker, checks};

/// Address space mapped for the database unless the quota says otherwise.
const INITIAL_MMAP: u64 = 10 << 30;
const DEFAULT_QUOTA: i64 = 2 << 30;

/// The files of a member that starts.
pub(super) struct Files<'a> {
    pub start: &'a Bootstrap<'a>,
    pub dirs: DataDir,
    pub snapshotter: Snapshotter,
    /// The newest snapshot the log vouches for; the zero one if there is none.
    pub snapshot: WalSnapshot,
    /// Its file.
    pub file: Option<SnapshotFile>,
    /// There was a log already.
    initialized: bool,
    /// There was a database already.
    had_database: bool,
}

impl<'a> Files<'a> {
    /// Looks at what is there. Refuses a log without the database that belongs to it.
    pub fn look(
        start: &'a Bootstrap<'a>,
        dirs: DataDir,
        initialized: bool,
    ) -> Result<Self, StartError> {
        let fs = start.fs.as_ref();
        let had_database = dirs.has_database(fs);
        let observer = Arc::clone(&start.observers.wal);
        let snapshot = if initialized {
            newest_snapshot(fs, &dirs)?
        } else {
            WalSnapshot::default()
        };
        let files = Self {
            start,
            snapshotter: Snapshotter::new(Arc::clone(start.fs), &dirs.snap, observer),
            file: SnapshotFile::read(fs, &dirs, &snapshot),
            dirs,
            snapshot,
            initialized,
            had_database,
        };
        if initialized && !had_database {
            if !files.is_before_v3() {
                checks::database_is_there(fs, &files.dirs, &files.snapshot)?;
            }
            // Before there is one.
            files.check_v2_keys()?;
        }
        Ok(files)
    }

    /// Whether 2.x wrote them, which had no database.
    fn is_before_v3(&self) -> bool {
        self.file.as_ref().is_some_and(SnapshotFile::is_before_v3)
    }

    /// Refuses a directory without a database whose log or snapshot holds keys of the v2 store.
    fn check_v2_keys(&self) -> Result<(), StartError> {
        // What is wrong with the log is told when it is opened.
        let log = wal::read_only(self.start.fs.as_ref(), &self.dirs.wal, &self.snapshot);
        let log = log.unwrap_or_default();
        let content = V2Content::find(self.file.as_ref(), &log.entries);
        if content.keys == 0 || self.start.config.drop_v2_data {
            return Ok(());
        }
        content.check(self.start.config, false)
    }

    /// Opens the database, or the one that a leader has sent if the log begins behind that.
    pub fn open_database(&self) -> Result<(Arc<Backend>, backend::Writer), StartError> {
        let (mut backend, mut db) = self.open_backend()?;
        if !self.initialized {
            checks::no_foreign_database(&self.dirs, &backend)?;
        }
        let index = backend.position().map_or(0, |p| p.index);
        tracing::info!(index, "restore consistentIndex");
        let wanted = self.snapshot.index;
        let never_had =
            self.is_before_v3() && index == 0 && self.snapshotter.find_db(wanted).is_err();
        if self.had_database && wanted > index && !never_had {
            (backend, db) = self.adopt_received((backend, db))?;
            checks::database_reaches(&self.dirs, &backend, &self.snapshot)?;
        } else if self.initialized {
            tracing::info!(
                "consistent-index" = index,
                "snapshot-index" = wanted,
                "Skipping snapshot backend"
            );
        }
        if self.had_database {
            log_recovered(&backend);
        }
        tracing::info!("bootstrapping cluster");
        if self.had_database {
            check_storage_version(&backend)?;
        }
        tracing::info!("bootstrapping storage");
        Ok((backend, db))
    }

    fn open_backend(&self) -> Result<(Arc<Backend>, backend::Writer), StartError> {
        let options = self.start.config;
        let quota = options.quota_backend_bytes;
        let mut config = backend::Config::new(self.dirs.db());
        if options.backend.batch_limit > 0 {
            config.batch_limit = options.backend.batch_limit;
        }
        if !options.backend.batch_interval.is_zero() {
            config.batch_interval = options.backend.batch_interval;
        }
        config.bbolt.initial_mmap = if quota > 0 && quota != DEFAULT_QUOTA {
            (quota as u64).saturating_add(quota as u64 / 10)
        } else {
            INITIAL_MMAP
        };
        config.bbolt.piece = NonZeroUsize::new(1 << 20);
        config.bbolt.no_sync = options.unsafe_no_fsync;
        config.bbolt.mlock = options.memory_mlock;
        config.observer = Some(Arc::clone(&self.start.observers.backend));
        let path = config.path.display().to_string();
        let panic = |error: backend::Error| {
            tracing::error!(path, %error, "failed to open database");
            StartError::Panic {
                message: "failed to open database".into(),
                error: error.to_string(),
            }
        };
        let (backend, writer) = backend::open(Arc::clone(self.start.fs), config).map_err(panic)?;
        let threshold = options.bootstrap_defrag_threshold_megabytes << 20;
        if threshold > 0 {
            backend
                .defrag_if(threshold)
                .map_err(|error| StartError::Failed(error.to_string()))?;
        }
        Ok((backend, writer))
    }

    /// The log begins behind what the database holds: a received database that was not taken over before
    /// the member stopped must be there, and replaces it.
    fn adopt_received(
        &self,
        old: (Arc<Backend>, backend::Writer),
    ) -> Result<(Arc<Backend>, backend::Writer), StartError> {
        let index = old.0.position().map_or(0, |p| p.index);
        let wanted = self.snapshot.index;
        let panic = |error: String| {
            tracing::warn!(
                "snapshot-index" = wanted,
                "failed to find [SNAPSHOT-INDEX].snap.db"
            );
            StartError::Panic {
                message: "failed to recover v3 backend from snapshot".into(),
                error: format!("failed to find database snapshot file ({error})"),
            }
        };
        let received = self
            .snapshotter
            .find_db(wanted)
            .map_err(|e| panic(e.to_string()))?;
        tracing::info!(
            "consistent-index" = index,
            "snapshot-index" = wanted,
            "Recovering from snapshot backend"
        );
        old.0
            .close()
            .map_err(|e| StartError::Failed(e.to_string()))?;
        drop(old);
        let fs = self.start.fs;
        for marker in Marker::OF_DATABASE {
            let removed = self.dirs.remove_marker(fs.as_ref(), marker);
            removed.map_err(|error| self.marker_failed(marker, &error))?;
        }
        fs.rename(&received, &self.dirs.db())
            .and_then(|()| fs.sync_dir(&self.dirs.snap))
            .map_err(|e| panic(e.to_string()))?;
        self.open_backend()
    }
}

fn newest_snapshot(fs: &dyn Fs, dirs: &DataDir) -> Result<WalSnapshot, StartError> {
    let snapshots = wal::valid_snapshots(fs, &dirs.wal).map_err(|error| {
        tracing::error!(%error, "bootstrap failed");
        StartError::Failed(error.to_string())
    })?;
    match snapshots.last() {
        Some(snapshot) => Ok(snapshot.clone()),
        None => {
            tracing::info!("No snapshot found. Recovering WAL from scratch!");
            Ok(WalSnapshot::default())
        }
    }
}

fn log_recovered(backend: &Backend) {
    let (size, in_use) = (backend.size(), backend.size_in_use());
    tracing::info!(
        "backend-size-bytes" = size,
        "backend-size" = %backend::human_bytes(size),
        "backend-size-in-use-bytes" = in_use,
        "backend-size-in-use" = %backend::human_bytes(in_use),
        "recovered v3 backend"
    );
}

fn check_storage_version(backend: &Backend) -> Result<(), StartError> {
    match cluster::detect_storage_version(backend) {
        Ok(version) => cluster::check_storage_version(version, server_version()).map_err(|error| {
            tracing::error!(%error, "bootstrap failed");
            StartError::Failed(error.to_string())
        }),
        Err(error) => {
            tracing::warn!(
                %error,
                "Failed to detect storage schema version. Please wait till wal snapshot before \
                 upgrading cluster."
            );
            Ok(())
        }
    }
}
