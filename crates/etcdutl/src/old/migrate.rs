//! `migrate-v2`: converts keys of the v2 API into keys of v3.
//!
//! Each member is migrated separately and all must end with the same database, so nothing here reads the clock.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::raftpb::{Snapshot, SnapshotMetadata};
use cluster::{Membership, Settings, StoredMembers, Version};
use disk::Fs;
use wal::WalSnapshot;
use wal::snap::Snapshotter;

use super::hash::state_hash;
use super::history::time_of_log;
use super::place::Place;
use super::records::{self, Added, Additions, NewKey};
use super::{History, begin_log, catch_up};
use crate::files::{self, Database, Layout};
use crate::{Error, Interrupt};

/// What `migrate-v2` is asked for.
#[derive(Clone, Debug, Default)]
pub struct MigrateV2 {
    /// The data directory of a stopped member.
    pub data_dir: PathBuf,
    /// Its log, if that has a place of its own.
    pub wal_dir: Option<PathBuf>,
    /// Where to put the new data; `None` for the place of the old ones, which are kept under another name.
    pub output: Option<PathBuf>,
    /// Keys with a time to live get leases; without this they stay for ever.
    pub leases: bool,
    /// Keys with a time to live are left out.
    pub no_ttl: bool,
    /// Hidden keys, whose names begin with `_`, are taken along.
    pub hidden: bool,
    /// Keys that are in both stores get the values of the v2 store.
    pub replace: bool,
    /// The time that TTLs count from, in nanoseconds since 1970; keys that have expired by then are left out. `None` for
    /// the time at the end of the log.
    pub as_of: Option<i64>,
    /// How long to wait for the lock of the database; `None` for ever.
    pub timeout: Option<Duration>,
}

/// What a migration has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Migrated {
    /// Keys that are in the v3 store now.
    pub keys: usize,
    /// The first and the last of their revisions.
    pub revisions: (i64, i64),
    /// Leases that were made.
    pub leases: usize,
    /// The time that their TTLs count from, in nanoseconds since 1970.
    pub lease_start: i64,
    /// Keys that had a time to live and have none now.
    pub lasting: usize,
    /// Keys that were left out because their time is over, or because of [`MigrateV2::no_ttl`].
    pub ended: usize,
    /// Hidden keys that were left out.
    pub hidden: usize,
    /// Users of the v2 API, which are left out.
    pub users: usize,
    /// The last entry of the log that the data contain.
    pub entry: u64,
    /// Equal on members that were migrated to the same state.
    pub hash: String,
    /// Members of the cluster with a vote.
    pub voters: usize,
    /// Where the data are.
    pub data_dir: PathBuf,
    /// What the old directories are called now.
    pub kept: Vec<PathBuf>,
}

impl MigrateV2 {
    /// Makes the new data, and lets them take their place in the end. `None` if there is nothing to migrate; then nothing
    /// is changed.
    pub fn run(&self, interrupt: &Interrupt) -> Result<Option<Migrated>, Error> {
        let fs = files::real();
        files::must_exist(&self.data_dir)?;
        let old = Layout::new(&self.data_dir, self.wal_dir.as_deref());
        if !wal::exists(fs.as_ref(), &old.wal) {
            return Err(Error::Other(format!(
                "there is no log in {}; is it elsewhere (--wal-dir)?",
                old.wal.display()
            )));
        }
        let history = History::read(fs.as_ref(), &old)?;
        if !history.store(None)?.has_custom_content() {
            return Ok(None);
        }
        let database = database_of(fs.as_ref(), &old, &history);
        let stored = database.as_deref().map(|path| self.stored_members(path));
        let store = history.store(stored.transpose()?.as_ref())?;
        let mut cluster = store.cluster()?;
        if database.is_none() && history.start().index > 0 && !is_of_v2_times(&cluster) {
            return Err(Error::Other(format!(
                "the database {} is missing, and with it all keys of the v3 API",
                old.db().display()
            )));
        }
        // Before that the database has none, and the leader sets the one of today at once.
        cluster.version = cluster.version.filter(|version| *version >= Version::V3_5);
        let mut migrated = Migrated {
            entry: history.end().index,
            voters: cluster
                .members
                .iter()
                .filter(|member| !member.is_learner)
                .count(),
            users: store.users(),
            data_dir: self.output.as_ref().unwrap_or(&self.data_dir).clone(),
            ..Migrated::default()
        };
        let keys = self.keys(&store, &mut migrated);
        migrated.lease_start = self.lease_start(fs.as_ref(), &old, &keys)?;
        let place = match &self.output {
            Some(dir) => Place::new(fs.as_ref(), dir, None, &old)?,
            None => Place::instead_of(fs.as_ref(), &old, self.wal_dir.as_deref())?,
        };
        let new = &place.layout;
        if let Some(from) = database {
            copy_database(&fs, &from, &new.db(), self.timeout, interrupt)?;
        }
        let additions = Additions {
            keys,
            cluster: &cluster,
            position: &WalSnapshot {
                index: history.end().index,
                term: history.end().term,
                conf_state: Some(cluster.conf_state()),
            },
            replace: self.replace,
            now: migrated.lease_start,
        };
        let added = write_member(&fs, new, &history, &additions, interrupt)?;
        (migrated.revisions, migrated.leases) = (added.revisions, added.leases);
        migrated.hash = state_hash(&new.db(), &cluster, interrupt)?;
        interrupt.check()?;
        migrated.kept = place.finish()?;
        Ok(Some(migrated))
    }

    /// The time that the TTLs of new leases count from; 0 if no key needs a lease.
    fn lease_start(&self, fs: &dyn Fs, old: &Layout, keys: &[NewKey]) -> Result<i64, Error> {
        if keys.iter().all(|key| key.expires.is_none()) {
            return Ok(0);
        }
        if let Some(time) = self.as_of {
            return Ok(time);
        }
        time_of_log(fs, old)?.ok_or_else(|| {
            Error::Other(
                "the log has no entry with a time, so the remaining TTLs are unknown; pass the same --as-of time on every \
                 member"
                    .to_owned(),
            )
        })
    }

    fn stored_members(&self, path: &Path) -> Result<StoredMembers, Error> {
        let database = match Database::open(files::real(), path, self.timeout) {
            Err(Error::Database(bbolt::Error::Timeout)) => return Err(files::locked(path)),
            other => other?,
        };
        let settings = Settings {
            local_id: 0,
            cluster_id: 0,
            max_learners: 0,
            server_version: Version::RELEASE,
        };
        let members = Membership::load(settings, &database)
            .map_err(|error| Error::Other(format!("{}: {error}", path.display())))?;
        let position = backend::read_position(&database.tx)?.unwrap_or_default();
        Ok(StoredMembers::read(members, position.index, &database))
    }

    /// Chooses keys, and counts what is left out.
    fn keys(&self, store: &v2store::Store, migrated: &mut Migrated) -> Vec<NewKey> {
        let mut keys = Vec::new();
        for key in store.keys() {
            if key.is_hidden && !self.hidden {
                migrated.hidden += 1;
                continue;
            }
            if key
                .expires
                .is_some_and(|end| self.no_ttl || Some(end) <= self.as_of)
            {
                migrated.ended += 1;
                continue;
            }
            migrated.lasting += usize::from(key.expires.is_some() && !self.leases);
            keys.push(NewKey {
                name: key.path.into_bytes(),
                value: key.value.to_vec(),
                created: key.created,
                modified: key.modified,
                expires: key.expires.filter(|_| self.leases),
            });
        }
        migrated.keys = keys.len();
        keys
    }
}

/// Completes the copied database in `new`, and writes a snapshot and an empty log at its last entry.
fn write_member(
    fs: &Arc<dyn Fs>,
    new: &Layout,
    history: &History,
    additions: &Additions<'_>,
    interrupt: &Interrupt,
) -> Result<Added, Error> {
    catch_up::catch_up(fs, &new.db(), &history.entries, interrupt)?;
    let added = records::add(fs, &new.db(), additions)?;
    save_snapshot(fs, &new.snap, additions.cluster, additions.position)?;
    let (metadata, state) = (&history.metadata, &history.state);
    let options = wal::Options::for_tools();
    begin_log(fs, &new.wal, metadata, additions.position, state, options)?;
    Ok(added)
}

/// Whether nobody in the cluster has had a v3 store yet.
fn is_of_v2_times(cluster: &v2store::Cluster) -> bool {
    cluster
        .version
        .is_none_or(|version| version < Version::MIN_CLUSTER)
}

/// The database that belongs to the log: one received from the leader counts until it is taken over.
pub(super) fn database_of(fs: &dyn Fs, layout: &Layout, history: &History) -> Option<PathBuf> {
    let start = history.start().index;
    let received = layout.snap.join(format!("{start:016x}.snap.db"));
    // An empty file is what 2.3 has, and what a start that was cut short leaves.
    let has_content = |path: &Path| std::fs::metadata(path).is_ok_and(|file| file.len() > 0);
    let own = Some(layout.db()).filter(|path| has_content(path));
    let reached = own.as_ref().and_then(|path| {
        let database = Database::open(files::real(), path, Some(Duration::ZERO)).ok()?;
        backend::read_position(&database.tx).ok()?
    });
    if fs.exists(&received) && reached.is_none_or(|reached| reached.index < start) {
        return Some(received);
    }
    own
}

/// Copies a database while nobody writes to it.
pub(super) fn copy_database(
    fs: &Arc<dyn Fs>,
    from: &Path,
    to: &Path,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<(), Error> {
    const CHUNK: usize = 1 << 20;
    let database = match Database::open(fs.clone(), from, timeout) {
        Err(Error::Database(bbolt::Error::Timeout)) => return Err(files::locked(from)),
        other => other?,
    };
    let target = fs
        .open(to, disk::OpenOptions::create())
        .map_err(Error::file("open", to))?;
    let mut chunk = vec![0; CHUNK];
    let mut offset = 0;
    loop {
        interrupt.check()?;
        let length = database
            .tx
            .copy_chunk(offset, &mut chunk)
            .map_err(Error::file("read", from))?;
        if length == 0 {
            return Ok(());
        }
        target
            .write_all_at(&chunk[..length], offset)
            .map_err(Error::file("write", to))?;
        offset += length as u64;
    }
}

/// Writes a `.snap` file that holds the cluster alone.
pub(crate) fn save_snapshot(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    cluster: &v2store::Cluster,
    position: &WalSnapshot,
) -> Result<(), Error> {
    let snapshot = Snapshot {
        data: cluster.to_document().into(),
        metadata: SnapshotMetadata {
            conf_state: position.conf_state.clone().unwrap_or_default(),
            index: position.index,
            term: position.term,
        },
    };
    Snapshotter::new(fs.clone(), dir, Arc::new(wal::NoObserver)).save(&snapshot)?;
    Ok(())
}
