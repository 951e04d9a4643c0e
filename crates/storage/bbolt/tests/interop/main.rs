//! Interoperability with Go's bbolt: both sides alternately read, check and modify the same file.
//!
//! Requires a Go toolchain and, on the first run, the Go module proxy. Without them the tests are
//! skipped, unless `CI=true`.

mod deep_trees;
mod inspection;
#[path = "../support/mod.rs"]
mod support;

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use bbolt::{Bucket, BucketMut, Error, Options};
use primitives::Rng;
use support::{assert_valid, open};

/// Builds `interop/boltcheck` once per test run. Reports the test as skipped if that fails.
fn tool() -> Option<&'static Path> {
    static TOOL: OnceLock<Result<PathBuf, testkit::Skip>> = OnceLock::new();
    TOOL.get_or_init(|| testkit::interop::build_go_binary("boltcheck"))
        .as_deref()
        .inspect_err(|reason| testkit::skip::skipped(reason))
        .ok()
}

fn go(flags: &[&str], command: &str, file: &Path, args: &[u64]) -> String {
    let output = Command::new(tool().unwrap())
        .args(flags)
        .arg(command)
        .arg(file)
        .args(args.iter().map(ToString::to_string))
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "boltcheck {command}: {errors}{text}"
    );
    text
}

/// Checks a file written by Go with both implementations. With a persisted freelist, Go's bbolt 1.5
/// sometimes leaks a page that is neither reachable nor listed. That is harmless, and our next
/// commit reclaims it.
fn check_after_go(flags: &[&str], file: &Path) {
    let leak =
        |text: &str| flags.contains(&"-freelist-sync") && text.ends_with("unreachable unfreed");
    // Run our check first, because opening the file in Go can rewrite its freelist.
    let ours: Vec<String> = {
        let db = open(
            file,
            Options {
                read_only: true,
                ..Options::default()
            },
        );
        db.read()
            .unwrap()
            .check_strictly()
            .iter()
            .map(ToString::to_string)
            .collect()
    };
    let output = Command::new(tool().unwrap())
        .args(flags)
        .arg("check")
        .arg(file)
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.lines().all(leak), "Go's check: {text}");
    assert!(ours.iter().all(|text| leak(text)), "our check: {ours:?}");
    assert_eq!(
        text.lines().count(),
        ours.len(),
        "Go's check: {text}, ours: {ours:?}"
    );
}

/// Returns the same output as `boltcheck dump`.
fn dump(file: &Path, options: &Options) -> String {
    let db = open(
        file,
        Options {
            read_only: true,
            ..options.clone()
        },
    );
    let tx = db.read().unwrap();
    let mut out = String::new();
    for name in tx.buckets() {
        let name = name.unwrap();
        dump_bucket(&mut out, &hex(name), &tx.bucket(name).unwrap().unwrap());
    }
    out
}

fn dump_bucket(out: &mut String, path: &str, bucket: &Bucket<'_>) {
    writeln!(out, "bucket {path} {}", bucket.sequence()).unwrap();
    let mut cursor = bucket.cursor();
    let mut item = cursor.first().unwrap();
    while let Some((key, value)) = item {
        match value {
            Some(value) => {
                let sum = value.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, b| {
                    (hash ^ u64::from(*b)).wrapping_mul(0x100_0000_01b3)
                });
                writeln!(out, "value {path} {} {} {sum:016x}", hex(key), value.len()).unwrap();
            }
            None => {
                let nested = bucket.bucket(key).unwrap().unwrap();
                dump_bucket(out, &format!("{path}/{}", hex(key)), &nested);
            }
        }
        item = cursor.next().unwrap();
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut out, b| {
        write!(out, "{b:02x}").unwrap();
        out
    })
}

fn random_key(random: &mut Rng) -> Vec<u8> {
    match random.below(8) {
        0 => {
            let len = 1 + random.below(400);
            random.bytes(len)
        }
        1 => {
            let len = 1 + random.below(3);
            random.bytes(len)
        }
        _ => format!("key{:06}", random.below(3000)).into_bytes(),
    }
}

fn random_value(random: &mut Rng) -> Vec<u8> {
    let len = match random.below(40) {
        0 => 5000 + random.below(60000),
        1..=3 => 1000 + random.below(4000),
        _ => random.below(120),
    };
    random.bytes(len as usize)
}

fn change(bucket: &mut BucketMut<'_>, random: &mut Rng) -> Result<(), Error> {
    match random.below(24) {
        0 => bucket.set_sequence(random.bits() >> 1),
        1 => {
            let mut keys = Vec::new();
            {
                let mut cursor = bucket.cursor()?;
                let mut item = cursor.seek(&random_key(random))?;
                for _ in 0..random.below(200) {
                    let Some((key, value)) = item else { break };
                    if value.is_some() {
                        keys.push(key.to_vec());
                    }
                    item = cursor.next()?;
                }
            }
            for key in keys {
                assert!(bucket.delete(&key)?);
            }
        }
        2 if random.below(10) == 0 => {
            match bucket.delete_bucket(format!("nested{}", random.below(3)).as_bytes()) {
                Ok(()) | Err(Error::BucketNotFound | Error::IncompatibleValue) => {}
                Err(e) => return Err(e),
            }
        }
        3..=5 => match bucket.delete(&random_key(random)) {
            Ok(_) | Err(Error::IncompatibleValue) => {}
            Err(e) => return Err(e),
        },
        6 | 7 => {
            let name = format!("nested{}", random.below(3));
            let mut nested = bucket.create_bucket_if_missing(name.as_bytes())?;
            return change(&mut nested, random);
        }
        _ => match bucket.put(&random_key(random), &random_value(random)) {
            Ok(()) | Err(Error::IncompatibleValue) => {}
            Err(e) => return Err(e),
        },
    }
    Ok(())
}

fn write(file: &Path, options: &Options, random: &mut Rng, count: u64) {
    let db = open(file, options.clone());
    let mut left = count;
    while left > 0 {
        let mut tx = db.write().unwrap();
        for _ in 0..(1 + random.below(150)).min(left) {
            let name = format!("bucket{}", random.below(4));
            let mut bucket = tx.create_bucket_if_missing(name.as_bytes()).unwrap();
            change(&mut bucket, random).unwrap();
            left -= 1;
        }
        tx.commit().unwrap();
    }
    db.close().unwrap();
}

fn alternate_with_go(flags: &[&str], options: &Options, seed: u64) {
    if tool().is_none() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("db");
    let mut random = Rng::new(seed);
    if seed.is_multiple_of(2) {
        write(&file, options, &mut random, 200);
    }
    for turn in 0..6 {
        go(flags, "write", &file, &[seed * 100 + turn, 300]);
        check_after_go(flags, &file);
        assert_eq!(
            dump(&file, options),
            go(flags, "dump", &file, &[]),
            "after Go's turn {turn}"
        );
        write(&file, options, &mut random, 300);
        go(flags, "check", &file, &[]);
        assert_valid(&open(&file, options.clone()).read().unwrap());
        assert_eq!(
            dump(&file, options),
            go(flags, "dump", &file, &[]),
            "after our turn {turn}"
        );
    }
}

fn no_sync_options() -> Options {
    Options {
        no_sync: true,
        ..Options::default()
    }
}

#[test]
fn alternates_with_go_using_etcd_options() {
    alternate_with_go(&["-no-sync"], &no_sync_options(), 1);
    alternate_with_go(&["-no-sync"], &no_sync_options(), 2);
}

#[test]
fn alternates_with_go_using_small_pages() {
    let options = Options {
        page_size: 1024,
        ..no_sync_options()
    };
    alternate_with_go(&["-no-sync", "-page-size=1024"], &options, 3);
    alternate_with_go(
        &["-no-sync", "-page-size=1024", "-freelist-type=array"],
        &options,
        4,
    );
}

#[test]
fn alternates_with_go_using_persisted_freelist() {
    let options = Options {
        no_freelist_sync: false,
        ..no_sync_options()
    };
    alternate_with_go(&["-no-sync", "-freelist-sync"], &options, 5);
    alternate_with_go(
        &["-no-sync", "-freelist-sync", "-freelist-type=array"],
        &options,
        6,
    );
}

/// Only one side persists the freelist.
#[test]
fn alternates_with_go_when_one_side_persists_freelist() {
    alternate_with_go(&["-no-sync", "-freelist-sync"], &no_sync_options(), 7);
    alternate_with_go(
        &["-no-sync"],
        &Options {
            no_freelist_sync: false,
            ..no_sync_options()
        },
        8,
    );
}

/// Both sides append revisions and delete old ones.
#[test]
fn both_sides_append_and_compact_etcd_workload() {
    if tool().is_none() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("db");
    for turn in 0..4 {
        go(&["-no-sync"], "etcd", &file, &[turn, 3000]);
        assert_eq!(dump(&file, &no_sync_options()), go(&[], "dump", &file, &[]));
        let db = open(&file, no_sync_options());
        append_and_compact(&db, &mut Rng::new(turn));
        db.close().unwrap();
        go(&["-no-sync"], "check", &file, &[]);
        assert_eq!(dump(&file, &no_sync_options()), go(&[], "dump", &file, &[]));
        go(&["-no-sync"], "append", &file, &[turn, 700]);
        go(&["-no-sync"], "check", &file, &[]);
    }
}

fn append_and_compact(db: &bbolt::Db, random: &mut Rng) {
    for _ in 0..5 {
        let mut tx = db.write().unwrap();
        let mut bucket = tx.bucket(b"key").unwrap().unwrap();
        bucket.set_fill_percent(0.9);
        let last = bucket
            .cursor()
            .unwrap()
            .last()
            .unwrap()
            .map(|(key, _)| key.to_vec())
            .unwrap();
        let next = u64::from_be_bytes(last[..8].try_into().unwrap()) + 1;
        for revision in next..next + 500 {
            let key = [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat();
            let len = 30 + random.below(300);
            bucket.put(&key, &random.bytes(len)).unwrap();
        }
        let keys: Vec<Vec<u8>> = {
            let view = bucket.view().unwrap();
            let mut cursor = view.cursor();
            let mut keys = Vec::new();
            let mut item = cursor.first().unwrap();
            while let Some((key, _)) = item {
                keys.push(key.to_vec());
                item = cursor.next().unwrap();
            }
            keys
        };
        for key in keys.iter().take(keys.len() / 2) {
            if random.below(3) > 0 {
                assert!(bucket.delete(key).unwrap());
            }
        }
        tx.bucket(b"meta")
            .unwrap()
            .unwrap()
            .put(b"consistent_index", &next.to_be_bytes())
            .unwrap();
        tx.commit().unwrap();
    }
}

/// An online copy is a standalone database that Go can open too.
#[test]
fn go_opens_a_copy_made_while_writing() {
    if tool().is_none() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("db");
    let copy = dir.path().join("copy");
    let mut random = Rng::new(11);
    write(&file, &no_sync_options(), &mut random, 400);
    let expected = dump(&file, &no_sync_options());
    let db = open(&file, no_sync_options());
    let tx = db.read().unwrap();
    let mut bytes = Vec::new();
    let mut buf = [0; 5000];
    loop {
        let n = tx.copy_chunk(bytes.len() as u64, &mut buf).unwrap();
        if n == 0 {
            break;
        }
        bytes.extend_from_slice(&buf[..n]);
        let mut writer = db.write().unwrap();
        let mut bucket = writer.create_bucket_if_missing(b"bucket0").unwrap();
        let _ = change(&mut bucket, &mut random);
        writer.commit().unwrap();
    }
    assert_eq!(bytes.len() as u64, tx.size());
    #[allow(clippy::disallowed_methods)]
    std::fs::write(&copy, bytes).unwrap();
    assert_eq!(go(&[], "dump", &copy, &[]), expected);
    go(&["-no-sync"], "check", &copy, &[]);
    assert_eq!(dump(&copy, &no_sync_options()), expected);
}

/// More free pages than a page header can count.
#[test]
fn go_reads_long_persisted_freelist() {
    if tool().is_none() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("db");
    let options = Options {
        page_size: 1024,
        no_freelist_sync: false,
        ..no_sync_options()
    };
    let db = open(&file, options.clone());
    for value in [Some([1; 900]), None] {
        let mut tx = db.write().unwrap();
        let mut bucket = tx.create_bucket_if_missing(b"key").unwrap();
        for n in 0..70_000u32 {
            match value {
                Some(value) => bucket.put(&n.to_be_bytes(), &value).unwrap(),
                None => drop(bucket.delete(&n.to_be_bytes()).unwrap()),
            }
        }
        tx.commit().unwrap();
    }
    db.close().unwrap();
    let flags = ["-no-sync", "-page-size=1024", "-freelist-sync"];
    go(&flags, "check", &file, &[]);
    go(&flags, "write", &file, &[1, 100]);
    check_after_go(&flags, &file);
}

/// Covers offsets that need more than 32 bits: pages beyond 4 GiB and a 2 GiB value. Needs 6 GB of
/// disk, so it only runs with `STELE_LONG=1`.
#[test]
fn file_beyond_four_gib_round_trips_through_go() {
    if std::env::var_os("STELE_LONG").is_none() || tool().is_none() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("db");
    let db = open(&file, no_sync_options());
    let reader = db.read().unwrap();
    let put = |bucket: &[u8], key: u32, len: usize| {
        let mut tx = db.write().unwrap();
        let mut bucket = tx.create_bucket_if_missing(bucket).unwrap();
        bucket
            .put(&key.to_be_bytes(), &vec![key as u8; len])
            .unwrap();
        tx.commit().unwrap();
    };
    // Go also accepts a value of `MAX_VALUE_LEN`, but panics when reading it back.
    // It has the same limit for a whole leaf, so this value must have no large neighbor.
    put(b"huge", 0, bbolt::MAX_VALUE_LEN - (64 << 10));
    for key in 1..25 {
        put(b"key", key, 100 << 20);
    }
    assert!(db.size() > 4 << 30);
    assert_eq!(reader.buckets().count(), 0);
    drop(reader);
    db.close().unwrap();
    go(&["-no-sync"], "check", &file, &[]);
    assert_eq!(dump(&file, &no_sync_options()), go(&[], "dump", &file, &[]));
    go(&["-no-sync"], "write", &file, &[1, 100]);
    check_after_go(&["-no-sync"], &file);
    write(&file, &no_sync_options(), &mut Rng::new(1), 100);
    go(&["-no-sync"], "check", &file, &[]);
}
