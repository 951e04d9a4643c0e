//! When a leader gives up its leadership, who succeeds it, and what a failed attempt costs.

use api::raftpb::{Message, MessageType};
use consensus::Config;

use crate::group::{Group, TIMEOUT};
use crate::stalls::{assert_calm, has_entries};
use crate::{append, core, message, settle};

/// A sync that does not end within any test.
const HUNG: u64 = 1_000_000;
/// The ticks from the start of a pause to a new leader, including one split vote.
const ELECTION: u64 = 4 * TIMEOUT;

/// Returns groups of `count` voters that differ in their election timeouts.
fn groups(count: u64) -> impl Iterator<Item = Group> {
    groups_with(count, true)
}

fn groups_with(count: u64, pre_vote: bool) -> impl Iterator<Item = Group> {
    (0..4).map(move |seed| {
        Group::with(count, |id| Config {
            seed,
            pre_vote,
            ..Config::new(id)
        })
    })
}

/// Returns the two ends of a message's link, the lower ID first.
fn link(message: &Message) -> (u64, u64) {
    (message.from.min(message.to), message.from.max(message.to))
}

/// Selects the messages between member 1 and members 3 and 5.
fn is_cut(message: &Message) -> bool {
    matches!(link(message), (1, 3 | 5))
}

/// What a client of member 2 sees, in ticks.
#[derive(Debug, Default)]
struct Service {
    /// The longest time without a commit.
    gap: u64,
    /// The total time without a commit.
    stalled: u64,
    /// The total time without a leader.
    leaderless: u64,
}

/// Writes at member 2 in every tick.
fn load(group: &mut Group, ticks: u64) -> Service {
    let mut service = Service::default();
    let mut gap = 0;
    for _ in 0..ticks {
        let committed = group.member(2).core.committed();
        group.write(2);
        group.run(1);
        let has_stalled = group.member(2).core.committed() == committed;
        gap = if has_stalled { gap + 1 } else { 0 };
        service.gap = service.gap.max(gap);
        service.stalled += u64::from(has_stalled);
        service.leaderless += u64::from(group.leaderless().contains(&2));
    }
    service
}

#[track_caller]
fn assert_replaced(group: &Group) {
    assert!(group.leader().0 > 1, "{:?}", group.leader());
}

#[test]
fn leader_whose_disk_alone_is_slow_is_replaced() {
    for count in 3..=5 {
        for ticks in [15, 25, HUNG] {
            for mut group in groups(count) {
                group.member(1).disk.ticks = ticks;
                let service = load(&mut group, 10 * TIMEOUT);
                assert_replaced(&group);
                assert!(service.gap <= ELECTION, "{ticks} ticks: {service:?}");
                let leader = group.leader();
                assert_eq!(load(&mut group, 10 * TIMEOUT).stalled, 0);
                assert_eq!(group.leader(), leader);
            }
        }
    }
}

#[test]
fn syncs_within_an_election_timeout_cause_no_pause() {
    let mut group = Group::new(3);
    group.member(1).disk.ticks = TIMEOUT - 1;
    assert_eq!(load(&mut group, 30 * TIMEOUT).stalled, 0);
    assert_eq!(group.leader(), (1, 3));
}

#[test]
fn leader_stays_unless_a_quorum_of_followers_is_faster() {
    for ticks in [3, 6, 9, 15, 20] {
        for slow in [&[1, 2, 3][..], &[1, 3], &[2, 3]] {
            let mut group = Group::new(3);
            for id in slow {
                group.member(*id).disk.ticks = ticks;
            }
            assert_eq!(load(&mut group, 60 * TIMEOUT).leaderless, 0);
            assert_eq!(group.leader(), (1, 3), "{ticks} ticks on {slow:?}");
        }
    }
}

#[test]
fn syncs_of_a_local_snapshot_cause_no_pause() {
    let mut group = Group::new(3);
    (1..=3).for_each(|id| group.member(id).disk.ticks = 15);
    load(&mut group, 5 * TIMEOUT);
    group.member(1).disk.ticks = 5 * 15;
    assert_eq!(load(&mut group, 9 * TIMEOUT).leaderless, 0);
    assert_eq!(group.leader(), (1, 3));
}

#[test]
fn leader_whose_wal_stays_hung_after_a_shared_stall_is_replaced() {
    for has_writes in [true, false] {
        let mut group = Group::new(3);
        (1..=3).for_each(|id| group.member(id).wal_hangs = true);
        group.write(1);
        group.run(20 * TIMEOUT);
        (2..=3).for_each(|id| group.member(id).wal_hangs = false);
        if has_writes {
            group.write(2);
            group.run(ELECTION);
        } else {
            group.run(12 * TIMEOUT + ELECTION);
        }
        assert_replaced(&group);
        group.run(2 * TIMEOUT);
        assert_eq!(group.stuck(), [1]);
    }
}

/// The follower that lags may be waiting for entries that the leader cannot read.
#[test]
fn hung_leader_is_replaced_by_the_only_faster_follower() {
    for mut group in groups(3) {
        group.loses = |it| link(it) == (1, 3) && has_entries(it);
        group.member(1).wal_hangs = true;
        load(&mut group, 5 * TIMEOUT + ELECTION);
        assert_eq!(group.leader().0, 2);
    }
}

#[test]
fn leader_whose_minimal_quorum_has_a_hung_wal_is_replaced() {
    let cuts: [fn(&Message) -> bool; 2] = [|it| it.to == 1 && it.from % 2 == 1, is_cut];
    for cut in cuts {
        for (count, hung, timeouts) in [(3, 1, 6), (4, 1, 6), (5, 1, 6), (5, 4, 9)] {
            let mut group = Group::new(count);
            group.loses = cut;
            group.write(1);
            group.run(3 * TIMEOUT);
            let committed = group.member(2).core.committed();
            group.member(hung).wal_hangs = true;
            load(&mut group, timeouts * TIMEOUT);
            let now = group.member(2).core.committed();
            assert!(now > committed, "{hung} of {count}");
        }
    }
}

#[test]
fn slow_leader_that_is_cut_off_from_a_voter_is_replaced() {
    for count in 3..=5 {
        for ticks in [15, 22, 39] {
            for mut group in groups(count) {
                group.loses = is_cut;
                group.run(3 * TIMEOUT);
                group.member(1).disk.ticks = ticks;
                load(&mut group, 10 * TIMEOUT);
                assert_replaced(&group);
            }
        }
    }
}

#[test]
fn slow_leader_that_is_cut_off_from_a_voter_is_replaced_without_pre_vote() {
    for ticks in [15, 22, 39] {
        for mut group in groups_with(3, false) {
            group.loses = is_cut;
            group.run(3 * TIMEOUT);
            group.member(1).disk.ticks = ticks;
            load(&mut group, 30 * TIMEOUT);
            assert_replaced(&group);
        }
    }
}

#[test]
fn slow_leader_that_is_cut_off_from_a_voter_is_replaced_under_single_writes() {
    for mut group in groups(3) {
        group.loses = is_cut;
        group.run(3 * TIMEOUT);
        group.member(1).disk.ticks = 22;
        for _ in 0..3 {
            group.write(2);
            group.run(25);
        }
        assert_replaced(&group);
    }
}

#[test]
fn stall_that_begins_with_a_cut_costs_half_an_election_timeout_more_than_in_etcd() {
    for mut group in groups(3) {
        load(&mut group, TIMEOUT);
        group.loses = is_cut;
        group.member(1).wal_hangs = true;
        load(&mut group, TIMEOUT / 2 + 2 * TIMEOUT);
        assert_eq!(group.leader(), (2, 4));
    }
}

#[test]
fn slow_leader_stays_despite_a_cut_off_voter_if_a_follower_is_slow_too() {
    for count in 3..=4 {
        let mut group = Group::new(count);
        group.loses = is_cut;
        (1..=2).for_each(|id| group.member(id).disk.ticks = 19);
        load(&mut group, 40 * TIMEOUT);
        assert_eq!(group.leader(), (1, 3));
    }
}

#[test]
fn slow_leader_keeps_its_term_and_mostly_its_follower_if_the_unheard_voter_is_down() {
    for ticks in [15, 27, 60, HUNG] {
        for mut group in groups(3) {
            group.loses = |it| it.to == 3 || it.from == 3;
            group.member(1).disk.ticks = ticks;
            let service = load(&mut group, 60 * TIMEOUT);
            assert!(service.leaderless <= 6 * TIMEOUT, "{ticks}: {service:?}");
            assert_eq!(group.leader(), (1, 3));
        }
    }
}

#[test]
fn pause_ends_with_the_stall_and_loses_no_proposal() {
    for ticks in [12, 19, 27, 30, 50, 80, 400] {
        let mut group = Group::new(3);
        group.loses = |it| it.to == 3 || it.from == 3;
        let committed = group.member(2).core.committed();
        group.member(1).wal_hangs = true;
        for _ in 0..ticks {
            group.write(1);
            group.run(1);
        }
        group.member(1).wal_hangs = false;
        group.settle();
        group.run(1);
        assert_eq!(group.member(2).core.committed(), committed + ticks);
        assert_calm(&mut group, 5);
    }
}

#[test]
fn hung_leader_passes_the_proposals_of_its_pause_on_to_its_successor() {
    let mut group = Group::new(3);
    let committed = group.member(2).core.committed();
    group.member(1).wal_hangs = true;
    load(&mut group, TIMEOUT + ELECTION);
    assert_replaced(&group);
    // A new leader appends one entry of its own.
    let expected = committed + TIMEOUT + ELECTION + 1;
    assert_eq!(group.member(2).core.committed(), expected);
}

#[test]
fn slow_leader_keeps_its_term_if_its_followers_reach_only_it() {
    for count in 3..=5 {
        for ticks in [15, 25, HUNG] {
            for mut group in groups(count) {
                group.loses = |it| link(it).0 != 1;
                group.member(1).disk.ticks = ticks;
                let service = load(&mut group, 60 * TIMEOUT);
                assert_eq!(group.leader(), (1, 3));
                // The followers commit between the attempts, which become rarer.
                assert!(service.gap <= 25, "{ticks}: {service:?}");
                assert!(service.stalled <= 20 * TIMEOUT, "{ticks}: {service:?}");
                group.member(1).disk.ticks = 0;
                group.run(2);
                assert!(group.leaderless().is_empty());
            }
        }
    }
}

#[test]
fn voter_that_reaches_only_the_slow_leader_does_not_succeed_it() {
    for mut group in groups(5) {
        group.loses = |it| link(it).0 == 2;
        group.member(1).disk.ticks = 25;
        load(&mut group, 10 * TIMEOUT);
        assert!(group.leader().0 > 2, "{:?}", group.leader());
    }
}

#[test]
fn hung_leader_is_replaced_once_its_followers_reach_each_other_again() {
    let mut group = Group::new(3);
    group.loses = |it| link(it) == (2, 3);
    group.member(1).wal_hangs = true;
    load(&mut group, 200 * TIMEOUT);
    group.loses = |_| false;
    load(&mut group, 12 * TIMEOUT + ELECTION);
    assert_replaced(&group);
}

#[test]
fn follower_whose_apply_hangs_lets_the_other_succeed_a_slow_leader() {
    for (ticks, hung) in [(15, 2), (15, 3), (HUNG, 2), (HUNG, 3)] {
        for mut group in groups(3) {
            group.member(hung).apply_hangs = true;
            load(&mut group, 3 * TIMEOUT);
            group.member(1).disk.ticks = ticks;
            load(&mut group, TIMEOUT + ELECTION);
            assert_eq!(group.leader().0, 5 - hung);
        }
    }
}

/// A transfer would end the term, although its target cannot be elected.
#[test]
fn slow_leader_keeps_its_term_if_the_healthy_follower_reaches_only_it() {
    for mut group in groups(3) {
        group.loses = |it| link(it) == (2, 3);
        group.member(3).apply_hangs = true;
        load(&mut group, 3 * TIMEOUT);
        group.member(1).disk.ticks = 25;
        let service = load(&mut group, 30 * TIMEOUT);
        assert_eq!(group.leader(), (1, 3));
        assert!(service.gap <= 25, "{service:?}");
    }
}

#[test]
fn hung_leader_is_replaced_even_if_no_follower_applies() {
    let mut group = Group::new(3);
    (2..=3).for_each(|id| group.member(id).apply_hangs = true);
    group.member(1).wal_hangs = true;
    load(&mut group, TIMEOUT + ELECTION);
    assert_replaced(&group);
}

#[test]
fn pauses_double_until_followers_with_longer_timeouts_campaign() {
    for (patient, factor, timeouts) in [(2, 5, 32), (3, 5, 32), (2, 20, 120)] {
        let mut group = Group::with(3, |id| Config {
            election_ticks: TIMEOUT as u32 * if id >= patient { factor } else { 1 },
            ..Config::new(id)
        });
        group.member(1).wal_hangs = true;
        load(&mut group, timeouts * TIMEOUT);
        assert_replaced(&group);
    }
}

#[test]
fn pauses_stay_bounded_if_no_follower_ever_campaigns() {
    let mut group = Group::with(3, |id| Config {
        election_ticks: TIMEOUT as u32 * if id > 1 { 1000 } else { 1 },
        ..Config::new(id)
    });
    group.member(1).wal_hangs = true;
    let gap = load(&mut group, 250 * TIMEOUT).gap;
    assert_eq!(gap.div_ceil(TIMEOUT), 48);
}

#[test]
fn operator_can_move_the_leadership_during_a_pause() {
    let mut group = Group::new(3);
    group.member(1).wal_hangs = true;
    assert!(load(&mut group, TIMEOUT + 4).stalled > 0);
    group.member(1).core.transfer_leader(3);
    group.run(1);
    assert_eq!(group.leader(), (3, 4));
}

#[test]
fn leader_whose_apply_hangs_is_replaced_by_a_member_that_applies() {
    for (hung, timeouts) in [(1, 3), (2, 13)] {
        for mut group in groups(3) {
            (1..=hung).for_each(|id| group.member(id).apply_hangs = true);
            assert_eq!(load(&mut group, timeouts * TIMEOUT).stalled, 0);
            assert_eq!(group.leader(), (1, 3));
            load(&mut group, ELECTION);
            assert!(group.leader().0 > hung, "{:?}", group.leader());
        }
    }
}

#[test]
fn leader_whose_apply_hangs_does_not_pause_for_a_voter_whose_wal_hangs() {
    for mut group in groups(3) {
        group.member(1).apply_hangs = true;
        group.member(3).wal_hangs = true;
        load(&mut group, 10 * TIMEOUT);
        let service = load(&mut group, 60 * TIMEOUT);
        assert!(service.gap < TIMEOUT, "{service:?}");
        group.member(3).wal_hangs = false;
        load(&mut group, 20 * TIMEOUT);
        assert_replaced(&group);
    }
}

#[test]
fn hung_leader_is_replaced_however_often_it_has_been_before() {
    for (is_wal, timeouts) in [(true, 1), (false, 3)] {
        let mut group = Group::new(3);
        for round in 0..15 {
            let (leader, _) = group.leader();
            let member = group.member(leader);
            member.wal_hangs = is_wal;
            member.apply_hangs = !is_wal;
            load(&mut group, timeouts * TIMEOUT + ELECTION);
            assert!(![0, leader].contains(&group.leader().0), "round {round}");
            let member = group.member(leader);
            member.wal_hangs = false;
            member.apply_hangs = false;
            group.run(TIMEOUT);
        }
    }
}

/// The pause is then shorter than any election timeout.
#[test]
fn single_stalls_of_less_than_two_election_timeouts_keep_the_leader() {
    for mut group in groups(3) {
        for _ in 0..5 {
            group.member(1).wal_hangs = true;
            assert_eq!(load(&mut group, 18).leaderless, 0);
            group.member(1).wal_hangs = false;
            load(&mut group, TIMEOUT);
        }
        assert_eq!(group.leader(), (1, 3));
    }
}

#[test]
fn defragmentation_counts_as_a_hang_only_if_it_does_not_end() {
    let mut group = Group::new(3);
    let leader = group.member(1);
    leader.apply_hangs = true;
    leader.is_defragmenting = true;
    group.write(1);
    assert_calm(&mut group, 30);
    group.run(2 * TIMEOUT + ELECTION);
    assert_replaced(&group);
}

fn break_streams(group: &mut Group, followers: &[u64]) {
    for id in followers {
        group.member(1).core.report_unreachable(*id);
    }
    group.run(1);
}

#[test]
fn leader_is_replaced_when_new_streams_deliver_no_entries_either() {
    let mut group = Group::new(3);
    group.loses = |it| it.from == 1 && has_entries(it);
    group.write(1);
    // So far, this could be a full link.
    assert_calm(&mut group, 30);
    break_streams(&mut group, &[2, 3]);
    break_streams(&mut group, &[2, 3]);
    assert_calm(&mut group, 5);
    break_streams(&mut group, &[2]);
    assert_calm(&mut group, 3);
    break_streams(&mut group, &[3]);
    group.run(ELECTION);
    assert_replaced(&group);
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

/// Some builds of Stele 0.1.0 send heartbeat responses to the other followers when entries do not
/// arrive.
#[test]
fn follower_ignores_heartbeat_responses() {
    let mut core = core(&[1, 2, 3], &[]);
    core.step(append(10, 11, 10)).unwrap();
    settle(&mut core);
    for kind in [MessageType::MsgHeartbeatResp, MessageType::MsgPreVote] {
        let term = 2 + u64::from(kind == MessageType::MsgPreVote);
        core.step(message(kind, 3, term)).unwrap();
        assert_eq!(core.poll().messages, []);
    }
}

#[test]
fn leader_stays_while_the_responses_queue_behind_forwarded_proposals() {
    let mut group = Group::new(3);
    let leader = group.leader();
    group.loses = |it| it.to == 1 && it.r#type() != api::raftpb::MessageType::MsgProp;
    for _ in 0..8 {
        group.write(2);
        group.run(TIMEOUT / 2);
    }
    assert_eq!((group.leader(), group.leaderless()), (leader, vec![]));
    group.run(6 * TIMEOUT);
    assert_ne!(group.leader(), leader);
}
