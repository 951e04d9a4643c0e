//! Header revisions of catch-up responses, after which some clients resume.

use super::sim::{Sim, drain, key, summarize, watch};
use crate::{Body, Filters, LogLimits, StreamConfig, StreamReceiver, WatchSpec};

/// Returns a hub that serves a catch-up from the event log, and one that reads the store.
fn hubs(batch_bytes: usize) -> [Sim; 2] {
    let short = LogLimits {
        revisions: 1,
        bytes: usize::MAX,
    };
    [LogLimits::default(), short].map(|limits| Sim::with(limits, batch_bytes))
}

fn put_many(sim: &Sim, name: &'static str, count: usize) {
    for _ in 0..count {
        sim.put(name);
    }
}

/// Returns the last event's revision and the header revision of each response with events.
fn ends(sim: &mut Sim, receiver: &mut StreamReceiver) -> Vec<(i64, i64)> {
    let mut ends = Vec::new();
    loop {
        sim.settle();
        let items = drain(receiver);
        if items.is_empty() {
            return ends;
        }
        for item in items {
            if let Body::Events(events) = &item.body {
                let last = events.iter().last().unwrap();
                ends.push((last.kv.mod_revision(), item.revision));
            }
        }
    }
}

fn catch_up(sim: &mut Sim, spec: WatchSpec) -> Vec<(i64, i64)> {
    let (control, mut receiver) = sim.stream();
    control.create(spec).unwrap();
    ends(sim, &mut receiver)
}

#[test]
fn response_that_other_writes_end_has_the_revision_of_its_last_event() {
    for mut sim in hubs(usize::MAX) {
        sim.put("a");
        put_many(&sim, "other", 1100);
        sim.put("a");
        sim.put("other");
        let ends = catch_up(&mut sim, watch(0, "a", 2));
        assert_eq!(ends, [(2, 2), (1103, 1104)]);
    }
}

#[test]
fn response_that_the_byte_limit_ends_has_the_revision_of_its_last_event() {
    for mut sim in hubs(1) {
        put_many(&sim, "a", 3);
        let (control, mut receiver) = sim.stream();
        control.create(watch(0, "a", 2)).unwrap();
        sim.settle();
        assert_eq!(
            summarize(&drain(&mut receiver)),
            [
                "0 created @4",
                "0 events 2 @2",
                "0 events 3 @3",
                "0 events 4 @4"
            ]
        );
    }
}

#[test]
fn full_batches_have_the_current_revision_as_in_etcd() {
    for mut sim in hubs(usize::MAX) {
        put_many(&sim, "a", 2100);
        let ends = catch_up(&mut sim, watch(0, "a", 2));
        assert_eq!(ends, [(1001, 2101), (2001, 2101), (2101, 2101)]);
    }
}

/// etcd would end the first response 1,000 matching revisions after the start, at revision 1002.
#[test]
fn full_batch_that_ends_elsewhere_than_in_etcd_has_the_revision_of_its_last_event() {
    for mut sim in hubs(usize::MAX) {
        sim.put("other");
        put_many(&sim, "a", 2100);
        let ends = catch_up(&mut sim, watch(0, "a", 2));
        assert_eq!(ends, [(1001, 1001), (2001, 2001), (2102, 2102)]);
    }
}

/// etcd counts the filtered deletion, and would end the first response at revision 2001.
#[test]
fn full_batch_after_filtered_events_has_the_revision_of_its_last_event() {
    for mut sim in hubs(usize::MAX) {
        sim.put("a");
        sim.delete("a");
        put_many(&sim, "other", 999);
        put_many(&sim, "a", 1100);
        let spec = WatchSpec {
            filters: Filters {
                no_put: false,
                no_delete: true,
            },
            ..watch(0, "a", 3)
        };
        assert_eq!(catch_up(&mut sim, spec), [(2002, 2002), (2102, 2102)]);
    }
}

#[test]
fn full_batch_after_a_full_stream_has_the_revision_of_its_last_event() {
    for start in [0, 2] {
        let mut sim = Sim::new();
        sim.write(&[(key("other"), Some(key("v")))]);
        let (control, mut receiver) = sim.stream_with(StreamConfig {
            items: 1,
            ..StreamConfig::default()
        });
        control.create(watch(0, "a", start)).unwrap();
        sim.settle();
        put_many(&sim, "a", 1100);
        let ends = ends(&mut sim, &mut receiver);
        assert_eq!(ends, [(3, 3), (1003, 1003), (1102, 1102)]);
    }
}
