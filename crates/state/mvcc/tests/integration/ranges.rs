//! Random reads of a store with many index leaves, checked against the reference model. They reach
//! what a few keys do not: cached counts, skipped subtrees and shortlists.

use mvcc::{Error, RangeOptions, RangeResult, SortOrder, SortTarget, WriteTxn};
use proptest::prelude::*;

use crate::common::{self, Member, Model, parsed};

const KEYS: usize = 600;

/// Puts or deletes every `stride`th of `len` keys from `first` on.
#[derive(Clone, Debug)]
struct Write {
    first: usize,
    len: usize,
    stride: usize,
    is_put: bool,
}

#[derive(Clone, Debug)]
enum Step {
    /// A transaction that writes and then reads.
    Txn(Write, usize, RangeOptions),
    Read(usize, RangeOptions),
    /// Reads the next page of one of the lists.
    Page(usize),
    /// Compacts this many revisions before the current one.
    Compact(i64),
}

/// A paginated list. A revision of 0 means that it has not begun.
#[derive(Default)]
struct List {
    start: Vec<u8>,
    revision: i64,
}

fn write() -> impl Strategy<Value = Write> {
    let len = prop_oneof![1..5_usize, 1..KEYS];
    let stride = prop_oneof![Just(1), 1..20_usize];
    (0..KEYS, len, stride, any::<bool>()).prop_map(|(first, len, stride, is_put)| Write {
        first,
        len,
        stride,
        is_put,
    })
}

/// Generates options whose revision is an offset into the past.
fn options() -> impl Strategy<Value = RangeOptions> {
    use SortTarget::{Create, Key, Mod, Version};
    let order = prop::sample::select(vec![SortOrder::None, SortOrder::Ascend, SortOrder::Descend]);
    let target = prop::sample::select(vec![Key, Version, Create, Mod]);
    let limit = prop_oneof![4 => 1..4_i64, 1 => 0..300_i64, 1 => Just(i64::MAX)];
    let back = prop_oneof![2 => Just(0), 1 => 0..6_i64];
    let bound = || prop_oneof![3 => Just(0), 1 => 0..20_i64];
    (limit, back, order, target, bound(), bound()).prop_map(
        |(limit, revision, sort_order, sort_target, max_create_revision, min_mod_revision)| {
            RangeOptions {
                limit,
                revision,
                sort_order,
                sort_target,
                min_mod_revision,
                max_create_revision,
                ..RangeOptions::default()
            }
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (write(), 0..KEYS, options()).prop_map(|(w, key, o)| Step::Txn(w, key, o)),
        3 => (0..KEYS, options()).prop_map(|(key, o)| Step::Read(key, o)),
        10 => (0..3_usize).prop_map(Step::Page),
        1 => (0..8_i64).prop_map(Step::Compact),
    ]
}

fn name(key: usize) -> Vec<u8> {
    format!("k{key:04}").into_bytes()
}

fn apply(txn: &mut WriteTxn<'_>, model: &mut Model, write: &Write) {
    let main = model.current + 1;
    let keys = (write.first..write.first + write.len).step_by(write.stride);
    for key in keys.map(|key| name(key % KEYS)) {
        if write.is_put {
            txn.put(&key, b"v", 0);
            model.put(main, 0, &key, b"v", 0);
        } else if !txn.delete_range(&key, b"").is_empty() {
            model.delete(main, 0, &key);
        }
    }
    model.current = txn.revision();
}

/// Compares a read with the model. Returns `None` if its revision is compacted.
fn check(
    model: &Model,
    (start, end): (&[u8], &[u8]),
    options: &RangeOptions,
    got: Result<RangeResult, Error>,
) -> Option<RangeResult> {
    match (got, model.range(start, end, options)) {
        (Ok(got), Ok(expected)) => {
            assert_eq!((parsed(&got.kvs), got.count, got.more), expected);
            Some(got)
        }
        (Err(Error::Compacted), Err(Error::Compacted)) => None,
        other => panic!("{other:?}"),
    }
}

fn read(
    model: &Model,
    key: usize,
    mut options: RangeOptions,
    range: impl FnOnce(&[u8], &[u8], &RangeOptions) -> Result<RangeResult, Error>,
) {
    options.revision = model.current - options.revision;
    let start = name(key / 2);
    let end = name(KEYS - key % 2 * 100);
    check(
        model,
        (&start, &end),
        &options,
        range(&start, &end, &options),
    );
}

fn next_page(member: &Member, model: &Model, list: &mut List, end: &[u8]) {
    if list.revision == 0 {
        list.start = name(0);
        list.revision = (model.current - 1).max(1);
    }
    let options = RangeOptions {
        limit: 70,
        revision: list.revision,
        ..RangeOptions::default()
    };
    let got = member.store.range(&list.start, end, &options);
    match check(model, (&list.start, end), &options, got).filter(|page| page.more) {
        Some(page) => list.start = [page.kvs[69].key_slice(), b"\0"].concat(),
        None => list.revision = 0,
    }
}

fn commit(member: &mut Member, model: &mut Model, first: usize, stride: usize) {
    let write = Write {
        first,
        len: KEYS - first,
        stride,
        is_put: true,
    };
    let mut txn = member.writer.begin(&mut member.log);
    apply(&mut txn, model, &write);
    txn.finish();
    member.end_entry();
}

fn run(steps: &[Step]) {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open_with(common::real(), dir.path(), mvcc::Config::default());
    let mut model = Model::default();
    for first in [3, 0, 4, 1, 2] {
        commit(&mut member, &mut model, first, 5);
    }
    let mut lists: [List; 3] = Default::default();
    for step in steps {
        match step {
            Step::Txn(write, key, options) => {
                let mut txn = member.writer.begin(&mut member.log);
                apply(&mut txn, &mut model, write);
                read(&model, *key, *options, |k, e, o| txn.range(k, e, o));
                txn.finish();
                member.end_entry();
            }
            Step::Read(key, options) => {
                read(&model, *key, *options, |k, e, o| {
                    member.store.range(k, e, o)
                });
            }
            Step::Page(list) => {
                let end = if *list == 0 { name(500) } else { vec![0] };
                next_page(&member, &model, &mut lists[*list], &end);
            }
            Step::Compact(back) => {
                let revision = model.current - back;
                if revision > model.compacted.max(0) {
                    member.compact(revision).unwrap();
                    model.compacted = revision;
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn reads_of_many_keys_match_the_model(steps in proptest::collection::vec(step(), 30..70)) {
        run(&steps);
    }
}

/// The two databases have different keys at the same revision.
#[test]
fn a_list_that_continues_after_a_restore_counts_the_new_keys() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [(mut old, old_model), (new, new_model)] = [0, 1].map(|i| {
        let mut member = Member::open(dirs[i].path());
        let mut model = Model::default();
        commit(&mut member, &mut model, 0, 1 + i);
        commit(&mut member, &mut model, 0, 10);
        member.backend.flush().unwrap();
        (member, model)
    });
    let mut list = List::default();
    next_page(&old, &old_model, &mut list, b"\0");
    old.writer.suspend();
    next_page(&old, &old_model, &mut list, b"\0");
    old.writer.restore(new.backend.clone()).unwrap();
    next_page(&old, &new_model, &mut list, b"\0");
    assert_eq!(list.revision, 2, "the list is still in progress");
}

/// Waiters join and leave a lock's queue in random key order, with compactions in between.
#[test]
fn lock_queries_agree_with_the_model() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    let mut model = Model::default();
    let range = (&b"k"[..], &b"l"[..]);
    let query = |sort_order, max_create_revision| RangeOptions {
        limit: 1,
        sort_order,
        sort_target: SortTarget::Create,
        max_create_revision,
        ..RangeOptions::default()
    };
    let oldest = query(SortOrder::Ascend, 0);
    for step in 0..1200 {
        let write = Write {
            first: step * step % 1009,
            len: if step % 97 == 0 { 30 } else { 1 },
            stride: 1,
            is_put: step % 3 != 2,
        };
        let mut txn = member.writer.begin(&mut member.log);
        apply(&mut txn, &mut model, &write);
        check(&model, range, &oldest, txn.range(range.0, range.1, &oldest));
        txn.finish();
        member.end_entry();
        let predecessor = query(SortOrder::Descend, model.current - step as i64 % 150);
        let found = member.store.range(range.0, range.1, &predecessor);
        check(&model, range, &predecessor, found);
        if step % 250 == 100 {
            member.put("other", "");
            model.current += 1;
            member.compact(model.current).unwrap();
            model.compacted = model.current;
        }
    }
    assert!(member.store.has_create_order(range.0, range.1, &oldest));
}

#[test]
fn pages_of_repeated_lists_leave_the_cache_small() {
    let dir = tempfile::tempdir().unwrap();
    let roomy = mvcc::Config {
        value_cache_bytes: 4 << 20,
        ..crate::common::config()
    };
    let mut member = Member::open_with(crate::common::real(), dir.path(), roomy);
    for i in 0..1000 {
        member.put(&format!("{i:04}"), &"v".repeat(1000));
    }
    let before = member.store.stats().cached_bytes;
    let page = RangeOptions {
        limit: 500,
        revision: member.store.current_revision(),
        ..RangeOptions::default()
    };
    for start in [b"0000", b"0500"].repeat(3) {
        let result = member.store.range(start, b"\0", &page).unwrap();
        assert_eq!(result.kvs.len(), 500);
    }
    assert_eq!(member.store.stats().cached_bytes, before);
}
