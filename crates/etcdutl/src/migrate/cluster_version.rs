//! Offline downgrade of the cluster version.
//!
//! An older release of etcd exits if it finds a higher cluster version in the database or in a WAL
//! entry that it replays. Like `etcdctl downgrade enable`, this module lowers the record and saves
//! a Raft snapshot, so that replay starts after those entries.

use std::sync::Arc;

use api::etcdserverpb::{InternalRaftRequest, Metadata};
use api::raftpb::{Entry, EntryType, HardState};
use backend::{Backend, Bucket, Op, Records};
use bytes::Bytes;
use data_dir::DataDir;
use disk::Fs;
use membership::{Membership, Persist, Settings, StorageVersionError, Version};
use prost::Message as _;
use wal::{Recovered, Wal, WalSnapshot};

use crate::Error;
use crate::restore::save_snapshot_file;

/// Prepares the directory for release `target`. Returns the changes of the database, which the
/// caller commits last: an interrupted run can then be repeated.
///
/// `is_downgrade` says that the storage version goes down. The WAL may then hold higher versions
/// even if the record is already low enough.
pub(super) fn lower(
    fs: &Arc<dyn Fs>,
    dirs: &DataDir,
    backend: &Backend,
    target: Version,
    is_downgrade: bool,
) -> Result<Vec<Op>, Error> {
    if target >= Version::RELEASE.cluster() {
        return Ok(Vec::new());
    }
    let fatal = |error| Error::from(StorageVersionError::Read(error));
    let settings = Settings {
        local_id: 0,
        cluster_id: 0,
        max_learners: 0,
        server_version: Version::RELEASE,
    };
    let mut membership = Membership::load(settings, backend).map_err(fatal)?;
    let is_higher = |version: Option<Version>| version.is_some_and(|v| v.cluster() > target);
    let mut changes = Changes::default();
    if is_higher(membership.version()) {
        let lowered = membership.set_version(&target.to_string(), Persist::Backend(&mut changes));
        lowered.map_err(fatal)?;
    } else if !is_downgrade {
        return Ok(Vec::new());
    }
    // 3.5 does not start during a downgrade to another version.
    if is_higher(membership.downgrade().target()) {
        let canceled = membership.set_downgrade(false, "", Persist::Backend(&mut changes));
        canceled.map_err(fatal)?;
    }
    let applied = backend.position().unwrap_or_default().index;
    save_snapshot(fs, dirs, &membership, applied, target)?;
    Ok(changes.0)
}

/// Saves a Raft snapshot at index `applied`: the `.snap` file, then the WAL record.
fn save_snapshot(
    fs: &Arc<dyn Fs>,
    dirs: &DataDir,
    membership: &Membership,
    applied: u64,
    target: Version,
) -> Result<(), Error> {
    let snapshots = wal::valid_snapshots(fs.as_ref(), &dirs.wal)?;
    let start = snapshots.last().cloned().unwrap_or_default();
    let options = wal::Options {
        applied,
        // Of all other entries, only the index and the term are needed.
        max_replay_bytes: 0,
        is_always_needed: membership::is_read_at_startup,
        ..wal::Options::for_tools()
    };
    let (mut wal, log) = Wal::open(fs.clone(), &dirs.wal, &start, options)?;
    check(&log, membership, applied, target)?;
    let last = log.entries.iter().find(|entry| entry.index == applied);
    let snapshot = WalSnapshot {
        index: applied,
        term: last.map_or(start.term, |entry| entry.term),
        conf_state: Some(membership.conf_state()),
    };
    // Also for an existing snapshot: 3.5 reads the cluster version from this file.
    let document = v2store::Cluster::from(membership).to_document();
    save_snapshot_file(fs, &dirs.snap, &snapshot, document)?;
    if applied > start.index {
        // The WAL's commit index may lag, and a snapshot beyond it would be ignored.
        let state = HardState {
            commit: log.hard_state.commit.max(applied),
            ..log.hard_state
        };
        wal.save(Some(&state), &[])?;
        wal.save_snapshot(&snapshot)?;
    }
    Ok(wal.close()?)
}

/// Fails if a snapshot at `applied` would not make the directory usable for `target`.
fn check(
    log: &Recovered,
    membership: &Membership,
    applied: u64,
    target: Version,
) -> Result<(), Error> {
    const ADVICE: &str = "start the member, stop it when it is healthy, and migrate again";
    let metadata = Metadata::decode(&log.metadata[..]).unwrap_or_default();
    let id = metadata.node_id;
    if membership.member(id).is_none() && !membership.is_removed(id) {
        return Err(Error::Other(format!(
            "the WAL belongs to member {id:x}, which the database does not list; check --wal-dir, or {ADVICE}"
        )));
    }
    if log.snapshot.index > applied {
        return Err(Error::Other(format!(
            "the member has not applied the snapshot at index {}; {ADVICE}",
            log.snapshot.index
        )));
    }
    let pending = log.entries.iter().filter(|entry| entry.index > applied);
    match pending.filter_map(version_set_by).max() {
        Some(found) if found > target => {
            let error = StorageVersionError::NewerWal { target, found };
            Err(Error::Other(format!("{error}; {ADVICE}")))
        }
        _ => Ok(()),
    }
}

fn version_set_by(entry: &Entry) -> Option<Version> {
    if entry.r#type != EntryType::Normal as i32 {
        return None;
    }
    let request = InternalRaftRequest::decode(entry.data.clone()).ok()?;
    let version: Version = request.cluster_version_set?.ver.parse().ok()?;
    Some(version.cluster())
}

/// Collects record changes for one commit.
#[derive(Default)]
struct Changes(Vec<Op>);

impl Records for Changes {
    fn put(&mut self, bucket: Bucket, key: &[u8], value: Bytes) {
        let key = Bytes::copy_from_slice(key);
        self.0.push(Op::Put { bucket, key, value });
    }

    fn delete(&mut self, bucket: Bucket, key: &[u8]) {
        let key = Bytes::copy_from_slice(key);
        self.0.push(Op::Delete { bucket, key });
    }
}
