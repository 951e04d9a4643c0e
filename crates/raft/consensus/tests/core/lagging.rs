//! Followers and state machines that lag further than the entries in memory reach.

use api::raftpb::{Entry, Message, MessageType};
use consensus::{Config, Core, LogRead, Output, Proposal, Start};

use crate::{
    acknowledge, append, entries, leader_with, members, message, of_kind, persist, proposals,
    settle, start,
};

/// Room for ten entries in memory, and for 50 in the log.
fn config() -> Config {
    Config {
        catchup_bytes: 240,
        catchup_entries: 50,
        compact_every: 10,
        ..Config::new(1)
    }
}

/// Serves a read from a log with ten entries of term 2, and entries of `term` after them.
fn serve(core: &mut Core, read: &LogRead, term: u64) {
    let entry = |index| entries(index..=index, if index <= 10 { 2 } else { term });
    core.entries_read(read, read.indexes.clone().flat_map(entry).collect());
}

/// A leader whose members 2 and 3 have acknowledged entry 11.
fn leader(config: Config) -> Core {
    let mut core = leader_with(config, &[1, 2, 3], &[]);
    acknowledge(&mut core, 2, 11);
    acknowledge(&mut core, 3, 11);
    settle(&mut core);
    core
}

/// Commits `count` entries with member 2, one per tick, and serves the reads that begin meanwhile.
fn write(core: &mut Core, count: u64) {
    for _ in 0..count {
        core.propose(proposals(1));
        let mut reads = settle(core).log_reads;
        acknowledge(core, 2, core.last_position().index);
        core.tick();
        reads.extend(settle(core).log_reads);
        for read in &reads {
            serve(core, read, 3);
        }
    }
}

/// Commits `count` entries of which member 3 receives none.
fn write_without_follower(core: &mut Core, count: u64) {
    core.report_unreachable(3);
    write(core, count);
}

fn heartbeat_response(core: &mut Core) -> Output {
    core.step(message(MessageType::MsgHeartbeatResp, 3, 3))
        .unwrap();
    core.poll()
}

fn sent_entries(out: &Output) -> Vec<u64> {
    let appends = of_kind(out, MessageType::MsgApp).into_iter();
    let entries = appends.filter(|it| it.to == 3).flat_map(|it| &it.entries);
    entries.map(|entry| entry.index).collect()
}

fn snapshot_index(out: &Output) -> Option<u64> {
    let mut requests = out.apply.iter().flat_map(|batch| &batch.send_snapshots);
    Some(requests.next()?.snapshot.as_ref()?.metadata.index)
}

#[test]
fn follower_whose_apply_is_paused_keeps_appending_in_bounded_memory() {
    let config = Config {
        max_applying_entries: 30,
        ..config()
    };
    let mut core = Core::new(config, start(members(&[1, 2, 3], &[])), 1).unwrap();
    let mut delivered: Vec<Entry> = Vec::new();
    for index in 10..500 {
        core.step(append(index, index + 1, index + 1)).unwrap();
        let jobs = core.poll().persist;
        persist(&mut core, &jobs);
        let out = core.poll();
        assert_eq!(of_kind(&out, MessageType::MsgAppResp).len(), 1);
        delivered.extend(out.apply.into_iter().flat_map(|batch| batch.entries));
        assert!(core.log_bytes() <= 240);
    }
    assert_eq!(delivered.len(), 30);
    for _ in 0..100 {
        core.applied(delivered.last().unwrap().index);
        let out = core.poll();
        out.log_reads.iter().for_each(|it| serve(&mut core, it, 2));
        delivered.extend(out.apply.into_iter().flat_map(|batch| batch.entries));
    }
    assert_eq!(delivered, entries(11..=500, 2));
}

const MIB: usize = 1 << 20;

/// Room for 20 entries of 1 MiB in memory.
fn large_tail() -> Config {
    Config {
        catchup_bytes: 20 * MIB + MIB / 2,
        ..Config::new(1)
    }
}

#[test]
fn leader_keeps_a_bounded_tail_only_for_a_member_that_lacks_it() {
    let data = bytes::Bytes::from(vec![0; MIB]);
    let mut single = Core::new(large_tail(), start(members(&[1], &[])), 1).unwrap();
    single.campaign();
    settle(&mut single);
    let mut core = leader(large_tail());
    for id in 0..30 {
        for core in [&mut single, &mut core] {
            core.propose(vec![Proposal::new(id, data.clone())]);
            settle(core);
        }
        let last = core.last_position().index;
        acknowledge(&mut core, 2, last);
        settle(&mut core);
    }
    assert_eq!((core.log_bytes() / MIB, single.log_bytes()), (20, 0));

    let replicated = core.last_position().index - 5;
    acknowledge(&mut core, 3, replicated);
    core.tick();
    let out = core.poll();
    assert_eq!(core.log_bytes() / MIB, 5);
    let heartbeats = of_kind(&out, MessageType::MsgHeartbeat);
    let announced: Vec<_> = heartbeats.iter().map(|it| it.index).collect();
    assert_eq!(announced, [replicated; 2]);
}

#[test]
fn restart_reads_back_the_entries_that_replay_has_discarded() {
    let mut start = Start {
        evicted_to: 8,
        applied: 3,
        ..start(members(&[1, 2, 3], &[]))
    };
    start.entries[..8].iter_mut().for_each(|it| it.data.clear());
    let mut core = Core::new(config(), start, 1).unwrap();
    let out = core.poll();
    assert!(out.apply.is_empty());
    // A failed read is repeated later.
    core.entries_read(&out.log_reads[0], Vec::new());
    assert!(core.poll().log_reads.is_empty());
    (0..10).for_each(|_| core.tick());
    let read = core.poll().log_reads.remove(0);
    serve(&mut core, &read, 2);
    assert_eq!(core.poll().apply[0].entries, entries(4..=10, 2));
}

#[test]
fn follower_within_the_catchup_entries_gets_evicted_entries() {
    let mut core = leader(config());
    write_without_follower(&mut core, 40);
    assert_eq!(core.needed_after(), 11);
    let out = heartbeat_response(&mut core);
    assert_eq!((sent_entries(&out), snapshot_index(&out)), (vec![], None));
    serve(&mut core, &out.log_reads[0], 3);
    assert_eq!(sent_entries(&core.poll()), (12..=41).collect::<Vec<_>>());
    acknowledge(&mut core, 3, 41);
    assert_eq!(sent_entries(&core.poll()), (42..=51).collect::<Vec<_>>());
}

#[test]
fn follower_gets_a_snapshot_if_the_wal_has_released_its_entries() {
    let mut core = leader(config());
    write_without_follower(&mut core, 40);
    let read = heartbeat_response(&mut core).log_reads.remove(0);
    core.entries_read(&read, Vec::new());
    write(&mut core, 5);
    assert!(snapshot_index(&heartbeat_response(&mut core)) >= Some(51));
}

/// Returns a leader that has sent member 3 a snapshot during 300 writes, and the snapshot's index.
fn after_slow_snapshot() -> (Core, u64) {
    let mut core = leader(config());
    write_without_follower(&mut core, 100);
    let index = snapshot_index(&heartbeat_response(&mut core)).unwrap();
    write(&mut core, 300);
    core.report_snapshot(3, true);
    (core, index)
}

#[test]
fn entries_after_a_snapshot_are_kept_until_the_follower_has_caught_up() {
    let (mut core, mut matched) = after_slow_snapshot();
    assert_eq!(core.needed_after(), matched);
    // The follower is twice as fast as the clients.
    while matched + 2 < core.committed() {
        write(&mut core, 1);
        matched += 2;
        acknowledge(&mut core, 3, matched);
        let out = heartbeat_response(&mut core);
        assert_eq!(snapshot_index(&out), None);
        out.log_reads.iter().for_each(|it| serve(&mut core, it, 3));
        assert!(core.log_range().0 <= matched + 1 && core.log_bytes() <= 240);
    }
    write_without_follower(&mut core, 100);
    assert!(snapshot_index(&heartbeat_response(&mut core)).is_some());
}

#[test]
fn entries_after_a_snapshot_are_released_if_the_follower_stops() {
    let (mut core, index) = after_slow_snapshot();
    write(&mut core, 500);
    assert_eq!(core.needed_after(), index);
    write(&mut core, 120);
    assert!(core.needed_after() + 60 > core.committed());
}

#[test]
fn heartbeat_responses_do_not_fill_the_link_with_probes() {
    let mut core = leader(Config::new(1));
    write_without_follower(&mut core, 5);
    let mut probes = 0;
    for _ in 0..10 {
        for _ in 0..100 {
            probes += usize::from(!sent_entries(&heartbeat_response(&mut core)).is_empty());
        }
        core.tick();
    }
    assert_eq!(probes, 2);

    // The delay does not outlast the probe.
    heartbeat_response(&mut core);
    acknowledge(&mut core, 3, 16);
    write_without_follower(&mut core, 1);
    assert_eq!(sent_entries(&heartbeat_response(&mut core)), [17]);
}

#[test]
fn bytes_in_flight_to_a_lagging_follower_are_bounded() {
    // Two entries per append, and ten appends in flight.
    let mut core = leader(Config {
        max_size_per_message: 48,
        max_unpersisted_bytes: 960,
        ..Config::new(1)
    });
    write_without_follower(&mut core, 200);
    assert_eq!(sent_entries(&heartbeat_response(&mut core)), [12, 13]);
    // The window grows with each acknowledgement, up to its limit.
    for index in (13..50).step_by(2) {
        acknowledge(&mut core, 3, index);
        core.poll();
    }
    acknowledge(&mut core, 3, 69);
    assert_eq!(sent_entries(&core.poll()), (70..=89).collect::<Vec<_>>());

    // All of them are lost. An empty append finds that out.
    write(&mut core, 5);
    let out = heartbeat_response(&mut core);
    let appends = of_kind(&out, MessageType::MsgApp);
    assert_eq!((appends[0].index, appends[0].entries.len()), (89, 0));
    let rejection = Message {
        index: 89,
        reject: true,
        reject_hint: 69,
        ..message(MessageType::MsgAppResp, 3, 3)
    };
    core.step(rejection).unwrap();
    assert_eq!(sent_entries(&core.poll()), [70, 71]);
}

#[test]
fn bytes_in_flight_to_a_follower_that_falls_silent_are_bounded() {
    // Twenty entries fit in flight.
    let mut core = leader(Config {
        max_size_per_message: 48,
        max_unpersisted_bytes: 960,
        ..Config::new(1)
    });
    let mut sent = Vec::new();
    for index in 12..200 {
        core.propose(proposals(1));
        sent.extend(sent_entries(&settle(&mut core)));
        acknowledge(&mut core, 2, index);
        core.tick();
        sent.extend(sent_entries(&settle(&mut core)));
    }
    assert!((1..=21).contains(&sent.len()), "{sent:?}");
}

#[test]
fn window_starts_small_after_every_probe() {
    let mut core = leader(Config {
        max_size_per_message: 1,
        ..Config::new(1)
    });
    write_without_follower(&mut core, 100);
    let mut acknowledge_up_to = |index, is_lost| {
        if is_lost {
            core.report_unreachable(3);
        }
        acknowledge(&mut core, 3, index);
        sent_entries(&core.poll())
    };
    assert_eq!(acknowledge_up_to(12, false), [13, 14]);
    assert_eq!(acknowledge_up_to(13, false), [15, 16]);
    assert_eq!(acknowledge_up_to(16, false), [17, 18, 19, 20]);
    // The stream breaks, and a response that was in transit then counts as that to a probe.
    assert_eq!(acknowledge_up_to(17, true), [18, 19]);
}

#[test]
fn new_leader_keeps_entries_for_a_silent_member_while_they_can_help_it() {
    let mut core = leader_with(config(), &[1, 2, 3], &[]);
    write_without_follower(&mut core, 45);
    core.compact_to(5);
    assert!(core.needed_after() <= 10);
    write(&mut core, 30);
    assert!(core.needed_after() + 20 > core.committed());
}

#[test]
fn follower_keeps_a_tail_that_is_bounded_in_bytes_and_in_entries() {
    let config = Config {
        catchup_entries: 50,
        compact_every: 10,
        ..large_tail()
    };
    let mut core = Core::new(config, start(members(&[1, 2, 3], &[])), 1).unwrap();
    let mut follow = |indexes: std::ops::Range<u64>, size| {
        let data = bytes::Bytes::from(vec![0; size]);
        for index in indexes {
            let mut append = append(index, index + 1, index + 1);
            append.entries[0].data = data.clone();
            core.step(append).unwrap();
            settle(&mut core);
        }
        // The WAL is asked to keep the whole log, for members that this one may lead.
        assert_eq!(core.needed_after() + 1, core.log_range().0);
        core.log_bytes() / size
    };
    assert_eq!(follow(10..100, MIB), 20);
    assert!((50..=60).contains(&follow(100..300, MIB / 8)));

    // A leader that runs etcd announces nothing.
    let all = core.log_bytes() / (MIB / 8);
    for (index, kept) in [(0, all), (293, 7), (1000, 0)] {
        let heartbeat = message(MessageType::MsgHeartbeat, 2, 2);
        core.step(Message { index, ..heartbeat }).unwrap();
        settle(&mut core);
        assert_eq!(core.log_bytes() / (MIB / 8), kept);
    }
}

#[test]
fn follower_gets_a_snapshot_if_the_read_of_its_entries_hangs() {
    let mut core = leader(Config {
        catchup_entries: 5000,
        ..config()
    });
    write_without_follower(&mut core, 40);
    let read = heartbeat_response(&mut core).log_reads.remove(0);
    write(&mut core, 29);
    let out = heartbeat_response(&mut core);
    assert_eq!((snapshot_index(&out), out.log_reads.len()), (None, 0));
    write(&mut core, 10);
    assert!(snapshot_index(&heartbeat_response(&mut core)) >= Some(80));
    // The read returns after all.
    serve(&mut core, &read, 3);
    assert!(sent_entries(&core.poll()).is_empty());
}
