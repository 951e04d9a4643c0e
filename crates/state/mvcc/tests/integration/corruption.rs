//! Corrupt and missing records: their detection by reads and by the scrubber, and their repair.

use std::sync::Arc;

use mvcc::{Config, Error, RangeOptions, Scrubber};

use crate::common::{self, Member, config, parsed, real, records};

/// Replaces every occurrence of `from` with `to` in the database file, bypassing the open store.
fn corrupt_file(dir: &std::path::Path, from: &[u8], to: &[u8]) {
    let path = dir.join("db");
    let bytes = std::fs::read(&path).unwrap();
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    for at in (0..bytes.len()).filter(|at| bytes[*at..].starts_with(from)) {
        std::os::unix::fs::FileExt::write_all_at(&file, to, at as u64).unwrap();
    }
}

/// Returns (original, replacement) bytes that corrupt a record's value, its key, a tombstone's key,
/// and a revision.
fn corruptions() -> [(Vec<u8>, Vec<u8>); 4] {
    let revision = |sub| mvcc::Revision::new(3, sub).plain_key().as_ref().to_vec();
    [
        (b"value".to_vec(), b"v4lue".to_vec()),
        (b"key-a".to_vec(), b"key-b".to_vec()),
        (b"key-c".to_vec(), b"key-x".to_vec()),
        (revision(0), revision(7)),
    ]
}

#[test]
fn image_with_corrupt_record_fails_verification() {
    for (from, to) in corruptions() {
        let from = &from[..];
        let to = &to[..];
        let dir = tempfile::tempdir().unwrap();
        let mut member = Member::open(dir.path());
        member.put("key-a", "value");
        member.put("key-b", "1");
        member.put("key-c", "2");
        member.delete("key-c", "");
        member.compact(3).unwrap();
        assert!(member.store.verifier().check_database(&|_| true).is_ok());
        drop(member);
        let member = Member::open(dir.path());
        corrupt_file(dir.path(), from, to);
        let image = member.store.verifier().check_database(&|_| true);
        assert!(matches!(image, Err(Error::CorruptRecord(_))), "{from:?}");
        assert!(member.store.corruption().exists());
    }
}

/// The corrupt member restarts with its list of corrupt records, and a peer's store supplies the
/// copies.
#[test]
fn a_corrupt_record_is_not_accepted_after_a_restart_and_is_repaired_by_a_matching_copy() {
    for (from, to) in corruptions() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let [mut member, mut peer] = dirs.each_ref().map(|dir| Member::open(dir.path()));
        for member in [&mut member, &mut peer] {
            member.put("key-a", "value");
            member.put("key-b", "1");
            member.put("key-c", "2");
            member.delete("key-c", "");
            member.put("last", "3");
        }
        drop(member);
        let member = Member::open(dirs[0].path());
        corrupt_file(dirs[0].path(), &from, &to);
        assert!(member.store.verifier().check_database(&|_| true).is_err());
        let known_corrupt = member.store.corruption().review().unwrap();
        drop(member);

        let config = Config {
            known_corrupt,
            ..config()
        };
        let member = Member::open_with(real(), dirs[0].path(), config);
        assert!(
            member.store.verifier().check_database(&|_| true).is_err(),
            "{from:?}"
        );
        for record in member.store.corruption().review().unwrap().records {
            let Some(expected) = &record.expected else {
                continue;
            };
            assert!(
                !member
                    .writer
                    .maintenance()
                    .repair(&record, "other bytes".into())
                    .unwrap()
            );
            let copy = peer
                .store
                .corruption()
                .intact_record(&record.position, expected.checksum)
                .unwrap();
            assert!(member.writer.maintenance().repair(&record, copy).unwrap());
        }
        let list = |member: &Member| {
            member
                .store
                .range(b"\0", b"\0", &RangeOptions::default())
                .unwrap()
        };
        assert_eq!(
            parsed(&list(&member).kvs),
            parsed(&list(&peer).kvs),
            "{from:?}"
        );
        // A record at a corrupt position has no valid copy. The next compaction deletes it.
        let mut member = member;
        member.compact(6).unwrap();
        assert_eq!(member.store.corruption().review().unwrap().records, []);
        assert!(
            member.store.verifier().check_database(&|_| true).is_ok(),
            "{from:?}"
        );
    }
}

#[test]
fn a_repair_does_not_bring_back_a_compacted_record() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    let first = member.put("a", "value");
    let copy = {
        let hold = member.store.hold(first);
        let locations = member.store.locate(&[b"a"], first).unwrap();
        let pairs = hold.read(&member.store, &[locations[0].unwrap()]);
        pairs.unwrap().remove(0).unwrap().into_encoded()
    };
    member.delete("a", "");
    let last = member.put("b", "1");
    member.backend.flush().unwrap();
    corrupt_file(dir.path(), b"value", b"v4lue");
    assert!(member.store.verifier().check_database(&|_| true).is_err());
    let record = member
        .store
        .corruption()
        .review()
        .unwrap()
        .records
        .remove(0);
    member.compact(last).unwrap();
    assert!(!member.writer.maintenance().repair(&record, copy).unwrap());
    assert_eq!(records(&member.backend).len(), 1);
}

#[test]
fn an_image_never_lists_a_corrupt_record_that_a_compaction_has_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    member.put("a", "value");
    member.delete("a", "");
    let last = member.put("b", "1");
    member.backend.flush().unwrap();
    corrupt_file(dir.path(), b"value", b"v4lue");
    let store = Arc::clone(&member.store);
    assert!(store.verifier().check_database(&|_| true).is_err());
    let listed = || {
        store
            .verifier()
            .image_with_corrupt_records(|_| ())
            .unwrap()
            .1
            .records
    };
    assert_eq!(listed().len(), 1);
    let raced = store
        .verifier()
        .image_with_corrupt_records(|_| member.compact(last).unwrap());
    assert!(matches!(raced.map(drop), Err(Error::CorruptRecord(_))));
    assert_eq!(listed(), []);
}

#[test]
fn scrubbers_begin_at_their_own_offsets() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    for number in 0..600 {
        member.put(&format!("key-{number:03}"), "v");
    }
    member.backend.flush().unwrap();
    corrupt_file(dir.path(), b"key-400", b"key-4x0");
    let first_step = |offset| {
        member
            .store
            .verifier()
            .scrub(&mut Scrubber::starting_at(offset), &|| true)
    };
    assert!(matches!(first_step(0.1), Ok(false)));
    assert!(matches!(first_step(0.6), Err(Error::CorruptRecord(_))));
    assert!(
        matches!(first_step(0.9), Ok(false)),
        "a partial pass is not complete"
    );
}

/// Runs a full scrubber pass and returns the number of steps.
fn scrub(store: &mvcc::Store) -> Result<usize, Error> {
    let mut scrubber = Scrubber::default();
    for steps in 1.. {
        if store.verifier().scrub(&mut scrubber, &|| true)? {
            return Ok(steps);
        }
    }
    unreachable!("the scrubber pass never finished")
}

/// Corrupts records that lie among many intact ones.
#[test]
fn scrubber_finds_corrupt_record() {
    for (from, to) in corruptions() {
        let from = &from[..];
        let to = &to[..];
        let dir = tempfile::tempdir().unwrap();
        let mut member = Member::open(dir.path());
        member.put("first", "1");
        member.put("key-a", "value");
        member.put("key-b", "1");
        for number in 0..400 {
            member.put(&format!("other-{}", number % 300), &number.to_string());
        }
        member.put("key-c", "2");
        let end = member.delete("key-c", "");
        member.compact(end - 1).unwrap();
        assert!(scrub(&member.store).unwrap() > 2);
        drop(member);
        let member = Member::open(dir.path());
        corrupt_file(dir.path(), from, to);
        let found = scrub(&member.store);
        assert!(matches!(found, Err(Error::CorruptRecord(_))), "{from:?}");
        assert!(member.store.corruption().exists());
    }
}

/// Simulates a disk that returns a stale page.
#[test]
fn scrubber_finds_missing_record() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    let first = member.put("a", "1");
    member.put("b", "2");
    let key = mvcc::Revision::new(first, 0).plain_key();
    let lost = backend::Op::Delete {
        bucket: backend::Bucket::Key,
        key: bytes::Bytes::copy_from_slice(key.as_ref()),
    };
    member.backend.background(vec![lost]).wait().unwrap();
    let found = scrub(&member.store);
    assert!(matches!(found, Err(Error::CorruptRecord(_))), "{found:?}");
}

#[test]
fn scrubber_stays_throttled_and_finds_a_missing_record_across_a_compaction() {
    for loses_record in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut member = Member::open(dir.path());
        let first = member.put("first", "1");
        for number in 0..600 {
            member.put(&format!("key-{}", number / 2), "v");
        }
        let last = member.delete("key-7", "");
        if loses_record {
            let key = mvcc::Revision::new(first, 0).plain_key();
            let lost = backend::Op::Delete {
                bucket: backend::Bucket::Key,
                key: bytes::Bytes::copy_from_slice(key.as_ref()),
            };
            member.backend.background(vec![lost]).wait().unwrap();
        }
        let store = member.store.clone();
        let mut scrubber = Scrubber::default();
        let mut step = || {
            let records = std::cell::Cell::new(0);
            let is_complete = store.verifier().scrub(&mut scrubber, &|| {
                records.set(records.get() + 1);
                true
            })?;
            assert!(records.get() < 150, "one step read {records:?} records");
            Ok(is_complete)
        };
        let mut result: Result<bool, Error> = step();
        member.compact(last).unwrap();
        while matches!(result, Ok(false)) {
            result = step();
        }
        match result {
            Err(Error::CorruptRecord(revision)) if loses_record => assert_eq!(revision.main, first),
            result => assert!(result.unwrap() && !loses_record),
        }
    }
}

/// Current reads, historical reads and event reads all detect the corruption.
#[test]
fn corrupt_record_is_never_served() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    let first = member.put("a", "first value");
    member.put("a", "second value");
    member.put("b", "untouched");
    drop(member);
    let mut member = Member::open(dir.path());
    corrupt_file(dir.path(), b"value", b"v4lue");
    for revision in [0, first] {
        let options = RangeOptions {
            revision,
            ..RangeOptions::default()
        };
        let result = member.store.range(b"a", b"", &options);
        assert!(matches!(result, Err(Error::CorruptRecord(_))), "{result:?}");
    }
    let events = member.store.history().events_since(first, 10, 1000);
    assert!(matches!(events, Err(Error::CorruptRecord(_))), "{events:?}");
    let intact = member
        .store
        .history()
        .events_since(first + 2, 10, 1000)
        .unwrap();
    assert_eq!(intact.transactions.len(), 1);
    let txn = member.writer.begin(&mut member.log);
    assert!(matches!(txn.get(b"a"), Err(Error::CorruptRecord(_))));
    assert_eq!(txn.get(b"b").unwrap().unwrap().value_slice(), b"untouched");
    assert!(member.store.corruption().exists());
}

/// History is read by revision, so only the index can detect that a record names the wrong key.
#[test]
fn event_with_corrupt_key_is_never_delivered() {
    for (label, key) in [("the put", 0), ("the deletion", 1)] {
        let dir = tempfile::tempdir().unwrap();
        let mut member = Member::open(dir.path());
        member.put("a-key-0", "value");
        member.put("b-key-0", "value");
        let first = member.put("b-key-1", "value");
        member.delete("b-key-1", "");
        drop(member);
        let member = Member::open(dir.path());
        let path = dir.path().join("db");
        let bytes = std::fs::read(&path).unwrap();
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        let found = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"b-key-1"));
        let found: Vec<usize> = found.collect();
        assert!(found.len() > 1, "{found:?}");
        // Records are stored in revision order within a leaf.
        let at = found[found.len() - 2 + key];
        std::os::unix::fs::FileExt::write_all_at(&file, b"b-key-0", at as u64).unwrap();
        // Events before the corrupt record may still be delivered.
        let mut events = member.store.history().events_since(first, 10, 1000);
        if let Ok(batch) = &events {
            let delivered = batch
                .transactions
                .iter()
                .flat_map(|(_, delivered)| delivered.iter());
            assert!(delivered.into_iter().all(|event| event.key == "b-key-1"));
            events = member.store.history().events_since(batch.next, 10, 1000);
        }
        assert!(
            matches!(events, Err(Error::CorruptRecord(_))),
            "{label}: {events:?}"
        );
    }
}

#[test]
fn rejects_malformed_records() {
    for (key, value) in [
        (&b"short"[..], &b""[..]),
        (&[0; 17], b""),
        (&[0xff; 17], b""),
        (b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0", b"\x0a\xff"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let (backend, mut log) = common::open_backend(real(), dir.path());
        log.put(
            backend::Bucket::Key,
            key,
            bytes::Bytes::copy_from_slice(value),
        );
        log.end_entry(backend::Position { index: 1, term: 1 });
        assert!(matches!(
            mvcc::open(backend, config()),
            Err(Error::Malformed(_))
        ));
    }
}
