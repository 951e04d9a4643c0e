//! What a write transaction sees, and what becomes visible of it.

use mvcc::{Config, RangeOptions, SortOrder};

use crate::common::{Member, config, naive_hash_kv, parsed, real, records};
use crate::fixtures::all;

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
