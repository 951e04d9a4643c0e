//! Sorted ranges.

use mvcc::{RangeOptions, SortOrder, SortTarget};

use crate::common::Member;
use crate::fixtures::all;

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

/// The range has enough keys for its rows to be pruned, and its values are in the file and in memory.
#[test]
fn limited_sort_by_value_is_the_start_of_a_stable_sort() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    let pair = |i: u32| {
        (
            format!("{i:04}"),
            format!("shared prefix {}", i * 7919 % 701),
        )
    };
    let pairs: Vec<_> = (0..3000).map(pair).collect();
    let put_all = |member: &mut Member, pairs: &[(String, String)]| {
        let mut txn = member.writer.begin(&mut member.log);
        for (key, value) in pairs {
            txn.put(key, value, 0);
        }
        txn.finish();
        member.end_entry();
    };
    put_all(&mut member, &pairs[500..]);
    member.backend.flush().unwrap();
    drop(member);
    let mut member = Member::open(dir.path());
    put_all(&mut member, &pairs[..500]);
    for sort_order in [SortOrder::Ascend, SortOrder::Descend] {
        let mut expected = pairs.clone();
        expected.sort_by(|a, b| match sort_order {
            SortOrder::Descend => b.1.cmp(&a.1),
            _ => a.1.cmp(&b.1),
        });
        for (limit, keys_only) in [(1, false), (10, true), (200, false), (3000, true)] {
            let options = RangeOptions {
                limit: limit as i64,
                keys_only,
                sort_order,
                sort_target: SortTarget::Value,
                ..RangeOptions::default()
            };
            let result = member.store.range(b"0", b"\0", &options).unwrap();
            let keys: Vec<_> = result.kvs.iter().map(api::RawKv::key_slice).collect();
            let first: Vec<_> = expected[..limit]
                .iter()
                .map(|(key, _)| key.as_bytes())
                .collect();
            assert_eq!(keys, first);
            assert_eq!((result.count, result.more), (3000, limit < 3000));
        }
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
