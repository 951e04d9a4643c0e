//! Conversion of v2 keys and membership into database records.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use api::leasepb::Lease;
use api::mvccpb::KeyValue;
use backend::{Bucket, CONF_STATE, Position};
use disk::Fs;
use go_compat::Hex;
use membership::Member;
use mvcc::{FINISHED_COMPACTION, Revision, SCHEDULED_COMPACTION};
use prost::Message as _;
use wal::WalSnapshot;

use crate::Error;

/// A v2 key to add to the v3 store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NewKey {
    pub name: Vec<u8>,
    pub value: Vec<u8>,
    /// The v2 created index, which becomes the create revision.
    pub created: u64,
    /// The v2 modified index, which becomes the mod revision.
    pub modified: u64,
    /// Expiry time in nanoseconds since the Unix epoch; `None` if the key never expires.
    pub expires: Option<i64>,
}

/// The data to add to a database.
pub(super) struct Additions<'a> {
    pub keys: Vec<NewKey>,
    pub cluster: &'a v2store::Cluster,
    /// The position of the last entry and the conf state after it.
    pub position: &'a WalSnapshot,
    /// Whether existing keys may be overwritten.
    pub replace: bool,
    /// The time that lease TTLs count from, in nanoseconds since the Unix epoch.
    pub now: i64,
}

/// Summary of the added keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Added {
    /// The first and the last revision; zeros if there are no keys.
    pub revisions: (i64, i64),
    pub leases: usize,
}

/// The latest record of a key that the v3 store already has.
#[derive(Clone, Copy)]
struct ExistingKey {
    create: i64,
    version: i64,
    is_live: bool,
}

/// Adds everything in one commit.
pub(super) fn add(
    fs: &Arc<dyn Fs>,
    path: &Path,
    additions: &Additions<'_>,
) -> Result<Added, Error> {
    let db = bbolt::Db::open(fs.clone(), path, bbolt::Options::default())?;
    let mut tx = db.write()?;
    for bucket in Bucket::ALL {
        tx.create_bucket_if_missing(bucket.name().as_bytes())?;
    }
    let (last, existing) = find_existing(&tx, &additions.keys)?;
    let live = existing.iter().filter(|(_, key)| key.is_live);
    let live: Vec<String> = live.map(|(name, _)| go_compat::quote_bytes(name)).collect();
    if !live.is_empty() && !additions.replace {
        return Err(conflict(&live));
    }
    let last = last.max(compacted(&tx)?);
    let added = add_keys(&mut tx, additions, last, &existing)?;
    write_cluster(&mut tx, additions.cluster, additions.position)?;
    tx.commit()?;
    db.close()?;
    Ok(added)
}

fn conflict(names: &[String]) -> Error {
    const MAX_SHOWN_KEYS: usize = 5;
    let more = if names.len() > MAX_SHOWN_KEYS {
        ", …"
    } else {
        ""
    };
    let shown = names[..names.len().min(MAX_SHOWN_KEYS)].join(", ");
    Error::Other(format!(
        "{} keys exist in both the v2 and the v3 store ({shown}{more}); --replace overwrites them with the v2 values",
        names.len()
    ))
}

/// Returns the revision of the last compaction, finished or not. A compaction can delete the newest
/// records if they are tombstones, and members complete it at different times.
fn compacted(tx: &bbolt::WriteTx) -> Result<i64, Error> {
    let meta = tx
        .view(Bucket::Meta.name().as_bytes())?
        .ok_or(bbolt::Error::BucketNotFound)?;
    let mut revision = 0;
    for key in [FINISHED_COMPACTION, SCHEDULED_COMPACTION] {
        if let Some(value) = meta.get(key)? {
            revision = revision.max(Revision::parse(value)?.0.main);
        }
    }
    Ok(revision)
}

/// Returns the last revision, and the existing records for the names of `keys`.
fn find_existing<'k>(
    tx: &bbolt::WriteTx,
    keys: &'k [NewKey],
) -> Result<(i64, BTreeMap<&'k [u8], ExistingKey>), Error> {
    let names: BTreeSet<&[u8]> = keys.iter().map(|key| &key.name[..]).collect();
    let mut last = 0;
    let mut found = BTreeMap::new();
    let bucket = tx
        .view(Bucket::Key.name().as_bytes())?
        .ok_or(bbolt::Error::BucketNotFound)?;
    let mut cursor = bucket.cursor();
    let mut item = cursor.first()?;
    while let Some((key, value)) = item {
        let (revision, is_deleted) = Revision::parse(key)?;
        last = revision.main;
        let record = mvcc::parse_record(value.unwrap_or_default())?;
        if let Some(name) = names.get(record.key) {
            let key = ExistingKey {
                create: record.create,
                version: record.version,
                is_live: !is_deleted,
            };
            found.insert(*name, key);
        }
        item = cursor.next()?;
    }
    Ok((last, found))
}

/// Writes the keys. A v2 index becomes the revision `last + index`, which preserves the order of
/// changes and never reuses a revision that a client may have seen.
fn add_keys(
    tx: &mut bbolt::WriteTx,
    additions: &Additions<'_>,
    last: i64,
    existing: &BTreeMap<&[u8], ExistingKey>,
) -> Result<Added, Error> {
    let revision = |index: u64| {
        let index = i64::try_from(index).ok().filter(|index| *index > 0);
        let revision = index.and_then(|index| last.checked_add(index));
        revision
            .ok_or_else(|| Error::Other("a key of the v2 store has an invalid index".to_owned()))
    };
    let leases = grant_leases(tx, &additions.keys, additions.now)?;
    let mut order: Vec<&NewKey> = additions.keys.iter().collect();
    order.sort_by_key(|key| key.modified);
    let mut at = Revision::default();
    let mut first = 0;
    let mut bucket = tx
        .bucket(Bucket::Key.name().as_bytes())?
        .ok_or(bbolt::Error::BucketNotFound)?;
    for key in order {
        let main = revision(key.modified)?;
        // Keys with the same index share a revision, like the keys of a transaction.
        at = Revision::new(main, if main == at.main { at.sub + 1 } else { 0 });
        first = if first == 0 { main } else { first };
        let live = existing
            .get(&key.name[..])
            .filter(|existing| existing.is_live);
        let record = KeyValue {
            key: key.name.clone().into(),
            value: key.value.clone().into(),
            create_revision: live.map_or(revision(key.created)?, |live| live.create),
            mod_revision: main,
            version: live.map_or(1, |live| live.version + 1),
            lease: key
                .expires
                .and_then(|expiry| leases.get(&expiry).copied())
                .unwrap_or(0),
        };
        bucket.put(at.plain_key().as_ref(), &record.encode_to_vec())?;
    }
    Ok(Added {
        revisions: (first, at.main),
        leases: leases.len(),
    })
}

/// Creates one lease per distinct expiry time. Returns the lease IDs by expiry time.
fn grant_leases(
    tx: &mut bbolt::WriteTx,
    keys: &[NewKey],
    now: i64,
) -> Result<BTreeMap<i64, i64>, Error> {
    const NANOS_PER_SEC: i64 = 1_000_000_000;
    let mut leases = BTreeMap::new();
    let mut bucket = tx
        .bucket(Bucket::Lease.name().as_bytes())?
        .ok_or(bbolt::Error::BucketNotFound)?;
    for expiry in keys.iter().filter_map(|key| key.expires) {
        if leases.contains_key(&expiry) {
            continue;
        }
        // The expiry time is the same on every migrated member, and is unlikely to collide with
        // etcd's random IDs.
        let mut id = expiry.max(1);
        while bucket.get(&id.to_be_bytes())?.is_some() {
            id -= 1;
        }
        let remaining = expiry.saturating_sub(now);
        let lease = Lease {
            id,
            ttl: (remaining / NANOS_PER_SEC + i64::from(remaining % NANOS_PER_SEC > 0)).max(1),
            ..Lease::default()
        };
        bucket.put(&id.to_be_bytes(), &lease.encode_to_vec())?;
        leases.insert(expiry, id);
    }
    Ok(leases)
}

/// Writes the membership and the consistent index that the WAL ends with.
fn write_cluster(
    tx: &mut bbolt::WriteTx,
    cluster: &v2store::Cluster,
    position: &WalSnapshot,
) -> Result<(), Error> {
    for bucket in [Bucket::Members, Bucket::MembersRemoved] {
        tx.delete_bucket(bucket.name().as_bytes())?;
        tx.create_bucket(bucket.name().as_bytes())?;
    }
    let mut put = |bucket: Bucket, key: &[u8], value: &[u8]| {
        let mut bucket = tx
            .bucket(bucket.name().as_bytes())?
            .ok_or(bbolt::Error::BucketNotFound)?;
        bucket.put(key, value)
    };
    for member in &cluster.members {
        put_member(&mut put, member)?;
    }
    for id in &cluster.removed {
        put(
            Bucket::MembersRemoved,
            Hex(*id).to_string().as_bytes(),
            b"removed",
        )?;
    }
    if let Some(version) = cluster.version {
        put(
            Bucket::Cluster,
            b"clusterVersion",
            version.to_string().as_bytes(),
        )?;
    }
    let at = Position {
        index: position.index,
        term: position.term,
    };
    for (key, value) in at.records() {
        put(Bucket::Meta, key, &value)?;
    }
    let conf_state = membership::conf_state_json(&position.conf_state.clone().unwrap_or_default());
    put(Bucket::Meta, CONF_STATE, &conf_state)?;
    Ok(())
}

fn put_member(
    put: &mut impl FnMut(Bucket, &[u8], &[u8]) -> Result<(), bbolt::Error>,
    member: &Member,
) -> Result<(), bbolt::Error> {
    let key = Hex(member.id).to_string();
    put(Bucket::Members, key.as_bytes(), member.to_json().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::{self, Database};

    fn key(name: &str, created: u64, modified: u64, expires: Option<i64>) -> NewKey {
        NewKey {
            name: name.into(),
            value: b"value".to_vec(),
            created,
            modified,
            expires,
        }
    }

    /// Main revision, sub revision, key, create revision, version, and whether the key has a lease.
    type Row = (i64, i64, String, i64, i64, bool);

    /// Adds keys to a database and returns all of its records.
    fn add_to(path: &Path, keys: Vec<NewKey>, replace: bool) -> Result<Vec<Row>, Error> {
        let additions = Additions {
            keys,
            cluster: &v2store::Cluster::default(),
            position: &WalSnapshot::default(),
            replace,
            now: 0,
        };
        add(&files::real(), path, &additions)?;
        let database = Database::open(files::real(), path, None)?;
        let mut records = Vec::new();
        database.visit(Bucket::Key, &mut |key, value| {
            let (at, _) = Revision::parse(key)?;
            let kv = KeyValue::decode(value).unwrap_or_default();
            let name = cli::text(&kv.key);
            let has_lease = kv.lease != 0;
            records.push((
                at.main,
                at.sub,
                name,
                kv.create_revision,
                kv.version,
                has_lease,
            ));
            Ok(())
        })?;
        Ok(records)
    }

    #[test]
    fn revisions_continue_after_a_compaction_that_deleted_the_newest_records() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let db = bbolt::Db::open(files::real(), &path, bbolt::Options::default()).unwrap();
        let mut tx = db.write().unwrap();
        let mut meta = tx.create_bucket(Bucket::Meta.name().as_bytes()).unwrap();
        let compaction = Revision::new(20, 0).plain_key();
        meta.put(FINISHED_COMPACTION, compaction.as_ref()).unwrap();
        tx.commit().unwrap();
        db.close().unwrap();
        let records = add_to(&path, vec![key("/a", 4, 4, None)], false).unwrap();
        assert_eq!(records, [(24, 0, "/a".to_owned(), 24, 1, false)]);
    }

    #[test]
    fn v2_indexes_become_revisions_after_existing_ones() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let first = vec![
            key("/b", 7, 7, None),
            key("/a", 4, 9, Some(5)),
            key("/c", 7, 7, None),
        ];
        let records = add_to(&path, first, false).unwrap();
        let want = [
            (7, 0, "/b".to_owned(), 7, 1, false),
            (7, 1, "/c".to_owned(), 7, 1, false),
            (9, 0, "/a".to_owned(), 4, 1, true),
        ];
        assert_eq!(records, want);

        let error = add_to(
            &path,
            vec![key("/a", 2, 3, None), key("/d", 4, 4, None)],
            false,
        );
        assert_eq!(
            error.unwrap_err().to_string(),
            "1 keys exist in both the v2 and the v3 store (\"/a\"); --replace overwrites them with the v2 values"
        );
        let records = add_to(
            &path,
            vec![key("/a", 2, 3, None), key("/d", 4, 4, None)],
            true,
        )
        .unwrap();
        let want = [
            (12, 0, "/a".to_owned(), 4, 2, false),
            (13, 0, "/d".to_owned(), 13, 1, false),
        ];
        assert_eq!(records[3..], want);
        assert!(add_to(&path, vec![key("/e", 0, 0, None)], false).is_err());
        assert!(add_to(&path, vec![key("/e", 1, u64::MAX, None)], false).is_err());
    }
}
