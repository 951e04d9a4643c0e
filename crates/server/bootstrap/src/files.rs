//! Data directory inspection and opening of the database.

use std::num::NonZeroUsize;
use std::sync::Arc;

use backend::{Backend, Source};
use config::Config;
use data_dir::{LocalState, SnapshotFile};
use disk::Fs;
use membership::{Membership, Version};
use process::MemoryBudget;
use wal::WalSnapshot;
use wal::snap::Snapshotter;

use super::compat::v2_keys::{LastUser, V2Content};
use super::page_scan::{DeferredScan, MAX_SCAN_AT_OPEN_BYTES, log_recovered, open_failed};
use super::{Bootstrap, DataDir, Grounds, Marker, checks};
use crate::StartError;

/// Size of the database's initial memory map, unless a custom quota is set.
const INITIAL_MMAP_BYTES: u64 = 10 << 30;
const DEFAULT_QUOTA_BYTES: i64 = 2 << 30;

/// An open database, and its write side.
pub(super) type Database = (Arc<Backend>, backend::Writer);

/// The files of a starting member.
pub(super) struct Files<'a> {
    pub bootstrap: &'a Bootstrap<'a>,
    pub fs: &'a dyn Fs,
    pub config: &'a Config,
    pub grounds: &'a Grounds,
    /// The release that the member reports.
    pub release: Version,
    pub memory: MemoryBudget,
    pub dirs: DataDir,
    pub snapshotter: Snapshotter,
    /// The newest valid snapshot recorded in the WAL, or the zero snapshot if there is none.
    pub snapshot: WalSnapshot,
    /// The `.snap` file of that snapshot.
    pub file: Option<SnapshotFile>,
    /// Whether a WAL already existed.
    pub initialized: bool,
    /// Whether a database already existed.
    had_database: bool,
    /// The markers that earlier runs have left.
    pub state: LocalState,
}

impl<'a> Files<'a> {
    /// Inspects the data directory. Rejects a WAL whose database is missing.
    pub fn inspect(
        bootstrap: &'a Bootstrap<'a>,
        grounds: &'a Grounds,
        dirs: DataDir,
        initialized: bool,
        release: Version,
    ) -> Result<Self, StartError> {
        let fs = bootstrap.fs.as_ref();
        let had_database = dirs.has_database(fs);
        let observer = Arc::clone(&bootstrap.observers.wal);
        let snapshot = if initialized {
            newest_snapshot(fs, &dirs)?
        } else {
            WalSnapshot::default()
        };
        let files = Self {
            bootstrap,
            fs,
            config: bootstrap.config,
            grounds,
            release,
            memory: MemoryBudget::new(bootstrap.config.memory_budget_bytes),
            snapshotter: Snapshotter::new(Arc::clone(bootstrap.fs), &dirs.snap, observer),
            file: SnapshotFile::read(fs, &dirs, &snapshot),
            state: dirs.local_state(fs),
            dirs,
            snapshot,
            initialized,
            had_database,
        };
        if initialized && !had_database {
            if !files.is_before_v3() {
                checks::needs_no_database(&files.dirs, files.snapshot.index)?;
            }
            // Check now, before a database is created.
            files.check_v2_keys()?;
        }
        Ok(files)
    }

    /// Returns whether the files were written by etcd 2.x, which had no database.
    fn is_before_v3(&self) -> bool {
        self.file.as_ref().is_some_and(SnapshotFile::is_before_v3)
    }

    /// Rejects a directory without a database whose WAL or snapshot contains v2 keys.
    fn check_v2_keys(&self) -> Result<(), StartError> {
        // WAL errors are reported when the WAL is opened.
        let log = wal::read_only(self.fs, &self.dirs.wal, &self.snapshot);
        let log = log.unwrap_or_default();
        let content = V2Content::find(self.file.as_ref(), &log.entries);
        if content.keys == 0 || self.config.drop_v2_data {
            return Ok(());
        }
        content.check(self.config, LastUser::OldRelease)
    }

    /// Opens the database. If the WAL starts at a newer snapshot, installs the database received
    /// with that snapshot. A new member knows the `oldest_release` in its cluster.
    pub fn open_database(&self, oldest_release: Option<Version>) -> Result<Database, StartError> {
        let (mut backend, mut db) = self.open_backend(false)?;
        let index = applied(&backend);
        if !self.initialized {
            checks::no_foreign_database(&self.dirs, index)?;
        }
        tracing::info!(index, "restore consistentIndex");
        let snapshot_index = self.snapshot.index;
        let is_from_v2 =
            self.is_before_v3() && index == 0 && self.snapshotter.find_db(snapshot_index).is_err();
        if self.had_database && snapshot_index > index && !is_from_v2 {
            (backend, db) = self.install_received_database((backend, db))?;
            checks::reaches_snapshot(&self.dirs, applied(&backend), snapshot_index)?;
        } else if self.initialized {
            tracing::info!(
                "consistent-index" = index,
                "snapshot-index" = snapshot_index,
                "Skipping snapshot backend"
            );
        }
        if self.had_database && self.deferred_scan(&backend).is_none() {
            log_recovered(&backend);
        }
        tracing::info!("bootstrapping cluster");
        if self.had_database {
            check_storage_version(backend.as_ref(), self.release)?;
        }
        if self.needs_freelist(oldest_release, &backend) {
            close((backend, db))?;
            (backend, db) = self.open_backend(true)?;
        }
        tracing::info!("bootstrapping storage");
        Ok((backend, db))
    }

    /// Returns whether the database may reach an etcd release before 3.2.10, through a snapshot or
    /// a rollback. Those releases cannot open a file without a stored freelist.
    fn needs_freelist(&self, oldest_release: Option<Version>, backend: &Backend) -> bool {
        let oldest = oldest_release.or_else(|| {
            let stored = Membership::load(self.settings(0, 0), backend).ok()?;
            stored.version().filter(|_| stored.len() != 1)
        });
        oldest.unwrap_or(self.release).min(self.release) < Version::V3_3
    }

    /// Returns the page scan that [`Self::open_database`] has left to the caller, if any.
    pub fn deferred_scan(&self, backend: &Arc<Backend>) -> Option<DeferredScan> {
        (backend.size() > self.max_scan_at_open_bytes()).then(|| DeferredScan {
            backend: Arc::clone(backend),
            path: self.dirs.db(),
        })
    }

    /// Only an ordinary restart defers the scan. The others rewrite a file or may lift the ban on
    /// voting before the index is built, which must not happen on the basis of a corrupt database.
    fn max_scan_at_open_bytes(&self) -> u64 {
        let is_ordinary_restart = self.initialized
            && self.state.gap.is_none()
            && !self.grounds.intent.force
            && self.config.bootstrap_defrag_threshold_megabytes == 0;
        if is_ordinary_restart {
            MAX_SCAN_AT_OPEN_BYTES
        } else {
            u64::MAX
        }
    }

    fn open_backend(&self, stores_freelist: bool) -> Result<Database, StartError> {
        let options = self.config;
        let quota = options.quota_backend_bytes;
        let mut config = backend::Config::new(self.dirs.db());
        if options.backend.batch_limit > 0 {
            config.batch_limit = options.backend.batch_limit;
        }
        if !options.backend.batch_interval.is_zero() {
            config.batch_interval = options.backend.batch_interval;
        }
        config.bbolt.initial_mmap = if quota > 0 && quota != DEFAULT_QUOTA_BYTES {
            (quota as u64).saturating_add(quota as u64 / 10)
        } else {
            INITIAL_MMAP_BYTES
        };
        config.max_pending_bytes = self.memory.uncommitted_changes();
        config.bbolt.max_prefetch_bytes = self.memory.page_cache();
        config.bbolt.writeback_chunk_bytes = NonZeroUsize::new(1 << 20);
        config.bbolt.no_freelist_sync = !stores_freelist;
        config.bbolt.no_sync = options.unsafe_no_fsync;
        config.bbolt.lock_timeout = Some(super::lock::HANDOVER_TIMEOUT);
        config.bbolt.mlock = options.memory_mlock;
        config.observer = Some(Arc::clone(&self.bootstrap.observers.backend));
        config.bbolt.max_scan_at_open_bytes = self.max_scan_at_open_bytes();
        let (backend, writer) = backend::open(Arc::clone(self.bootstrap.fs), config)
            .map_err(|error| open_failed(&self.dirs.db(), &error))?;
        let threshold = options
            .bootstrap_defrag_threshold_megabytes
            .saturating_mul(1 << 20);
        if threshold > 0 {
            backend.defrag_if(threshold)?;
        }
        Ok((backend, writer))
    }

    /// Replaces the database with the received one, which must exist if the WAL starts after the
    /// database's consistent index. This happens when the member stopped before it had installed a
    /// snapshot.
    fn install_received_database(&self, old: Database) -> Result<Database, StartError> {
        let index = applied(&old.0);
        let snapshot_index = self.snapshot.index;
        let panic = |error: String| {
            tracing::warn!(
                "snapshot-index" = snapshot_index,
                "failed to find [SNAPSHOT-INDEX].snap.db"
            );
            StartError::Panic {
                message: "failed to recover v3 backend from snapshot".into(),
                error: format!("failed to find database snapshot file ({error})"),
            }
        };
        let received = self
            .snapshotter
            .find_db(snapshot_index)
            .map_err(|e| panic(e.to_string()))?;
        tracing::info!(
            "consistent-index" = index,
            "snapshot-index" = snapshot_index,
            "Recovering from snapshot backend"
        );
        close(old)?;
        for marker in Marker::OF_DATABASE {
            self.dirs.remove_marker(self.fs, marker)?;
        }
        self.fs
            .rename(&received, &self.dirs.db())
            .and_then(|()| self.fs.sync_dir(&self.dirs.snap))
            .map_err(|e| panic(e.to_string()))?;
        self.open_backend(false)
    }
}

/// Returns the consistent index of the database.
pub(super) fn applied(backend: &Backend) -> u64 {
    backend.position().map_or(0, |position| position.index)
}

fn close((backend, _writer): Database) -> Result<(), backend::Error> {
    backend.close()
}

fn newest_snapshot(fs: &dyn Fs, dirs: &DataDir) -> Result<WalSnapshot, StartError> {
    let snapshot = wal::newest_snapshot(fs, &dirs.wal).map_err(checks::failed)?;
    if snapshot.is_none() {
        tracing::info!("No snapshot found. Recovering WAL from scratch!");
    }
    Ok(snapshot.unwrap_or_default())
}

/// Fails if `release` cannot open the `database`.
pub(super) fn check_storage_version(
    database: &dyn Source,
    release: Version,
) -> Result<(), StartError> {
    match membership::detect_storage_version(database) {
        Ok(version) => membership::check_storage_version(version, release).map_err(checks::failed),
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
