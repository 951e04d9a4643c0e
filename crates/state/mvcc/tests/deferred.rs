//! Deferred ranges yield the pairs of an immediate read, whatever happens to the store meanwhile.

mod common;

use std::time::Duration;

use api::RawKv;
use common::{Member, config, real};
use mvcc::{
    Config, Deferral, DeferredRange, Error, RangeOptions, RangeResult, SortOrder, SortTarget,
    Space, Store,
};
use proptest::prelude::*;

const KEYS: usize = 1500;

#[derive(Clone, Debug)]
struct Read {
    keys: (usize, Option<usize>),
    /// The revision is an offset into the past.
    options: RangeOptions,
    allowance: usize,
}

#[derive(Clone, Debug)]
enum Op {
    /// Puts values of a size into every third key of a range.
    Put(usize, usize, usize),
    Delete(usize, usize),
    Read(Read),
}

#[derive(Clone, Debug)]
enum Step {
    Txn(Vec<Op>),
    Read(Read),
    /// Reads one batch of every open range.
    Advance,
    /// Compacts this many revisions before the current one.
    Compact(i64),
    Defragment,
    /// Installs a copy of the database as a snapshot.
    Install,
}

fn read() -> impl Strategy<Value = Read> {
    use SortTarget::{Create, Key, Mod, Value, Version};
    let order = prop::sample::select(vec![SortOrder::None, SortOrder::Ascend, SortOrder::Descend]);
    let target = prop::sample::select(vec![Key, Key, Key, Version, Create, Mod, Value]);
    let or_zero = |max: i64| prop_oneof![2 => Just(0), 1 => 0..max];
    let options = (
        or_zero(200),
        or_zero(4),
        order,
        target,
        (prop::bool::weighted(0.3), any::<bool>()),
        or_zero(8),
    );
    let options = options.prop_map(
        |(
            limit,
            revision,
            sort_order,
            sort_target,
            (keys_only, keeps_leases),
            min_mod_revision,
        )| RangeOptions {
            limit,
            revision,
            sort_order,
            sort_target,
            keys_only,
            keeps_leases,
            min_mod_revision,
            ..RangeOptions::default()
        },
    );
    let keys = (0..KEYS / 3, prop::option::weighted(0.9, KEYS / 3..KEYS));
    (keys, options, prop_oneof![Just(0), 0..20_000_usize]).prop_map(|(keys, options, allowance)| {
        Read {
            keys,
            options,
            allowance,
        }
    })
}

fn step() -> impl Strategy<Value = Step> {
    let op = prop_oneof![
        3 => (0..KEYS, 1..KEYS, 0..800_usize).prop_map(|(first, len, size)| Op::Put(first, len, size)),
        1 => (0..KEYS, 1..KEYS / 2).prop_map(|(first, len)| Op::Delete(first, len)),
        2 => read().prop_map(Op::Read),
    ];
    prop_oneof![
        8 => proptest::collection::vec(op, 1..6).prop_map(Step::Txn),
        6 => read().prop_map(Step::Read),
        2 => Just(Step::Advance),
        4 => prop_oneof![Just(0), 0..4_i64].prop_map(Step::Compact),
        1 => Just(Step::Defragment),
        1 => Just(Step::Install),
    ]
}

fn name(key: usize) -> Vec<u8> {
    format!("k{:04}", key.min(KEYS)).into_bytes()
}

/// A deferred range, and the pairs that it has yet to yield.
struct Open(DeferredRange, Vec<RawKv>);

impl Open {
    /// Reads a batch. Returns whether pairs are left.
    fn advance(&mut self, store: &Store) -> bool {
        let batch = self.0.read(store).unwrap();
        assert!(self.1.drain(..batch.len()).eq(batch));
        !self.1.is_empty()
    }
}

type Range<'r> =
    &'r dyn Fn(&[u8], &[u8], &RangeOptions, &mut Deferral) -> Result<RangeResult, Error>;

/// Reads with and without deferral. The first pair of a response is never deferred, so the range is
/// read twice with one allowance.
fn open(read: &Read, current: i64, range: Range<'_>) -> Vec<Open> {
    let key = name(read.keys.0);
    let end = read.keys.1.map_or_default(name);
    let mut options = read.options;
    options.revision = current - options.revision;
    let Ok(whole) = range(&key, &end, &options, &mut Deferral::never()) else {
        return Vec::new();
    };
    let mut deferral = Deferral::after(read.allowance);
    let mut opened = Vec::new();
    for _ in 0..2 {
        let mut result = range(&key, &end, &options, &mut deferral).unwrap();
        if let Some(range) = result.rest.take() {
            let rest = &whole.kvs[result.kvs.len()..];
            result.kvs.extend_from_slice(rest);
            let length = prost::encoding::message::encoded_len_repeated(2, rest);
            assert_eq!((range.pairs(), range.encoded_len()), (rest.len(), length));
            opened.push(Open(range, rest.to_vec()));
        }
        assert_eq!(result, whole);
    }
    opened
}

fn apply(member: &mut Member, ops: &[Op], opened: &mut Vec<Open>) {
    let mut txn = member.writer.begin(&mut member.log);
    for op in ops {
        match op {
            Op::Put(first, len, size) => {
                for key in (*first..first + len).step_by(3) {
                    txn.put(name(key % KEYS), vec![(key * size % 7) as u8; *size], 9);
                }
            }
            Op::Delete(first, len) => _ = txn.delete_range(&name(*first), &name(first + len)),
            Op::Read(read) => opened.extend(open(read, txn.revision(), &|k, e, o, d| {
                txn.range_deferring(k, e, o, d)
            })),
        }
    }
    txn.finish();
    member.end_entry();
}

fn install_copy(member: &mut Member, dir: &std::path::Path) {
    member.writer.suspend();
    member.backend.flush().unwrap();
    std::fs::copy(dir.join("db"), dir.join("copy")).unwrap();
    member.backend.replace(&dir.join("copy")).unwrap();
    member.writer.restore(member.backend.clone()).unwrap();
}

fn open_member(dir: &std::path::Path) -> Member {
    open_in_pool(dir, config().responses)
}

fn open_in_pool(dir: &std::path::Path, responses: in_flight::InFlight) -> Member {
    let config = Config {
        responses,
        value_cache_bytes: 200_000,
        compaction_batch_limit: None,
        ..config()
    };
    Member::open_with(real(), dir, config)
}

fn run(steps: &[Step], is_memory_short: bool) {
    let dir = tempfile::tempdir().unwrap();
    let pool = config().responses;
    let mut member = open_in_pool(dir.path(), pool.clone());
    let mut opened = Vec::new();
    for step in steps {
        // Sorted ranges are then sorted again when they are read.
        let _charge = pool.charge(if is_memory_short {
            pool.usage().limit / 2
        } else {
            0
        });
        let store = member.store.clone();
        let current = member.store.current_revision();
        match step {
            Step::Txn(ops) => apply(&mut member, ops, &mut opened),
            Step::Read(read) => opened.extend(open(read, current, &|k, e, o, d| {
                store.range_deferring(k, e, o, d)
            })),
            Step::Advance => opened.retain_mut(|open| open.advance(&store)),
            Step::Compact(back) if current - back > store.compact_revision().max(0) => {
                member.compact(current - back).unwrap();
            }
            Step::Compact(_) => {}
            Step::Defragment => member.backend.defrag_while(&|_| true).unwrap(),
            Step::Install => install_copy(&mut member, dir.path()),
        }
    }
    for mut open in opened {
        while open.advance(&member.store) {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn deferred_pairs_equal_those_of_an_immediate_read(steps in proptest::collection::vec(step(), 10..40), is_memory_short: bool) {
        run(&steps, is_memory_short);
    }
}

/// Returns the deferred part of a list of all keys, and its revision.
fn list(store: &Store) -> (DeferredRange, i64) {
    let options = RangeOptions::default();
    let mut deferral = Deferral::after(0);
    let result = store.range_deferring(b"k", b"l", &options, &mut deferral);
    let result = result.unwrap();
    (result.rest.unwrap(), result.revision)
}

/// Begins a list, and then deletes and compacts its keys.
fn compacted_list(dir: &std::path::Path) -> (Member, DeferredRange) {
    let mut member = open_member(dir);
    apply(&mut member, &[Op::Put(0, KEYS, 3000)], &mut Vec::new());
    let (range, _) = list(&member.store);
    let maintenance = member.writer.maintenance();
    let released = maintenance.release_views(|| unreachable!("only a compaction pins a view"));
    assert!(released.is_empty());
    let deleted = member.delete("k", "l");
    member.compact(deleted).unwrap();
    assert!(!member.backend.has_long_readers());
    (member, range)
}

#[test]
fn compactions_end_no_range_in_an_overdrawn_pool() {
    let dir = tempfile::tempdir().unwrap();
    let pool = in_flight::InFlight::new(1 << 20);
    let mut member = open_in_pool(dir.path(), pool.clone());
    let _overdraft = pool.charge(2 << 20);
    apply(&mut member, &[Op::Put(0, KEYS, 300)], &mut Vec::new());
    let store = member.store.clone();
    let mut opened = Vec::new();
    for (keys_only, sort_order) in [
        (false, SortOrder::None),
        (true, SortOrder::None),
        (true, SortOrder::Descend),
    ] {
        let read = Read {
            keys: (0, Some(KEYS)),
            options: RangeOptions {
                sort_order,
                keys_only,
                ..RangeOptions::default()
            },
            allowance: 0,
        };
        for _ in 0..20 {
            opened.extend(open(&read, 0, &|k, e, o, d| {
                store.range_deferring(k, e, o, d)
            }));
        }
    }
    let before = pool.usage().used;
    let unrelated = member.put("other", "");
    member.compact(unrelated).unwrap();
    assert_eq!(pool.usage().used, before, "unchanged keys cost nothing");
    for change in [Op::Put(0, KEYS / 2, 10), Op::Delete(0, KEYS)] {
        apply(&mut member, &[change], &mut Vec::new());
        member.compact(store.current_revision()).unwrap();
    }
    let per_key = (pool.usage().used - before) / (KEYS / 3);
    assert!(per_key < 100, "the ranges share {per_key} bytes per key");
    for mut open in opened {
        while open.advance(&store) {}
    }
    assert!(pool.usage().used <= before);
}

#[test]
fn range_whose_keys_were_all_rewritten_keeps_no_keys_and_ends_only_beyond_the_budget() {
    let dir = tempfile::tempdir().unwrap();
    let pool = in_flight::InFlight::new(1 << 20);
    let mut member = open_in_pool(dir.path(), pool.clone());
    let store = member.store.clone();
    let write = [Op::Put(0, KEYS, 300)];
    apply(&mut member, &write, &mut Vec::new());
    let mut outlast = |keys_only| {
        let options = RangeOptions {
            keys_only,
            ..RangeOptions::default()
        };
        let read = Read {
            keys: (0, Some(KEYS)),
            options,
            allowance: 0,
        };
        let mut opened = open(&read, 0, &|k, e, o, d| store.range_deferring(k, e, o, d));
        opened.truncate(1);
        apply(&mut member, &write, &mut Vec::new());
        member.compact(store.current_revision()).unwrap();
        opened.remove(0)
    };
    for keys_only in [false, true] {
        let mut open = outlast(keys_only);
        assert!(pool.usage().used <= 20 * KEYS / 3);
        while open.advance(&store) {}
    }
    let _whole_budget = pool.charge(5 << 20);
    assert!(matches!(outlast(false).0.read(&store), Err(Error::Closed)));
}

const QUOTA: u64 = 1 << 30;

/// Returns whether a check after `seconds` releases a view.
fn is_released(member: &Member, seconds: u64, space: Space) -> bool {
    let space = || Space {
        now: Duration::from_secs(seconds),
        quota: Some(QUOTA),
        ..space
    };
    !member.writer.maintenance().release_views(space).is_empty()
}

#[test]
fn idle_view_is_released_only_while_writers_need_the_space() {
    let dir = tempfile::tempdir().unwrap();
    let (member, range) = compacted_list(dir.path());
    assert!(!is_released(&member, 0, Space::default()));
    assert!(!is_released(&member, 3600, Space::default()));
    let alarm = Space {
        has_alarm: true,
        in_use: QUOTA,
        ..Space::default()
    };
    for seconds in [3700, 3800, 3900] {
        assert!(!range.read(&member.store).unwrap().is_empty());
        assert!(!is_released(&member, seconds, alarm));
    }
    assert!(!is_released(&member, 3929, alarm));
    assert!(is_released(&member, 3930, alarm));
    assert!(matches!(range.read(&member.store), Err(Error::Closed)));
}

#[test]
fn view_that_is_read_is_released_only_if_the_database_grows() {
    for (is_disk_short, harmless, harmful) in
        [(false, QUOTA / 2, QUOTA / 3 * 2), (true, 0, QUOTA / 9)]
    {
        let dir = tempfile::tempdir().unwrap();
        let (member, range) = compacted_list(dir.path());
        let at = |in_use| Space {
            in_use,
            is_disk_short,
            ..Space::default()
        };
        assert!(!is_released(&member, 0, at(harmless)));
        assert!(!range.read(&member.store).unwrap().is_empty());
        assert!(is_released(&member, 0, at(harmful)));
    }
}

#[test]
#[allow(clippy::disallowed_methods)] // the race needs a real thread
fn ranges_stay_correct_while_another_thread_writes_and_compacts() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = open_member(dir.path());
    let store = member.store.clone();
    apply(&mut member, &[Op::Put(0, KEYS, 2000)], &mut Vec::new());
    let writer = std::thread::spawn(move || {
        for round in 1..=40 {
            apply(
                &mut member,
                &[Op::Put(0, KEYS, 2000 + round)],
                &mut Vec::new(),
            );
            member.compact(member.store.current_revision()).unwrap();
        }
    });
    while !writer.is_finished() {
        let (range, revision) = list(&store);
        let mut left = range.pairs();
        assert_eq!(left, KEYS / 3 - 1);
        while left > 0 {
            let batch = range.read(&store).unwrap();
            assert!(batch.iter().all(|kv| kv.mod_revision() == revision));
            left -= batch.len();
        }
    }
    writer.join().unwrap();
}

#[test]
fn range_that_begins_during_a_snapshot_installation_completes() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = open_member(dir.path());
    apply(&mut member, &[Op::Put(0, KEYS, 3000)], &mut Vec::new());
    member.writer.suspend();
    let store = member.store.clone();
    let (range, _) = list(&store);
    install_copy(&mut member, dir.path());
    let mut pairs = 0;
    while pairs < range.pairs() {
        pairs += range.read(&store).unwrap().len();
    }
    assert_eq!(pairs, range.pairs());
}
