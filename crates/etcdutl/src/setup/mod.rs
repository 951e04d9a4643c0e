//! The *cluster folder*: the certificates and settings of a cluster, on the administrator's machine.
//!
//! | Folder | Content |
//! |---|---|
//! | `admin` | both CAs, root's certificate, the auth file, the keys of the backups, `etcdctl.env` |
//! | one for each member | its certificates, `etcd.env` and `install.sh` |
//! | `users/NAME` | a client's certificate and `etcdctl.env` |
//!
//! These files are the only record of the cluster, so later commands follow the administrator's
//! edits. Nothing here opens a connection.

mod authority;
mod files;
mod folder;
mod member;
mod new_cluster;
mod renewal;
mod settings;

use std::fmt::Display;
use std::path::{Path, PathBuf};

pub use authority::Expiry;
pub use folder::Folder;
pub use member::{Host, Member, Ports, endpoints, initial_cluster};
pub use new_cluster::NewCluster;
pub use settings::Backups;

use crate::Error;

pub const ADMIN: &str = "admin";
pub const USERS: &str = "users";
/// The default parent of the data directories of members that run on this machine.
pub const DATA: &str = "data";
pub const MEMBER_SETTINGS: &str = "etcd.env";
pub const CLIENT_SETTINGS: &str = "etcdctl.env";
const AUTH_FILE: &str = "auth.yaml";
const BACKUP_PUBLIC_KEY: &str = "backup.pub";

/// Where the members run, and where they keep their files there.
#[derive(Clone, Debug)]
pub enum Placement {
    /// Each on a host of its own, with the same paths.
    Hosts {
        config_dir: PathBuf,
        data_dir: PathBuf,
    },
    /// All on this machine, from their folders, with a data directory each below `data_root`.
    Local { data_root: PathBuf },
}

impl Placement {
    pub fn is_local(&self) -> bool {
        matches!(self, Self::Local { .. })
    }

    /// Returns the directories for the files and the data of a member of the cluster folder `root`.
    fn directories(&self, root: &Path, name: &str) -> (PathBuf, PathBuf) {
        match self {
            Self::Hosts {
                config_dir,
                data_dir,
            } => (config_dir.clone(), data_dir.clone()),
            Self::Local { data_root } => (root.join(name), data_root.join(name)),
        }
    }
}

fn refuse<T>(reason: impl Display) -> Result<T, Error> {
    Err(Error::Other(reason.to_string()))
}

fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    match getrandom::fill(&mut bytes) {
        Ok(()) => Ok(bytes),
        Err(error) => refuse(format!("cannot generate random bytes: {error}")),
    }
}
