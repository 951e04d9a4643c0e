//! The results of compactions, also of interrupted ones. Numbers name the etcd issues with such faults.

use std::sync::Arc;

use disk::testing::RecordingFs;
use mvcc::{Config, Error, EventKind, RangeOptions};

use crate::common::{Member, config, naive_hash_kv, real, records};
use crate::fixtures::history;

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

#[test]
fn compaction_of_unfinished_entry_does_not_block_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    let last = member.put("a", "1");
    let job = member.writer.compact(&mut member.log, last).unwrap();
    drop(member.writer);
    assert!(matches!(job.wait(), Err(Error::Closed)));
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
