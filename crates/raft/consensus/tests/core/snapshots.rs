//! Snapshots, and the compaction of the log.

use api::raftpb::{HardState, Message, MessageType};
use consensus::{Config, Core, Position, Start};

use crate::{
    acknowledge, add_learner, core, entries, leader, members, message, of_kind, persist, proposals,
    settle, snapshot_message, start,
};

#[test]
fn rule_c_received_snapshot_is_applied_once_durable() {
    let mut core = core(&[1, 2, 3], &[]);
    core.step(snapshot_message(50)).unwrap();
    let out = core.poll();
    assert!(out.messages.is_empty() && out.apply.is_empty());
    let [snapshot, rest] = &out.persist[..] else {
        panic!("{:?}", out.persist)
    };
    assert_eq!(snapshot.snapshot.as_ref().unwrap().metadata.index, 50);
    assert_eq!(
        snapshot.hard_state.unwrap().commit,
        50,
        "or a restart ignores the snapshot"
    );
    assert!(snapshot.entries.is_empty() && rest.snapshot.is_none());
    // No election starts meanwhile, however long the write takes.
    for _ in 0..100 {
        core.tick();
    }
    assert!(core.poll().messages.is_empty());
    // The snapshot already reflects an earlier conf change that the state machine is still
    // applying.
    let now = core.apply_conf_change(11, Some(&add_learner(9))).unwrap();
    assert_eq!(now, members(&[1, 2, 3], &[4]));
    persist(&mut core, &out.persist);
    let out = core.poll();
    assert_eq!(of_kind(&out, MessageType::MsgAppResp)[0].index, 50);
    assert_eq!(out.apply[0].snapshot.as_ref().unwrap().metadata.index, 50);
    assert_eq!(core.log_range(), (51, 50));
}

#[test]
fn a_follower_that_is_too_far_behind_is_offered_a_snapshot() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    core.compact_to(11);
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    let behind = Message {
        index: 10,
        reject: true,
        reject_hint: 0,
        log_term: 0,
        ..message(MessageType::MsgAppResp, 3, 3)
    };
    core.step(behind).unwrap();
    let out = settle(&mut core);
    let wanted = &out.apply[0].send_snapshots[0];
    assert_eq!(
        (wanted.to, wanted.snapshot.as_ref().unwrap().metadata.index),
        (3, 11)
    );
    assert!(of_kind(&out, MessageType::MsgSnap).is_empty());
    core.report_snapshot(3, true);
    core.propose(proposals(1));
    acknowledge(&mut core, 3, 11);
    let out = settle(&mut core);
    assert!(
        of_kind(&out, MessageType::MsgApp)
            .iter()
            .any(|message| message.to == 3)
    );
}

#[test]
fn discards_wal_tail_replaced_by_received_snapshot() {
    // Entries of term 2, then a snapshot of term 3, then a crash before any further append.
    let begin = Start {
        conf_state: members(&[1, 2, 3], &[]),
        hard_state: HardState {
            term: 3,
            vote: 0,
            commit: 5,
        },
        snapshot: Position { index: 5, term: 3 },
        entries: entries(6..=9, 2),
        applied: 5,
        ..Start::default()
    };
    let core = Core::new(Config::new(1), begin, 1).unwrap();
    assert_eq!(core.last_position(), Position { index: 5, term: 3 });
}

#[test]
fn the_log_keeps_what_lagging_followers_may_need() {
    let config = Config {
        catchup_entries: 50,
        ..Config::new(1)
    };
    // Frequent compaction, as with a small `--snapshot-count`, keeps the log closer to its target
    // size.
    let often = Config {
        compact_every: 10,
        catchup_entries: 5,
        ..config.clone()
    };
    let mut core = Core::new(often, start(members(&[1], &[])), 1).unwrap();
    core.campaign();
    for _ in 0..40 {
        core.propose(proposals(1));
        settle(&mut core);
    }
    let (first, last) = core.log_range();
    assert!((4..=15).contains(&(last - first)), "{first} to {last}");
    let mut core = Core::new(config, start(members(&[1], &[])), 1).unwrap();
    core.campaign();
    settle(&mut core);
    for _ in 0..40 {
        core.propose(proposals(10));
        settle(&mut core);
    }
    let (first, last) = core.log_range();
    assert_eq!(last, 411);
    assert!((50..200).contains(&(last - first)), "{first} to {last}");
}
