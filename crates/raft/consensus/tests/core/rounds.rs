//! Rounds that confirm the leadership.

use api::raftpb::Message;

use crate::group::{Group, TIMEOUT};

#[test]
fn round_needs_a_quorum_and_a_leader() {
    let mut group = Group::new(3);
    group.loses = |it| it.from != 1;
    (1..=2).for_each(|id| group.member(id).core.confirm_leadership(7));
    group.run(2);
    assert_eq!(group.member(1).confirmed, []);
    group.loses = |it| it.from == 3;
    (1..=2).for_each(|id| group.member(id).core.confirm_leadership(8));
    group.settle();
    assert_eq!(group.member(1).confirmed, [(3, 8)]);
    assert_eq!(group.member(2).confirmed, []);
}

/// Ticks the leader as the driver does, and returns its messages without delivering them.
fn tick(group: &mut Group, stamp: u64) -> Vec<Message> {
    let leader = &mut group.member(1).core;
    leader.tick();
    leader.stamp_heartbeats(stamp);
    leader.poll().messages
}

fn deliver(group: &mut Group, messages: &[Message], to: u64) {
    let message = messages.iter().find(|it| it.to == to).unwrap();
    group.member(to).core.step(message.clone()).unwrap();
    group.settle();
}

#[test]
fn round_of_a_tick_needs_no_further_message() {
    let mut group = Group::new(3);
    let heartbeats = tick(&mut group, 7);
    assert_eq!(heartbeats.len(), 2);
    deliver(&mut group, &heartbeats, 2);
    assert_eq!(group.member(1).confirmed, [(3, 7)]);
}

#[test]
fn answers_to_different_rounds_confirm_the_earlier_one() {
    let mut group = Group::new(5);
    let first = tick(&mut group, 7);
    let second = tick(&mut group, 8);
    deliver(&mut group, &first, 2);
    assert_eq!(group.member(1).confirmed, []);
    deliver(&mut group, &second, 3);
    assert_eq!(group.member(1).confirmed, [(3, 7)]);
}

#[test]
fn one_heartbeat_confirms_both_a_read_and_a_round() {
    let mut group = Group::new(3);
    group.member(1).core.read_index(&[1]);
    let lost = group.member(1).core.poll().messages;
    assert_eq!(lost.len(), 2);
    let heartbeats = tick(&mut group, 7);
    deliver(&mut group, &heartbeats, 2);
    assert_eq!(group.member(1).confirmed, [(3, 7)]);
    assert!(group.member(1).reads[0].result.is_ok());
}

#[test]
fn stamp_that_was_never_sent_confirms_nothing() {
    let mut group = Group::new(3);
    let mut heartbeats = tick(&mut group, 7);
    for heartbeat in &mut heartbeats {
        heartbeat.context = "r99999999".into();
    }
    deliver(&mut group, &heartbeats, 2);
    deliver(&mut group, &heartbeats, 3);
    assert_eq!(group.member(1).confirmed, []);
}

#[test]
fn round_ends_with_its_term() {
    let mut group = Group::new(3);
    group.loses = |it| it.from == 1 || it.to == 1;
    group.member(1).core.confirm_leadership(7);
    group.run(4 * TIMEOUT);
    group.loses = |_| false;
    group.run(TIMEOUT);
    let (successor, _) = group.leader();
    group.member(successor).core.transfer_leader(1);
    group.run(TIMEOUT);
    assert_eq!(group.leader().0, 1);
    assert_eq!(group.member(1).confirmed, []);
}
