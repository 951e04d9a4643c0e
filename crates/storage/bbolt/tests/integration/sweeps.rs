//! The system calls and the resident memory of reads that visit a whole, cached file.

use std::ops::ControlFlow;
use std::path::Path;

use bbolt::{Options, Order, ReadTx};
use testkit::Skip;

use crate::support::open;

const KEYS: u32 = 24_000;
/// Two of these fill a page.
const VALUE: [u8; 2000] = [7; 2000];

/// Returns the number after the first `name` in `text`.
fn field(text: &str, name: &str) -> Option<u64> {
    let (_, rest) = text.split_once(name)?;
    rest.split_whitespace().next()?.parse().ok()
}

fn read_calls() -> Option<u64> {
    let io = std::fs::read_to_string("/proc/thread-self/io").ok()?;
    field(&io, "syscr:")
}

fn resident_bytes(path: &Path) -> u64 {
    let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
    let path = path.canonicalize().unwrap();
    let (_, mapping) = maps.split_once(path.to_str().unwrap()).unwrap();
    field(mapping, "Rss:").unwrap() << 10
}

/// Writes each batch of keys in one transaction.
fn write(path: &Path, batches: impl Iterator<Item = Vec<u32>>) {
    let options = Options {
        page_size: 4096,
        no_sync: true,
        ..Options::default()
    };
    let db = open(path, options);
    for batch in batches {
        let mut tx = db.write().unwrap();
        let mut bucket = tx.create_bucket_if_missing(b"key").unwrap();
        for number in batch {
            bucket.put(&number.to_be_bytes(), &VALUE).unwrap();
        }
        tx.commit().unwrap();
    }
    db.close().unwrap();
}

fn read_only(path: &Path) -> ReadTx {
    let options = Options {
        read_only: true,
        ..Options::default()
    };
    open(path, options).read().unwrap()
}

#[test]
fn sweeps_neither_read_each_cached_page_nor_keep_it_mapped() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    write(&path, std::iter::once((0..KEYS).collect()));
    // A seccomp filter may forbid `mincore`, so each page is read there.
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let is_filtered = field(&status, "Seccomp:") != Some(0);
    let sweep = |name: &str, read: &dyn Fn(&ReadTx, bbolt::Bucket<'_>) -> bool| {
        let tx = read_only(&path);
        let before = read_calls().filter(|_| !is_filtered);
        assert!(read(&tx, tx.bucket(b"key").unwrap().unwrap()), "{name}");
        match before.zip(read_calls()) {
            Some((before, after)) => assert!(after - before < u64::from(KEYS) / 8, "{name}"),
            None => testkit::skip::report(&Skip::new(format!("the reads of {name} are uncounted"))),
        }
        let resident = resident_bytes(&path);
        assert!(resident < tx.size() / 2, "{name} keeps {resident} bytes");
    };
    let keys = u64::from(KEYS);
    sweep("a cursor", &|_, bucket| bucket.key_count().unwrap() == keys);
    sweep("stats", &|_, bucket| bucket.stats().unwrap().keys == keys);
    sweep("a check", &|tx, _| tx.check().is_empty());
    sweep("the page list", &|tx, _| {
        tx.pages().unwrap().len() as u64 > keys / 2
    });
}

#[test]
fn scans_of_scattered_leaves_have_every_item_in_order() {
    const BATCHES: u32 = 24;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    // Runs of four keys alternate between the transactions, and so between parts of the file.
    let batch = |number| {
        (0..KEYS)
            .filter(|key| key / 4 % BATCHES == number)
            .collect()
    };
    write(&path, (0..BATCHES).map(batch));
    let tx = read_only(&path);
    let bucket = tx.bucket(b"key").unwrap().unwrap();
    let scan = |order| {
        let mut keys = Vec::new();
        let scanned = bucket.scan(order, |(key, value)| {
            assert_eq!(value, Some(&VALUE[..]));
            keys.push(u32::from_be_bytes(key.try_into().unwrap()));
            Ok::<_, bbolt::Error>(ControlFlow::Continue(()))
        });
        scanned.unwrap();
        keys.into_iter()
    };
    assert!(scan(Order::Ascending).eq(0..KEYS));
    assert!(scan(Order::Descending).eq((0..KEYS).rev()));
    assert_eq!(bucket.stats().unwrap().keys, u64::from(KEYS));
    assert_eq!(tx.check_strictly(), []);
}
