//! When proposals are appended, forwarded and held.

use api::raftpb::{Message, MessageType};
use consensus::{Config, Core, Proposal};

use crate::group::Group;
use crate::{acknowledge, core, leader, leader_with, message, of_kind, proposals, settle};

#[test]
fn rule_g_proposals_wait_for_a_leader() {
    let mut core = core(&[1, 2, 3], &[]);
    core.propose(proposals(3));
    assert!(settle(&mut core).messages.is_empty());
    core.step(message(MessageType::MsgHeartbeat, 2, 3)).unwrap();
    let out = settle(&mut core);
    let forwarded = of_kind(&out, MessageType::MsgProp);
    assert_eq!(forwarded.len(), 1);
    assert_eq!(
        (
            forwarded[0].to,
            forwarded[0].term,
            forwarded[0].entries.len()
        ),
        (2, 0, 3)
    );
}

#[test]
fn rule_g_proposals_wait_during_leadership_transfer() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    core.transfer_leader(2);
    assert_eq!(core.transferee(), 2);
    core.propose(proposals(2));
    let out = settle(&mut core);
    assert_eq!(of_kind(&out, MessageType::MsgTimeoutNow).len(), 1);
    assert!(out.persist.is_empty() && out.dropped.is_empty());
    core.step(message(MessageType::MsgHeartbeat, 2, 4)).unwrap();
    assert_eq!(
        of_kind(&settle(&mut core), MessageType::MsgProp)[0]
            .entries
            .len(),
        2
    );
}

#[test]
fn decision_is_appended_in_its_term_and_never_held_or_forwarded() {
    let is_appended = |core: &mut Core, term| {
        core.propose([Proposal {
            term: Some(term),
            ..Proposal::new(9, "decision".into())
        }]);
        let out = settle(core);
        assert!(of_kind(&out, MessageType::MsgProp).is_empty());
        let is_appended = out.persist.iter().any(|job| !job.entries.is_empty());
        assert_eq!(out.refused.is_empty(), is_appended);
        is_appended
    };
    let mut core = leader();
    assert!(is_appended(&mut core, 3));
    assert!(!is_appended(&mut core, 2));
    core.transfer_leader(2);
    assert!(!is_appended(&mut core, 3));
    core.step(message(MessageType::MsgHeartbeat, 2, 4)).unwrap();
    assert!(!is_appended(&mut core, 3) && !is_appended(&mut core, 4));
}

#[test]
fn callers_can_withdraw_held_proposals_after_a_pause() {
    let mut core = core(&[1, 2, 3], &[]);
    let held = proposals(2);
    core.propose(held.clone());
    core.resumed();
    core.step(message(MessageType::MsgHeartbeat, 2, 3)).unwrap();
    core.tick();
    settle(&mut core);
    assert!(held[0].handoff.claim());
    core.resumed();
    core.tick();
    assert_eq!(
        of_kind(&settle(&mut core), MessageType::MsgProp)[0]
            .entries
            .len(),
        1
    );
}

#[test]
fn paused_leader_appends_once_a_quorum_confirms_it() {
    let mut group = Group::new(3);
    let committed = group.member(1).core.committed();
    group.loses = |it| it.r#type() == MessageType::MsgHeartbeatResp;
    group.member(1).core.doubt_leadership();
    group.write(1);
    assert_eq!(group.member(1).core.last_position().index, committed);
    group.loses = |_| false;
    group.run(1);
    assert_eq!(group.member(1).core.committed(), committed + 1);
}

#[test]
fn paused_leader_proposes_again_although_no_follower_confirms_reads() {
    let mut group = Group::new(3);
    let committed = group.member(1).core.committed();
    group.member(1).core.doubt_leadership();
    for _ in 0..20 {
        // The followers respond as etcd 3.0 does, without the heartbeat's context.
        let core = &mut group.member(1).core;
        core.tick();
        let heartbeats = core.poll().messages;
        for heartbeat in heartbeats {
            let response = Message {
                r#type: MessageType::MsgHeartbeatResp as i32,
                from: heartbeat.to,
                to: 1,
                term: heartbeat.term,
                ..Message::default()
            };
            core.step(response).unwrap();
        }
    }
    group.loses = |it| it.r#type() == MessageType::MsgHeartbeatResp;
    group.write(1);
    assert_eq!(group.member(1).core.committed(), committed + 1);
}

#[test]
fn paused_leader_passes_proposals_on_to_its_successor() {
    let mut group = Group::new(3);
    group.loses = |it| it.from == 1 || it.to == 1;
    for id in [2, 3] {
        group.member(id).core.report_down(1);
    }
    group.settle();
    assert_eq!(group.leader(), (2, 4));
    let committed = group.member(2).core.committed();
    group.member(1).core.doubt_leadership();
    group.write(1);
    group.loses = |_| false;
    group.run(2);
    assert_eq!(group.member(2).core.committed(), committed + 1);
}

#[test]
fn leader_holds_proposals_while_its_uncommitted_entries_fill_their_share() {
    let config = Config {
        max_uncommitted_bytes: 1,
        ..Config::new(1)
    };
    let mut core = leader_with(config, &[1, 2, 3], &[]);
    let committed = core.last_position().index;
    acknowledge(&mut core, 2, committed);
    for _ in 0..2 {
        core.propose(proposals(1));
        settle(&mut core);
    }
    assert_eq!(core.last_position().index, committed + 1);
    acknowledge(&mut core, 2, committed + 1);
    settle(&mut core);
    assert_eq!(core.last_position().index, committed + 2);
}

#[test]
fn rule_i_queued_proposals_share_one_append() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    acknowledge(&mut core, 3, 11);
    settle(&mut core);
    core.propose(proposals(500));
    let out = core.poll();
    let appends = of_kind(&out, MessageType::MsgApp);
    assert_eq!(appends.len(), 2);
    assert!(appends.iter().all(|message| message.entries.len() == 500));
    assert_eq!((out.persist.len(), out.persist[0].entries.len()), (1, 500));
}

#[test]
fn follower_holds_proposals_while_its_leader_is_unreachable() {
    for (next_leader, term) in [(2, 2), (3, 3)] {
        let mut core = core(&[1, 2, 3], &[]);
        core.step(message(MessageType::MsgHeartbeat, 2, 2)).unwrap();
        core.report_unreachable(2);
        core.propose(proposals(1));
        assert!(of_kind(&settle(&mut core), MessageType::MsgProp).is_empty());
        core.step(message(MessageType::MsgHeartbeat, next_leader, term))
            .unwrap();
        let out = settle(&mut core);
        assert_eq!(of_kind(&out, MessageType::MsgProp)[0].to, next_leader);
    }
}
