//! Client-visible watch semantics.

use api::etcdserverpb::{ResponseHeader, WatchCreateRequest};
use bytes::Bytes;
use prost::Message;

use super::sim::{Sim, drain, key, summarize, watch};
use crate::{Filters, History, StreamConfig, WatchSpec};

#[test]
fn watcher_gets_one_response_per_revision_after_creation() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream();
    sim.put("a");
    control.create(watch(0, "a", 0)).unwrap();
    sim.settle();
    sim.put("a");
    sim.put("b");
    sim.delete("a");
    sim.settle();
    let items = drain(&mut receiver);
    assert_eq!(
        summarize(&items),
        ["0 created @2", "0 events 3 @3", "0 events 5 @5"]
    );
}

#[test]
fn matching_events_of_a_transaction_share_one_ordered_response() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream();
    let range = WatchSpec {
        key: key("b"),
        end: key("d"),
        ..WatchSpec::default()
    };
    control.create(range).unwrap();
    sim.settle();
    let one = Some(key("1"));
    sim.write(&[
        (key("a"), one.clone()),
        (key("c"), one.clone()),
        (key("b"), one.clone()),
        (key("d"), one),
        (key("c"), None),
    ]);
    sim.settle();
    let items = drain(&mut receiver);
    assert_eq!(summarize(&items), ["0 created @1", "0 events 2 2 2 @2"]);
    let crate::Body::Events(events) = &items[1].body else {
        panic!()
    };
    let keys: Vec<&[u8]> = events.iter().map(|event| &event.key[..]).collect();
    assert_eq!(keys, [b"c", b"b", b"c"]);
    assert_eq!(events.len(), 3);
}

#[test]
fn history_is_replayed_from_the_start_revision_inclusive_in_one_batch() {
    let mut sim = Sim::new();
    for _ in 0..5 {
        sim.put("a");
    }
    let (control, mut receiver) = sim.stream();
    control.create(watch(0, "a", 3)).unwrap();
    control.create(watch(0, "a", 6)).unwrap();
    control.create(watch(0, "b", 2)).unwrap();
    sim.settle();
    sim.put("a");
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        [
            "0 created @6",
            "1 created @6",
            "2 created @6",
            "0 events 3 4 5 6 @6",
            "1 events 6 @6",
            "0 events 7 @7",
            "1 events 7 @7",
        ]
    );
}

#[test]
fn a_future_start_revision_gets_nothing_earlier() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream();
    control.create(watch(0, "a", 4)).unwrap();
    control.progress().unwrap();
    for _ in 0..4 {
        sim.put("a");
    }
    sim.settle();
    control.progress().unwrap();
    sim.settle();
    let items = drain(&mut receiver);
    // The revisions were written before the dispatcher processed the requests.
    assert_eq!(
        summarize(&items),
        [
            "0 created @5",
            "0 events 4 5 @5",
            "-1 progress @5",
            "-1 progress @5"
        ]
    );

    let (control, mut receiver) = sim.stream();
    control.create(watch(0, "a", 8)).unwrap();
    control.progress().unwrap();
    sim.settle();
    for _ in 0..3 {
        sim.put("a");
        control.progress().unwrap();
        control.tick_progress();
        sim.settle();
    }
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 created @5", "0 events 8 @8", "-1 progress @8"]
    );
}

#[test]
fn automatic_ids_skip_used_ones_and_explicit_ids_are_accepted() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream();
    for id in [1, 0, 0, -1, 1, -1, i64::MAX] {
        control.create(watch(id, "a", 0)).unwrap();
    }
    control.cancel(0).unwrap();
    control.create(watch(0, "a", 0)).unwrap();
    control.create(watch(2, "a", 0)).unwrap();
    control.cancel(1).unwrap();
    control.create(watch(1, "a", 0)).unwrap();
    sim.settle();
    let duplicate = "-1 rejected mvcc: duplicate watch ID provided on the WatchStream @1";
    assert_eq!(
        summarize(&drain(&mut receiver)),
        [
            "1 created @1",
            "0 created @1",
            "2 created @1",
            "-1 created @1",
            duplicate,
            duplicate,
            "9223372036854775807 created @1",
            "0 canceled @1",
            "3 created @1",
            duplicate,
            "1 canceled @1",
            "1 created @1",
        ]
    );
}

#[test]
fn rejections_keep_request_order() {
    let mut sim = Sim::new();
    sim.put("a");
    let (control, mut receiver) = sim.stream();
    let empty = |key: &'static str, end: &'static str| WatchSpec {
        key: Bytes::from_static(key.as_bytes()),
        end: Bytes::from_static(end.as_bytes()),
        ..WatchSpec::default()
    };
    control.create(empty("b", "a")).unwrap();
    control.create(empty("b", "b")).unwrap();
    control
        .create(WatchSpec {
            start_revision: -1,
            ..empty("b", "a")
        })
        .unwrap();
    control
        .reject("rpc error: code = PermissionDenied desc = etcdserver: permission denied")
        .unwrap();
    control.create(empty("b", "c")).unwrap();
    sim.settle();
    let range = "-1 rejected mvcc: watcher range is empty @2";
    assert_eq!(
        summarize(&drain(&mut receiver)),
        [
            range,
            range,
            "-1 rejected etcdserver: mvcc: required revision has been compacted @2",
            "-1 rejected rpc error: code = PermissionDenied desc = etcdserver: permission denied @2",
            "0 created @2",
        ]
    );
    assert_eq!(sim.shared.stats.snapshot().watchers, 1);
}

#[test]
fn compacted_start_gets_created_then_compacted_with_revision_zero() {
    let mut sim = Sim::new();
    for _ in 0..5 {
        sim.put("a");
    }
    sim.compact(4);
    let (control, mut receiver) = sim.stream();
    control.create(watch(7, "a", 3)).unwrap();
    control.create(watch(8, "a", 4)).unwrap();
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        [
            "7 created @6",
            "7 compacted 4 @0",
            "8 created @6",
            "8 events 4 5 6 @6"
        ]
    );
    // Until the watcher is cancelled, its ID stays in use and the stream reports no progress.
    control.create(watch(7, "a", 0)).unwrap();
    control.progress().unwrap();
    control.cancel(7).unwrap();
    control.progress().unwrap();
    control.create(watch(7, "a", 0)).unwrap();
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        [
            "-1 rejected mvcc: duplicate watch ID provided on the WatchStream @6",
            "7 canceled @6",
            "-1 progress @6",
            "7 created @6",
        ]
    );
}

#[test]
fn cancel_ignores_unknown_id_and_stops_known_watcher() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream();
    control.create(watch(3, "a", 0)).unwrap();
    control.cancel(4).unwrap();
    sim.settle();
    sim.put("a");
    control.cancel(3).unwrap();
    sim.settle();
    sim.put("a");
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["3 created @1", "3 events 2 @2", "3 canceled @2"]
    );
    assert_eq!(sim.shared.stats.snapshot().watchers, 0);
}

#[test]
fn filters_drop_events_and_empty_responses() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream();
    let request = |filters: Vec<i32>| {
        WatchSpec::from(WatchCreateRequest {
            key: key("a"),
            filters,
            ..WatchCreateRequest::default()
        })
    };
    assert_eq!(
        request(vec![0, 99]).filters,
        Filters {
            no_put: true,
            no_delete: false
        }
    );
    for filters in [vec![0], vec![1], vec![0, 1], vec![]] {
        control.create(request(filters)).unwrap();
    }
    sim.settle();
    drain(&mut receiver);
    sim.put("a");
    sim.delete("a");
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        [
            "1 events 2 @2",
            "3 events 2 @2",
            "0 events 3 @3",
            "3 events 3 @3"
        ]
    );
}

#[test]
fn ticks_notify_idle_watchers_with_progress_notify() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream();
    let quiet = WatchSpec {
        progress_notify: true,
        ..watch(1, "a", 0)
    };
    let busy = WatchSpec {
        progress_notify: true,
        ..watch(2, "b", 0)
    };
    let future = WatchSpec {
        progress_notify: true,
        ..watch(3, "c", 100)
    };
    for spec in [quiet, busy, future, watch(4, "d", 0)] {
        control.create(spec).unwrap();
    }
    sim.settle();
    sim.put("b");
    sim.settle();
    drain(&mut receiver);
    control.tick_progress();
    sim.settle();
    // The first notification is still queued, so the second tick is skipped.
    control.tick_progress();
    sim.settle();
    assert_eq!(summarize(&drain(&mut receiver)), ["1 progress @2"]);
    control.tick_progress();
    sim.settle();
    let mut items = summarize(&drain(&mut receiver));
    items.sort();
    assert_eq!(items, ["1 progress @2", "2 progress @2"]);
}

#[test]
fn progress_request_without_watchers_gets_no_response() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream_with(StreamConfig {
        requests: 2,
        ..Default::default()
    });
    for _ in 0..10 {
        control.progress().unwrap();
        sim.settle();
    }
    assert!(drain(&mut receiver).is_empty());
}

#[test]
fn outstanding_requests_are_bounded() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream_with(StreamConfig {
        requests: 2,
        ..Default::default()
    });
    control.create(watch(0, "a", 0)).unwrap();
    control.create(watch(0, "a", 0)).unwrap();
    assert!(control.create(watch(0, "a", 0)).is_err());
    sim.settle();
    assert!(control.progress().is_err());
    assert_eq!(drain(&mut receiver).len(), 2);
    control.progress().unwrap();
    sim.settle();
    assert_eq!(summarize(&drain(&mut receiver)), ["-1 progress @1"]);
}

#[test]
fn closing_a_stream_frees_everything() {
    let mut sim = Sim::new();
    let config = StreamConfig {
        items: 1,
        ..Default::default()
    };
    let (control, receiver) = sim.stream_with(config);
    for _ in 0..3 {
        control.create(watch(0, "a", 0)).unwrap();
    }
    sim.settle();
    sim.put("a");
    sim.put("a");
    sim.settle();
    assert_eq!(sim.shared.stats.snapshot().unsynced, 3);
    drop(receiver);
    sim.settle();
    let stats = sim.shared.stats.snapshot();
    assert_eq!((stats.streams, stats.watchers, stats.unsynced), (0, 0, 0));
    assert!(control.create(watch(0, "a", 0)).is_err());
    sim.put("a");
    sim.settle();
    assert_eq!(std::sync::Arc::strong_count(&control.queue), 1);
}

#[test]
fn slow_receiver_loses_nothing_and_blocks_no_other_stream() {
    let mut sim = Sim::new();
    let slow_config = StreamConfig {
        items: 2,
        ..Default::default()
    };
    let (slow, mut slow_receiver) = sim.stream_with(slow_config);
    let (fast, mut fast_receiver) = sim.stream();
    slow.create(watch(0, "a", 0)).unwrap();
    fast.create(watch(0, "a", 0)).unwrap();
    sim.settle();
    drain(&mut fast_receiver);
    for revision in 2..=9 {
        sim.put("a");
        sim.settle();
        assert_eq!(
            summarize(&drain(&mut fast_receiver)),
            [format!("0 events {revision} @{revision}")]
        );
    }
    let mut items = drain(&mut slow_receiver);
    sim.settle();
    items.extend(drain(&mut slow_receiver));
    assert_eq!(
        summarize(&items),
        [
            "0 created @1",
            "0 events 2 @2",
            "0 events 3 @3",
            "0 events 4 5 6 7 8 9 @9"
        ]
    );
    sim.put("a");
    sim.settle();
    assert_eq!(summarize(&drain(&mut slow_receiver)), ["0 events 10 @10"]);
}

#[test]
fn oversized_response_is_admitted_to_empty_queue() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream_with(StreamConfig {
        bytes: 10,
        ..Default::default()
    });
    control.create(watch(0, "a", 0)).unwrap();
    sim.settle();
    sim.put("a");
    sim.put("a");
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 created @1", "0 events 2 @2"]
    );
    sim.settle();
    assert_eq!(summarize(&drain(&mut receiver)), ["0 events 3 @3"]);
}

#[test]
fn failed_store_reads_are_retried() {
    let mut sim = Sim::new();
    sim.write_unpublished(&[(key("a"), Some(key("1")))]);
    sim.restored();
    sim.store.fail_next_reads(3);
    let (control, mut receiver) = sim.stream();
    control.create(watch(0, "a", 1)).unwrap();
    sim.settle();
    assert_eq!(
        summarize(&drain(&mut receiver)),
        ["0 created @2", "0 events 2 @2"]
    );
}

#[test]
fn corrupt_revision_terminates_only_watchers_that_need_it() {
    let mut sim = Sim::new();
    for name in ["a", "a", "b", "c"] {
        sim.write_unpublished(&[(key(name), Some(key("1")))]);
    }
    sim.restored();
    sim.store.corrupt_revision(3);
    let (control, mut receiver) = sim.stream();
    control.create(watch(1, "a", 2)).unwrap();
    control.create(watch(2, "c", 4)).unwrap();
    sim.settle();
    let mut received = summarize(&drain(&mut receiver));
    received.sort();
    assert_eq!(
        received,
        [
            "1 corrupt @0",
            "1 created @5",
            "1 events 2 @2",
            "2 created @5",
            "2 events 5 @5"
        ]
    );
}

fn responses(
    sim: &Sim,
    item: &crate::WatchItem,
    limit: usize,
) -> Vec<api::etcdserverpb::WatchResponse> {
    let header = ResponseHeader {
        cluster_id: 1,
        member_id: 2,
        revision: 99,
        raft_term: 3,
    };
    let responses = item.responses(header, &*sim.store, limit).unwrap();
    for response in &responses {
        let header = response.header.as_ref().unwrap();
        assert_eq!(
            (header.cluster_id, header.member_id, header.raft_term),
            (1, 2, 3)
        );
    }
    responses
}

#[test]
fn items_convert_to_watch_responses() {
    let mut sim = Sim::new();
    sim.put("a");
    sim.compact(2);
    let (control, mut receiver) = sim.stream();
    control.create(watch(5, "a", 0)).unwrap();
    control.create(watch(5, "a", 0)).unwrap();
    control.create(watch(6, "a", 1)).unwrap();
    sim.settle();
    sim.delete("a");
    control.progress().unwrap();
    control.cancel(5).unwrap();
    sim.settle();
    let all: Vec<_> = drain(&mut receiver)
        .into_iter()
        .flat_map(|item| responses(&sim, &item, 1 << 20))
        .collect();
    let flags: Vec<_> = all
        .iter()
        .map(|r| {
            (
                r.watch_id,
                r.header.as_ref().unwrap().revision,
                r.created,
                r.canceled,
                r.compact_revision,
            )
        })
        .collect();
    assert_eq!(
        flags,
        [
            (5, 2, true, false, 0),
            (-1, 2, true, true, 0),
            (6, 2, true, false, 0),
            (6, 0, false, true, 2),
            (5, 3, false, false, 0),
            (5, 3, false, true, 0),
        ]
    );
    assert_eq!(
        all[1].cancel_reason,
        "mvcc: duplicate watch ID provided on the WatchStream"
    );
    assert!(all[3].cancel_reason.is_empty() && all[5].cancel_reason.is_empty());
    let event = &all[4].events[0];
    assert_eq!((event.r#type, event.prev_kv.is_some()), (1, false));
    assert_eq!(event.kv.as_ref().unwrap().to_kv().mod_revision, 3);
}

#[test]
fn prev_kv_is_read_from_store_unless_compacted() {
    let mut sim = Sim::new();
    sim.put("a"); // 2: created, no previous pair
    sim.put("a"); // 3
    sim.delete("a"); // 4
    sim.put("a"); // 5: created again
    let unseen = sim.write_unpublished(&[(key("a"), Some(key("x")))]);
    sim.restored();
    let (control, mut receiver) = sim.stream();
    let spec = |start| WatchSpec {
        prev_kv: true,
        ..watch(0, "a", start)
    };
    control.create(spec(2)).unwrap();
    sim.settle();
    let prev = |sim: &Sim, item: crate::WatchItem| -> Vec<i64> {
        let response = responses(sim, &item, 1 << 20).remove(0);
        let prev = response.events.iter().map(|event| event.prev_kv.as_ref());
        prev.map(|prev| prev.map_or(0, api::RawKv::mod_revision))
            .collect()
    };
    let item = drain(&mut receiver).pop().unwrap();
    assert_eq!(prev(&sim, item.clone()), [0, 2, 3, 0, 5]);
    // After a compaction at 3, the pair at 2 is gone but the pair at 3 remains.
    sim.compact(3);
    assert_eq!(prev(&sim, item), [0, 0, 3, 0, 5]);
    // Events in the log carry their previous pair, even after a compaction.
    sim.put("a");
    sim.settle();
    let item = drain(&mut receiver).pop().unwrap();
    assert_eq!(prev(&sim, item.clone()), [unseen]);
    let current = sim.store.current_revision();
    sim.compact(current);
    assert_eq!(prev(&sim, item), [unseen]);
    // A watcher created after the compaction does not get it.
    control.create(spec(current)).unwrap();
    sim.settle();
    let item = drain(&mut receiver).pop().unwrap();
    assert_eq!(prev(&sim, item), [0]);
}

#[test]
fn large_responses_are_fragmented_on_request() {
    let mut sim = Sim::new();
    let (control, mut receiver) = sim.stream();
    let spec = WatchSpec {
        end: key("\0"),
        fragment: true,
        ..watch(0, "a", 0)
    };
    control.create(spec.clone()).unwrap();
    control
        .create(WatchSpec {
            fragment: false,
            ..spec
        })
        .unwrap();
    sim.settle();
    drain(&mut receiver);
    let value = |n: usize| Some(Bytes::from(vec![b'x'; n]));
    let sizes = [100, 100, 100, 5000, 10, 10];
    let changes: Vec<_> = sizes
        .iter()
        .zip('a'..)
        .map(|(n, c)| (Bytes::from(c.to_string()), value(*n)))
        .collect();
    sim.write(&changes);
    sim.settle();
    let items = drain(&mut receiver);
    let whole = responses(&sim, &items[1], 300);
    assert_eq!(
        (whole.len(), whole[0].fragment, whole[0].events.len()),
        (1, false, 6)
    );
    let fragments = responses(&sim, &items[0], 300);
    let shape: Vec<_> = fragments
        .iter()
        .map(|r| (r.events.len(), r.fragment))
        .collect();
    assert_eq!(shape, [(2, true), (1, true), (1, true), (2, false)]);
    for fragment in &fragments {
        assert!(fragment.encoded_len() < 300 || fragment.events.len() == 1);
        assert_eq!(fragment.header, whole[0].header);
    }
    let joined: Vec<_> = fragments.into_iter().flat_map(|r| r.events).collect();
    assert_eq!(joined, whole[0].events);
    // Check a response just below the limit and one exactly at it.
    let length = responses(&sim, &items[0], usize::MAX)[0].encoded_len();
    assert_eq!(responses(&sim, &items[0], length + 1).len(), 1);
    assert_eq!(responses(&sim, &items[0], length).len(), 2);
}

#[test]
fn limited_listing_keeps_the_watchers_with_the_largest_lag() {
    let mut sim = Sim::new();
    for _ in 0..9 {
        sim.write_unpublished(&[(key("other"), Some(key("value")))]);
    }
    sim.restored();
    sim.settle();
    let (control, _receiver) = sim.stream();
    for (id, start_revision) in (0..).zip([0, 6, 8, 3, 9]) {
        control.create(watch(id, "a", start_revision)).unwrap();
    }
    // The watchers stay behind until the history is read.
    sim.run_pass();
    let (count, listed) = sim.hub.watchers(None, 2);
    let lags: Vec<_> = listed.iter().map(|watcher| watcher.lag).collect();
    assert_eq!((count, lags), (5, vec![8, 5]));
    assert_eq!(sim.hub.watchers(Some("stranger"), 2).0, 0);
}
