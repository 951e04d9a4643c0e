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
use crate::{Error, Interrupt, defrag, pages};

/// The changes to make to a snapshot's database.
pub(super) struct Change<'c> {
    /// The new members, which replace the old ones.
    pub members: &'c [Member],
    pub cluster_id: u64,
    /// The position at which the new WAL starts.
    pub position: &'c WalSnapshot,
    /// Added to the last revision, which is then marked as compacted; 0 does neither.
    pub bump: u64,
    /// Whether the snapshot's checksum was verified. If not, page errors fail the restore.
    pub is_verified: bool,
}

/// Changes the database in one commit, and defragments it if etcd could panic on it. Returns the new membership.
pub(super) fn rewrite(
    fs: &Arc<dyn Fs>,
    path: &Path,
    change: &Change<'_>,
    interrupt: &Interrupt,
) -> Result<Membership, Error> {
    let database = Database::open(fs.clone(), path, None);
    let needs_defrag = match database.and_then(|it| pages::check_pages(&it, false, interrupt)) {
        Ok(found) if change.is_verified || found.errors.is_empty() => found.needs_defrag(),
        Ok(found) => return Err(Error::Integrity(found.errors)),
        Err(_) if change.is_verified => false,
        Err(error) => return Err(error),
    };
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
    if change.bump > 0 {
        bump(&tx, change.bump, &mut records)?;
    }
    let membership = add_initial_members(change, &mut records);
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

/// Adds the initial members and returns the resulting membership.
fn add_initial_members(change: &Change<'_>, records: &mut PendingWrites) -> Membership {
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
    membership
}

/// Skips past revisions that clients may have seen after the snapshot was taken.
fn bump(tx: &bbolt::WriteTx, bump: u64, records: &mut PendingWrites) -> Result<(), Error> {
    let keys = tx
        .view(Bucket::Key.name().as_bytes())?
        .ok_or(bbolt::Error::BucketNotFound)?;
    let last = match keys.cursor().last()? {
        Some((key, _)) => Revision::parse(key)?.0.main,
        None => 0,
    };
    let new = last.checked_add_unsigned(bump).ok_or_else(|| {
        Error::Other(format!(
            "--bump-revision={bump} exceeds the maximum revision"
        ))
    })?;
    tracing::info!(
        "latest-revision" = last,
        "bump-amount" = bump,
        "new-latest-revision" = new,
        "bumping latest revision"
    );
    let key = Revision::new(new, 0).key(false);
    let key = Bytes::copy_from_slice(key.as_ref());
    records.put(Bucket::Key, &key, Bytes::new());
    tracing::info!(revision = new, "marking revision compacted");
    records.put(Bucket::Meta, SCHEDULED_COMPACTION, key);
    Ok(())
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
