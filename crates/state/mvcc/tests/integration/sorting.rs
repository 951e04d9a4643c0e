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
