//! `etcdutl migrate-v2`: converts v2 keys to v3.
//!
//! Each member is migrated separately and all must end up with the same database, so nothing here
//! reads the clock.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::raftpb::{Snapshot, SnapshotMetadata};
use data_dir::{DataDir, Kept, Link, OtherFiles, Replacement, Stage, chown_like};
use disk::Fs;
use membership::{Membership, Settings, StoredMembers, Version};
use wal::WalSnapshot;
use wal::snap::Snapshotter;

use super::hash::state_hash;
use super::history::last_timestamp;
use super::records::{self, Added, Additions, NewKey};
use super::{History, catch_up, create_empty_wal};
use crate::files::{self, Database};
use crate::recover::undo;
use crate::{Error, Interrupt};

/// Options of `migrate-v2`.
#[derive(Clone, Debug, Default)]
pub struct MigrateV2 {
    /// The data directory of a stopped member.
    pub data_dir: PathBuf,
    /// The member's WAL directory, if it is separate.
    pub wal_dir: Option<PathBuf>,
    /// The destination directory. `None` replaces the data in place and keeps the old data under
    /// another name.
    pub output: Option<PathBuf>,
    /// Attach leases to keys with a TTL. Otherwise they never expire.
    pub leases: bool,
    /// Omit keys with a TTL.
    pub no_ttl: bool,
    /// Also migrate hidden keys, whose names begin with `_`.
    pub hidden: bool,
    /// Overwrite v3 keys with the v2 keys of the same name.
    pub replace: bool,
    /// The time that TTLs count from, in nanoseconds since the Unix epoch; keys that have expired
    /// by then are omitted. `None` uses the last timestamp in the WAL.
    pub as_of: Option<i64>,
    /// Timeout for the database lock; `None` waits indefinitely.
    pub timeout: Option<Duration>,
}

/// A wall-clock time in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnixNanos(pub i64);

/// The result of a migration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Migrated {
    /// Number of migrated keys.
    pub keys: usize,
    /// The first and the last revision of the migrated keys.
    pub revisions: (i64, i64),
    /// Number of leases created.
    pub leases: usize,
    /// The time that the leases' TTLs count from.
    pub lease_start: UnixNanos,
    /// Number of keys that lost their TTL.
    pub made_permanent: usize,
    /// Number of keys omitted because they have expired, or because of [`MigrateV2::no_ttl`].
    pub expired: usize,
    /// Number of hidden keys omitted.
    pub hidden: usize,
    /// Number of v2 users, which are never migrated.
    pub users: usize,
    /// Index of the last WAL entry that the result includes.
    pub entry: u64,
    /// A hash that is equal on members that were migrated to the same state.
    pub hash: String,
    /// Number of voting members.
    pub voters: usize,
    /// The directory that holds the result.
    pub data_dir: PathBuf,
    /// The new paths of the old directories.
    pub kept: Vec<PathBuf>,
    /// The links through which files outside the data directory were replaced.
    pub links: Vec<Link>,
    /// The command that puts the old data back, if that is in several places.
    pub undo: Option<String>,
}

impl MigrateV2 {
    /// Stages the migrated data and swaps it in. Returns `None`, and changes nothing, if there are
    /// no v2 keys.
    pub fn run(&self, interrupt: &Interrupt) -> Result<Option<Migrated>, Error> {
        let fs = files::real();
        let old = DataDir::for_replacement(&self.data_dir, self.wal_dir.as_deref());
        files::must_exist(&old.root)?;
        match self.output {
            Some(_) => old.require_settled(fs.as_ref())?,
            None => drop(undo::settle(&old)?),
        }
        if !old.has_log(fs.as_ref()) {
            return Err(Error::Other(format!(
                "there is no WAL in {}; is it elsewhere (--wal-dir)?",
                old.wal.display()
            )));
        }
        let history = History::read(fs.as_ref(), &old)?;
        if !history.store(None)?.has_custom_content() {
            return Ok(None);
        }
        let database = find_database(fs.as_ref(), &old, &history);
        let stored = database
            .as_deref()
            .map(|path| self.stored_members(path, interrupt));
        let store = history.store(stored.transpose()?.as_ref())?;
        let mut cluster = store.cluster()?;
        if database.is_none() && history.start().index > 0 && !predates_v3(&cluster) {
            return Err(Error::Other(format!(
                "the database {} is missing, so all v3 keys would be lost",
                old.db().display()
            )));
        }
        // Before 3.5 the database stores no cluster version, and the leader sets the current one
        // right away.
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
        migrated.lease_start = UnixNanos(self.lease_start(fs.as_ref(), &old, &keys)?);
        let additions = Additions {
            keys,
            cluster: &cluster,
            position: &WalSnapshot {
                index: history.end().index,
                term: history.end().term,
                conf_state: Some(cluster.conf_state()),
            },
            replace: self.replace,
            now: migrated.lease_start.0,
        };
        migrated.kept = self.publish(&old, |fs, new| {
            if let Some(from) = database {
                copy_database(fs, &from, &new.db(), self.timeout, interrupt)?;
            }
            let added = write_member(fs, new, &history, &additions, interrupt)?;
            migrated.revisions = added.revisions;
            migrated.leases = added.leases;
            migrated.hash = state_hash(&new.db(), &cluster, interrupt)?;
            interrupt.check()
        })?;
        if self.output.is_none() {
            migrated.links = old.outside_links();
            migrated.undo = undo::command(&old, &migrated.kept).filter(|_| migrated.kept.len() > 1);
        }
        Ok(Some(migrated))
    }

    /// Puts what `fill` writes into the output directory, or in the place of `old`. Returns the new
    /// paths of the replaced directories.
    fn publish(
        &self,
        old: &DataDir,
        fill: impl FnOnce(&Arc<dyn Fs>, &DataDir) -> Result<(), Error>,
    ) -> Result<Vec<PathBuf>, Error> {
        let Some(output) = &self.output else {
            let fs = old.file_system();
            let replacement = Replacement::begin(fs.as_ref(), old, Kept::V2)?;
            fill(&fs, replacement.staged())?;
            old.copy_markers(fs.as_ref(), replacement.staged())?;
            return Ok(replacement.finish()?);
        };
        let output = DataDir::new(output, None);
        let fs = old.file_system_to_copy(&output);
        let stage = Stage::begin(fs.as_ref(), &output, OtherFiles::Reject)?;
        fill(&fs, stage.staged())?;
        stage.finish()?;
        old.copy_markers(fs.as_ref(), &output)?;
        // The directory may have existed.
        chown_like(&output.root, &old.member)?;
        Ok(Vec::new())
    }

    /// Returns the time that the TTLs of new leases count from, or 0 if no key needs a lease.
    fn lease_start(&self, fs: &dyn Fs, old: &DataDir, keys: &[NewKey]) -> Result<i64, Error> {
        if keys.iter().all(|key| key.expires.is_none()) {
            return Ok(0);
        }
        if let Some(time) = self.as_of {
            return Ok(time);
        }
        last_timestamp(fs, old)?.ok_or_else(|| {
            Error::Other(
                "the WAL has no timestamped entry, so the remaining TTLs are unknown; pass the same --as-of time on every \
                 member"
                    .to_owned(),
            )
        })
    }

    fn stored_members(&self, path: &Path, interrupt: &Interrupt) -> Result<StoredMembers, Error> {
        let database = match Database::open_until(files::real(), path, self.timeout, interrupt) {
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

    /// Selects the keys to migrate and counts the omitted ones.
    fn keys(&self, store: &v2store::Store, migrated: &mut Migrated) -> Vec<NewKey> {
        let mut keys = Vec::new();
        for key in store.keys() {
            if key.is_hidden && !self.hidden {
                migrated.hidden += 1;
                continue;
            }
            if key
                .expires
                .is_some_and(|expiry| self.no_ttl || Some(expiry) <= self.as_of)
            {
                migrated.expired += 1;
                continue;
            }
            migrated.made_permanent += usize::from(key.expires.is_some() && !self.leases);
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

/// Completes the copied database in `new`, and writes a snapshot and an empty WAL at its last
/// entry.
fn write_member(
    fs: &Arc<dyn Fs>,
    new: &DataDir,
    history: &History,
    additions: &Additions<'_>,
    interrupt: &Interrupt,
) -> Result<Added, Error> {
    catch_up::catch_up(fs, &new.db(), &history.entries, interrupt)?;
    let added = records::add(fs, &new.db(), additions)?;
    save_snapshot(fs, &new.snap, additions.cluster, additions.position)?;
    let metadata = &history.metadata;
    let state = &history.state;
    let options = wal::Options::for_tools();
    create_empty_wal(fs, &new.wal, metadata, additions.position, state, options)?;
    Ok(added)
}

/// Whether the cluster has never run a release with a v3 store.
fn predates_v3(cluster: &v2store::Cluster) -> bool {
    cluster
        .version
        .is_none_or(|version| version < Version::MIN_CLUSTER)
}

/// Returns the database that matches the WAL. A snapshot received from the leader but not yet
/// installed takes precedence.
pub(super) fn find_database(fs: &dyn Fs, dirs: &DataDir, history: &History) -> Option<PathBuf> {
    let start = history.start().index;
    let received = dirs.received_db(start);
    let own = dirs.has_database(fs).then(|| dirs.db());
    let applied = own.as_ref().and_then(|path| {
        let database = Database::open(files::real(), path, Some(Duration::ZERO)).ok()?;
        backend::read_position(&database.tx).ok()?
    });
    if fs.exists(&received) && applied.is_none_or(|applied| applied.index < start) {
        return Some(received);
    }
    own
}

/// Copies a database under a shared lock, which excludes writers.
pub(super) fn copy_database(
    fs: &Arc<dyn Fs>,
    from: &Path,
    to: &Path,
    timeout: Option<Duration>,
    interrupt: &Interrupt,
) -> Result<(), Error> {
    const CHUNK_BYTES: usize = 1 << 20;
    let database = match Database::open_until(fs.clone(), from, timeout, interrupt) {
        Err(Error::Database(bbolt::Error::Timeout)) => return Err(files::locked(from)),
        other => other?,
    };
    let target = fs
        .open(to, disk::OpenOptions::create())
        .map_err(Error::file("open", to))?;
    let write_behind = disk::WriteBehind::new(Arc::clone(&target));
    let mut write_behind = write_behind.map_err(Error::file("write", to))?;
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut offset = 0;
    loop {
        interrupt.check()?;
        let length = database
            .tx
            .copy_chunk(offset, &mut chunk)
            .map_err(Error::file("read", from))?;
        if length == 0 {
            return write_behind.finish().map_err(Error::file("sync", to));
        }
        target
            .write_all_at(&chunk[..length], offset)
            .map_err(Error::file("write", to))?;
        offset += length as u64;
        write_behind.on_progress(offset);
    }
}

/// Writes a `.snap` file that contains only the membership and the cluster version.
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
