//! Reads of a cold file whose leaves lie between unused pages.

use std::fs::File;
use std::path::Path;

use bbolt::{Db, Options};
use testkit::Skip;

use crate::support::{assert_valid, open};

const KEYS: u32 = 4000;
const VALUE: [u8; 15_000] = [7; 15_000];
/// One in this many keys stays in the file.
const KEPT_RATIO: u32 = 10;
/// The most that a value adds to its leaf.
const LEAF_BYTES: u64 = 16 << 10;

fn options() -> Options {
    Options {
        page_size: 4096,
        ..Options::default()
    }
}

/// Writes the file, and returns its keys.
fn write(path: &Path) -> Vec<[u8; 4]> {
    let db = open(path, options());
    let mut tx = db.write().unwrap();
    let mut bucket = tx.create_bucket(b"key").unwrap();
    for number in 0..KEYS {
        bucket.put(&number.to_be_bytes(), &VALUE).unwrap();
    }
    tx.commit().unwrap();
    let (kept, deleted): (Vec<_>, Vec<_>) = (0..KEYS).partition(|it| it % KEPT_RATIO == 0);
    let mut tx = db.write().unwrap();
    let mut bucket = tx.bucket(b"key").unwrap().unwrap();
    for number in deleted {
        bucket.delete(&number.to_be_bytes()).unwrap();
    }
    tx.commit().unwrap();
    assert_valid(&db.read().unwrap());
    db.close().unwrap();
    kept.into_iter().map(u32::to_be_bytes).collect()
}

fn bytes_read_by_this_thread() -> u64 {
    let io = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
    let bytes = io
        .lines()
        .find_map(|line| line.strip_prefix("read_bytes: "));
    bytes.map_or(0, |bytes| bytes.parse().unwrap())
}

/// Evicts the file from the page cache, and opens it without reading its tree.
fn open_cold(path: &Path, options: Options) -> Db {
    let file = File::open(path).unwrap();
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    let unscanned = Options {
        max_scan_at_open_bytes: 0,
        ..options
    };
    open(path, unscanned)
}

/// Asserts that `read` takes at most `max_bytes` of the cold file from the disk.
fn check(path: &Path, name: &str, max_bytes: u64, read: impl Fn(&Db)) {
    let mut seen = Vec::new();
    // The first attempt can also count the test's code.
    for _ in 0..3 {
        let db = open_cold(path, options());
        let before = bytes_read_by_this_thread();
        read(&db);
        let bytes = bytes_read_by_this_thread() - before;
        db.close().unwrap();
        match bytes {
            0 => return testkit::skip::report(&Skip::new(format!("{name} read no disk"))),
            bytes if bytes <= max_bytes => return,
            bytes => seen.push(bytes),
        }
    }
    panic!("{name} read {seen:?} bytes, and may read {max_bytes}");
}

#[test]
fn scans_and_lookups_touch_only_the_pages_that_they_need() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = dir.path().join("db");
    let keys = write(&path);
    let leaf_bytes = keys.len() as u64 * LEAF_BYTES;
    for is_checked in [false, true] {
        check(&path, "a cursor", leaf_bytes * 5 / 4, |db| {
            let tx = db.read().unwrap();
            let tx = if is_checked {
                tx.with_checked_reads()
            } else {
                tx
            };
            let mut cursor = tx.bucket(b"key").unwrap().unwrap().cursor();
            let mut item = cursor.first().unwrap();
            for key in &keys {
                assert_eq!(item, Some((&key[..], Some(&VALUE[..]))));
                item = cursor.next().unwrap();
            }
        });
    }
    check(&path, "requested values", leaf_bytes * 5 / 4, |db| {
        let tx = db.read().unwrap();
        let with_len = |key| (key, VALUE.len());
        tx.request(b"key", &keys.iter().map(with_len).collect::<Vec<_>>());
        let requested = bytes_read_by_this_thread();
        for key in &keys {
            assert_eq!(
                tx.get_without_read_ahead(b"key", key).unwrap(),
                Some(&VALUE[..])
            );
        }
        assert!(bytes_read_by_this_thread() - requested < leaf_bytes / 2);
    });
    check(&path, "a search for keys", leaf_bytes * 5 / 4, |db| {
        assert!(db.read().unwrap().has_all(b"key", &keys).unwrap());
    });
}

/// Without the kernel's read-ahead, a scan would otherwise wait for the disk at each page.
#[test]
fn scans_of_a_file_that_fits_into_the_cache_read_ahead() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = dir.path().join("db");
    let keys = write(&path);
    let reads_ahead = |name: &str, read: &dyn Fn(&bbolt::ReadTx, bbolt::Bucket<'_>)| {
        let cached = Options {
            max_prefetch_bytes: u64::MAX,
            ..options()
        };
        let db = open_cold(&path, cached);
        let tx = db.read().unwrap();
        let before = bytes_read_by_this_thread();
        read(&tx, tx.bucket(b"key").unwrap().unwrap());
        match bytes_read_by_this_thread() - before {
            0 => testkit::skip::report(&Skip::new(format!("{name} read no disk"))),
            bytes => assert!(bytes >= 256 << 10, "{name} read {bytes} bytes"),
        }
    };
    reads_ahead("a cursor", &|_, bucket| {
        let mut cursor = bucket.cursor();
        cursor.first().unwrap();
        // The first leaf has at most four values.
        for _ in 0..4 {
            cursor.next().unwrap();
        }
    });
    reads_ahead("a lookup", &|_, bucket| {
        bucket.get_many(&[&keys[100]]).unwrap();
    });
    reads_ahead("the checked leaves", &|tx, _| {
        let tx = tx.with_checked_reads();
        let bucket = tx.bucket(b"key").unwrap().unwrap();
        let ignore = |_| Ok::<_, bbolt::Error>(());
        // The search for the leaves has cached one of them.
        bucket.leaves().unwrap().try_for_each(0..2, ignore).unwrap();
    });
    reads_ahead("a copy", &|tx, _| {
        tx.copy_chunk(1 << 20, &mut [0; 4096]).unwrap();
    });
}

/// A second read for the rest of each leaf would take twice the disk's operations.
#[test]
fn request_covers_the_whole_of_a_shared_leaf() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = dir.path().join("db");
    // Two of these exceed a page.
    let value = &VALUE[..2100];
    let db = open(&path, options());
    let mut tx = db.write().unwrap();
    let mut bucket = tx.create_bucket(b"key").unwrap();
    for number in 0..KEYS {
        bucket.put(&number.to_be_bytes(), value).unwrap();
    }
    tx.commit().unwrap();
    let wanted = (0..KEYS).step_by(20).map(u32::to_be_bytes);
    let wanted: Vec<_> = wanted.collect();
    db.close().unwrap();
    let first_pages = wanted.len() as u64 * 4096;
    check(&path, "shared leaves", 4 * first_pages, |db| {
        let tx = db.read().unwrap();
        let with_len = |key| (key, value.len());
        tx.request(b"key", &wanted.iter().map(with_len).collect::<Vec<_>>());
        let requested = bytes_read_by_this_thread();
        for key in &wanted {
            assert_eq!(tx.get_without_read_ahead(b"key", key).unwrap(), Some(value));
        }
        assert!(bytes_read_by_this_thread() - requested < first_pages / 2);
    });
}

/// The later keys take the pages that the deletions have freed, at the start of the file.
#[test]
fn leaves_have_every_item_once_and_in_file_order() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let mut keys = write(&path);
    let db = open(&path, options());
    let mut tx = db.write().unwrap();
    let mut bucket = tx.bucket(b"key").unwrap().unwrap();
    for key in (KEYS..KEYS + 500).map(u32::to_be_bytes) {
        bucket.put(&key, &VALUE).unwrap();
        keys.push(key);
    }
    tx.commit().unwrap();
    let tx = db.read().unwrap();
    let leaves = tx.bucket(b"key").unwrap().unwrap().leaves().unwrap();
    let mut found = Vec::new();
    for numbers in [0..7, 7..leaves.count()] {
        let visit = |(key, _)| {
            found.push(key);
            Ok::<_, bbolt::Error>(())
        };
        leaves.try_for_each(numbers, visit).unwrap();
    }
    assert!(found.is_sorted_by_key(|key: &&[u8]| key.as_ptr()) && !found.is_sorted());
    found.sort_unstable();
    assert_eq!(found, keys);
}

#[test]
fn one_missing_key_among_several_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(&dir.path().join("db"), options());
    let has_all = |keys: &[&str]| db.read().unwrap().has_all(b"key", keys).unwrap();
    let put = |keys: [&[u8]; 2], value: &[u8]| {
        let mut tx = db.write().unwrap();
        let mut bucket = tx.create_bucket_if_missing(b"key").unwrap();
        for key in keys {
            bucket.put(key, value).unwrap();
        }
        tx.commit().unwrap();
    };
    assert!(!has_all(&["a"]));
    // The bucket is inline.
    put([b"a", b"b"], b"small");
    assert!(has_all(&["a", "b"]));
    assert!(!has_all(&["a", "b", "c"]));
    put([b"c", b"d"], &VALUE);
    let present = ["a", "b", "c", "d"];
    assert!(has_all(&present));
    for missing in ["", "bb", "cc", "e"] {
        let mut keys = [&present[..], &[missing]].concat();
        keys.sort_unstable();
        assert!(!has_all(&keys), "{missing}");
    }
}
