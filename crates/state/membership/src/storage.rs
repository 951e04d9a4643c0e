//! Storage version detection and migration.

use api::etcdserverpb::InternalRaftRequest;
use api::raftpb::{Entry, EntryType};
use backend::{Bucket, Op, Source};
use bytes::Bytes;
use prost::Message as _;

use crate::{FatalError, Version};

const TERM_KEY: &[u8] = b"term";
const STORAGE_VERSION_KEY: &[u8] = b"storageVersion";

/// Why a storage version cannot be detected or changed. `Display` gives etcd's message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StorageVersionError {
    /// The backend is new or from 3.4, and records no version yet.
    #[error("cannot detect storage schema version: missing term information")]
    MissingTerm,
    /// No migration rules are known for this version.
    #[error("version \"{0}\" is not supported")]
    Unsupported(Version),
    /// Migration between major versions is not supported.
    #[error("changing major storage version is not supported")]
    MajorChange,
    /// The WAL has entries that the target cannot replay; a snapshot must be taken first.
    #[error(
        "cannot downgrade storage, WAL contains newer entries, as the target version ({target}) \
         is lower than the version ({found}) detected from WAL logs"
    )]
    NewerWal {
        /// The target version.
        target: Version,
        /// The minimum version that the entries require.
        found: Version,
    },
    /// The log could not be read.
    #[error("cannot read the log: {0}")]
    Wal(String),
    /// Reading the backend failed.
    #[error(transparent)]
    Read(#[from] FatalError),
}

/// One migration step: a change to the `meta` bucket that must be committed immediately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaChange {
    /// The storage version after this step.
    pub version: Version,
    /// Key in the `meta` bucket.
    pub key: Bytes,
    /// The new value; `None` deletes the key.
    pub value: Option<Bytes>,
}

impl From<MetaChange> for Op {
    fn from(change: MetaChange) -> Self {
        let bucket = Bucket::Meta;
        match change.value {
            Some(value) => Self::Put {
                bucket,
                key: change.key,
                value,
            },
            None => Self::Delete {
                bucket,
                key: change.key,
            },
        }
    }
}

/// Returns the storage version: the `storageVersion` record, or 3.5 if there is none but a term is
/// stored.
pub fn detect_storage_version(source: &dyn Source) -> Result<Version, StorageVersionError> {
    let get = |key| {
        source
            .get(Bucket::Meta, key)
            .map_err(|e| FatalError::Read(e.to_string()))
    };
    let recorded = get(STORAGE_VERSION_KEY)?;
    // An unparsable record counts as absent.
    let recorded = recorded.and_then(|v| std::str::from_utf8(&v).ok()?.parse().ok());
    if let Some(version) = recorded {
        return Ok(version);
    }
    let term = get(TERM_KEY)?.is_some_and(|t| t.iter().any(|byte| *byte != 0));
    if term {
        Ok(Version::V3_5)
    } else {
        Err(StorageVersionError::MissingTerm)
    }
}

/// Checks that a binary of version `server` can open data of version `storage`. It must know the
/// rules of every minor version between them.
pub fn check_storage_version(storage: Version, server: Version) -> Result<(), StorageVersionError> {
    // Releases of etcd before 3.5 can open data of version 3.5: they ignore its term and conf
    // state.
    let server = server.max(Version::V3_5);
    plan_storage_migration(storage, server.cluster(), server, None).map(|_| ())
}

/// Plans the migration between two storage versions, one minor version per step. The plan is empty
/// if they are equal.
///
/// `wal` is the version required by the entries after the last Raft snapshot (see [`wal_version`]).
/// A downgrade below it is rejected, because the older binary would have to replay them.
pub fn plan_storage_migration(
    from: Version,
    to: Version,
    server: Version,
    wal: Option<Version>,
) -> Result<Vec<MetaChange>, StorageVersionError> {
    let from = from.cluster();
    let to = to.cluster();
    if from.major != to.major {
        return Err(StorageVersionError::MajorChange);
    }
    for version in [from, to] {
        if !(Version::V3_5..=server.cluster()).contains(&version) {
            return Err(StorageVersionError::Unsupported(version));
        }
    }
    if let Some(found) = wal.filter(|wal| to < from && to < wal.cluster()) {
        return Err(StorageVersionError::NewerWal { target: to, found });
    }
    let mut steps = Vec::new();
    let mut at = from.minor;
    while at != to.minor {
        at = if at < to.minor { at + 1 } else { at - 1 };
        let version = Version::new(from.major, at, 0);
        // The record does not exist before 3.6.
        let value = (version >= Version::V3_6).then(|| Bytes::from(version.to_string()));
        steps.push(MetaChange {
            version,
            key: Bytes::from_static(STORAGE_VERSION_KEY),
            value,
        });
    }
    Ok(steps)
}

/// Returns the lowest version that understands all these entries, or `None` if there are none.
pub fn wal_version<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Option<Version> {
    entries.into_iter().map(entry_version).max()
}

fn entry_version(entry: &Entry) -> Version {
    const V3_0: Version = Version::new(3, 0, 0);
    match EntryType::try_from(entry.r#type) {
        Ok(EntryType::ConfChange) => return V3_0,
        Ok(EntryType::ConfChangeV2) => return Version::V3_4,
        _ => {}
    }
    // Anything else is a legacy v2 request from 3.5 or older, which needs no newer release.
    let Ok(request) = InternalRaftRequest::decode(entry.data.clone()) else {
        return V3_0;
    };
    if let Some(test) = &request.downgrade_version_test {
        let named = test.ver.parse().unwrap_or(Version::V3_6);
        return named.max(Version::V3_6);
    }
    let hashed_password = request
        .auth_user_add
        .as_ref()
        .is_some_and(|r| !r.hashed_password.is_empty())
        || request
            .auth_user_change_password
            .as_ref()
            .is_some_and(|r| !r.hashed_password.is_empty());
    if request.cluster_version_set.is_some()
        || request.cluster_member_attr_set.is_some()
        || request.downgrade_info_set.is_some()
        || request.auth_status.is_some()
        || hashed_password
    {
        Version::V3_5
    } else if request.lease_checkpoint.is_some() {
        Version::V3_4
    } else {
        V3_0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::testing::MapRecords;
    use crate::requests::{publish_request, version_request};

    const V37: Version = Version::new(3, 7, 0);
    const SERVER: Version = Version::new(3, 7, 3);

    #[test]
    fn version_is_detected_from_record_or_term() {
        for (record, term, want) in [
            (Some("3.7.0"), None, Ok(V37)),
            (Some("3.6.0"), Some(2), Ok(Version::V3_6)),
            (Some(""), Some(2), Ok(Version::V3_5)),
            (None, Some(2), Ok(Version::V3_5)),
            (None, Some(0), Err(StorageVersionError::MissingTerm)),
            (None, None, Err(StorageVersionError::MissingTerm)),
        ] {
            let mut records = MapRecords::default();
            if let Some(text) = record {
                records.set(Bucket::Meta, "storageVersion", text.as_bytes());
            }
            if let Some(term) = term {
                records.set(Bucket::Meta, "term", &u64::to_be_bytes(term));
            }
            assert_eq!(detect_storage_version(&records), want);
        }
    }

    #[test]
    fn rejects_newer_data() {
        let check = |text: &str| {
            check_storage_version(text.parse().unwrap(), SERVER).map_err(|e| e.to_string())
        };
        for fine in ["3.5.0", "3.6.0", "3.7.0"] {
            assert_eq!(check(fine), Ok(()));
        }
        assert_eq!(
            check("3.8.0").unwrap_err(),
            "version \"3.8.0\" is not supported"
        );
        assert_eq!(
            check("4.0.0").unwrap_err(),
            "changing major storage version is not supported"
        );
    }

    #[test]
    fn migration_goes_minor_by_minor() {
        let plan = |from, to, wal| {
            let steps = plan_storage_migration(from, to, SERVER, wal)?;
            let texts = steps.into_iter().map(|s| {
                s.value.map_or("none".to_owned(), |v| {
                    String::from_utf8_lossy(&v).into_owned()
                })
            });
            Ok::<_, StorageVersionError>(texts.collect::<Vec<_>>())
        };
        assert_eq!(plan(Version::V3_5, V37, None).unwrap(), ["3.6.0", "3.7.0"]);
        assert_eq!(plan(V37, V37, None).unwrap(), [""; 0]);
        assert_eq!(
            plan(V37, Version::V3_5, Some(Version::V3_5)).unwrap(),
            ["3.6.0", "none"]
        );
        assert_eq!(
            plan(V37, Version::V3_6, Some(V37)).unwrap_err().to_string(),
            "cannot downgrade storage, WAL contains newer entries, as the target version (3.6.0) \
             is lower than the version (3.7.0) detected from WAL logs"
        );
        assert!(plan(Version::V3_6, V37, Some(V37)).is_ok());
        assert!(plan(V37, Version::new(3, 4, 0), None).is_err());
    }

    #[test]
    fn wal_version_is_the_highest_required() {
        let entry = |request: &InternalRaftRequest| Entry {
            r#type: 0,
            term: 1,
            index: 1,
            data: request.encode_to_vec().into(),
        };
        let put = InternalRaftRequest {
            put: Some(api::etcdserverpb::PutRequest::default()),
            ..Default::default()
        };
        let test = InternalRaftRequest {
            downgrade_version_test: Some(api::etcdserverpb::DowngradeVersionTestRequest {
                ver: "3.8.0".to_owned(),
            }),
            ..Default::default()
        };
        assert_eq!(wal_version([]), None);
        assert_eq!(wal_version([&entry(&put)]), Some(Version::new(3, 0, 0)));
        let entries = [entry(&put), entry(&publish_request(1, 2, "n", &[]))];
        assert_eq!(wal_version(&entries), Some(Version::V3_5));
        assert_eq!(
            wal_version([&entry(&version_request(1, V37))]),
            Some(Version::V3_5)
        );
        assert_eq!(wal_version([&entry(&test)]), Some(Version::new(3, 8, 0)));
    }
}
