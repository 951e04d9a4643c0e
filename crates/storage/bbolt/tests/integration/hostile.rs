//! Tests with corrupt and malicious files. Errors are acceptable; panics, infinite loops and
//! out-of-bounds reads are not.

use std::sync::{Arc, OnceLock};

use bbolt::{Db, Options};
use disk::RealFs;
use primitives::Rng;
use proptest::prelude::*;

use crate::exercise::use_file;

use crate::support::{open, small_pages};

const PAGE_SIZE: usize = 1024;

/// Returns a valid file with every kind of page: branches, leaves, overflow, nested and inline
/// buckets, and a freelist.
fn valid(no_freelist_sync: bool) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let db = open(
        &path,
        Options {
            no_freelist_sync,
            ..small_pages()
        },
    );
    let mut random = Rng::new(5);
    for round in 0..4u8 {
        let mut tx = db.write().unwrap();
        for name in ["key", "meta", "lease"] {
            let mut bucket = tx.create_bucket_if_missing(name.as_bytes()).unwrap();
            let count = if name == "key" { 60 } else { 2 };
            for _ in 0..count {
                let len = [20, 60, 200, 3000][random.below(4)];
                let key = format!("{:04}", random.below(900));
                bucket.put(key.as_bytes(), &random.bytes(len)).unwrap();
            }
            let mut nested = bucket.create_bucket_if_missing(b"nested").unwrap();
            nested.put(&[round], b"inline").unwrap();
            nested
                .create_bucket_if_missing(b"deeper")
                .unwrap()
                .put(b"x", b"y")
                .unwrap();
        }
        tx.commit().unwrap();
    }
    drop(db);
    std::fs::read(&path).unwrap()
}

fn samples() -> &'static [Vec<u8>; 2] {
    static SAMPLES: OnceLock<[Vec<u8>; 2]> = OnceLock::new();
    SAMPLES.get_or_init(|| [valid(true), valid(false)])
}

#[derive(Clone, Debug)]
enum Corruption {
    Bit(usize, u8),
    Byte(usize, u8),
    /// Sets a header or element field to a plausible or boundary value.
    Field(usize, usize, u64),
    CopyPage(usize, usize),
    ZeroPage(usize),
    Truncate(usize),
    Noise(usize, Vec<u8>),
}

fn corruption() -> impl Strategy<Value = Corruption> {
    let at = any::<prop::sample::Index>().prop_map(|i| i.index(1 << 20));
    prop_oneof![
        3 => (at.clone(), 0u8..8).prop_map(|(a, b)| Corruption::Bit(a, b)),
        2 => (at.clone(), any::<u8>()).prop_map(|(a, b)| Corruption::Byte(a, b)),
        6 => (0usize..64, 0usize..12, 0u64..70).prop_map(|(p, f, v)| Corruption::Field(p, f, v)),
        2 => (0usize..64, 0usize..64).prop_map(|(a, b)| Corruption::CopyPage(a, b)),
        1 => (0usize..64).prop_map(Corruption::ZeroPage),
        1 => at.clone().prop_map(Corruption::Truncate),
        1 => (at, prop::collection::vec(any::<u8>(), 1..64)).prop_map(|(a, n)| Corruption::Noise(a, n)),
    ]
}

fn apply(bytes: &mut Vec<u8>, corruption: &Corruption) {
    let pages = bytes.len() / PAGE_SIZE;
    if pages < 2 {
        return;
    }
    let len = bytes.len();
    match corruption {
        Corruption::Bit(at, bit) => bytes[at % len] ^= 1 << bit,
        Corruption::Byte(at, byte) => bytes[at % len] = *byte,
        Corruption::Field(page, field, value) => {
            // Skip pages 0 and 1, which are protected by their checksum.
            let page = 2 + page % (pages - 2).max(1);
            let at = page * PAGE_SIZE;
            let (offset, size) = match field {
                0 => (0, 8),
                1 => (8, 2),
                2 => (10, 2),
                3 => (12, 4),
                n => (16 + (n - 4) * 4, 4),
            };
            let value = match value {
                60 => 0xFFFF,
                61 => 0xFFFF_FFFF,
                62 => u64::MAX,
                63 => 0xFFFF_FFF0,
                64 => 0x10,
                n => *n,
            };
            if at + offset + size <= len {
                bytes[at + offset..at + offset + size]
                    .copy_from_slice(&value.to_le_bytes()[..size]);
            }
        }
        Corruption::CopyPage(from, to) => {
            let from = from % pages;
            let to = to % pages;
            let copy = bytes[from * PAGE_SIZE..(from + 1) * PAGE_SIZE].to_vec();
            bytes[to * PAGE_SIZE..(to + 1) * PAGE_SIZE].copy_from_slice(&copy);
            if to >= 2 && from.is_multiple_of(2) {
                bytes[to * PAGE_SIZE..to * PAGE_SIZE + 8]
                    .copy_from_slice(&(to as u64).to_le_bytes());
            }
        }
        Corruption::ZeroPage(page) => {
            let page = page % pages;
            bytes[page * PAGE_SIZE..(page + 1) * PAGE_SIZE].fill(0);
        }
        Corruption::Truncate(at) => bytes.truncate(at % len),
        Corruption::Noise(at, noise) => {
            let at = at % len;
            let end = (at + noise.len()).min(len);
            bytes[at..end].copy_from_slice(&noise[..end - at]);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 700, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn corrupt_files_never_panic(
        sample in 0usize..2,
        corruptions in prop::collection::vec(corruption(), 1..6),
    ) {
        let mut bytes = samples()[sample].clone();
        // Drop the preallocated tail, so that the corruption hits used pages.
        let used = bytes.chunks(PAGE_SIZE).rposition(|page| page.iter().any(|b| *b != 0)).unwrap_or(0);
        bytes.truncate((used + 1) * PAGE_SIZE);
        for corruption in &corruptions {
            apply(&mut bytes, corruption);
        }
        use_file(&bytes);
    }

    #[test]
    fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..5000)) {
        use_file(&bytes);
    }
}

/// On every level, all children of a branch are the same page. Following all of them would take
/// exponential time.
#[test]
fn reading_terminates_on_shared_pages() {
    let mut bytes = vec![0; PAGE_SIZE * 45];
    let header = |bytes: &mut Vec<u8>, id: usize, flags: u16, count: u16| {
        bytes[id * PAGE_SIZE..id * PAGE_SIZE + 8].copy_from_slice(&(id as u64).to_le_bytes());
        bytes[id * PAGE_SIZE + 8..id * PAGE_SIZE + 10].copy_from_slice(&flags.to_le_bytes());
        bytes[id * PAGE_SIZE + 10..id * PAGE_SIZE + 12].copy_from_slice(&count.to_le_bytes());
    };
    let template = &samples()[0];
    bytes[..2 * PAGE_SIZE].copy_from_slice(&template[..2 * PAGE_SIZE]);
    for meta in 0..2 {
        let body = &mut bytes[meta * PAGE_SIZE + 16..meta * PAGE_SIZE + 80];
        body[16..24].copy_from_slice(&3u64.to_le_bytes());
        body[32..40].copy_from_slice(&u64::MAX.to_le_bytes());
        body[40..48].copy_from_slice(&45u64.to_le_bytes());
        let sum = body[..56]
            .iter()
            .fold(0xcbf2_9ce4_8422_2325_u64, |hash, b| {
                (hash ^ u64::from(*b)).wrapping_mul(0x100_0000_01b3)
            });
        body[56..64].copy_from_slice(&sum.to_le_bytes());
    }
    for id in 3..43 {
        header(&mut bytes, id, 1, 2);
        for element in 0..2usize {
            let at = id * PAGE_SIZE + 16 + element * 16;
            let pos = 32 - element * 16 + element;
            bytes[at..at + 4].copy_from_slice(&(pos as u32).to_le_bytes());
            bytes[at + 4..at + 8].copy_from_slice(&1u32.to_le_bytes());
            bytes[at + 8..at + 16].copy_from_slice(&(id as u64 + 1).to_le_bytes());
            bytes[id * PAGE_SIZE + 48 + element] = b'a' + element as u8;
        }
    }
    header(&mut bytes, 43, 2, 1);
    header(&mut bytes, 44, 2, 0);
    let at = 43 * PAGE_SIZE + 16;
    bytes[at..at + 4].copy_from_slice(&1u32.to_le_bytes());
    bytes[at + 4..at + 8].copy_from_slice(&16u32.to_le_bytes());
    bytes[at + 8..at + 12].copy_from_slice(&1u32.to_le_bytes());
    bytes[at + 12..at + 16].copy_from_slice(&16u32.to_le_bytes());
    bytes[at + 16] = b'a';
    bytes[at + 17] = 44;
    use_file(&bytes);

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    #[allow(clippy::disallowed_methods)]
    std::fs::write(&path, &bytes).unwrap();
    let error = Db::open(Arc::new(RealFs), &path, small_pages()).unwrap_err();
    assert_eq!(error.to_string(), "page 4: multiple references");
    let deferred = Options {
        max_scan_at_open_bytes: 0,
        ..small_pages()
    };
    let db = Db::open(Arc::new(RealFs), &path, deferred).unwrap();
    for error in [db.write().unwrap_err(), db.scan().unwrap_err()] {
        assert_eq!(error.to_string(), "page 4: multiple references");
    }
    db.close().unwrap();
    let db = Db::open(
        Arc::new(RealFs),
        &path,
        Options {
            read_only: true,
            ..small_pages()
        },
    )
    .unwrap();
    let tx = db.read().unwrap();
    assert!(tx.buckets().any(|name| name.is_err()));
    let findings: Vec<String> = tx.check().iter().map(ToString::to_string).collect();
    assert!(
        findings
            .iter()
            .any(|text| text == "page 4: multiple references"),
        "{findings:?}"
    );
}

#[test]
fn truncated_file_is_rejected_or_valid() {
    let bytes = &samples()[0];
    for len in (0..bytes.len()).step_by(997) {
        use_file(&bytes[..len]);
    }
}

/// A check must not pass a file to which no commit can succeed.
#[test]
fn unknown_element_flags_do_not_block_writes() {
    let mut bytes = samples()[0].clone();
    let number = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap());
    let newest = if number(64) > number(PAGE_SIZE + 64) {
        0
    } else {
        PAGE_SIZE
    };
    let root = number(newest + 32) as usize * PAGE_SIZE;
    for element in 0..usize::from(bytes[root + 10]) {
        bytes[root + 16 + element * 16 + 1] = 0x1a;
    }
    use_file(&bytes);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    #[allow(clippy::disallowed_methods)]
    std::fs::write(&path, &bytes).unwrap();
    let db = open(&path, small_pages());
    let mut tx = db.write().unwrap();
    let mut bucket = tx.bucket(b"key").unwrap().unwrap();
    bucket.put(b"k", b"v").unwrap();
    tx.commit().unwrap();
}
