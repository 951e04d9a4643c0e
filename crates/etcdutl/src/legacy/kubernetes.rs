//! `etcdutl migrate-kubernetes`: replaces the migration script of the Kubernetes etcd images.

use std::io;
use std::path::{Path, PathBuf};

use data_dir::DataDir;
use disk::OpenOptions;
use membership::Version;

use super::{MigrateV2, Migrated};
use crate::files;
use crate::{Error, Interrupt};

/// The file in which the script records the data's release and storage backend.
const VERSION_FILE: &str = "version.txt";

/// Options of `migrate-kubernetes`, which correspond to the script's environment variables.
#[derive(Clone, Debug)]
pub struct Kubernetes {
    /// Options for the v2 keys, including the data directory (`DATA_DIRECTORY`).
    pub migration: MigrateV2,
    /// `TARGET_VERSION`; empty means this release.
    pub target_version: String,
    /// `TARGET_STORAGE`; empty means `etcd3`.
    pub target_storage: String,
}

/// The result of `migrate-kubernetes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubernetesOutcome {
    /// The previous content of `version.txt`; `None` if it was missing.
    pub before: Option<String>,
    /// The new content of `version.txt`.
    pub now: String,
    /// The result for the v2 keys; `None` if there were none.
    pub migrated: Option<Migrated>,
}

impl Kubernetes {
    /// Migrates the data from any older release of etcd in one step, and updates `version.txt`.
    pub fn run(&self, interrupt: &Interrupt) -> Result<KubernetesOutcome, Error> {
        self.check_target()?;
        let dir = &DataDir::new(&self.migration.data_dir, None).root;
        let before = read_version(dir)?;
        if let Some(version) = before.as_deref().and_then(parse)
            && version.cluster() > Version::RELEASE.cluster()
        {
            return Err(Error::Other(format!(
                "according to {VERSION_FILE}, the data is for etcd {version}, which is newer than {}. To downgrade, run \
                 'etcdctl downgrade' on the running cluster",
                Version::RELEASE
            )));
        }
        let dirs = DataDir::new(dir, self.migration.wal_dir.as_deref());
        let migrated = if wal::exists(files::real().as_ref(), &dirs.wal) {
            self.migration.run(interrupt)?
        } else {
            None
        };
        let now = format!("{}/etcd3", Version::RELEASE);
        write_version(dir, &now)?;
        Ok(KubernetesOutcome {
            before,
            now,
            migrated,
        })
    }

    fn check_target(&self) -> Result<(), Error> {
        let target = if self.target_version.is_empty() {
            Version::RELEASE
        } else {
            parse(&self.target_version).ok_or_else(|| {
                Error::Other(format!(
                    "TARGET_VERSION={}: invalid version",
                    self.target_version
                ))
            })?
        };
        match self.target_storage.as_str() {
            "" | "etcd3" if target >= Version::MIN_CLUSTER => {}
            "" | "etcd2" | "etcd3" => {
                return Err(Error::Other(
                    "rolling back to etcd 2 or the v2 API is not supported: no maintained release has it. The data \
                     from before a migration is kept in member.v2"
                        .to_owned(),
                ));
            }
            other => {
                return Err(Error::Other(format!(
                    "TARGET_STORAGE={other}: unknown storage backend; expected etcd3"
                )));
            }
        }
        if target.cluster() > Version::RELEASE.cluster() {
            return Err(Error::Other(format!(
                "TARGET_VERSION={target}: newer than this release, {}",
                Version::RELEASE
            )));
        }
        Ok(())
    }
}

/// Parses `3.0.17`, or `3.0.17/etcd3` as the script writes it.
fn parse(text: &str) -> Option<Version> {
    text.trim().split('/').next()?.parse().ok()
}

fn read_version(dir: &Path) -> Result<Option<String>, Error> {
    let path = dir.join(VERSION_FILE);
    match std::fs::read(&path) {
        Ok(text) => Ok(Some(cli::text(&text).trim().to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::file("open", &path)(error)),
    }
}

/// Replaces `version.txt` atomically.
fn write_version(dir: &Path, text: &str) -> Result<(), Error> {
    let fs = DataDir::new(dir, None).file_system_to_create();
    disk::create_dir_durably(fs.as_ref(), dir, 0o700).map_err(Error::file("mkdir", dir))?;
    let path: PathBuf = dir.join(VERSION_FILE);
    let temporary: PathBuf = dir.join(format!("{VERSION_FILE}.tmp"));
    let options = OpenOptions {
        truncate: true,
        mode: 0o644,
        ..OpenOptions::create()
    };
    let write = || {
        let file = fs.open(&temporary, options)?;
        file.write_all_at(text.as_bytes(), 0)?;
        file.sync_all()?;
        fs.rename(&temporary, &path)?;
        fs.sync_dir(dir)
    };
    write().map_err(Error::file("write", &path))
}
