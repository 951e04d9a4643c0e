//! Recovery of a member that has lost entries or its whole volume.

use api::raftpb::{Entry, EntryType, Message, MessageType};
use bytes::Bytes;
use consensus::{Config, Core, Position, Start};

use crate::{
    add_learner, core, entries, leader, leader_of, members, message, of_kind, settle, start,
};

/// Member 1 of three. Its log ends at entry 10, its database at 15.
fn with_incomplete_log() -> Core {
    let start = Start {
        conf_index: 15,
        incomplete_log: true,
        ..start(members(&[1, 2, 3], &[]))
    };
    Core::new(Config::new(1), start, 1).unwrap()
}

/// Confirms member 2 as the leader of term 3, with `index` as the read index.
fn confirm_leader(core: &mut Core, index: u64) {
    core.step(message(MessageType::MsgHeartbeat, 2, 3)).unwrap();
    let sent = settle(core).messages;
    assert_eq!(
        sent.iter().map(|sent| sent.r#type).collect::<Vec<_>>(),
        [MessageType::MsgReadIndex as i32]
    );
    let response = Message {
        index,
        entries: sent[0].entries.clone(),
        ..message(MessageType::MsgReadIndexResp, 2, 3)
    };
    core.step(response).unwrap();
    settle(core);
}

fn grants_vote(core: &mut Core) -> bool {
    let request = Message {
        index: 99,
        log_term: 8,
        context: Bytes::from_static(b"CampaignTransfer"),
        ..message(MessageType::MsgVote, 3, 9)
    };
    core.step(request).unwrap();
    of_kind(&settle(core), MessageType::MsgVoteResp)
        .iter()
        .any(|response| !response.reject)
}

#[test]
fn incomplete_log_blocks_votes_and_campaigns_until_resumed() {
    let mut core = with_incomplete_log();
    assert!(!grants_vote(&mut core));
    confirm_leader(&mut core, 15);
    assert_eq!(core.leadership().leader, 2);
    core.campaign();
    core.step(message(MessageType::MsgTimeoutNow, 2, 3))
        .unwrap();
    (0..100).for_each(|_| core.tick());
    assert!(settle(&mut core).messages.is_empty());
    assert_eq!(core.leadership().leader, 0, "the leader has been silent");
    assert!(!grants_vote(&mut core));
    core.resume_voting();
    assert!(grants_vote(&mut core));
}

/// Member 1, whose entries 11 and 12 of term 2 are not committed.
fn watchful(voters: &[u64], forced_out: &[u64]) -> Core {
    let start = Start {
        may_be_old_copy: true,
        forced_out: forced_out.to_vec(),
        entries: entries(1..=12, 2),
        ..start(members(voters, &[]))
    };
    Core::new(Config::new(1), start, 1).unwrap()
}

/// Returns whether a heartbeat of member 2 starts the recovery.
fn reveals_loss(core: &mut Core, term: u64, commit: u64) -> bool {
    let heartbeat = Message {
        commit,
        ..message(MessageType::MsgHeartbeat, 2, term)
    };
    core.step(heartbeat).is_err() && core.poll().is_log_incomplete
}

#[test]
fn a_heartbeat_beyond_the_log_stops_the_voting_also_after_an_earlier_recovery() {
    let mut core = watchful(&[1, 2, 3], &[]);
    assert!(!reveals_loss(&mut core, 2, 12));
    for _ in 0..2 {
        assert!(reveals_loss(&mut core, 2, 13));
        assert!(!grants_vote(&mut core));
        core.resume_voting();
    }
    assert!(grants_vote(&mut core));
}

#[test]
fn a_forced_member_does_not_follow_its_old_leader_while_it_replays() {
    let mut core = watchful(&[1, 2, 3], &[1, 2, 3]);
    core.step(message(MessageType::MsgHeartbeat, 2, 2)).unwrap();
    assert!(settle(&mut core).messages.is_empty());
}

#[test]
fn a_heartbeat_commits_no_entries_that_its_leader_may_have_replaced() {
    for (log_term, is_lost, committed) in [(2, false, 12), (3, true, 10)] {
        let mut core = watchful(&[1, 2, 3], &[]);
        assert!(!reveals_loss(&mut core, 3, 0));
        let append = Message {
            index: 12,
            log_term,
            ..message(MessageType::MsgApp, 2, 3)
        };
        core.step(append).unwrap();
        settle(&mut core);
        assert_eq!(reveals_loss(&mut core, 3, 12), is_lost);
        assert_eq!(core.committed(), committed);
    }
}

#[test]
fn a_member_that_was_restored_alone_does_not_fetch_the_log_of_its_old_leader() {
    let mut start = Start {
        may_be_old_copy: true,
        snapshot: Position { index: 10, term: 1 },
        entries: Vec::new(),
        ..start(members(&[1, 2, 3], &[]))
    };
    start.hard_state.term = 1;
    let mut core = Core::new(Config::new(1), start, 1).unwrap();
    assert!(reveals_loss(&mut core, 2, 50));
    assert!(!reveals_loss(&mut core, 2, 50));
    assert!(settle(&mut core).messages.is_empty());
    assert!(!grants_vote(&mut core));
    // The others are restored too.
    core.step(Message {
        index: 10,
        log_term: 1,
        ..message(MessageType::MsgPreVote, 2, 2)
    })
    .unwrap();
    assert!(!of_kind(&settle(&mut core), MessageType::MsgPreVoteResp)[0].reject);
    confirm_leader(&mut core, 11);
    assert_eq!(core.leadership().leader, 2);
}

#[test]
fn a_leader_that_is_stale_or_was_removed_by_force_reveals_no_loss() {
    assert!(!reveals_loss(&mut watchful(&[1, 2, 3], &[]), 1, 50));
    assert!(!reveals_loss(&mut watchful(&[1, 2, 3], &[2, 3]), 2, 50));
}

#[test]
fn an_old_copy_elects_the_etcd_leader_that_revealed_it_only_as_one_of_two_voters() {
    for (voters, votes) in [(&[1, 2][..], 1), (&[1, 2, 3], 0)] {
        let mut core = watchful(voters, &[]);
        assert!(reveals_loss(&mut core, 2, 50));
        let request = Message {
            index: 50,
            log_term: 2,
            ..message(MessageType::MsgVote, 2, 3)
        };
        core.step(request).unwrap();
        let sent = settle(&mut core).messages;
        assert_eq!(sent.iter().filter(|it| !it.reject).count(), votes);
    }
}

#[test]
fn a_member_with_an_incomplete_log_follows_no_leader_that_is_behind_its_database() {
    let mut core = with_incomplete_log();
    confirm_leader(&mut core, 14);
    assert_eq!(core.leadership().leader, 0);
}

#[test]
fn a_leader_does_not_count_on_a_member_with_an_incomplete_log() {
    let mut leader = leader();
    let acknowledged = Message {
        index: 11,
        ..message(MessageType::MsgAppResp, 2, 3)
    };
    leader.step(acknowledged).unwrap();
    settle(&mut leader);
    let mut recovering = with_incomplete_log();
    recovering
        .step(message(MessageType::MsgHeartbeat, 2, 3))
        .unwrap();
    let request = settle(&mut recovering).messages.remove(0);
    leader
        .step(Message {
            from: 2,
            to: 1,
            ..request
        })
        .unwrap();
    // The request of any other follower would make a quorum with the leader.
    assert!(of_kind(&settle(&mut leader), MessageType::MsgReadIndexResp).is_empty());
    assert_eq!(leader.progress()[1].matched, 0);
}

/// Member 2, whose log ends before its database, or that has lost both.
fn recovering(has_volume: bool) -> Core {
    let start = Start {
        incomplete_log: true,
        conf_index: has_volume.into(),
        ..Start::default()
    };
    Core::new(Config::new(2), start, 1).unwrap()
}

/// Lets `survivor`, which is member 1, campaign with only `other` in reach. Returns whether it wins.
fn is_elected(survivor: &mut Core, other: &mut Core) -> bool {
    for _ in 0..50 {
        survivor.tick();
        let sent = settle(survivor).messages;
        for message in sent.into_iter().filter(|message| message.to == 2) {
            other.step(message).unwrap();
        }
        for message in settle(other).messages {
            survivor.step(message).unwrap();
        }
    }
    survivor.leadership().leader == 1
}

#[test]
fn a_member_with_a_short_log_elects_only_the_other_one_of_two_voters() {
    let mut other = recovering(true);
    assert!(!is_elected(&mut core(&[1, 2, 3], &[]), &mut other));
    assert!(is_elected(&mut core(&[1, 2], &[3]), &mut other));
    assert_eq!(other.committed(), 11);
}

#[test]
fn a_wiped_member_does_not_even_elect_the_other_one_of_two_voters() {
    assert!(!is_elected(&mut core(&[1, 2], &[]), &mut recovering(false)));
}

#[test]
fn a_member_with_a_short_log_does_not_elect_a_survivor_with_a_pending_conf_change() {
    let mut survivor = leader_of(&[1, 2], &[]);
    crate::acknowledge(&mut survivor, 2, 11);
    settle(&mut survivor);
    survivor.propose_conf_change(&add_learner(3), consensus::Handoff::default());
    settle(&mut survivor);
    (0..30).for_each(|_| survivor.tick());
    settle(&mut survivor);
    assert!(!is_elected(&mut survivor, &mut recovering(true)));
}

/// etcd does not say in its vote request whether it has a pending conf change.
#[test]
fn an_old_copy_acknowledges_no_pending_conf_change_of_an_etcd_survivor() {
    for (commit, acknowledgements) in [(13, 1), (12, 0)] {
        let mut old = watchful(&[1, 2], &[]);
        assert!(reveals_loss(&mut old, 2, 13));
        let request = Message {
            index: 13,
            log_term: 2,
            ..message(MessageType::MsgVote, 2, 3)
        };
        old.step(request).unwrap();
        assert!(!settle(&mut old).messages[0].reject);
        // The member that the change adds campaigns too.
        old.step(message(MessageType::MsgPreVote, 3, 4)).unwrap();
        let change = Entry {
            r#type: EntryType::ConfChange as i32,
            term: 2,
            index: 13,
            data: prost::Message::encode_to_vec(&add_learner(3)).into(),
        };
        let append = Message {
            index: 12,
            log_term: 2,
            commit,
            entries: [vec![change], entries(14..=14, 3)].concat(),
            ..message(MessageType::MsgApp, 2, 3)
        };
        old.step(append).unwrap();
        assert_eq!(settle(&mut old).messages.len(), acknowledgements);
    }
}
