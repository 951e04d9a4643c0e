//! Concurrent readers while one thread writes, compacts and defragments.

#![allow(clippy::disallowed_methods)] // The determinism rules do not apply to tests.

mod common;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use common::{Member, naive_hash_kv, parsed, real};
use mvcc::{Config, Error, RangeOptions, Scrubber, Store};

const KEYS: usize = 700;

fn options(revision: i64, limit: i64) -> RangeOptions {
    RangeOptions {
        revision,
        limit,
        ..RangeOptions::default()
    }
}

/// Lists the accounts repeatedly. Every transaction moves one unit between two accounts, so the sum
/// and the number of accounts are the same at every revision. Each list takes several steps, and
/// most values come from the backend.
fn read(store: &Store, stop: &AtomicBool) -> usize {
    let mut lists = 0;
    while !stop.load(Ordering::Relaxed) {
        let first = store.range(b"acct", b"accu", &options(0, 0)).unwrap();
        if first.count == 0 {
            continue;
        }
        let sum: i64 = parsed(&first.kvs)
            .iter()
            .map(|kv| String::from_utf8_lossy(&kv.value).parse::<i64>().unwrap())
            .sum();
        assert_eq!(
            (sum, first.kvs.len(), first.count),
            (0, KEYS, KEYS as i64),
            "at {}",
            first.revision
        );
        match store.range(b"acct", b"accu", &options(first.revision, 0)) {
            Ok(again) => assert_eq!(again.kvs, first.kvs, "a list at a revision never changes"),
            Err(Error::Compacted) => {}
            Err(error) => panic!("{error}"),
        }
        paged(store, first.revision, &first.kvs);
        lists += 1;
    }
    lists
}

/// Reads the same list in pages, as Kubernetes does.
fn paged(store: &Store, revision: i64, expected: &[api::RawKv]) {
    let mut key = b"acct".to_vec();
    let mut kvs = Vec::new();
    loop {
        let page = match store.range(&key, b"accu", &options(revision, 50)) {
            Ok(page) => page,
            Err(Error::Compacted) => return,
            Err(error) => panic!("{error}"),
        };
        assert_eq!(page.count as usize, expected.len() - kvs.len());
        kvs.extend(page.kvs);
        if !page.more {
            break;
        }
        key = kvs.last().map_or_default(|kv| kv.key().to_vec());
        key.push(0);
    }
    assert_eq!(kvs, expected);
}

#[test]
fn list_at_a_revision_is_stable_under_concurrent_writes() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config {
        value_cache_bytes: 20_000,
        compaction_batch_limit: Some(100),
        compaction_sleep: Some(Duration::ZERO),
        ..Config::default()
    };
    let mut member = Member::open_with(real(), dir.path(), config);
    let stop = Arc::new(AtomicBool::new(false));
    let readers: Vec<_> = (0..3)
        .map(|_| {
            let store = member.store.clone();
            let stop = stop.clone();
            std::thread::spawn(move || read(&store, &stop))
        })
        .collect();
    let hasher = std::thread::spawn({
        let store = member.store.clone();
        let stop = stop.clone();
        move || {
            while !stop.load(Ordering::Relaxed) {
                let now = store.hashes().hash_kv(0).unwrap();
                match store.hashes().hash_kv(now.hash_revision) {
                    Ok(again) if again.compact_revision == now.compact_revision => {
                        assert_eq!(again.hash, now.hash);
                    }
                    Ok(_) | Err(Error::Compacted) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        }
    });
    let images = std::thread::spawn({
        let store = member.store.clone();
        let stop = stop.clone();
        move || {
            while !stop.load(Ordering::Relaxed) {
                store.verifier().check_database(&|_| true).unwrap();
            }
        }
    });
    let scrubber = std::thread::spawn({
        let store = member.store.clone();
        let stop = stop.clone();
        move || {
            let mut scrubber = Scrubber::default();
            let mut passes = 0;
            while !stop.load(Ordering::Relaxed) {
                passes += usize::from(store.verifier().scrub(&mut scrubber, &|| true).unwrap());
            }
            passes
        }
    });
    run_transfers(&mut member);
    stop.store(true, Ordering::Relaxed);
    images.join().unwrap();
    assert!(scrubber.join().unwrap() > 0);
    let lists: usize = readers
        .into_iter()
        .map(|reader| reader.join().unwrap())
        .sum();
    hasher.join().unwrap();
    assert!(lists > 0);
    let compacted = member.store.compact_revision();
    member.store.wait_compaction(compacted).unwrap();
    let hash = member.store.hashes().hash_kv(0).unwrap();
    let naive = naive_hash_kv(&member.backend, compacted, hash.current_revision);
    assert_eq!(hash.hash, naive);
}

fn run_transfers(member: &mut Member) {
    let mut balance = vec![0_i64; KEYS];
    let mut txn = member.writer.begin(&mut member.log);
    for i in 0..KEYS {
        txn.put(format!("acct{i:04}"), "0", 0);
    }
    txn.finish();
    member.end_entry();
    let mut random = 7_u64;
    for round in 1..=4000 {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let from = (random >> 33) as usize % KEYS;
        let to = (random >> 48) as usize % KEYS;
        let mut txn = member.writer.begin(&mut member.log);
        for (i, by) in [(from, -1), (to, 1)] {
            balance[i] += by;
            let key = format!("acct{i:04}");
            if round % 3 == 0 {
                // Start a new generation of the key.
                txn.delete_range(key.as_bytes(), b"");
            }
            txn.put(key, balance[i].to_string(), 0);
        }
        txn.put("other", round.to_string(), 0);
        txn.finish();
        if round % 97 == 0 {
            let revision = member.store.current_revision() - 40;
            drop(member.writer.compact(&mut member.log, revision).unwrap());
        }
        member.end_entry();
        if round % 1000 == 0 {
            member.backend.defrag().unwrap();
        }
    }
}
