//! Compactions that derive their hash and their deletions from the index, against those that scan.

use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use backend::{Backend, Bucket, Op};
use bytes::Bytes;
use mvcc::{Config, Observer, RangeOptions, Revision};

use crate::common::{Member, open_backend, real, records};

fn open(dir: &Path, hashes_stored_bytes: bool) -> Member {
    let config = Config {
        hashes_stored_bytes,
        value_cache_bytes: 0,
        ..Config::default()
    };
    Member::open_with(real(), dir, config)
}

/// Compacts, and returns the compaction's hash.
fn compact(member: &mut Member, revision: i64) -> u32 {
    member.compact(revision).unwrap();
    member.store.hashes().of_compactions().pop().unwrap().hash
}

/// Replaces the record of revision `from` behind the index's back.
fn corrupt(member: &Member, from: i64, to: Revision, change: impl FnOnce(&mut Vec<u8>)) {
    let bucket = Bucket::Key;
    let position = |at: Revision| Bytes::copy_from_slice(at.plain_key().as_ref());
    let from = Revision::new(from, 0);
    member.backend.flush().unwrap();
    let stored = member.backend.get(bucket, &position(from)).unwrap();
    let mut value = stored.unwrap().to_vec();
    change(&mut value);
    let key = position(from);
    let value = value.into();
    let put = Op::Put {
        bucket,
        key: position(to),
        value,
    };
    let ops = vec![Op::Delete { bucket, key }, put];
    member.backend.background(ops).wait().unwrap();
}

/// The deletions empty most leaves of the index, which the compaction merges while it sweeps them.
#[test]
fn hash_and_deletions_from_the_index_equal_those_of_a_scan() {
    let [from_index, scanned] = [false, true].map(|hashes_stored_bytes| {
        let dir = tempfile::tempdir().unwrap();
        let mut member = open(dir.path(), hashes_stored_bytes);
        let mut results = Vec::new();
        for round in 0..6_usize {
            for number in (round..1500).step_by(round + 1) {
                let len = [0, 300, 5000, 15_000][number % 7 % 4];
                member.put(&format!("{number:04}"), &"x".repeat(len));
            }
            let mut last = 0;
            for first in (0..1500).step_by(100) {
                last = member.delete(&format!("{first:04}"), &format!("{:04}", first + 90));
            }
            member.put("0000", "again");
            // This is the revision of a tombstone, or one with later tombstones.
            let hash = compact(&mut member, last - [0, 3][round % 2]);
            results.push((hash, records(&member.backend)));
            if round == 3 {
                drop(member);
                member = open(dir.path(), hashes_stored_bytes);
            }
        }
        results
    });
    assert_eq!(from_index, scanned);
}

#[test]
fn hash_of_stored_bytes_reveals_a_changed_value() {
    let hash = |hashes_stored_bytes, is_changed: bool| {
        let dir = tempfile::tempdir().unwrap();
        let mut member = open(dir.path(), hashes_stored_bytes);
        let revision = member.put("a", "value");
        corrupt(&member, revision, Revision::new(revision, 0), |value| {
            *value.last_mut().unwrap() ^= u8::from(is_changed);
        });
        compact(&mut member, revision)
    };
    let intact = hash(true, false);
    assert_ne!(hash(true, true), intact);
    assert_eq!(hash(false, true), intact);
}

/// A put that stayed behind would bring the deleted key back at the next start.
#[test]
fn record_at_a_corrupt_position_is_deleted_although_the_index_lacks_it() {
    // The position is within the first compaction, or only within the second one.
    for offset in [0, 1] {
        let dir = tempfile::tempdir().unwrap();
        let mut member = open(dir.path(), false);
        let revision = member.put("deleted", "1");
        corrupt(
            &member,
            revision,
            Revision::new(revision + 3 * offset, 7),
            |_| (),
        );
        member.delete("deleted", "");
        let first = member.put("kept", "1");
        compact(&mut member, first);
        member.put("kept", "2");
        let second = member.put("kept", "3");
        compact(&mut member, second);
        drop(member);
        let member = open(dir.path(), false);
        let options = RangeOptions::default();
        assert_eq!(member.store.range(b"\0", b"\0", &options).unwrap().count, 1);
    }
}

/// Records after each commit of a compaction how many puts and tombstones the file has.
#[derive(Debug, Default)]
struct Steps {
    backend: OnceLock<Arc<Backend>>,
    counts: Mutex<Vec<[usize; 2]>>,
}

impl Observer for Steps {
    fn step(&self, _: Duration, _: usize) {
        let all = records(self.backend.get().unwrap());
        let count = |is_tombstone| all.iter().filter(|it| it.2 == is_tombstone).count();
        self.counts
            .lock()
            .unwrap()
            .push([count(false), count(true)]);
    }
}

/// A restart between the two deletions would otherwise bring the key back.
#[test]
fn put_at_a_corrupt_position_is_deleted_before_its_tombstone() {
    let dir = tempfile::tempdir().unwrap();
    let steps = Arc::new(Steps::default());
    let config = Config {
        compaction_batch_limit: Some(1),
        observer: Some(steps.clone()),
        ..Config::default()
    };
    let mut member = Member::open_with(real(), dir.path(), config);
    steps.backend.set(member.backend.clone()).unwrap();
    let revision = member.put("deleted", "1");
    corrupt(&member, revision, Revision::new(revision, 4), |_| ());
    member.delete("deleted", "");
    let last = member.put("kept", "1");
    compact(&mut member, last);
    let mut counts = steps.counts.lock().unwrap().clone();
    counts.dedup();
    assert_eq!(counts, [[1, 1], [1, 0]]);
}

#[test]
fn record_with_a_corrupt_tombstone_marker_is_compacted() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = open(dir.path(), false);
    member.put("deleted", "1");
    let position = Revision::new(member.delete("deleted", ""), 0).tombstone_key();
    let last = member.put("kept", "1");
    member.backend.flush().unwrap();
    let bucket = Bucket::Key;
    let key = Bytes::copy_from_slice(position.as_ref());
    let put = Op::Put {
        bucket,
        key: [&key[..key.len() - 1], b"u"].concat().into(),
        value: member.backend.get(bucket, &key).unwrap().unwrap(),
    };
    let ops = vec![Op::Delete { bucket, key }, put];
    member.backend.background(ops).wait().unwrap();
    compact(&mut member, last);
    assert_eq!(records(&member.backend).len(), 1);
}

/// The index sorts the changes of a key, so a corrupt revision would decide which one is the latest.
#[test]
fn store_does_not_open_with_revisions_out_of_order_in_a_leaf() {
    // The bucket is inline, has one leaf, or has many.
    for others in [0, 30, 1000] {
        let dir = tempfile::tempdir().unwrap();
        let mut member = open(dir.path(), false);
        for number in 0..others {
            member.put(&number.to_string(), "value");
        }
        member.put("deleted", "1");
        let position = Revision::new(member.delete("deleted", ""), 0).tombstone_key();
        member.put("kept", "1");
        drop(member);
        let path = dir.path().join("db");
        let position = position.as_ref();
        let mut bytes = std::fs::read(&path).unwrap();
        for at in 0..bytes.len() - position.len() {
            if bytes[at..].starts_with(position) {
                bytes[at..at + 8].copy_from_slice(&1_i64.to_be_bytes());
            }
        }
        #[allow(clippy::disallowed_methods)]
        std::fs::write(&path, bytes).unwrap();
        let (backend, _log) = open_backend(real(), dir.path());
        let error = mvcc::open(backend, Config::default()).err().unwrap();
        assert!(error.to_string().contains("keys out of order"), "{error}");
    }
}

/// Blocks a compaction after its first batch, for as long as the test holds the lock.
#[derive(Debug, Default)]
struct Gate(Mutex<()>);

impl Observer for Gate {
    fn step(&self, _: Duration, _: usize) {
        drop(self.0.lock().unwrap());
    }
}

#[test]
fn compactions_that_overflow_the_queue_are_covered_by_later_ones() {
    let dir = tempfile::tempdir().unwrap();
    let gate = Arc::new(Gate::default());
    let config = Config {
        observer: Some(gate.clone()),
        ..Config::default()
    };
    let mut member = Member::open_with(real(), dir.path(), config);
    let closed = gate.0.lock().unwrap();
    let mut jobs = Vec::new();
    for round in 0..70 {
        member.put(&round.to_string(), "old");
        let revision = member.put(&round.to_string(), "new");
        jobs.push(member.writer.compact(&mut member.log, revision).unwrap());
        member.end_entry();
    }
    drop(closed);
    for job in jobs {
        job.wait().unwrap();
    }
    let records = records(&member.backend);
    assert_eq!(records.len(), 70);
    assert!(records.iter().all(|record| record.4.ends_with(b"new")));
}

#[test]
fn compaction_that_is_stopped_between_batches_finishes_after_a_restart() {
    for hashes_stored_bytes in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            hashes_stored_bytes,
            compaction_batch_limit: Some(5),
            compaction_sleep: Some(Duration::from_hours(1)),
            ..Config::default()
        };
        let mut member = Member::open_with(real(), dir.path(), config);
        for _ in 0..20 {
            member.put("deleted", "old");
        }
        member.delete("deleted", "");
        let revision = member.put("kept", "new");
        let all = records(&member.backend);
        let job = member.writer.compact(&mut member.log, revision).unwrap();
        member.end_entry();
        while records(&member.backend).len() == all.len() {
            std::thread::yield_now();
        }
        drop(member);
        assert!(matches!(job.wait(), Err(mvcc::Error::Closed)));
        drop(job);

        let member = open(dir.path(), hashes_stored_bytes);
        member.store.wait_compaction(revision).unwrap();
        assert_eq!(records(&member.backend), all[all.len() - 1..]);
        // A resumed compaction has not seen all records, so its hash would differ from the peers'.
        assert!(member.store.hashes().of_compactions().is_empty());
    }
}

#[test]
fn wait_for_a_compaction_outlasts_the_installation_of_a_snapshot() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let slow = Config {
        compaction_batch_limit: Some(5),
        compaction_sleep: Some(Duration::from_hours(1)),
        ..Config::default()
    };
    let mut follower = Member::open_with(real(), dirs[0].path(), slow);
    let mut leader = Member::open(dirs[1].path());
    for _ in 0..20 {
        follower.put("k", "v");
        leader.put("k", "v");
    }
    leader.compact(20).unwrap();
    let job = follower.writer.compact(&mut follower.log, 20).unwrap();
    follower.end_entry();
    let client = std::thread::Builder::new().spawn(move || job.wait());

    follower.writer.suspend();
    assert!(follower.store.is_compacting());
    follower.writer.restore(leader.backend.clone()).unwrap();
    client.unwrap().join().unwrap().unwrap();
}

/// Each deletion rewrites a large neighbor, whose old pages the view would keep.
#[test]
fn view_is_released_before_a_compaction_fills_the_quota() {
    for (quota_percent, is_released) in [(130, true), (1000, false)] {
        let dir = tempfile::tempdir().unwrap();
        let mut member = open(dir.path(), false);
        let mut revision = 0;
        for number in 0..300 {
            member.put("overwritten", "small");
            revision = member.put(&number.to_string(), &"x".repeat(40_000));
        }
        member.backend.flush().unwrap();
        let quota = member.backend.size() * quota_percent / 100;
        member.backend.set_quota(quota);
        let hold = member.store.hold(1);
        member.compact(revision).unwrap();
        assert!(member.backend.size() < quota);
        assert_eq!(hold.is_released(), is_released);
    }
}
