//! Fuzz target for bbolt: opens arbitrary bytes as a database, then reads, checks and modifies it.
//!
//! If the first byte is even, the rest is the file. Otherwise it is a list of five-byte edits
//! (page, offset, value) to a valid file, which reaches deeper code. In both cases the meta page
//! checksums are recomputed.
#![no_main]

#[path = "../../crates/storage/bbolt/tests/integration/exercise.rs"]
mod exercise;

use std::sync::{Arc, LazyLock};

use bbolt::{Db, Options};
use libfuzzer_sys::fuzz_target;

const PAGE: usize = 1024;

static SOUND: LazyLock<Vec<u8>> = LazyLock::new(sound);

fuzz_target!(|input: &[u8]| {
    let Some((first, rest)) = input.split_first() else {
        return;
    };
    let mut bytes = if first % 2 == 0 {
        rest.to_vec()
    } else {
        changed(rest)
    };
    for page_size in [PAGE, 4096] {
        for at in [0, page_size] {
            seal(&mut bytes, at);
        }
    }
    exercise::use_file(&bytes);
});

fn changed(changes: &[u8]) -> Vec<u8> {
    let mut bytes = SOUND.clone();
    for change in changes.as_chunks::<5>().0 {
        let page = usize::from(change[0]) % (bytes.len() / PAGE);
        let offset = usize::from(u16::from_le_bytes([change[1], change[2]])) % (PAGE - 1);
        let at = page * PAGE + offset;
        bytes[at..at + 2].copy_from_slice(&change[3..5]);
    }
    bytes
}

/// Builds a file with branches, leaves, large values, and nested and inline buckets.
fn sound() -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let options = Options {
        page_size: PAGE as u32,
        no_sync: true,
        ..Options::default()
    };
    let db = Db::open(Arc::new(disk::RealFs), &path, options).unwrap();
    for round in 0..3u8 {
        let mut tx = db.write().unwrap();
        for name in ["key", "lease", "meta"] {
            let mut bucket = tx.create_bucket_if_missing(name.as_bytes()).unwrap();
            let count = if name == "key" { 30 } else { 2 };
            for n in 0..count {
                let key = format!("{:04}", n * 31 + usize::from(round));
                let length = if n == 7 { 2500 } else { 40 };
                bucket.put(key.as_bytes(), &vec![round; length]).unwrap();
            }
            let mut nested = bucket.create_bucket_if_missing(b"nested").unwrap();
            nested.put(&[round], b"inline").unwrap();
        }
        tx.commit().unwrap();
    }
    let used = db.size() as usize;
    drop(db);
    let mut bytes = std::fs::read(&path).unwrap();
    bytes.truncate(used);
    bytes
}

fn seal(bytes: &mut [u8], page: usize) {
    if let Some(body) = bytes.get_mut(page + 16..page + 80) {
        let sum = body[..56]
            .iter()
            .fold(0xcbf2_9ce4_8422_2325_u64, |hash, b| {
                (hash ^ u64::from(*b)).wrapping_mul(0x100_0000_01b3)
            });
        body[56..].copy_from_slice(&sum.to_le_bytes());
    }
}
