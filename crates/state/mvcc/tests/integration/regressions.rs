//! Regression tests for upstream bugs and subtle rules.

#![allow(clippy::disallowed_methods)] // The determinism rules do not apply to tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use disk::testing::RecordingFs;
use mvcc::{Config, Error, EventKind, RangeOptions, Scrubber, SortOrder, SortTarget};

use crate::common::{self, Member, config, naive_hash_kv, parsed, real, records};

fn all(member: &Member, options: &RangeOptions) -> Vec<String> {
    let result = member.store.range(b"\0", b"\0", options).unwrap();
    parsed(&result.kvs)
        .iter()
        .map(|kv| String::from_utf8_lossy(&kv.key).into_owned())
        .collect()
}

/// Writes keys that are updated, deleted and recreated.
fn history(member: &mut Member) {
    for round in 0..6 {
        for key in ["a", "b", "c", "d", "e"] {
            member.put(key, &format!("{key}{round}"));
        }
        member.delete(["b", "d", "e"][round % 3], "");
    }
}

/// Upstream issue 17780: a member that crashed during a compaction came back with a lower revision, because the
/// newest record was among those deleted.
#[test]
fn issue_17780_the_revision_never_decreases_after_a_crash_in_a_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let revision = {
        let mut member = Member::open(dir.path());
        member.put("a", "1");
        let revision = member.delete("a", "");
        member.put("b", "1");
        let last = member.delete("b", "");
        assert_eq!(last, revision + 2);
        member.compact(last).unwrap();
        last
    };
    let mut member = Member::open(dir.path());
    assert_eq!(member.store.current_revision(), revision);
    assert_eq!(member.put("c", "1"), revision + 1);
}

/// Upstream issues 18089 and 19179: a watcher that starts at the compacted revision must still get the deletion
/// made there.
#[test]
fn issue_18089_a_deletion_at_the_compacted_revision_is_not_lost() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    member.put("a", "1");
    let deleted = member.delete("a", "");
    member.compact(deleted).unwrap();
    let batch = member
        .store
        .history()
        .events_since(deleted, 10, 1000)
        .unwrap();
    assert_eq!(batch.transactions.len(), 1);
    assert_eq!(batch.transactions[0].0, deleted);
    assert_eq!(batch.transactions[0].1[0].kind, EventKind::Delete);
    drop(member);
    let mut member = Member::open(dir.path());
    let batch = member
        .store
        .history()
        .events_since(deleted, 10, 1000)
        .unwrap();
    assert_eq!(batch.transactions[0].1[0].kind, EventKind::Delete);
    // And it is gone with the next compaction.
    let next = member.put("b", "1");
    member.compact(next).unwrap();
    assert_eq!(records(&member.backend).len(), 1);
}

/// Upstream issue 18667: a range at a compacted revision within a transaction was checked on some
/// members only. Every member must perform the same check.
#[test]
fn issue_18667_a_range_at_a_compacted_revision_fails_in_transactions_too() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    history(&mut member);
    let current = member.store.current_revision();
    member.compact(current - 3).unwrap();
    let mut txn = member.writer.begin(&mut member.log);
    for changed in [false, true] {
        let at = |revision| RangeOptions {
            revision,
            ..RangeOptions::default()
        };
        assert!(matches!(
            txn.range(b"a", b"", &at(current - 4)),
            Err(Error::Compacted)
        ));
        assert!(txn.range(b"a", b"", &at(current - 3)).is_ok());
        assert!(matches!(
            txn.range(b"a", b"", &at(current + 2)),
            Err(Error::FutureRev)
        ));
        assert_eq!(txn.range(b"a", b"", &at(current + 1)).is_ok(), changed);
        txn.put("z", "1", 0);
    }
}

/// Crashes a compaction at every file operation. After a restart it must reach the same records and
/// hashes.
#[test]
fn a_compaction_interrupted_anywhere_ends_in_the_same_state() {
    let dir = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(dir.path()).unwrap();
    let slow = Config {
        compaction_batch_limit: Some(2),
        ..config()
    };
    let mut member = Member::open_with(Arc::new(fs.clone()), dir.path(), slow.clone());
    history(&mut member);
    member.backend.flush().unwrap();
    let begin = fs.op_count();
    let current = member.store.current_revision();
    let revision = current - 4;
    member.compact(revision).unwrap();
    let end = fs.op_count();
    let expected = records(&member.backend);
    let hash = member.store.hashes().hash_kv(current).unwrap();
    assert_eq!(hash.hash, naive_hash_kv(&member.backend, revision, current));
    drop(member);
    let mut resumed = 0;
    for n in begin..=end {
        let image = tempfile::tempdir().unwrap();
        fs.crash_image(n, 1, image.path()).unwrap();
        let mut member = Member::open_with(real(), image.path(), slow.clone());
        assert_eq!(member.store.current_revision(), current);
        if member.store.compact_revision() == revision {
            resumed += 1;
            assert!(
                member
                    .store
                    .range(
                        b"a",
                        b"",
                        &RangeOptions {
                            revision: revision - 1,
                            ..RangeOptions::default()
                        }
                    )
                    .is_err()
            );
            member.store.wait_compaction(revision).unwrap();
            assert!(matches!(member.compact(revision), Err(Error::Compacted)));
        } else {
            assert_eq!(member.store.compact_revision(), -1);
            member.compact(revision).unwrap();
        }
        assert_eq!(records(&member.backend), expected);
        assert_eq!(member.store.hashes().hash_kv(current).unwrap(), hash);
    }
    assert!(resumed > 3, "{resumed}");
}

#[test]
fn a_resumed_compaction_stores_no_hash_but_the_next_one_does() {
    let dir = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(dir.path()).unwrap();
    let mut member = Member::open_with(Arc::new(fs.clone()), dir.path(), config());
    history(&mut member);
    let job = member.writer.compact(&mut member.log, 10).unwrap();
    let scheduled = member.log.commit();
    member.end_entry();
    scheduled.wait().unwrap();
    let durable = fs.op_count();
    job.wait().unwrap();
    assert_eq!(member.store.hashes().of_compactions().len(), 1);
    drop(member);
    let image = tempfile::tempdir().unwrap();
    fs.crash_image(durable, 0, image.path()).unwrap();
    let mut member = Member::open(image.path());
    member.store.wait_compaction(10).unwrap();
    let stored = member.store.hashes().of_compactions();
    assert!(stored.is_empty() || stored[0].revision != 10, "{stored:?}");
    member.compact(12).unwrap();
    assert_eq!(
        member
            .store
            .hashes()
            .of_compactions()
            .last()
            .unwrap()
            .revision,
        12
    );
}

#[test]
fn compaction_hashes_are_kept_for_the_newest_ten() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    history(&mut member);
    for revision in 2..20 {
        let before = naive_hash_kv(&member.backend, revision - 1, revision);
        let previous = member.store.compact_revision();
        member.compact(revision).unwrap();
        let hash = member.store.hashes().hash_kv(revision).unwrap();
        assert_eq!(
            (hash.hash_revision, hash.compact_revision),
            (revision, previous)
        );
        if previous == revision - 1 {
            assert_eq!(hash.hash, before);
        }
    }
    let revisions: Vec<_> = member
        .store
        .hashes()
        .of_compactions()
        .iter()
        .map(|hash| hash.revision)
        .collect();
    assert_eq!(revisions, (10..20).collect::<Vec<_>>());
}

/// A batch ends after 1 MiB of values, long before it reaches the record limit.
#[test]
fn compaction_of_large_values_continues_after_byte_limit() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    let mut last = 0;
    for round in 0..6 {
        for key in ["a", "b", "c"] {
            last = member.put(key, &format!("{round}{}", "x".repeat(300 << 10)));
        }
    }
    let expected = naive_hash_kv(&member.backend, -1, last);
    member.compact(last).unwrap();
    let left: Vec<i64> = records(&member.backend).iter().map(|r| r.0).collect();
    assert_eq!(left, [last - 2, last - 1, last]);
    assert_eq!(member.store.hashes().of_compactions()[0].hash, expected);
}

#[test]
fn a_fresh_store_can_be_compacted_at_zero_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    assert_eq!(
        (
            member.store.current_revision(),
            member.store.compact_revision()
        ),
        (1, -1)
    );
    assert!(matches!(member.compact(-1), Err(Error::Compacted)));
    member.compact(0).unwrap();
    assert!(matches!(member.compact(0), Err(Error::Compacted)));
    assert!(matches!(member.compact(2), Err(Error::FutureRev)));
    assert_eq!(
        member.store.hashes().hash_kv(0).unwrap().compact_revision,
        0
    );
}

/// With a sort target other than the key, the limit applies after sorting if there is a sort order,
/// and before it otherwise.
#[test]
fn limit_applies_before_sorting_only_without_sort_order() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    for key in ["d", "c", "b", "a"] {
        member.put(key, "x");
    }
    let by_mod = |sort_order| RangeOptions {
        limit: 1,
        sort_order,
        sort_target: SortTarget::Mod,
        ..RangeOptions::default()
    };
    // Of the first two keys, a and b, the lower revision is b's.
    assert_eq!(all(&member, &by_mod(SortOrder::None)), ["b"]);
    assert_eq!(all(&member, &by_mod(SortOrder::Ascend)), ["d"]);
    assert_eq!(all(&member, &by_mod(SortOrder::Descend)), ["a"]);
}

#[test]
fn equal_elements_stay_in_key_order() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    for i in 0..40 {
        member.put(&format!("{i:02}"), if i % 2 == 0 { "even" } else { "odd" });
    }
    for sort_order in [SortOrder::Ascend, SortOrder::Descend] {
        let options = RangeOptions {
            sort_order,
            sort_target: SortTarget::Value,
            ..RangeOptions::default()
        };
        let keys = all(&member, &options);
        let (first, second) = keys.split_at(20);
        assert!(first.is_sorted() && second.is_sorted());
        assert_eq!(
            first[0],
            if sort_order == SortOrder::Ascend {
                "00"
            } else {
                "01"
            }
        );
    }
}

#[test]
fn keys_only_leaves_the_lease_out_unless_sorted_by_value() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    let mut txn = member.writer.begin(&mut member.log);
    txn.put("a", "1", 7);
    txn.finish();
    member.end_entry();
    for (sort_target, lease) in [
        (SortTarget::Key, 0),
        (SortTarget::Mod, 0),
        (SortTarget::Value, 7),
    ] {
        let options = RangeOptions {
            keys_only: true,
            sort_target,
            ..RangeOptions::default()
        };
        let kv = member.store.range(b"a", b"", &options).unwrap().kvs[0].to_kv();
        assert_eq!(
            (kv.lease, kv.value.len(), kv.version, kv.create_revision),
            (lease, 0, 1, 2)
        );
    }
}

#[test]
fn dropped_transaction_has_no_side_effects() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    member.put("a", "1");
    let before = records(&member.backend);
    let mut txn = member.writer.begin(&mut member.log);
    txn.put("a", "2", 0);
    txn.delete_range(b"a", b"");
    drop(txn);
    member.end_entry();
    assert_eq!(records(&member.backend), before);
    assert_eq!(member.put("b", "1"), 3);
}

/// `restore --bump-revision` leaves a record with an empty value.
#[test]
fn empty_record_advances_the_revision_and_is_invisible() {
    let dir = tempfile::tempdir().unwrap();
    {
        let mut member = Member::open(dir.path());
        member.put("a", "1");
        let mut key = 1000_i64.to_be_bytes().to_vec();
        key.extend(b"_\0\0\0\0\0\0\0\0");
        member
            .log
            .put(backend::Bucket::Key, key, bytes::Bytes::new());
        member.end_entry();
    }
    let mut member = Member::open(dir.path());
    assert_eq!(member.store.current_revision(), 1000);
    assert_eq!(all(&member, &RangeOptions::default()), ["a"]);
    assert_eq!(
        member.store.hashes().hash_kv(0).unwrap().hash,
        naive_hash_kv(&member.backend, -1, 1000)
    );
    member.compact(1000).unwrap();
    assert_eq!(records(&member.backend).len(), 2);
    assert_eq!(
        member.store.hashes().hash_kv(0).unwrap().hash,
        naive_hash_kv(&member.backend, 1000, 1000)
    );
}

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
    let revision = |sub| mvcc::Revision::new(3, sub).key(false).as_ref().to_vec();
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
        assert!(member.store.verifier().verified_image().is_ok());
        drop(member);
        let member = Member::open(dir.path());
        corrupt_file(dir.path(), from, to);
        let image = member.store.verifier().verified_image().map(drop);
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
        assert!(member.store.verifier().verified_image().is_err());
        let known_corrupt = member.store.corruption().review().unwrap();
        drop(member);

        let config = Config {
            known_corrupt,
            ..config()
        };
        let member = Member::open_with(real(), dirs[0].path(), config);
        assert!(
            member.store.verifier().verified_image().is_err(),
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
        assert!(member.store.verifier().verified_image().is_ok(), "{from:?}");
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
    assert!(member.store.verifier().verified_image().is_err());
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
    assert!(store.verifier().verified_image().is_err());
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
    let key = mvcc::Revision::new(first, 0).key(false);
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
            let key = mvcc::Revision::new(first, 0).key(false);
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

/// A large transaction becomes visible atomically, although the lock is released between chunks.
#[test]
fn a_large_transaction_is_visible_as_a_whole_or_not_at_all() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open_with(
        real(),
        dir.path(),
        Config {
            value_cache_bytes: 1 << 20,
            ..config()
        },
    );
    let key = |i: i32| format!("k{i:05}");
    for round in 0..5 {
        let store = member.store.clone();
        let reader = std::thread::spawn(move || {
            for _ in 0..300 {
                let result = store
                    .range(
                        b"k",
                        b"l",
                        &RangeOptions {
                            count_only: true,
                            ..RangeOptions::default()
                        },
                    )
                    .unwrap();
                assert!([0, 5000].contains(&result.count), "{}", result.count);
                let list = store
                    .range(
                        b"k",
                        b"l",
                        &RangeOptions {
                            revision: result.revision,
                            ..RangeOptions::default()
                        },
                    )
                    .unwrap();
                assert_eq!(list.count, result.count);
                assert_eq!(list.kvs.len() as i64, result.count);
            }
        });
        let mut txn = member.writer.begin(&mut member.log);
        if round % 2 == 0 {
            for i in 0..5000 {
                txn.put(key(i), "x", 0);
            }
        } else {
            assert_eq!(txn.delete_range(b"k", b"l").len(), 5000);
        }
        txn.finish();
        member.end_entry();
        reader.join().unwrap();
    }
}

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

#[test]
fn compaction_of_unfinished_entry_does_not_block_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    let last = member.put("a", "1");
    let job = member.writer.compact(&mut member.log, last).unwrap();
    drop(member.writer);
    assert!(matches!(job.wait(), Err(Error::Closed)));
}

#[test]
fn cache_stays_near_its_budget_while_eviction_passes_uncached_keys() {
    const BUDGET: usize = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let small = Config {
        value_cache_bytes: BUDGET,
        ..config()
    };
    let mut member = Member::open_with(real(), dir.path(), small);
    for i in 0..40_000 {
        member.put(&format!("a{i:05}"), "");
    }
    (0..2).for_each(|_| member.writer.maintenance().age_values(1.0));
    let value = "v".repeat(BUDGET / 8);
    for i in 0..40 {
        member.put(&format!("z{i:02}"), &value);
        assert!(member.store.stats().cached_bytes <= BUDGET + BUDGET / 4);
    }
}

#[test]
fn cache_keeps_only_values_that_are_read_again() {
    let dir = tempfile::tempdir().unwrap();
    let roomy = Config {
        value_cache_bytes: 4 << 20,
        ..config()
    };
    let mut member = Member::open_with(real(), dir.path(), roomy);
    for i in 0..2000 {
        member.put(&format!("{i:04}"), &format!("{i:01000}"));
    }
    let plain = RangeOptions::default();
    let store = &member.store;
    let percent = || store.stats().cached_bytes / 1100 * 100 / 2000;
    assert!(percent() < 25, "written values fill only a small cache");
    let before = all(&member, &plain);
    assert!(percent() < 25, "values that are read once are not cached");
    assert_eq!(all(&member, &plain), before);
    assert!(percent() >= 99, "values that are read again are cached");
    for _ in 0..6 {
        store.range(b"0000", b"0500", &plain).unwrap();
        (0..500).for_each(|_| member.writer.maintenance().age_values(0.001));
    }
    assert!(
        (24..=25).contains(&percent()),
        "recently used values stay cached"
    );
    (0..2).for_each(|_| member.writer.maintenance().age_values(1.0));
    assert!(
        (6..=12).contains(&percent()),
        "a small cache is not evicted"
    );
    assert_eq!(all(&member, &plain), before);
    assert!(percent() < 25, "an earlier read is forgotten after a sweep");
}

struct PreviousWanted(AtomicBool);

impl mvcc::EventSink for PreviousWanted {
    fn on_events(&self, _: i64, _: Arc<[mvcc::Event]>) {}

    fn compacted(&self, _: i64) {}

    fn restored(&self) {}

    fn wants_previous(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

#[test]
fn events_carry_a_bounded_amount_of_uncached_previous_pairs_if_wanted() {
    let dir = tempfile::tempdir().unwrap();
    let mut file = backend::Config::new(dir.path().join("db"));
    file.bbolt.max_prefetch_bytes = 1 << 30;
    let (backend, mut log) = backend::open(real(), file).unwrap();
    let mut restored = mvcc::open(backend, config()).unwrap();
    let sink = Arc::new(PreviousWanted(AtomicBool::new(false)));
    restored.writer.maintenance().set_sink(sink.clone());
    let mut overwrite = |byte: u8| {
        let mut txn = restored.writer.begin(&mut log);
        for key in 1..=10 {
            txn.put([key], vec![byte; 1_000_000], 0);
        }
        let events = txn.finish().events;
        let previous = events.iter().filter_map(|event| event.prev.as_ref());
        previous.map(|kv| kv.value_slice()[0]).collect::<Vec<_>>()
    };
    overwrite(1);
    assert_eq!(overwrite(2), [0; 0]);
    sink.0.store(true, Ordering::Relaxed);
    assert_eq!(overwrite(3), [2; 4]);
}

/// A large range loads its values from one view, which must include uncommitted records.
#[test]
fn large_range_sees_uncommitted_values() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    for i in 0..600 {
        let mut txn = member.writer.begin(&mut member.log);
        txn.put(format!("{i:04}"), "v".repeat(600), 0);
        txn.finish();
        assert_eq!(all(&member, &RangeOptions::default()).len(), i + 1);
        member.end_entry();
        assert_eq!(all(&member, &RangeOptions::default()).len(), i + 1);
    }
}

/// Records the number of deletions in each batch of a compaction.
#[derive(Debug, Default)]
struct Batches(std::sync::Mutex<Vec<usize>>);

impl mvcc::Observer for Batches {
    fn step(&self, _took: std::time::Duration, records: usize) {
        self.0.lock().unwrap().push(records);
    }
}

/// Live records count towards a batch only with an explicit limit. The result is the same.
#[test]
fn pacing_changes_the_batches_of_a_compaction_but_not_its_result() {
    for (limit, expected) in [
        (None, &[250][..]),
        (Some(1000), &[100, 100, 50]),
        // A batch that the last record fills is followed by a sleep and an empty batch.
        (Some(2750), &[250, 0]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let batches = Arc::new(Batches::default());
        let config = Config {
            compaction_batch_limit: limit,
            observer: Some(batches.clone()),
            ..Config::default()
        };
        let mut member = Member::open_with(real(), dir.path(), config);
        // The records exceed 2 MiB, so the default batch spans several views of the database.
        for key in (0..2500).chain((0..2500).step_by(10)) {
            member.put(&format!("{key:04}"), &"v".repeat(1000));
        }
        let revision = member.store.current_revision();
        let hash = naive_hash_kv(&member.backend, -1, revision);
        let mut survivors = records(&member.backend);
        survivors.retain(|(main, ..)| *main >= 2502 || (main - 2) % 10 != 0);
        member.compact(revision).unwrap();
        assert_eq!(*batches.0.lock().unwrap(), expected);
        assert_eq!(member.store.hashes().of_compactions()[0].hash, hash);
        assert_eq!(records(&member.backend), survivors);
    }
}

#[test]
fn last_keys_in_a_transaction_skip_its_own_deletions() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    for key in 0..200 {
        member.put(&format!("{key:03}"), "v");
    }
    let mut txn = member.writer.begin(&mut member.log);
    txn.delete_range(b"150", b"199");
    txn.put("000", "v", 0);
    txn.put("160", "v", 0);
    let options = RangeOptions {
        limit: 3,
        sort_order: SortOrder::Descend,
        ..RangeOptions::default()
    };
    let result = txn.range(b"0", b"2", &options).unwrap();
    let keys: Vec<_> = parsed(&result.kvs).into_iter().map(|kv| kv.key).collect();
    assert_eq!(keys, ["199", "160", "149"]);
    assert_eq!((result.count, result.more), (152, true));
}

#[test]
fn metadata_is_read_at_any_revision_after_the_compacted_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    let stored = |member: &Member| mvcc::compacted_revision(&member.backend.view()).unwrap();
    let first = member.put("a", "1");
    let second = member.put("a", "2");
    member.delete("a", "");
    assert_eq!(stored(&member), 0);
    member.compact(first).unwrap();
    assert_eq!(stored(&member), first);

    let version_at = |revision| Ok(member.store.meta_at(b"a", revision)?.map(|it| it.version));
    assert!(matches!(version_at(first - 1), Err(Error::Compacted)));
    let versions = [first, second, 0].map(|revision| version_at(revision).unwrap());
    assert_eq!(versions, [Some(1), Some(2), None]);
}
