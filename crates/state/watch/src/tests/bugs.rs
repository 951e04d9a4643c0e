//! Regression tests for etcd's watch bugs, named after their upstream issue numbers.

use super::sim::{Sim, drain, key, summarize, watch};
use crate::{LogLimits, StreamConfig, WatchSpec};

/// Returns a hub whose log keeps only the latest revision, so that catching up always reads the
/// store.
fn short_log() -> Sim {
    Sim::with(
        LogLimits {
            revisions: 1,
            bytes: usize::MAX,
        },
        usize::MAX,
    )
}

/// 15220: the response to a progress request overtook events. Here it is queued after them, and
/// only if all watchers of the stream have received everything.
#[test]
fn issue_15220_progress_never_overtakes_events() {
    let mut sim = short_log();
    for _ in 0..3 {
        sim.put("a");
    }
    let (control, mut receiver) = sim.stream();
    control.create(watch(0, "a", 2)).unwrap();
    control.create(watch(0, "b", 0)).unwrap();
    control.progress().unwrap();
    sim.run_pass();
    // The first watcher's history read is still pending, so there is no progress response.
    control.progress().unwrap();
    sim.run_pass();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 created @4", "1 created @4"]
    );
    sim.put("a");
    control.progress().unwrap();
    sim.settle();
    control.progress().unwrap();
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 events 2 3 4 @4", "0 events 5 @5", "-1 progress @5"]
    );
}

/// 15220 with a slow receiver: events that do not fit into the queue count as unsent.
#[test]
fn issue_15220_progress_waits_for_a_full_queue() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream_with(StreamConfig {
        items: 1,
        ..Default::default()
    });
    control
        .create(WatchSpec {
            progress_notify: true,
            ..watch(0, "a", 0)
        })
        .unwrap();
    sim.settle();
    sim.put("a");
    sim.put("a");
    sim.settle();
    control.progress().unwrap();
    control.tick_progress();
    control.tick_progress();
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 created @1", "0 events 2 @2"]
    );
    sim.settle();
    control.progress().unwrap();
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 events 3 @3", "-1 progress @3"]
    );
}

/// 17507: a new watcher at the current revision got no response to a progress request until its key
/// changed.
#[test]
fn issue_17507_a_quiet_new_watcher_gets_progress() {
    let mut sim = Sim::new();
    let revision = sim.put("bar");
    let (control, mut receiver) = sim.stream();
    control.create(watch(0, "foo", revision)).unwrap();
    control.progress().unwrap();
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 created @2", "-1 progress @2"]
    );

    // If the revision is no longer in the log, only a request after the catch-up gets a response.
    let mut sim = short_log();
    let revision = sim.put("bar");
    sim.put("bar");
    let (control, mut receiver) = sim.stream();
    control.create(watch(0, "foo", revision)).unwrap();
    control.progress().unwrap();
    sim.settle();
    assert_eq!(summarize(&drain(&mut receiver)), ["0 created @3"]);
    control.progress().unwrap();
    sim.settle();
    assert_eq!(summarize(&drain(&mut receiver)), ["-1 progress @3"]);
}

/// 15271: after a member installed a snapshot from the leader, its watchers received old events
/// again.
#[test]
fn issue_15271_snapshot_does_not_replay_events() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream();
    control.create(watch(0, "a", 0)).unwrap();
    sim.settle();
    for _ in 0..3 {
        sim.put("a");
    }
    sim.settle();
    let before = [
        "0 created @1",
        "0 events 2 @2",
        "0 events 3 @3",
        "0 events 4 @4",
    ];
    assert_eq!(summarize(&drain(&mut receiver)), before);
    for _ in 0..3 {
        sim.write_unpublished(&[(key("a"), Some(key("x")))]);
    }
    sim.restored();
    control.progress().unwrap();
    sim.settle();
    sim.put("a");
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 events 5 6 7 @7", "0 events 8 @8"]
    );
}

/// 15271 with a snapshot that is compacted past a watcher's cursor: that watcher gets the
/// compaction response, and the others continue.
#[test]
fn issue_15271_compacted_snapshot_terminates_lagging_watchers() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream();
    control.create(watch(0, "a", 0)).unwrap();
    control.create(watch(0, "a", 100)).unwrap();
    sim.settle();
    for _ in 0..5 {
        sim.write_unpublished(&[(key("a"), Some(key("x")))]);
    }
    sim.store.compact(5);
    sim.restored();
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 created @1", "1 created @1", "0 compacted 5 @0"]
    );
}

/// 20221: a watcher with a future start revision received older events or progress notifications,
/// after a snapshot or because it was treated as an ordinary synced watcher.
#[test]
fn issue_20221_future_watcher_gets_nothing_before_its_start() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream();
    control
        .create(WatchSpec {
            progress_notify: true,
            ..watch(0, "a", 6)
        })
        .unwrap();
    sim.settle();
    sim.put("a");
    for _ in 0..2 {
        sim.write_unpublished(&[(key("a"), Some(key("x")))]);
    }
    sim.restored();
    for _ in 0..2 {
        control.tick_progress();
        control.progress().unwrap();
        sim.settle();
    }
    assert_eq!(summarize(&drain(&mut receiver)), ["0 created @1"]);
    sim.put("a");
    sim.put("a");
    sim.settle();
    assert_eq!(summarize(&drain(&mut receiver)), ["0 events 6 @6"]);

    // If a snapshot skips past the start revision, delivery begins exactly at that revision.
    let (control, mut receiver) = sim.stream();
    control.create(watch(0, "a", 9)).unwrap();
    sim.settle();
    for _ in 0..5 {
        sim.write_unpublished(&[(key("a"), Some(key("x")))]);
    }
    sim.restored();
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 created @6", "0 events 9 10 11 @11"]
    );
}

/// 17529: with more slow watchers on a stream than one pass serves, some starved for minutes, and a
/// compaction then silently dropped some of their events.
#[test]
fn issue_17529_many_watchers_on_a_slow_stream_lose_nothing() {
    let mut sim = Sim::with(
        LogLimits {
            revisions: 8,
            bytes: usize::MAX,
        },
        usize::MAX,
    );
    let config = StreamConfig {
        items: 16,
        requests: 2000,
        ..Default::default()
    };
    let (control, mut receiver) = sim.stream_with(config);
    const WATCHERS: i64 = 800;
    for _ in 0..WATCHERS {
        control
            .create(WatchSpec {
                prev_kv: true,
                ..watch(0, "a", 0)
            })
            .unwrap();
    }
    sim.settle();
    drain(&mut receiver);
    for _ in 0..20 {
        sim.put("a");
    }
    sim.settle();
    // Read slowly. Every watcher must be served within one rotation through all of them.
    let mut seen = vec![1i64; WATCHERS as usize];
    let mut drains = 0;
    while seen.iter().any(|&revision| revision < 21) {
        drains += 1;
        assert!(drains < 4 * WATCHERS / 16, "starved");
        for item in drain(&mut receiver) {
            let crate::Body::Events(events) = &item.body else {
                panic!("{item:?}")
            };
            for event in events.iter() {
                let last = &mut seen[item.watch_id as usize];
                assert_eq!(event.kv.mod_revision(), *last + 1);
                *last += 1;
            }
        }
        sim.settle();
    }
}

/// 17529, second part: a watcher that a compaction overtakes gets the compaction response and
/// nothing after it.
#[test]
fn issue_17529_slow_watcher_gets_compaction_response() {
    let mut sim = short_log();
    let (control, mut receiver) = sim.stream_with(StreamConfig {
        items: 1,
        ..Default::default()
    });
    control.create(watch(0, "a", 0)).unwrap();
    sim.settle();
    for _ in 0..9 {
        sim.put("a");
        sim.settle();
    }
    sim.compact(8);
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 created @1", "0 events 2 @2"]
    );
    sim.settle();
    sim.put("a");
    sim.settle();
    assert_eq!(summarize(&drain(&mut receiver)), ["0 compacted 8 @0"]);
    sim.settle();
    assert!(drain(&mut receiver).is_empty());
}

/// If a compaction runs during a history read, the result may have gaps and must not be delivered.
#[test]
fn compaction_during_read_terminates_watcher_instead_of_skipping() {
    let mut sim = short_log();
    for _ in 0..9 {
        sim.put("a");
    }
    let (control, mut receiver) = sim.stream();
    control.create(watch(1, "a", 3)).unwrap();
    control.create(watch(2, "a", 8)).unwrap();
    sim.store.compact_in_next_read(8);
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        [
            "1 created @10",
            "2 created @10",
            "1 compacted 8 @0",
            "2 events 8 9 10 @10"
        ]
    );
}

/// 18089 and 19179: a watcher that starts at the compaction revision missed the deletion made by
/// that very revision.
#[test]
fn issue_18089_19179_a_deletion_at_the_compaction_revision_is_delivered() {
    for sim in [&mut Sim::new(), &mut short_log()] {
        sim.put("a");
        sim.put("b");
        let deleted = sim.delete("a");
        sim.put("b");
        sim.compact(deleted);
        let (control, mut receiver) = sim.stream();
        control.create(watch(0, "a", deleted)).unwrap();
        sim.settle();
        assert_eq!(
            summarize(&drain(&mut receiver)),
            ["0 created @5", "0 events 4 @5"]
        );
        assert!(matches!(
            sim.store.events(deleted)[..],
            [crate::Event {
                kind: crate::EventKind::Delete,
                ..
            }]
        ));
    }
}

/// 22264, 16839: a receiver that does not read must not slow down writers or other streams. The
/// counters show that its watchers are parked once and cause no further work.
#[test]
fn issue_22264_watchers_of_stuck_receiver_are_parked() {
    let mut sim = Sim::new();
    let (stuck, _receiver) = sim.stream_with(StreamConfig {
        items: 4,
        ..Default::default()
    });
    for _ in 0..50 {
        stuck.create(watch(0, "a", 0)).unwrap();
    }
    sim.settle();
    for _ in 0..1000 {
        sim.put("a");
    }
    sim.settle();
    // Only the responses for the first revision are queued.
    let stats = sim.shared.stats.snapshot();
    assert_eq!(
        (stats.unsynced, stats.queue_full, stats.events),
        (50, 50, 50)
    );
}
