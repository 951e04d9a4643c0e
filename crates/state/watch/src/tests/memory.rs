//! Tests of the memory that streams retain, and of chunked encoding.

use api::chunks::CHUNK_BYTES;
use api::etcdserverpb::{ResponseHeader, WatchResponse};
use bytes::Bytes;
use in_flight::InFlight;
use proptest::prelude::*;
use prost::Message as _;

use super::sim::{Sim, drain, key, watch};
use crate::{Body, Encoder, LogLimits, StreamControl, StreamReceiver, WatchItem, WatchSpec};

const MIB: usize = 1 << 20;

/// Returns a hub with a member's limits at the smallest budget, and its pool.
fn small_member() -> (Sim, InFlight) {
    let pool = InFlight::new(16 * MIB);
    let log = LogLimits {
        bytes: 2 * MIB,
        ..LogLimits::default()
    };
    (Sim::in_pool(log, MIB / 2, pool.clone()), pool)
}

fn write(sim: &Sim, name: &'static str, count: usize, bytes: usize) {
    let value = Bytes::from(vec![0; bytes]);
    for _ in 0..count {
        sim.write(&[(key(name), Some(value.clone()))]);
    }
}

fn open(sim: &mut Sim, spec: WatchSpec) -> (StreamControl, StreamReceiver) {
    let (control, receiver) = sim.stream();
    control.create(spec).unwrap();
    (control, receiver)
}

fn count_events(items: &[WatchItem]) -> usize {
    let count = |item: &WatchItem| match &item.body {
        Body::Events(events) => events.len(),
        _ => 0,
    };
    items.iter().map(count).sum()
}

/// Reads `count` events. Watchers that wait for memory keep the hub from becoming idle.
fn receive(sim: &mut Sim, receiver: &mut StreamReceiver, count: usize) {
    let mut received = 0;
    for _ in 0..100_000 {
        sim.run_pass();
        sim.read_history();
        received += count_events(&drain(receiver));
        if received >= count {
            break;
        }
    }
    assert_eq!(received, count);
}

#[test]
fn frozen_streams_at_different_revisions_share_one_bound_and_block_no_other() {
    let (mut sim, pool) = small_member();
    write(&sim, "a", 4000, 10_000);
    let mut frozen: Vec<_> = (0..300)
        .map(|number| open(&mut sim, watch(0, "a", 2 + 12 * number)))
        .collect();
    sim.settle();
    let used = pool.usage().used;
    assert!((MIB..12 * MIB).contains(&used), "{used}");
    let (_control, mut receiver) = open(&mut sim, watch(0, "a", 2));
    receive(&mut sim, &mut receiver, 4000);
    receive(&mut sim, &mut frozen[100].1, 4000 - 1200);
    drop(frozen);
    sim.settle();
    assert_eq!(pool.usage().used, 0);
}

#[test]
fn streams_that_freeze_one_after_another_share_one_bound() {
    let (mut sim, pool) = small_member();
    let mut frozen = Vec::new();
    for _ in 0..100 {
        frozen.push(open(&mut sim, watch(0, "a", 0)));
        sim.settle();
        write(&sim, "a", 60, 5000);
    }
    sim.settle();
    assert!(pool.usage().used < 8 * MIB, "{:?}", pool.usage());
    receive(&mut sim, &mut frozen[50].1, 50 * 60);
}

#[test]
fn a_large_revision_counts_once_for_all_streams_even_if_they_come_later() {
    let (mut sim, pool) = small_member();
    let mut frozen = vec![open(&mut sim, watch(0, "a", 0))];
    sim.settle();
    write(&sim, "a", 1, 20 * MIB);
    sim.settle();
    write(&sim, "b", 1, 0);
    for _ in 0..30 {
        frozen.push(open(&mut sim, watch(0, "a", 2)));
        sim.settle();
    }
    assert_eq!(pool.usage().used / MIB, 20);
    for (_, receiver) in &mut frozen {
        assert_eq!(count_events(&drain(receiver)), 1);
    }
    assert_eq!(pool.usage().used, 0);
}

#[test]
fn large_revisions_take_only_their_share_of_a_pool_that_others_fill() {
    let (mut sim, pool) = small_member();
    let _others = pool.charge(16 * MIB);
    write(&sim, "a", 50, MIB);
    let _frozen: Vec<_> = (2..42)
        .map(|start| open(&mut sim, watch(0, "a", start)))
        .collect();
    for _ in 0..100 {
        sim.run_pass();
        sim.read_history();
    }
    assert!(pool.usage().used < (16 + 8) * MIB, "{:?}", pool.usage());
}

#[test]
fn large_revisions_wait_for_room_and_small_ones_do_not() {
    let (mut sim, pool) = small_member();
    write(&sim, "a", 50, MIB);
    write(&sim, "small", 100, 100);
    let mut frozen: Vec<_> = (2..42)
        .map(|start| open(&mut sim, watch(0, "a", start)))
        .collect();
    for _ in 0..100 {
        sim.run_pass();
        sim.read_history();
    }
    assert!(
        pool.is_full() && pool.usage().used < 20 * MIB,
        "{:?}",
        pool.usage()
    );
    let (_control, mut receiver) = open(&mut sim, watch(0, "small", 2));
    receive(&mut sim, &mut receiver, 100);
    // The transport ends stalled streams while the pool is full.
    let (_control, mut last) = frozen.pop().unwrap();
    drop(frozen);
    receive(&mut sim, &mut last, 11);
}

#[test]
fn the_responses_of_many_watchers_count_although_they_share_their_events() {
    let (mut sim, pool) = small_member();
    let mut frozen = Vec::new();
    for _ in 0..100 {
        let (control, mut receiver) = sim.stream();
        for _ in 0..50 {
            control.create(watch(0, "a", 0)).unwrap();
        }
        sim.settle();
        drain(&mut receiver);
        frozen.push(receiver);
    }
    write(&sim, "a", 1, 0);
    sim.settle();
    assert_eq!(pool.usage().used, 0);
    write(&sim, "a", 20, 0);
    sim.settle();
    assert!(
        (MIB / 2..6 * MIB).contains(&pool.usage().used),
        "{:?}",
        pool.usage()
    );
    receive(&mut sim, &mut frozen[0], 21 * 50);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn chunks_are_bounded_and_concatenate_to_the_canonical_messages(
        sizes in prop::collection::vec(
            prop_oneof![20 => 0..300_usize, 1 => 60_000..70_000_usize, 1 => 0..300_000_usize],
            1..400,
        ),
        (is_delete, is_stored, fragment) in any::<(bool, bool, bool)>(),
    ) {
        let mut sim = Sim::new();
        let name = |number: usize| Bytes::from(format!("k{number}"));
        let puts = sizes.iter().enumerate().map(|(number, size)| (name(number), Some(vec![1; *size].into())));
        let mut changes: Vec<_> = puts.collect();
        sim.write(&changes);
        if is_delete {
            for (_, value) in &mut changes {
                *value = None;
            }
        }
        sim.write(&changes);
        if is_stored {
            sim.restored();
        }
        let spec = WatchSpec { end: key("k8"), prev_kv: true, fragment, ..watch(7, "k", 3) };
        let (_control, mut receiver) = open(&mut sim, spec);
        sim.settle();
        let Body::Events(events) = drain(&mut receiver).remove(1).body else { panic!() };
        let written = sim.store.events(3);
        let mut expected = written.iter().filter(|event| event.key < key("k8"));
        let mut encoder = Encoder::new(ResponseHeader::default(), 7, &events, &*sim.store, MIB).unwrap();
        while let Some(message) = encoder.begin_message(|_| []) {
            let mut bytes = Vec::new();
            while encoder.is_in_message() {
                let chunk = encoder.next_chunk(&*sim.store).unwrap();
                prop_assert!(chunk.len() >= CHUNK_BYTES / 4 || !encoder.is_in_message());
                let limit = if is_stored { 300_000 } else { 3 * CHUNK_BYTES };
                prop_assert!(chunk.len() < limit);
                bytes.extend_from_slice(&chunk);
            }
            let response = WatchResponse::decode(&bytes[..]).unwrap();
            prop_assert!(response.encode_to_vec() == bytes);
            prop_assert_eq!((bytes.len(), response.events.len()), (message.length, message.events));
            prop_assert_eq!(response.fragment, !encoder.is_finished());
            prop_assert!(!fragment || bytes.len() < MIB);
            for (sent, event) in response.events.iter().zip(&mut expected) {
                prop_assert!(sent.kv.as_ref() == Some(&event.kv) && sent.prev_kv == event.prev);
            }
        }
        prop_assert!(expected.next().is_none());
    }
}

#[test]
fn large_revision_reaches_a_stream_with_steady_traffic() {
    let (mut sim, _) = small_member();
    let (control, mut receiver) = open(&mut sim, watch(1, "steady", 0));
    control.create(watch(2, "large", 0)).unwrap();
    sim.settle();
    drain(&mut receiver);
    write(&sim, "steady", 1, 20_000);
    write(&sim, "large", 1, MIB);
    let has_arrived = (0..100).any(|_| {
        sim.settle();
        // The client takes one response at a time, and never finds the queue empty.
        let item = receiver.try_recv().unwrap();
        sim.settle();
        write(&sim, "steady", 1, 20_000);
        item.watch_id == 2
    });
    assert!(has_arrived);
}

/// A watcher that resumes from the store is canceled by a compaction that it would survive in etcd,
/// which reads up to 1,000 revisions at once.
#[test]
fn event_log_keeps_revisions_for_a_watcher_that_has_yet_to_resume() {
    let sim = Sim::new();
    write(&sim, "a", 40, MIB / 8);
    let log = sim.shared.log();
    assert_eq!(log.last() + 1 - log.first(), 40);
}
