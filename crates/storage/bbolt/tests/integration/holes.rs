//! The space that large values leave unused when they are appended or deleted.

use bbolt::{BucketMut, Db, Options};
use tempfile::TempDir;

use crate::support::{assert_valid, open};

const LARGE: [u8; 15_000] = [7; 15_000];
const SMALL: [u8; 200] = [7; 200];

fn commit(db: &Db, change: impl FnOnce(&mut BucketMut<'_>)) {
    let mut tx = db.write().unwrap();
    let mut bucket = tx.create_bucket_if_missing(b"key").unwrap();
    bucket.set_fill_percent(0.9);
    change(&mut bucket);
    tx.commit().unwrap();
    assert_valid(&db.read().unwrap());
}

fn append<'a>(db: &Db, values: impl Iterator<Item = &'a [u8]>) {
    commit(db, |bucket| {
        for (number, value) in (0_u32..).zip(values) {
            bucket.put(&number.to_be_bytes(), value).unwrap();
        }
    });
}

fn delete(db: &Db, numbers: impl Iterator<Item = u32>) {
    commit(db, |bucket| {
        for number in numbers {
            assert!(bucket.delete(&number.to_be_bytes()).unwrap());
        }
    });
}

fn empty(dir: &TempDir) -> Db {
    let options = Options {
        page_size: 4096,
        no_sync: true,
        no_freelist_sync: true,
        ..Options::default()
    };
    open(&dir.path().join("db"), options)
}

fn leaf_bytes(db: &Db) -> u64 {
    let tx = db.read().unwrap();
    let stats = tx.bucket(b"key").unwrap().unwrap().stats().unwrap();
    stats.leaf_allocated
}

/// The first leaf is the root, and the later ones fill several branches.
#[test]
fn appends_that_begin_a_leaf_free_no_large_one() {
    let dir = tempfile::tempdir().unwrap();
    let db = empty(&dir);
    for number in 0..300_u32 {
        let keys = [2 * number, 2 * number + 1].map(u32::to_be_bytes);
        commit(&db, |bucket| bucket.begin_leaf(&keys[0]).unwrap());
        commit(&db, |bucket| {
            bucket.begin_leaf(&keys[0]).unwrap();
            for key in &keys {
                bucket.put(key, &vec![7; 30_000]).unwrap();
            }
        });
        assert!(db.free_runs().iter().all(|runs| runs.pages < 15));
    }
    assert_eq!(leaf_bytes(&db), 300 * 15 * 4096);
}

#[test]
fn small_leaves_are_merged_when_the_large_values_between_them_go() {
    const JOBS: u32 = 60;
    let dir = tempfile::tempdir().unwrap();
    let db = empty(&dir);
    let job: [&[u8]; 4] = [&SMALL, &SMALL, &LARGE, &LARGE];
    append(&db, (0..JOBS).flat_map(|_| job));
    delete(&db, (0..4 * JOBS).filter(|number| number % 4 >= 2));
    let bytes = leaf_bytes(&db);
    assert!(bytes < u64::from(JOBS) * 1024, "{bytes} bytes");
}
