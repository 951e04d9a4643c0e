//! v2 store summary for directories of etcd 2.3 to 3.5, where it is also the source of the
//! membership.

use data_dir::DataDir;
use disk::RealFs;
use membership::StoredMembers;
use v2store::{Cluster, Store};

use crate::Error;
use crate::legacy::History;

/// Summary of the v2 store.
#[derive(Clone, Debug)]
pub(super) struct V2Summary {
    /// The membership and cluster version after the last entry.
    pub cluster: Cluster,
    /// Number of unexpired user keys.
    pub keys: usize,
    /// Number of unexpired user keys that have a TTL.
    with_ttl: usize,
    users: usize,
}

impl V2Summary {
    /// Replays the WAL on top of its `.snap` file. `stored` comes from the database, if there is
    /// one.
    pub fn read(dirs: &DataDir, stored: Option<&StoredMembers>) -> Result<Self, Error> {
        let store = History::read(&RealFs, dirs)?.store(stored)?;
        Self::at(&store, crate::clock::now())
    }

    /// Summarizes `store` at `now`, in nanoseconds since the Unix epoch.
    fn at(store: &Store, now: i64) -> Result<Self, Error> {
        let expiries = store.keys().map(|key| key.expires);
        let unexpired: Vec<_> = expiries.filter(|it| it.is_none_or(|at| at > now)).collect();
        Ok(Self {
            cluster: store.cluster()?,
            keys: unexpired.len(),
            with_ttl: unexpired.iter().flatten().count(),
            users: store.users(),
        })
    }

    /// Describes the v2 keys and users; `None` if there are none.
    pub fn describe(&self) -> Option<String> {
        let with_ttl = match self.with_ttl {
            0 => String::new(),
            n => format!(", {n} of them with a time to live"),
        };
        match (self.keys, self.users) {
            (0, 0) => None,
            (keys, 0) => Some(format!("{keys} keys of the v2 API{with_ttl}")),
            (keys, users) => Some(format!(
                "{keys} keys of the v2 API{with_ttl}, and {users} users"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_counts_until_it_expires() {
        let unpacked = testkit::old::unpack("3.4.15-mixed");
        let dirs = DataDir::new(&unpacked.member("m1"), None);
        let history = History::read(&RealFs, &dirs).unwrap();
        let store = history.store(None).unwrap();
        let expiry = store.keys().find_map(|key| key.expires).unwrap();
        let describe = |now| V2Summary::at(&store, now).unwrap().describe().unwrap();
        assert_eq!(
            describe(expiry - 1),
            "14 keys of the v2 API, 1 of them with a time to live"
        );
        assert_eq!(describe(expiry), "13 keys of the v2 API");
    }
}
