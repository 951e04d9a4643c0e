//! Tests with many watchers. They count operations instead of measuring time.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;

use super::sim::{Sim, drain, watch};
use crate::range::watched_range;
use crate::{StreamConfig, StreamControl, StreamReceiver, WatchSpec};

const WATCHERS: usize = 10_000;

fn name(n: usize) -> Bytes {
    Bytes::from(format!("key/{n:05}"))
}

fn open(sim: &mut Sim, spec: impl Fn(usize) -> WatchSpec) -> Vec<StreamReceiver> {
    let mut receivers = Vec::new();
    for stream in 0..100 {
        let config = StreamConfig {
            requests: WATCHERS,
            ..StreamConfig::default()
        };
        let (control, receiver) = sim.stream_with(config);
        for n in 0..WATCHERS / 100 {
            control.create(spec(stream * WATCHERS / 100 + n)).unwrap();
        }
        receivers.push(receiver);
    }
    sim.settle();
    for receiver in &mut receivers {
        assert_eq!(drain(receiver).len(), WATCHERS / 100);
    }
    receivers
}

#[test]
fn ten_thousand_watchers_of_one_key() {
    let mut sim = Sim::new();
    let mut receivers = open(&mut sim, |_| watch(0, "a", 0));
    sim.put("a");
    sim.put("b");
    // One pass delivers one response to each watcher.
    assert!(!sim.run_pass());
    let got: usize = receivers
        .iter_mut()
        .map(|receiver| drain(receiver).len())
        .sum();
    assert_eq!(got, WATCHERS);
    assert_eq!(sim.shared.stats.snapshot().events, WATCHERS as u64);
    drop(receivers);
    sim.settle();
    assert_eq!(sim.shared.stats.snapshot().watchers, 0);
}

#[test]
fn ten_thousand_watchers_of_ten_thousand_keys_and_prefixes() {
    for prefixes in [false, true] {
        let mut sim = Sim::new();
        let mut receivers = open(&mut sim, |n| WatchSpec {
            key: name(n),
            end: if prefixes { name(n + 1) } else { Bytes::new() },
            ..WatchSpec::default()
        });
        for n in (0..WATCHERS).step_by(100) {
            sim.write(&[(name(n), Some(Bytes::new()))]);
        }
        sim.settle();
        // Only every hundredth watcher got an event.
        for receiver in &mut receivers {
            assert_eq!(drain(receiver).len(), 1);
        }
        assert_eq!(sim.shared.stats.snapshot().events, WATCHERS as u64 / 100);
    }
}

/// All watchers become unsynced at once and catch up in groups, with one response each.
#[test]
fn ten_thousand_unsynced_watchers() {
    let mut sim = Sim::new();
    let mut receivers = open(&mut sim, |_| watch(0, "a", 0));
    for _ in 0..50 {
        sim.write_unpublished(&[(Bytes::from_static(b"a"), Some(Bytes::new()))]);
    }
    sim.restored();
    let mut reads = 0;
    while sim.run_pass() || sim.read_history() {
        reads += 1;
        assert!(reads < 200);
    }
    for receiver in &mut receivers {
        assert_eq!(drain(receiver).len(), WATCHERS / 100);
    }
    assert_eq!(sim.shared.stats.snapshot().unsynced, 0);
    assert_eq!(sim.shared.stats.snapshot().events, 50 * WATCHERS as u64);
}

#[test]
fn publishing_thread_delivers_only_a_few_events_itself() {
    let mut sim = Sim::new();
    let _many = open(&mut sim, |_| watch(0, "popular", 0));
    let (control, mut receiver) = sim.stream();
    control.create(watch(0, "a", 0)).unwrap();
    sim.settle();
    drain(&mut receiver);
    let delivered = |sim: &Sim| sim.shared.stats.snapshot().events;

    sim.put("a");
    sim.flush();
    assert_eq!(drain(&mut receiver).len(), 1);
    // Too many watchers, and then too many events.
    for (key, puts, events) in [("popular", 1, WATCHERS as u64), ("a", 100, 100)] {
        let before = delivered(&sim);
        (0..puts).for_each(|_| _ = sim.put(key));
        sim.flush();
        assert_eq!(delivered(&sim), before);
        sim.settle();
        assert_eq!(delivered(&sim), before + events);
    }
}

#[test]
fn watchers_of_old_revisions_do_not_starve_another_stream() {
    for in_event_log in [true, false] {
        let mut sim = with_history(in_event_log, 1);
        let (noisy, mut noisy_events) = sim.stream();
        let (modest, mut events) = sim.stream();
        for start in 1..=8 {
            noisy.create(watch(0, "a", 20 * start)).unwrap();
        }
        modest.create(watch(0, "a", 1001)).unwrap();
        for _ in 0..5 {
            sim.run_pass();
            sim.read_history();
            drain(&mut noisy_events);
        }
        let received = super::sim::summarize(&drain(&mut events));
        assert_eq!(received, ["0 created @1001", "0 events 1001 @1001"]);
    }
}

#[test]
fn new_watchers_of_old_revisions_do_not_starve_their_own_stream() {
    for in_event_log in [true, false] {
        let mut sim = with_history(in_event_log, 1);
        let (stream, mut events) = sim.stream();
        for start in 1..=8 {
            stream.create(watch(0, "quiet", 900 + 10 * start)).unwrap();
        }
        stream.create(watch(0, "a", 1001)).unwrap();
        let is_served = (0..300).any(|_| {
            sim.run_pass();
            sim.read_history();
            stream.create(watch(0, "quiet", 900)).unwrap();
            let received = super::sim::summarize(&drain(&mut events));
            received.iter().any(|it| it == "8 events 1001 @1001")
        });
        assert!(is_served, "in the event log: {in_event_log}");
    }
}

#[test]
fn new_watchers_of_rising_revisions_do_not_starve_their_own_stream() {
    for in_event_log in [true, false] {
        let mut sim = with_history(in_event_log, 8 << 10);
        let (stream, mut events) = sim.stream();
        stream.create(watch(0, "a", 1001)).unwrap();
        for start in 1..10 {
            stream.create(watch(0, "quiet", 100 * start)).unwrap();
        }
        let is_served = (2..100).any(|start| {
            stream.create(watch(0, "quiet", start)).unwrap();
            sim.run_pass();
            sim.read_history();
            let received = super::sim::summarize(&drain(&mut events));
            received.iter().any(|it| it == "0 events 1001 @1001")
        });
        assert!(is_served, "in the event log: {in_event_log}");
    }
}

/// Writes revisions 2 to 1001. A batch has at least one of them, whatever `batch_bytes` is.
fn with_history(in_event_log: bool, batch_bytes: usize) -> Sim {
    let sim = Sim::with(crate::LogLimits::default(), batch_bytes);
    for _ in 0..1000 {
        if in_event_log {
            sim.put("a");
        } else {
            sim.write_unpublished(&[("a".into(), Some("value".into()))]);
        }
    }
    if !in_event_log {
        sim.restored();
    }
    sim
}

/// Opens one stream with all watchers.
fn open_one(
    sim: &mut Sim,
    bytes: usize,
    spec: impl Fn(usize) -> WatchSpec,
) -> (StreamControl, StreamReceiver) {
    let (control, mut receiver) = sim.stream_with(StreamConfig {
        requests: WATCHERS,
        bytes,
        ..StreamConfig::default()
    });
    for n in 0..WATCHERS {
        control.create(spec(n)).unwrap();
    }
    sim.settle();
    drain(&mut receiver);
    (control, receiver)
}

fn watch_key(n: usize) -> WatchSpec {
    WatchSpec {
        key: name(n),
        ..WatchSpec::default()
    }
}

#[test]
fn watchers_of_a_slow_stream_are_parked_only_a_few_times() {
    let mut sim = Sim::new();
    let (_control, mut receiver) = open_one(&mut sim, 1000, watch_key);
    let count = WATCHERS / 10;
    for n in 0..count {
        sim.write(&[(name(n), Some(Bytes::new()))]);
    }
    let mut received = 0;
    let mut drains = 0;
    while received < count {
        sim.settle();
        let responses = drain(&mut receiver).len();
        assert!(responses > 0, "a parked watcher was not resumed");
        received += responses;
        drains += 1;
    }
    assert_eq!(received, count);
    let group = StreamConfig::default().items;
    assert!(sim.shared.stats.snapshot().queue_full <= (count + drains * group) as u64);
}

#[test]
fn large_revision_reaches_all_watchers_of_a_stream_in_one_drain() {
    for is_queue_full in [false, true] {
        let mut sim = Sim::new();
        let (_control, mut receiver) = open_one(&mut sim, 200 * WATCHERS, watch_key);
        if is_queue_full {
            sim.write(&[(name(0), Some(Bytes::new()))]);
        }
        let changes: Vec<_> = (0..WATCHERS)
            .map(|n| (name(n), Some(Bytes::from(vec![0; 200]))))
            .collect();
        sim.write(&changes);
        sim.settle();
        if is_queue_full {
            assert_eq!(drain(&mut receiver).len(), 1);
            sim.settle();
        }
        let keys = drain(&mut receiver)
            .into_iter()
            .map(|item| match item.body {
                crate::Body::Events(events) => {
                    events.iter().map(|event| event.key.clone()).collect()
                }
                other => panic!("unexpected response {other:?}"),
            });
        let mut keys: Vec<Vec<_>> = keys.collect();
        keys.sort();
        assert!(keys.into_iter().eq((0..WATCHERS).map(|n| vec![name(n)])));
    }
}

#[test]
fn responses_that_share_their_revisions_are_limited_in_bytes() {
    const LIMIT: usize = 1 << 20;
    const PUTS: usize = 100;
    let mut sim = Sim::new();
    let (_control, mut receiver) = open_one(&mut sim, LIMIT, |_| watch(0, "a", 0));
    for _ in 0..PUTS {
        sim.put("a");
    }
    let mut received = 0;
    while received < PUTS * WATCHERS {
        sim.settle();
        let count = |item: crate::WatchItem| match item.body {
            crate::Body::Events(events) => events.len(),
            other => panic!("unexpected response {other:?}"),
        };
        let parts: usize = drain(&mut receiver).into_iter().map(count).sum();
        assert!(parts > 0, "a parked watcher was not resumed");
        assert!(parts * size_of::<crate::item::Part>() <= 2 * LIMIT);
        received += parts;
    }
    assert_eq!(received, PUTS * WATCHERS);
}

proptest! {
    #[test]
    fn search_in_sorted_runs_finds_what_a_scan_finds(
        runs in vec((0..300_usize, 300..600_usize), 1..4),
        ranges in vec((0..1000_usize, 0..40_usize), 0..20),
    ) {
        let sim = Sim::new();
        let keys = runs.iter().flat_map(|(start, count)| *start..start + count);
        let changes: Vec<_> = keys.map(|n| (name(n), Some(Bytes::new()))).collect();
        let entry = sim.store.write(&changes).unwrap();
        let range = |(start, count): &(usize, usize)| {
            let end = match count {
                0 => Bytes::new(),
                1 => Bytes::from_static(b"\0"),
                _ => name(start + count),
            };
            watched_range(&name(*start), &end).unwrap()
        };
        let ranges: Vec<_> = ranges.iter().map(range).collect();
        let is_watched = |i: &usize| ranges.iter().any(|it| it.contains(&entry.events[*i].key));
        let found = entry.runs.as_ref().unwrap().find(&entry.events, ranges.iter());
        prop_assert!(found.eq((0..entry.events.len()).filter(is_watched)));
    }
}

#[test]
fn watchers_of_one_range_share_their_selection_of_a_transaction() {
    let mut sim = Sim::new();
    let mut receivers = open(&mut sim, |_| WatchSpec {
        key: name(0),
        end: name(50),
        ..WatchSpec::default()
    });
    let changes: Vec<_> = (0..100).map(|n| (name(n), Some(Bytes::new()))).collect();
    sim.write(&changes);
    sim.settle();
    let selections = receivers
        .iter_mut()
        .flat_map(drain)
        .map(|item| match item.body {
            crate::Body::Events(events) => events.parts[0].selected.clone().unwrap(),
            other => panic!("unexpected response {other:?}"),
        });
    let selections: Vec<_> = selections.collect();
    assert_eq!((selections.len(), selections[0].len()), (WATCHERS, 50));
    assert_eq!(std::sync::Arc::strong_count(&selections[0]), WATCHERS);
}

/// Lets `watchers` of key `a` catch up from the store, across `unrelated` writes and then `matching`
/// ones. Checks that each gets every event once, and returns the number of reads.
fn reads_of_catch_up(watchers: usize, unrelated: usize, matching: usize) -> usize {
    let mut sim = Sim::new();
    let put = |key: &'static str| sim.write_unpublished(&[(key.into(), Some(Bytes::new()))]);
    for _ in 0..unrelated {
        put("other");
    }
    let expected: Vec<i64> = (0..matching).map(|_| put("a")).collect();
    sim.restored();
    let mut streams: Vec<_> = (0..watchers).map(|_| sim.stream()).collect();
    for (control, _) in &streams {
        control.create(watch(0, "a", 2)).unwrap();
    }
    let mut reads = 0;
    loop {
        while sim.run_pass() {}
        if !sim.read_history() {
            break;
        }
        reads += 1;
    }
    for (_, receiver) in &mut streams {
        let mut received = Vec::new();
        for item in drain(receiver) {
            if let crate::Body::Events(events) = &item.body {
                received.extend(events.iter().map(|event| event.kv.mod_revision()));
            }
        }
        assert_eq!(received, expected);
    }
    reads
}

#[test]
fn thousands_of_watchers_catch_up_with_as_few_reads_as_one() {
    assert_eq!(reads_of_catch_up(1, 5000, 1), 6);
    assert_eq!(reads_of_catch_up(4000, 5000, 1), 6);
}

#[test]
fn read_that_matches_many_events_serves_one_group_of_watchers() {
    assert_eq!(reads_of_catch_up(1100, 0, 200), 3);
}

#[test]
fn graceful_stop_ends_the_throttling_of_catch_ups() {
    let mut sim = Sim::new();
    let (control, _receiver) = sim.stream();
    let read_time = std::time::Duration::from_millis(5);
    let delay = || crate::hub::throttle_delay(&sim.shared, read_time);
    assert_eq!(delay(), read_time);
    control.finish();
    assert!(delay().is_zero());
}
