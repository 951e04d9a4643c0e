//! The replacement of the database by a snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mvcc::{Config, RangeOptions};

use crate::common::{self, Member, config, parsed, real};
use crate::fixtures::{all, history};

#[test]
fn restore_replaces_the_contents() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    history(&mut member);
    member.compact(5).unwrap();
    let (backend, mut log) = common::open_backend(real(), other.path());
    let mut fresh = mvcc::open(backend.clone(), config()).unwrap();
    let mut txn = fresh.writer.begin(&mut log);
    txn.put("new", "1", 9);
    txn.finish();
    log.end_entry(backend::Position { index: 1, term: 1 });
    drop(fresh);
    let leases = member.writer.restore(backend).unwrap();
    assert_eq!(leases, [(9, bytes::Bytes::from_static(b"new"))]);
    assert_eq!(all(&member, &RangeOptions::default()), ["new"]);
    assert_eq!(
        (
            member.store.current_revision(),
            member.store.compact_revision()
        ),
        (2, -1)
    );
    assert!(member.store.hashes().of_compactions().is_empty());
}

/// After the database is replaced and until the new index is ready, readers see the old data, even
/// if the new database lacks it.
#[test]
fn reads_continue_while_the_database_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let config = Config {
        value_cache_bytes: 0,
        ..config()
    };
    let mut member = Member::open_with(real(), dir.path(), config);
    history(&mut member);
    let read_all = |member: &Member| {
        let options = RangeOptions::default();
        let list = member.store.range(b"\0", b"\0", &options).unwrap();
        let one = member.store.range(b"a", b"", &options).unwrap();
        let events = member
            .store
            .history()
            .events_since(3, 1000, usize::MAX)
            .unwrap();
        let hash = member.store.hashes().hash_kv(7).unwrap();
        (
            parsed(&list.kvs),
            parsed(&one.kvs),
            events.transactions,
            hash,
        )
    };
    let before = read_all(&member);
    assert!(before.0.len() > 1 && before.1.len() == 1 && before.2.len() > 10);
    {
        let mut fresh = Member::open(other.path());
        fresh.put("new", "1");
        fresh.backend.close().unwrap();
    }
    member.writer.suspend();
    assert_eq!(read_all(&member), before);
    member.backend.replace(&other.path().join("db")).unwrap();
    assert_eq!(read_all(&member), before);
    member.writer.restore(member.backend.clone()).unwrap();
    assert_eq!(all(&member, &RangeOptions::default()), ["new"]);
}

/// A multi-step list never mixes data from before and after a snapshot is installed.
#[test]
fn list_never_mixes_old_and_new_database() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut members = dirs.each_ref().map(|dir| Member::open(dir.path()));
    for (member, letter) in members.iter_mut().zip(["a", "b"]) {
        let mut txn = member.writer.begin(&mut member.log);
        for i in 0..2000 {
            txn.put(format!("{i:04}{letter}"), letter, 0);
        }
        txn.finish();
        member.end_entry();
    }
    let [mut member, other] = members;
    let stop = Arc::new(AtomicBool::new(false));
    let reader = std::thread::spawn({
        let store = member.store.clone();
        let stop = stop.clone();
        move || {
            while !stop.load(Ordering::Relaxed) {
                let result = store.range(b"0", b"\0", &RangeOptions::default()).unwrap();
                let first = result.kvs[0].value();
                assert!(result.kvs.iter().all(|kv| kv.value() == first));
                assert_eq!((result.kvs.len(), result.count), (2000, 2000));
            }
        }
    });
    let backends = [other.backend.clone(), member.backend.clone()];
    drop(other);
    for round in 0..30 {
        member.writer.restore(backends[round % 2].clone()).unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    reader.join().unwrap();
}
