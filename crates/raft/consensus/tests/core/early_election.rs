//! Elections that start because the leader refuses connections.

use api::raftpb::{Message, MessageType};
use consensus::{Config, ReadOutcome};

use crate::group::{Group, TIMEOUT};
use crate::{core, message, of_kind, settle};

/// Cuts off member 1. The members of each of `batches` notice that at the same moment.
fn lose_leader(group: &mut Group, batches: &[&[u64]]) {
    group.loses = |it| it.from == 1 || it.to == 1;
    for batch in batches {
        for id in *batch {
            group.member(*id).core.report_down(1);
        }
        group.settle();
    }
}

#[test]
fn one_round_elects_a_leader_in_whatever_order_the_voters_notice() {
    let orders: [(u64, &[&[u64]]); 7] = [
        (3, &[&[2, 3]]),
        (3, &[&[2], &[3]]),
        (3, &[&[3], &[2]]),
        (5, &[&[2, 3, 4, 5]]),
        (5, &[&[2], &[3, 4, 5]]),
        (5, &[&[4, 5], &[2, 3]]),
        (5, &[&[5], &[3], &[2], &[4]]),
    ];
    for (count, order) in orders {
        let mut group = Group::new(count);
        lose_leader(&mut group, order);
        assert_eq!(group.leader(), (2, 4), "{order:?}");
        assert!(group.member(2).core.is_election_early());
        group.run(TIMEOUT + 1);
        assert!(!group.member(2).core.is_election_early());
    }
}

#[test]
fn longest_log_wins() {
    let mut group = Group::new(3);
    group.loses = |it| it.to == 2;
    group.write(1);
    lose_leader(&mut group, &[&[2, 3]]);
    assert_eq!(group.leader(), (3, 4));
}

#[test]
fn stuck_member_lets_another_one_win() {
    let mut group = Group::new(3);
    group.member(2).apply_hangs = true;
    group.write(1);
    group.run(3 * TIMEOUT);
    lose_leader(&mut group, &[&[2, 3]]);
    assert_eq!(group.leader(), (3, 4));
}

#[test]
fn one_voter_cannot_depose_the_leader() {
    let mut group = Group::new(3);
    group.loses = |it| matches!((it.from, it.to), (1, 2) | (2, 1));
    group.member(2).core.report_down(1);
    group.run(5 * TIMEOUT);
    assert_eq!(group.leader(), (1, 3));
}

/// Member 1 is the leader, and member 3 a follower.
#[test]
fn read_survives_a_short_break_of_its_members_connections() {
    let mut group = Group::new(3);
    group.loses = |it| it.from == 3 || it.to == 3;
    group.member(3).core.report_down(1);
    assert_read_is_served_after_the_break(&mut group, 3);
    assert_eq!(group.leader(), (1, 3));

    lose_leader(&mut group, &[&[2, 3]]);
    assert_read_is_served_after_the_break(&mut group, 1);
    assert_eq!(group.leader(), (2, 4));
}

fn assert_read_is_served_after_the_break(group: &mut Group, id: u64) {
    group.member(id).core.read_index(&[7]);
    group.run(3);
    group.loses = |_| false;
    group.run(1);
    let ids = vec![7];
    let result = Ok(group.member(2).core.committed());
    assert_eq!(group.member(id).reads, [ReadOutcome { ids, result }]);
}

#[test]
fn voters_wait_for_the_timeout_without_the_flag_or_pre_vote() {
    let configs: [fn(u64) -> Config; 2] = [
        |id| Config {
            fast_failover: false,
            ..Config::new(id)
        },
        |id| Config {
            pre_vote: false,
            ..Config::new(id)
        },
    ];
    for config in configs {
        let mut group = Group::with(3, config);
        lose_leader(&mut group, &[&[2, 3]]);
        group.run(TIMEOUT - 1);
        assert_eq!(group.member(2).core.leadership().leader, 1);
    }
}

#[test]
fn leader_is_expected_until_the_election_timer_would_have_expired() {
    let mut group = Group::new(3);
    group.loses = |_| true;
    group.member(2).core.report_down(1);
    group.run(TIMEOUT - 1);
    assert_eq!(group.member(2).core.leadership().leader, 0);
    assert!(group.member(2).core.has_or_expects_leader());
    group.run(TIMEOUT + 1);
    assert!(!group.member(2).core.has_or_expects_leader());
}

#[test]
fn leader_is_expected_during_a_transfer() {
    let mut group = Group::new(3);
    group.loses = |it| it.r#type() == MessageType::MsgVoteResp;
    group.member(1).core.transfer_leader(2);
    group.settle();
    for is_expected in [true, false] {
        for id in 1..=3 {
            let core = &group.member(id).core;
            assert_eq!(core.leadership().leader, 0);
            assert_eq!(core.has_or_expects_leader(), is_expected);
        }
        group.run(2 * TIMEOUT);
    }
}

#[test]
fn better_candidate_withholds_its_pre_vote_only_for_one_timeout() {
    for (ticks, responses) in [(TIMEOUT, 0), (TIMEOUT + 1, 1)] {
        let mut core = core(&[1, 2, 3], &[]);
        core.step(message(MessageType::MsgHeartbeat, 2, 3)).unwrap();
        settle(&mut core);
        core.report_down(2);
        settle(&mut core);
        for _ in 0..ticks {
            core.tick();
            settle(&mut core);
        }
        let request = Message {
            index: 10,
            log_term: 2,
            context: "leader-down".into(),
            ..message(MessageType::MsgPreVote, 3, 4)
        };
        core.step(request).unwrap();
        let out = settle(&mut core);
        assert_eq!(of_kind(&out, MessageType::MsgPreVoteResp).len(), responses);
    }
}

/// Only the leader's tunnel has restarted. In a quiet cluster, nothing has revealed the hung WAL yet.
#[test]
fn follower_whose_wal_hangs_returns_to_a_live_leader() {
    let mut group = Group::new(3);
    group.member(2).wal_hangs = true;
    group.loses = |it| it.from == 1 || it.to == 1;
    (2..=3).for_each(|id| group.member(id).core.report_down(1));
    group.run(3);
    group.loses = |_| false;
    group.run(10 * TIMEOUT);
    assert!(group.leaderless().is_empty());
}
