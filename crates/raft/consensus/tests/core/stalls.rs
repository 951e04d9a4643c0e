//! When a member counts as stuck.

use api::raftpb::{Message, MessageType};

use crate::group::{Group, TIMEOUT};

pub fn has_entries(message: &Message) -> bool {
    message.r#type() == MessageType::MsgApp && !message.entries.is_empty()
}

/// Asserts that the leader stays and that no member gets stuck.
pub fn assert_calm(group: &mut Group, timeouts: u64) {
    let leader = group.leader();
    for _ in 0..timeouts * TIMEOUT {
        group.run(1);
        assert_eq!((group.leader(), group.stuck()), (leader, vec![]));
    }
}

#[test]
fn follower_is_stuck_until_its_fault_ends() {
    let faults: [fn(&mut Group); 5] = [
        |group| {
            group.member(3).wal_hangs = true;
            group.write(1);
        },
        |group| {
            group.member(3).apply_hangs = true;
            group.write(1);
        },
        |group| {
            group.loses = |it| it.from == 3;
            group.write(1);
        },
        |group| {
            group.loses = |it| it.from == 3;
            group.member(3).core.read_index(&[1]);
        },
        |group| {
            group.loses = |it| it.to == 3 && it.r#type() == MessageType::MsgApp;
            group.write(3);
        },
    ];
    for (number, fault) in faults.iter().enumerate() {
        let mut group = Group::new(3);
        fault(&mut group);
        assert_calm(&mut group, 2);
        group.run(TIMEOUT + 2);
        for _ in 0..10 * TIMEOUT {
            assert_eq!(group.stuck(), [3], "fault {number}");
            group.run(1);
        }
        let member = group.member(3);
        member.wal_hangs = false;
        member.apply_hangs = false;
        group.loses = |_| false;
        group.run(TIMEOUT);
        assert_calm(&mut group, 5);
        assert_eq!(group.leader(), (1, 3));
    }
}

/// Entries that do not get through can block the stream of the heartbeats too.
#[test]
fn follower_that_lacks_entries_stays_stuck_when_it_loses_its_leader() {
    let mut group = Group::new(3);
    group.loses = |it| it.to == 3 && has_entries(it);
    group.write(3);
    group.run(3 * TIMEOUT);
    group.loses = |it| it.to == 3;
    group.run(3 * TIMEOUT);
    assert_eq!(group.member(3).core.leadership().leader, 0);
    assert_eq!(group.stuck(), [3]);
}

#[test]
fn stall_of_all_members_changes_nothing() {
    for is_wal in [true, false] {
        let mut group = Group::new(3);
        for id in 1..=3 {
            let member = group.member(id);
            member.wal_hangs = is_wal;
            member.apply_hangs = !is_wal;
        }
        (1..=3).for_each(|id| group.write(id));
        assert_calm(&mut group, 60);
    }
}
