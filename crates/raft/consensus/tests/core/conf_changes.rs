//! Conf changes, of which a leader appends one at a time.

use api::raftpb::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};
use bytes::Bytes;
use consensus::{Core, Output};
use prost::Message as _;

use crate::{acknowledge, add_learner, leader, leader_of, members, message, of_kind, settle};

#[test]
fn rule_a_leader_accepts_etcd_add_learner() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    let data = Bytes::from(add_learner(4).encode_to_vec());
    let entry = Entry {
        r#type: EntryType::ConfChange as i32,
        data: data.clone(),
        ..Entry::default()
    };
    let forwarded = Message {
        entries: vec![entry],
        ..message(MessageType::MsgProp, 2, 0)
    };
    core.step(forwarded).unwrap();
    let out = settle(&mut core);
    let sent = of_kind(&out, MessageType::MsgApp)[0]
        .entries
        .last()
        .unwrap();
    assert_eq!(
        (sent.r#type, &sent.data),
        (EntryType::ConfChange as i32, &data)
    );
    assert_eq!(out.persist[0].entries.last().unwrap().data, data);
    acknowledge(&mut core, 2, 12);
    let out = core.poll();
    assert_eq!(out.apply[0].entries.last().unwrap().data, data);
    let now = core.apply_conf_change(12, Some(&add_learner(4))).unwrap();
    assert_eq!(now, members(&[1, 2, 3], &[4]));
}

#[test]
fn second_conf_change_waits_for_the_first() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    core.propose_conf_change(&add_learner(4), consensus::Handoff::default());
    core.propose_conf_change(&add_learner(5), consensus::Handoff::default());
    let changes = |out: &Output| {
        let written = out.persist.iter().flat_map(|job| &job.entries);
        written
            .map(|entry| (entry.index, entry.r#type == EntryType::ConfChange as i32))
            .collect::<Vec<_>>()
    };
    // Raft would append an empty entry for the second.
    assert_eq!(changes(&settle(&mut core)), [(12, true)]);
    acknowledge(&mut core, 2, 12);
    let out = core.poll();
    assert_eq!(out.apply[0].entries[0].index, 12);
    core.apply_conf_change(12, Some(&add_learner(4))).unwrap();
    assert!(core.wants_applied());
    assert_eq!(changes(&core.poll()), []);
    core.applied(12);
    assert_eq!(changes(&settle(&mut core)), [(13, true)]);
    assert!(!core.wants_applied());
}

#[test]
fn pending_conf_change_holds_up_forwarded_changes_but_not_forwarded_writes() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    core.propose_conf_change(&add_learner(4), consensus::Handoff::default());
    settle(&mut core);
    let change = Entry {
        r#type: EntryType::ConfChange as i32,
        data: add_learner(5).encode_to_vec().into(),
        ..Entry::default()
    };
    let write = Entry {
        data: Bytes::from_static(b"write"),
        ..Entry::default()
    };
    let forwarded = Message {
        entries: vec![change.clone(), write.clone()],
        ..message(MessageType::MsgProp, 2, 0)
    };
    let appended = |core: &mut Core| {
        let written = settle(core).persist.into_iter().flat_map(|job| job.entries);
        written.map(|entry| entry.data).collect::<Vec<_>>()
    };
    core.step(forwarded).unwrap();
    assert_eq!(appended(&mut core), [write.data]);
    acknowledge(&mut core, 2, 12);
    core.poll();
    core.apply_conf_change(12, Some(&add_learner(4))).unwrap();
    core.applied(12);
    assert_eq!(appended(&mut core), [change.data]);
}

#[test]
fn deposed_leader_drops_a_conf_change_that_waited_for_another() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    core.propose_conf_change(&add_learner(4), consensus::Handoff::default());
    core.propose_conf_change(&add_learner(5), consensus::Handoff::default());
    settle(&mut core);
    core.step(message(MessageType::MsgHeartbeat, 2, 4)).unwrap();
    let out = settle(&mut core);
    assert_eq!(of_kind(&out, MessageType::MsgProp).len(), 0);
    assert_eq!(out.dropped, [add_learner(5).id]);
    // A later change is forwarded, as by any follower.
    core.propose_conf_change(&add_learner(6), consensus::Handoff::default());
    assert_eq!(of_kind(&settle(&mut core), MessageType::MsgProp).len(), 1);
}

#[test]
fn concurrent_conf_changes_stop_before_they_break_the_quorum() {
    use ConfChangeType::{AddNode, RemoveNode};
    // Only the last change of each series costs the quorum.
    for (kind, ids) in [(AddNode, [4, 5, 6]), (RemoveNode, [2, 3, 1])] {
        let change = |node_id| ConfChange {
            r#type: kind as i32,
            node_id,
            ..add_learner(node_id)
        };
        let mut core = leader();
        core.tick();
        acknowledge(&mut core, 2, 11);
        settle(&mut core);
        for id in ids {
            core.propose_conf_change(&change(id), consensus::Handoff::default());
        }
        let appends = |out: Output| out.persist.iter().any(|job| !job.entries.is_empty());
        for (index, id) in (12..).zip(&ids[..2]) {
            assert!(appends(settle(&mut core)), "{kind:?} {id}");
            for follower in [2, 3].iter().filter(|it| kind == AddNode || *it >= id) {
                acknowledge(&mut core, *follower, index);
            }
            core.poll();
            core.apply_conf_change(index, Some(&change(*id))).unwrap();
            core.applied(index);
        }
        assert!(!appends(settle(&mut core)), "{kind:?}");
    }
}

#[test]
fn held_conf_change_is_judged_by_its_kind_and_member() {
    use ConfChangeType::{AddLearnerNode, AddNode, RemoveNode, UpdateNode};
    let change = |kind: ConfChangeType, node_id| ConfChange {
        r#type: kind as i32,
        ..add_learner(node_id)
    };
    // The first change leaves voters 1 to 3, of which 3 is down, and learner 5.
    for (kind, id, is_safe) in [
        (RemoveNode, 2, false),
        (RemoveNode, 3, true),
        (RemoveNode, 5, true),
        (AddNode, 5, true),
        (AddNode, 6, false),
        (AddLearnerNode, 6, true),
        (UpdateNode, 3, true),
    ] {
        let mut core = leader_of(&[1, 2, 3, 4], &[5]);
        let first = change(RemoveNode, 4);
        core.tick();
        core.propose_conf_change(&first, consensus::Handoff::default());
        core.propose_conf_change(&change(kind, id), consensus::Handoff::default());
        for index in [11, 12] {
            settle(&mut core);
            acknowledge(&mut core, 2, index);
            acknowledge(&mut core, 4, index);
        }
        core.poll();
        core.apply_conf_change(12, Some(&first)).unwrap();
        core.applied(12);
        settle(&mut core);
        assert_eq!(core.log_range().1 == 13, is_safe, "{kind:?} {id}");
    }
}

#[test]
fn conf_change_is_reported_until_it_is_committed() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    assert!(!core.has_uncommitted_change());
    core.propose_conf_change(&add_learner(4), consensus::Handoff::default());
    settle(&mut core);
    assert!(core.has_uncommitted_change());
    acknowledge(&mut core, 2, 12);
    assert!(!core.has_uncommitted_change());
}
