//! When a member counts as stuck, and when a leader yields.

use api::raftpb::{Message, MessageType};

use crate::group::{Group, TIMEOUT};

fn has_entries(message: &Message) -> bool {
    message.r#type() == MessageType::MsgApp && !message.entries.is_empty()
}

/// Asserts that the leader stays and that no member gets stuck.
fn assert_calm(group: &mut Group, timeouts: u64) {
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
        (member.wal_hangs, member.apply_hangs) = (false, false);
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
            (member.wal_hangs, member.apply_hangs) = (is_wal, !is_wal);
        }
        (1..=3).for_each(|id| group.write(id));
        assert_calm(&mut group, 60);
    }
}

#[test]
fn leader_whose_wal_stays_hung_after_a_shared_stall_yields() {
    for (has_writes, timeouts) in [(true, 1), (false, 12)] {
        let mut group = Group::new(3);
        (1..=3).for_each(|id| group.member(id).wal_hangs = true);
        group.write(1);
        group.run(20 * TIMEOUT);
        (2..=3).for_each(|id| group.member(id).wal_hangs = false);
        if has_writes {
            group.write(2);
        }
        group.run(timeouts * TIMEOUT + 2);
        assert_eq!(group.leader(), (2, 4));
        group.run(2 * TIMEOUT);
        assert_eq!(group.stuck(), [1]);
    }
}

#[test]
fn leader_whose_minimal_quorum_has_a_hung_wal_is_replaced() {
    let cuts: [fn(&Message) -> bool; 2] = [
        |it| it.to == 1 && it.from % 2 == 1,
        |it| it.to.min(it.from) == 1 && it.to.max(it.from) % 2 == 1,
    ];
    for cut in cuts {
        for (count, hung, timeouts) in [(3, 1, 6), (4, 1, 6), (5, 1, 6), (5, 4, 9)] {
            let mut group = Group::new(count);
            group.loses = cut;
            group.write(1);
            group.run(3 * TIMEOUT);
            let committed = group.member(2).core.committed();
            group.member(hung).wal_hangs = true;
            for _ in 0..timeouts * TIMEOUT {
                group.write(1);
                group.run(1);
            }
            assert!(
                group.member(2).core.committed() > committed,
                "{hung} of {count}"
            );
        }
    }
}

#[test]
fn leader_whose_wal_hangs_keeps_its_term_if_the_unheard_voter_is_down() {
    for timeouts in [3, 5, 8, 40] {
        let mut group = Group::new(3);
        group.loses = |it| it.to == 3 || it.from == 3;
        let committed = group.member(2).core.committed();
        group.member(1).wal_hangs = true;
        for _ in 0..timeouts {
            group.write(1);
            assert_calm(&mut group, 1);
        }
        group.member(1).wal_hangs = false;
        group.run(2);
        assert_eq!(group.member(2).core.committed(), committed + timeouts);
        assert_calm(&mut group, 5);
    }
}

/// Selects the messages between member 1 and members 3 and 5.
fn is_cut(message: &Message) -> bool {
    matches!((message.from, message.to), (1, 3 | 5) | (3 | 5, 1))
}

/// Writes at member 1. The `slow` members take `ticks` to sync the entry.
fn write_slowly(group: &mut Group, slow: &[u64], ticks: u64) {
    for id in slow {
        group.member(*id).wal_hangs = true;
    }
    group.write(1);
    group.run(ticks);
    for id in slow {
        group.member(*id).wal_hangs = false;
    }
    group.settle();
}

#[test]
fn slow_leader_yields_to_a_follower_that_hears_a_cut_off_voter() {
    for count in 3..=5 {
        for delay in (3 * TIMEOUT..5 * TIMEOUT).step_by(3) {
            let mut group = Group::new(count);
            group.loses = is_cut;
            group.run(delay);
            write_slowly(&mut group, &[1], TIMEOUT);
            assert_eq!(group.leader(), (2, 4), "{count} voters, {delay} ticks");
        }
    }
}

#[test]
fn slow_leader_stays_and_delays_no_commit_if_the_cut_off_voter_has_died() {
    for ticks in [12, 19, 27, 60] {
        let mut group = Group::new(3);
        group.loses = is_cut;
        group.run(3 * TIMEOUT);
        group.loses = |it| it.to == 3 || it.from == 3;
        group.run(TIMEOUT + 2);
        for _ in 0..20 {
            write_slowly(&mut group, &[1], ticks);
            let leader = &group.member(1).core;
            assert_eq!(leader.committed(), leader.log_range().1, "{ticks} ticks");
            assert_eq!(group.leader(), (1, 3));
        }
    }
}

#[test]
fn slow_leader_stays_despite_a_cut_off_voter_if_a_follower_is_slow_too() {
    for count in 3..=5 {
        let mut group = Group::new(count);
        group.loses = is_cut;
        (0..20).for_each(|_| write_slowly(&mut group, &[1, 2], 19));
        assert_eq!(group.leader(), (1, 3));
    }
}

#[test]
fn only_an_unheard_voter_counts_as_cut_off() {
    for from in [1, 4, 9] {
        let mut group = Group::new(5);
        group.loses = |it| matches!((it.from, it.to), (3 | 5, _) | (_, 3 | 5 | 9));
        group.run(3 * TIMEOUT);
        let request = Message {
            to: 2,
            ..crate::message(MessageType::MsgPreVote, from, 4)
        };
        group.member(2).core.step(request).unwrap();
        write_slowly(&mut group, &[1], 19);
        assert_eq!(group.leader(), (1, 3), "request from {from}");
    }
}

/// Returns the two ends of a message's link, the lower ID first.
fn link(message: &Message) -> (u64, u64) {
    (message.from.min(message.to), message.from.max(message.to))
}

#[test]
fn recovered_leader_reclaims_leadership_if_its_successor_does_not_reach_a_voter() {
    for count in 3..=5 {
        for ticks in [11, 15, 19, 25, 40, 200] {
            let mut group = Group::new(count);
            group.loses = |it| link(it) == (2, 3);
            write_slowly(&mut group, &[1], ticks);
            group.run(6 * TIMEOUT);
            let leader = group.leader().0;
            assert!(
                ![0, 2, 3].contains(&leader),
                "{count} voters, {ticks} ticks"
            );
            assert_calm(&mut group, 20);
        }
    }
}

#[test]
fn stuck_voter_undoes_a_handover_only_if_entries_do_not_reach_it() {
    for (fault, leader) in [("link", (1, 5)), ("wal", (2, 4)), ("apply", (2, 4))] {
        let mut group = Group::new(3);
        write_slowly(&mut group, &[1], 15);
        if fault == "link" {
            group.loses = |it| link(it) == (2, 3) && has_entries(it);
        }
        let voter = group.member(3);
        (voter.wal_hangs, voter.apply_hangs) = (fault == "wal", fault == "apply");
        group.write(3);
        group.run(10 * TIMEOUT);
        assert_eq!(group.leader(), leader, "{fault}");
    }
}

#[test]
fn next_handover_avoids_the_successors_that_did_not_reach_a_voter() {
    let mut group = Group::new(5);
    group.loses = |it| link(it) == (2, 3);
    for leader in [(1, 5), (1, 7), (4, 8)] {
        write_slowly(&mut group, &[1], 15);
        group.run(20 * TIMEOUT);
        assert_eq!(group.leader(), leader);
    }
}

#[test]
fn former_leader_that_stays_slow_does_not_reclaim_leadership() {
    for ticks in [11, 15, 100] {
        let mut group = Group::new(5);
        group.loses = |it| link(it) == (2, 3);
        (0..20).for_each(|_| write_slowly(&mut group, &[1], ticks));
        assert_eq!(group.leader(), (2, 4), "{ticks} ticks");
    }
}

#[test]
fn leadership_settles_if_no_member_reaches_all_others() {
    let mut group = Group::new(5);
    group.loses = |it| matches!(link(it), (1 | 4, 5) | (2, 3));
    group.run(3 * TIMEOUT);
    write_slowly(&mut group, &[1], 15);
    group.run(100 * TIMEOUT);
    assert_eq!(group.leader(), (1, 5));
}

#[test]
fn link_that_breaks_long_after_a_handover_does_not_undo_it() {
    let mut group = Group::new(3);
    write_slowly(&mut group, &[1], 15);
    group.run(8 * TIMEOUT);
    group.loses = |it| link(it) == (2, 3);
    group.run(20 * TIMEOUT);
    assert_eq!(group.leader(), (2, 4));
}

#[test]
fn follower_whose_apply_hangs_is_the_successor_only_as_a_last_resort() {
    for (last_hung, timeouts, leader) in [(2, 2, (3, 4)), (3, 10, (1, 3)), (3, 13, (2, 4))] {
        let mut group = Group::new(3);
        (2..=last_hung).for_each(|id| group.member(id).apply_hangs = true);
        group.write(1);
        group.run(2);
        write_slowly(&mut group, &[1], timeouts * TIMEOUT);
        assert_eq!(group.leader(), leader);
    }
}

#[test]
fn hung_leader_tries_another_successor_after_a_failed_transfer() {
    let mut group = Group::new(5);
    group.loses = |it| it.to == 2 && it.r#type() == MessageType::MsgTimeoutNow;
    write_slowly(&mut group, &[1], 7 * TIMEOUT);
    assert_eq!(group.leader(), (3, 4));
}

#[test]
fn leader_whose_apply_hangs_yields_to_a_member_that_applies() {
    for (hung, timeouts) in [(1, 5), (2, 13)] {
        let mut group = Group::new(3);
        (1..=hung).for_each(|id| group.member(id).apply_hangs = true);
        group.write(1);
        group.run(timeouts * TIMEOUT);
        assert_eq!(group.leader(), (1, 3));
        group.run(1);
        assert_eq!(group.leader(), (hung + 1, 4));
    }
}

#[test]
fn hung_leader_yields_however_often_it_has_yielded_before() {
    for (is_wal, timeouts) in [(true, 3), (false, 13)] {
        let mut group = Group::new(3);
        for round in 0..15 {
            let (leader, term) = group.leader();
            let member = group.member(leader);
            (member.wal_hangs, member.apply_hangs) = (is_wal, !is_wal);
            group.write(leader);
            group.run(timeouts * TIMEOUT + 2);
            assert_eq!(group.leader().1, term + 1, "round {round}");
            let member = group.member(leader);
            (member.wal_hangs, member.apply_hangs) = (false, false);
            group.run(TIMEOUT);
        }
    }
}

#[test]
fn short_stalls_of_every_leader_move_leadership_ever_less_often() {
    let mut group = Group::new(3);
    for _ in 0..60 {
        let (leader, _) = group.leader();
        group.member(leader).wal_hangs = true;
        group.write(leader);
        group.run(5 * TIMEOUT / 2);
        group.member(leader).wal_hangs = false;
        group.run(TIMEOUT / 2);
    }
    // Each member yields at once, and after 4, 16 and 64 timeouts.
    assert_eq!(group.leader().1, 3 + 3 * 4);
}

#[test]
fn defragmentation_counts_as_a_hang_only_if_it_does_not_end() {
    let mut group = Group::new(3);
    let leader = group.member(1);
    (leader.apply_hangs, leader.is_defragmenting) = (true, true);
    group.write(1);
    assert_calm(&mut group, 30);
    group.run(5 * TIMEOUT);
    assert_eq!(group.leader(), (2, 4));
}

fn break_streams(group: &mut Group, followers: &[u64]) {
    for id in followers {
        group.member(1).core.report_unreachable(*id);
    }
    group.run(1);
}

#[test]
fn leader_steps_down_when_new_streams_deliver_no_entries_either() {
    let mut group = Group::new(3);
    group.loses = |it| it.from == 1 && has_entries(it);
    group.write(1);
    // So far, this could be a full link.
    assert_calm(&mut group, 30);
    break_streams(&mut group, &[2, 3]);
    break_streams(&mut group, &[2, 3]);
    assert_calm(&mut group, 5);
    break_streams(&mut group, &[2]);
    assert_calm(&mut group, 1);
    break_streams(&mut group, &[3]);
    assert_eq!(group.leader(), (2, 4));
    assert_calm(&mut group, 10);
}

#[test]
fn leader_stays_while_entries_arrive_between_the_breaks() {
    let mut group = Group::new(3);
    for _ in 0..4 {
        group.loses = has_entries;
        group.write(1);
        assert_calm(&mut group, 5);
        break_streams(&mut group, &[2, 3]);
        group.loses = |_| false;
        assert_calm(&mut group, 1);
    }
    assert_eq!(group.leader(), (1, 3));
}
