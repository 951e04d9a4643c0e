//! What only directories of etcd 2.3 to 3.5 have: the v2 store. It also decides who belongs to the cluster.

use cluster::{StoredMembers, Version};
use disk::Fs;
use v2store::Cluster;

use crate::Error;
use crate::files::Layout;
use crate::old::History;

/// What the v2 store says.
#[derive(Clone, Debug)]
pub(super) struct Old {
    /// The cluster after the last entry.
    pub cluster: Cluster,
    /// Keys of users whose time is not over.
    pub keys: usize,
    /// Keys among them that have a time to live.
    ending: usize,
    users: usize,
}

impl Old {
    /// Reads the log and the `.snap` file before it. `stored` comes from the database, if there is one.
    pub fn read(
        fs: &dyn Fs,
        layout: &Layout,
        stored: Option<&StoredMembers>,
    ) -> Result<Self, Error> {
        let store = History::read(fs, layout)?.store(stored)?;
        let cluster = store.cluster()?;
        let now = crate::clock::now();
        let living = || {
            store
                .keys()
                .filter(|key| key.expires.is_none_or(|end| end > now))
        };
        Ok(Self {
            cluster,
            keys: living().count(),
            ending: living().filter(|key| key.expires.is_some()).count(),
            users: store.users(),
        })
    }

    /// The newest release that must have written here. `version` is what the database says, if it says anything. `None` if the log begins
    /// without a version, as after a restore.
    pub fn release(&self, version: Option<Version>) -> Option<Version> {
        let cluster = self.cluster.version?;
        Some(version.map_or(cluster, |version| version.max(cluster)))
    }

    /// What of it concerns users; `None` if nothing does.
    pub fn describe(&self) -> Option<String> {
        let ending = match self.ending {
            0 => String::new(),
            n => format!(", {n} of them with a time to live"),
        };
        match (self.keys, self.users) {
            (0, 0) => None,
            (keys, 0) => Some(format!("{keys} keys of the v2 API{ending}")),
            (keys, users) => Some(format!(
                "{keys} keys of the v2 API{ending}, and {users} users"
            )),
        }
    }
}
