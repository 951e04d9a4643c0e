//! The value cache, and the values that bypass it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mvcc::{Config, RangeOptions};

use crate::common::{Member, config, real};
use crate::fixtures::all;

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

#[test]
fn only_reads_of_single_keys_fill_a_large_cache() {
    let dir = tempfile::tempdir().unwrap();
    let roomy = Config {
        value_cache_bytes: 64 << 20,
        ..config()
    };
    let mut member = Member::open_with(real(), dir.path(), roomy);
    let keys = || (0..160).map(|i| format!("{i:03}"));
    for key in keys() {
        member.put(&key, &"v".repeat(100_000));
    }
    let plain = RangeOptions::default();
    let cached_mib = || member.store.stats().cached_bytes >> 20;
    assert_eq!(cached_mib(), 2);
    for _ in 0..3 {
        all(&member, &plain);
    }
    assert_eq!(cached_mib(), 8);
    for key in keys() {
        member.store.range(key.as_bytes(), b"", &plain).unwrap();
    }
    assert_eq!(cached_mib(), 15);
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
