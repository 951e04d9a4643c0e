//! Writing keys of the v2 store, and what it says about the cluster, into a database.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use api::leasepb::Lease;
use api::mvccpb::KeyValue;
use backend::{Bucket, CONF_STATE, Position};
use cluster::Member;
use disk::Fs;
use gotext::Hex;
use mvcc::{FINISHED_COMPACTION, Revision, SCHEDULED_COMPACTION};
use prost::Message as _;
use wal::WalSnapshot;

use crate::Error;

/// A key on its way into the v3 store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NewKey {
    pub name: Vec<u8>,
    pub value: Vec<u8>,
    /// Indexes of the v2 store; they become revisions.
    pub created: u64,
    pub modified: u64,
    /// When it ends, in nanoseconds since 1970; `None` for never.
    pub expires: Option<i64>,
}

/// What a database is to hold beside what it has.
pub(super) struct Additions<'a> {
    pub keys: Vec<NewKey>,
    pub cluster: &'a v2store::Cluster,
    /// The last entry, and the members after it.
    pub position: &'a WalSnapshot,
    /// Whether keys may take the place of keys that are there.
    pub replace: bool,
    /// The time that leases are counted from, in nanoseconds since 1970.
    pub now: i64,
}

/// What became of the keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Added {
    /// The first and the last revision; zeros without keys.
    pub revisions: (i64, i64),
    pub leases: usize,
}

/// A key that is in the store already.
#[derive(Clone, Copy)]
struct Present {
    create: i64,
    version: i64,
    lives: bool,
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
    let (last, present) = present(&tx, &additions.keys)?;
    let living = present.iter().filter(|(_, key)| key.lives);
    let living: Vec<String> = living.map(|(name, _)| gotext::quote_bytes(name)).collect();
    if !living.is_empty() && !additions.replace {
        return Err(conflict(&living));
    }
    let last = last.max(compacted(&tx)?);
    let added = add_keys(&mut tx, additions, last, &present)?;
    write_cluster(&mut tx, additions.cluster, additions.position)?;
    tx.commit()?;
    db.close()?;
    Ok(added)
}

fn conflict(names: &[String]) -> Error {
    const SHOWN: usize = 5;
    let more = if names.len() > SHOWN { ", …" } else { "" };
    let shown = names[..names.len().min(SHOWN)].join(", ");
    Error::Other(format!(
        "{} keys are in the v2 store and in the v3 store ({shown}{more}); --replace gives them their values of the v2 store",
        names.len()
    ))
}

/// The revision of the last compaction, finished or not. A compaction can delete the newest records, which are
/// tombstones then, and members get through it at different times.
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

/// The last revision, and what the store has under the names of the new keys.
fn present<'k>(
    tx: &bbolt::WriteTx,
    keys: &'k [NewKey],
) -> Result<(i64, BTreeMap<&'k [u8], Present>), Error> {
    let names: BTreeSet<&[u8]> = keys.iter().map(|key| &key.name[..]).collect();
    let (mut last, mut found) = (0, BTreeMap::new());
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
            let key = Present {
                create: record.create,
                version: record.version,
                lives: !is_deleted,
            };
            found.insert(*name, key);
        }
        item = cursor.next()?;
    }
    Ok((last, found))
}

/// Indexes of the v2 store become revisions: their own in a store without any, else behind the last one. So the order of
/// changes stays, and no revision that anybody has seen gets another meaning.
fn add_keys(
    tx: &mut bbolt::WriteTx,
    additions: &Additions<'_>,
    last: i64,
    present: &BTreeMap<&[u8], Present>,
) -> Result<Added, Error> {
    let revision = |index: u64| {
        let index = i64::try_from(index).ok().filter(|index| *index > 0);
        let revision = index.and_then(|index| last.checked_add(index));
        revision
            .ok_or_else(|| Error::Other("a key of the v2 store has an impossible index".to_owned()))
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
        // Keys of one index share a revision, as those of a transaction do.
        at = Revision::new(main, if main == at.main { at.sub + 1 } else { 0 });
        first = if first == 0 { main } else { first };
        let living = present.get(&key.name[..]).filter(|present| present.lives);
        let record = KeyValue {
            key: key.name.clone().into(),
            value: key.value.clone().into(),
            create_revision: living.map_or(revision(key.created)?, |living| living.create),
            mod_revision: main,
            version: living.map_or(1, |living| living.version + 1),
            lease: key
                .expires
                .and_then(|end| leases.get(&end).copied())
                .unwrap_or(0),
        };
        bucket.put(at.key(false).as_ref(), &record.encode_to_vec())?;
    }
    Ok(Added {
        revisions: (first, at.main),
        leases: leases.len(),
    })
}

/// A lease for each time at which keys end.
fn grant_leases(
    tx: &mut bbolt::WriteTx,
    keys: &[NewKey],
    now: i64,
) -> Result<BTreeMap<i64, i64>, Error> {
    const SECOND: i64 = 1_000_000_000;
    let mut leases = BTreeMap::new();
    let mut bucket = tx
        .bucket(Bucket::Lease.name().as_bytes())?
        .ok_or(bbolt::Error::BucketNotFound)?;
    for end in keys.iter().filter_map(|key| key.expires) {
        if leases.contains_key(&end) {
            continue;
        }
        // The same on every member that is migrated, and taken by nobody: ids of etcd are random.
        let mut id = end.max(1);
        while bucket.get(&id.to_be_bytes())?.is_some() {
            id -= 1;
        }
        let left = end.saturating_sub(now);
        let lease = Lease {
            id,
            ttl: (left / SECOND + i64::from(left % SECOND > 0)).max(1),
            ..Lease::default()
        };
        bucket.put(&id.to_be_bytes(), &lease.encode_to_vec())?;
        leases.insert(end, id);
    }
    Ok(leases)
}

/// Makes members and position those of the log.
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
    let conf_state = cluster::conf_state_json(&position.conf_state.clone().unwrap_or_default());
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

    /// Both parts of its revision, key, created revision, version, whether it has a lease.
    type Row = (i64, i64, String, i64, i64, bool);

    /// Adds keys to a database and gives its records.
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
        let compaction = Revision::new(20, 0).key(false);
        meta.put(FINISHED_COMPACTION, compaction.as_ref()).unwrap();
        tx.commit().unwrap();
        db.close().unwrap();
        let records = add_to(&path, vec![key("/a", 4, 4, None)], false).unwrap();
        assert_eq!(records, [(24, 0, "/a".to_owned(), 24, 1, false)]);
    }

    #[test]
    fn indexes_become_revisions_behind_those_that_are_there() {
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
            "1 keys are in the v2 store and in the v3 store (\"/a\"); --replace gives them their values of the v2 store"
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
