//! What the script in the images of Kubernetes did with a data directory: `migrate-kubernetes`.

use std::io;
use std::path::{Path, PathBuf};

use cluster::Version;
use disk::OpenOptions;

use super::{MigrateV2, Migrated};
use crate::files::{self, Layout};
use crate::{Error, Interrupt};

/// The file that says which release the data are for.
const VERSION_FILE: &str = "version.txt";

/// What the script got in its environment.
#[derive(Clone, Debug)]
pub struct Kubernetes {
    /// How to migrate keys, and where the data are (`DATA_DIRECTORY`).
    pub migration: MigrateV2,
    /// `TARGET_VERSION`; empty for the release that this program belongs to.
    pub target_version: String,
    /// `TARGET_STORAGE`: `etcd3`; empty for that.
    pub target_storage: String,
}

/// What was found and done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubernetesOutcome {
    /// What `version.txt` said; `None` if it was missing.
    pub before: Option<String>,
    /// What it says now.
    pub now: String,
    /// What became of keys of the v2 API; `None` if there were none.
    pub migrated: Option<Migrated>,
}

impl Kubernetes {
    /// Makes the data fit for this release, in one step from any other, and says so in `version.txt`.
    pub fn run(&self, interrupt: &Interrupt) -> Result<KubernetesOutcome, Error> {
        self.check_target()?;
        let dir = &self.migration.data_dir;
        let before = read_version(dir)?;
        if let Some(version) = before.as_deref().and_then(parse)
            && version.cluster() > Version::RELEASE.cluster()
        {
            return Err(Error::Other(format!(
                "{VERSION_FILE} says that the data are for etcd {version}, which is newer than {}. Going back is a matter of \
                 'etcdctl downgrade', while the cluster runs",
                Version::RELEASE
            )));
        }
        let layout = Layout::new(dir, self.migration.wal_dir.as_deref());
        let migrated = if wal::exists(files::real().as_ref(), &layout.wal) {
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
                    "TARGET_VERSION={}: no version",
                    self.target_version
                ))
            })?
        };
        match self.target_storage.as_str() {
            "" | "etcd3" if target >= Version::MIN_CLUSTER => {}
            "" | "etcd2" | "etcd3" => {
                return Err(Error::Other(
                    "going back to etcd 2 or to the v2 API is not offered: no release that is still supported has it. The data \
                     from before a migration are kept beside the new ones, in member.v2"
                        .to_owned(),
                ));
            }
            other => {
                return Err(Error::Other(format!(
                    "TARGET_STORAGE={other}: neither etcd3 nor etcd2"
                )));
            }
        }
        if target.cluster() > Version::RELEASE.cluster() {
            return Err(Error::Other(format!(
                "TARGET_VERSION={target}: this program belongs to etcd {}",
                Version::RELEASE
            )));
        }
        Ok(())
    }
}

/// `3.0.17`, or `3.0.17/etcd3` as the script writes it.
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

/// Replaces the file in one step, so that it never says half of something.
fn write_version(dir: &Path, text: &str) -> Result<(), Error> {
    let fs = disk::for_member(dir, None);
    disk::create_dir_durably(fs.as_ref(), dir, 0o700).map_err(Error::file("mkdir", dir))?;
    let (path, temporary): (PathBuf, PathBuf) = (
        dir.join(VERSION_FILE),
        dir.join(format!("{VERSION_FILE}.tmp")),
    );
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
