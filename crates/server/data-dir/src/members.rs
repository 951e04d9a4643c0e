//! The records of the membership outside the database: the `.snap` file and the log.

use api::raftpb::{ConfState, Entry};
use disk::Fs;
use membership::{Membership, Replay, Settings, SnapshotMembers};
use v2store::Store;
use wal::{LogRecord, Scan, WalSnapshot};

use crate::DataDir;

/// Parses the v2 store in a Raft snapshot. Logs a warning and returns `None` if it is unreadable.
pub fn read_store(data: &[u8]) -> Option<Store> {
    Store::from_document(data)
        .inspect_err(|error| tracing::warn!(%error, "failed to read the data of a snapshot"))
        .ok()
}

/// Extracts the membership from a snapshot's v2 store. Logs a warning and returns `None` if it is
/// unreadable.
pub fn members_of(store: &Store, settings: Settings) -> Option<Membership> {
    let cluster = store
        .cluster()
        .inspect_err(|error| tracing::warn!(%error, "failed to read the members of a snapshot"))
        .ok()?;
    let members = cluster.members;
    let removed = cluster.removed;
    Some(Membership::of(settings, members, removed, cluster.version))
}

/// The `.snap` file at which the WAL starts.
pub struct SnapshotFile {
    conf_state: ConfState,
    /// The v2 store, with the members and any user keys; `None` if it is unreadable.
    pub store: Option<Store>,
}

impl SnapshotFile {
    /// Reads the file of a snapshot recorded in the WAL. Returns `None` if it is missing,
    /// unreadable, or from another cluster.
    pub fn read(fs: &dyn Fs, dirs: &DataDir, at: &WalSnapshot) -> Option<Self> {
        let path = dirs.snap_file(at);
        if at.index == 0 || !fs.exists(&path) {
            return None;
        }
        let snapshot = wal::snap::read(fs, &path)
            .inspect_err(|error| {
                tracing::warn!(path = %path.display(), %error, "failed to read a snap file");
            })
            .ok()?;
        // The name holds only a term and an index, which two clusters can have in common.
        let recorded = at.conf_state.as_ref().map_or(&[][..], |it| &it.voters[..]);
        let voters = &snapshot.metadata.conf_state.voters;
        let is_known = !recorded.is_empty() && !voters.is_empty();
        if is_known && !voters.iter().any(|id| recorded.contains(id)) {
            tracing::warn!(path = %path.display(), "ignored a snap file that has none of the WAL's voters");
            return None;
        }
        Some(Self {
            conf_state: snapshot.metadata.conf_state,
            store: read_store(&snapshot.data),
        })
    }

    /// Returns whether etcd 2.x, which had no database, wrote the file. A missing cluster version
    /// does not count: a new cluster of any release briefly has none, and its database is required.
    pub fn is_before_v3(&self) -> bool {
        let cluster = self.store.as_ref().and_then(|store| store.cluster().ok());
        let version = cluster.and_then(|known| known.version);
        version.is_some_and(|version| version.major < 3)
    }
}

/// Returns what the snapshot record `at` and its `file` say about the members.
pub fn snapshot_members(
    at: &WalSnapshot,
    file: Option<&SnapshotFile>,
    settings: Settings,
) -> SnapshotMembers {
    let store = file.and_then(|file| file.store.as_ref());
    let conf_state = file.map(|file| &file.conf_state).or(at.conf_state.as_ref());
    SnapshotMembers {
        index: at.index,
        conf_state: conf_state.cloned().unwrap_or_default(),
        document: store.and_then(|store| members_of(store, settings)),
    }
}

/// Returns the membership after entry `last` of `log`, given the `members` after entry `applied`.
pub fn members_after(members: &Membership, log: &[Entry], applied: u64, last: u64) -> Membership {
    let mut replay = Replay::after(members);
    let unapplied = log
        .iter()
        .filter(|entry| entry.index > applied && entry.index <= last);
    unapplied.for_each(|entry| replay.apply(entry));
    replay.finish()
}

impl DataDir {
    /// Returns the `wanted` entries and the commit index, as far as the WAL can be read. The scan
    /// begins with the segment that has entry `from`, and so also finds some earlier entries.
    pub fn scan_log(
        &self,
        fs: &dyn Fs,
        from: u64,
        wanted: impl Fn(&Entry) -> bool,
    ) -> (Vec<Entry>, u64) {
        self.map_log(fs, from, |entry| Some(entry).filter(&wanted))
    }

    /// Like [`DataDir::scan_log`], but returns what `keep` makes of each entry.
    pub(crate) fn map_log<T>(
        &self,
        fs: &dyn Fs,
        from: u64,
        keep: impl Fn(Entry) -> Option<T>,
    ) -> (Vec<T>, u64) {
        let mut kept = Vec::<(u64, T)>::new();
        let mut commit = 0;
        let mut scan = Scan::from_index(fs, &self.wal, from).ok();
        while let Some(Ok(Some(record))) = scan.as_mut().map(Scan::next) {
            match record {
                LogRecord::State(state) => commit = state.commit,
                LogRecord::Entry(entry) => {
                    let index = entry.index;
                    // An entry replaces those at and after its index.
                    kept.truncate(kept.partition_point(|(earlier, _)| *earlier < index));
                    kept.extend(keep(entry).map(|it| (index, it)));
                }
                _ => {}
            }
        }
        (kept.into_iter().map(|(_, it)| it).collect(), commit)
    }
}
