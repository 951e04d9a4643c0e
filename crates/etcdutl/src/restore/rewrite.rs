//! Rewrite of a snapshot's database for a new cluster.

use std::path::Path;
use std::sync::Arc;

use backend::{Bucket, CONF_STATE, Position, Records};
use bytes::Bytes;
use disk::Fs;
use membership::{Member, Membership, Persist, Settings, Version};
use mvcc::{Revision, SCHEDULED_COMPACTION};
use wal::WalSnapshot;

use crate::files::Database;
use crate::{Error, Interrupt, bump, defrag, pages};

/// The revision of the new cluster. If it is raised, it is also marked as compacted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NewRevision {
    Same,
    /// This far past the last record, as in etcd's tool. A compaction may have deleted later ones.
    PastLastRecord(u64),
    Exactly(i64),
}

impl NewRevision {
    /// Returns the revision that is `amount` past the `current` one.
    pub fn after(current: i64, amount: u64) -> Result<Self, Error> {
        match amount {
            0 => Ok(Self::Same),
            _ => bump::add(current, amount).map(Self::Exactly),
        }
    }
}

/// The changes to make to a snapshot's database.
pub(crate) struct Change<'c> {
    /// The new members, which replace the old ones.
    pub members: &'c [Member],
    /// The IDs that must never be members again.
    pub removed: &'c [u64],
    /// The cluster version, unless the stored one stays.
    pub version: Option<Version>,
    pub cluster_id: u64,
    /// The position at which the new WAL starts.
    pub position: &'c WalSnapshot,
    pub revision: NewRevision,
    /// Whether the snapshot's checksum was verified. If not, page errors fail the restore.
    pub is_verified: bool,
}

/// Changes the database in one commit, and defragments it if etcd could panic on it. Returns the new membership.
pub(crate) fn rewrite(
    fs: &Arc<dyn Fs>,
    path: &Path,
    change: &Change<'_>,
    interrupt: &Interrupt,
) -> Result<Membership, Error> {
    let needs_defrag = inspect(fs, path, change.is_verified, interrupt)?;
    let options = bbolt::Options {
        append_only: true,
        ..bbolt::Options::default()
    };
    let db = bbolt::Db::open(fs.clone(), path, options)?;
    let mut tx = db.write()?;
    for bucket in Bucket::ALL {
        tx.create_bucket_if_missing(bucket.name().as_bytes())?;
    }
    tracing::info!("Trimming membership information from the backend...");
    for bucket in [Bucket::Members, Bucket::MembersRemoved] {
        tx.delete_bucket(bucket.name().as_bytes())?;
        tx.create_bucket(bucket.name().as_bytes())?;
    }
    let mut records = PendingWrites::default();
    raise_revision(&tx, change.revision, &mut records)?;
    let membership = write_membership(change, &mut records)?;
    let position = Position {
        index: change.position.index,
        term: change.position.term,
    };
    for (key, value) in position.records() {
        records.put(Bucket::Meta, key, value);
    }
    let conf_state = membership::conf_state_json(&membership.conf_state());
    records.put(Bucket::Meta, CONF_STATE, conf_state.into());
    records.write(&mut tx)?;
    tx.commit()?;
    db.close()?;
    // Stele can use the file as it is, so a lack of space must not fail the restore.
    if needs_defrag && let Err(error) = defrag::defragment_file(fs.clone(), path, None, interrupt) {
        tracing::warn!(%error, "etcd needs a defrag first; run 'etcdutl defrag' on the restored directory");
    }
    Ok(membership)
}

/// Returns whether etcd could panic on the database. Fails if its pages are corrupt, unless it is a
/// verified copy of what a server sent.
fn inspect(
    fs: &Arc<dyn Fs>,
    path: &Path,
    is_verified: bool,
    interrupt: &Interrupt,
) -> Result<bool, Error> {
    let database = Database::open(fs.clone(), path, None);
    let check = |database: Database| pages::check_pages(&database, false, interrupt);
    if is_verified {
        // Only the branches matter then, which saves a second pass over the file.
        let suspect = database
            .ok()
            .filter(|it| it.tx.has_single_child_branch().unwrap_or(true));
        let found = suspect.and_then(|database| check(database).ok());
        return Ok(found.is_some_and(|found| found.needs_defrag()));
    }
    let found = check(database?)?;
    if !found.errors.is_empty() {
        return Err(Error::Integrity(found.errors));
    }
    Ok(found.needs_defrag())
}

/// Writes the records of the new membership, and returns it.
fn write_membership(change: &Change<'_>, records: &mut PendingWrites) -> Result<Membership, Error> {
    let mut membership = Membership::new(Settings {
        // As in etcd's tool, there is no local member.
        local_id: 0,
        cluster_id: change.cluster_id,
        max_learners: 0,
        server_version: Version::RELEASE,
    });
    for member in change.members {
        let add = membership::Change::Add {
            member: member.clone(),
            as_learner: false,
        };
        membership.apply(&add, Persist::Backend(records));
    }
    for id in change.removed {
        membership.apply(&membership::Change::Remove(*id), Persist::Backend(records));
    }
    if let Some(version) = change.version {
        let set = membership.set_version(&version.to_string(), Persist::Backend(records));
        set.map_err(|error| Error::Other(error.to_string()))?;
    }
    Ok(membership)
}

/// Skips past revisions that clients may have seen after the snapshot was taken.
fn raise_revision(
    tx: &bbolt::WriteTx,
    revision: NewRevision,
    records: &mut PendingWrites,
) -> Result<(), Error> {
    let (last, new) = match revision {
        NewRevision::Same => return Ok(()),
        NewRevision::PastLastRecord(amount) => {
            let last = last_record(tx)?;
            (last, bump::add(last, amount)?)
        }
        NewRevision::Exactly(new) => (last_record(tx)?, new),
    };
    tracing::info!(
        "latest-revision" = last,
        "bump-amount" = new.abs_diff(last),
        "new-latest-revision" = new,
        "bumping latest revision"
    );
    let key = Revision::new(new, 0).plain_key();
    let key = Bytes::copy_from_slice(key.as_ref());
    records.put(Bucket::Key, &key, Bytes::new());
    tracing::info!(revision = new, "marking revision compacted");
    records.put(Bucket::Meta, SCHEDULED_COMPACTION, key);
    Ok(())
}

/// Returns the revision of the last record, or 0 if there is none.
fn last_record(tx: &bbolt::WriteTx) -> Result<i64, Error> {
    let keys = tx
        .view(Bucket::Key.name().as_bytes())?
        .ok_or(bbolt::Error::BucketNotFound)?;
    Ok(match keys.cursor().last()? {
        Some((key, _)) => Revision::parse(key)?.0.main,
        None => 0,
    })
}

/// Buffered puts and deletes for one transaction.
#[derive(Default)]
struct PendingWrites(Vec<(Bucket, Bytes, Option<Bytes>)>);

impl PendingWrites {
    fn write(self, tx: &mut bbolt::WriteTx) -> Result<(), Error> {
        for (bucket, key, value) in self.0 {
            let mut bucket = tx
                .bucket(bucket.name().as_bytes())?
                .ok_or(bbolt::Error::BucketNotFound)?;
            match value {
                Some(value) => bucket.put(&key, &value)?,
                None => drop(bucket.delete(&key)?),
            }
        }
        Ok(())
    }
}

impl Records for PendingWrites {
    fn put(&mut self, bucket: Bucket, key: &[u8], value: Bytes) {
        self.0
            .push((bucket, Bytes::copy_from_slice(key), Some(value)));
    }

    fn delete(&mut self, bucket: Bucket, key: &[u8]) {
        self.0.push((bucket, Bytes::copy_from_slice(key), None));
    }
}
