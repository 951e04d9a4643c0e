//! What a member may send and apply before its log is durable.

use api::raftpb::{Message, MessageType};
use consensus::{Config, Core, Role};

use crate::{
    acknowledge, core, entries, leader, members, message, of_kind, persist, proposals, settle,
    start,
};

#[test]
fn leader_sends_and_commits_before_its_own_sync() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    core.propose(proposals(1));
    let out = core.poll();
    assert_eq!(
        of_kind(&out, MessageType::MsgApp).len(),
        1,
        "member 3 has not responded yet"
    );
    assert_eq!(out.persist.len(), 1);
    acknowledge(&mut core, 2, 12);
    acknowledge(&mut core, 3, 12);
    let early = core.poll();
    assert_eq!(core.committed(), 12);
    assert!(
        early.apply.is_empty(),
        "not applied before it is durable here"
    );
    persist(&mut core, &out.persist);
    assert_eq!(core.poll().apply[0].entries[0].index, 12);
}

#[test]
fn follower_acknowledges_once_after_sync() {
    let mut core = core(&[1, 2, 3], &[]);
    let mut jobs = Vec::new();
    for (index, term) in [(10, 2), (11, 3), (12, 3)] {
        let entries = entries(index + 1..=index + 1, 3);
        let append = Message {
            index,
            log_term: term,
            entries,
            ..message(MessageType::MsgApp, 2, 3)
        };
        core.step(append).unwrap();
        let out = core.poll();
        assert!(out.messages.is_empty());
        jobs.extend(out.persist);
    }
    core.persisted(1, jobs.last().unwrap().number);
    let out = core.poll();
    let responses = of_kind(&out, MessageType::MsgAppResp);
    assert_eq!(
        responses.len(),
        1,
        "the last acknowledgement covers the others"
    );
    assert_eq!((responses[0].index, responses[0].commit), (13, 0));
}

#[test]
fn sole_voter_sends_nothing_before_its_vote_is_durable() {
    let mut core = core(&[1], &[2]);
    core.campaign();
    let out = core.poll();
    assert_eq!(core.leadership().role, Role::Leader);
    assert!(out.messages.is_empty());
    assert_eq!(core.sole_voter_read_index(), None);
    core.propose(proposals(1));
    let more = core.poll();
    assert!(more.messages.is_empty());
    persist(&mut core, &out.persist);
    assert!(!core.poll().messages.is_empty());
    persist(&mut core, &more.persist);
    core.poll();
    assert_eq!(core.sole_voter_read_index(), Some(12));
}

#[test]
fn rule_b_applied_index_raises_commit_index() {
    let mut begin = start(members(&[1, 2, 3], &[]));
    begin.hard_state.commit = 4;
    begin.applied = 9;
    let mut core = Core::new(Config::new(1), begin, 1).unwrap();
    assert_eq!((core.committed(), core.applied_index()), (9, 9));
    assert!(core.poll().apply.is_empty());
}

#[test]
fn rule_d_ignores_persist_report_from_earlier_epoch() {
    let mut core = core(&[1, 2, 3], &[]);
    let append = Message {
        index: 10,
        log_term: 2,
        entries: entries(11..=11, 3),
        ..message(MessageType::MsgApp, 2, 3)
    };
    core.step(append).unwrap();
    let out = core.poll();
    core.persisted(0, u64::MAX);
    assert!(core.poll().messages.is_empty());
    persist(&mut core, &out.persist);
    assert_eq!(core.poll().messages.len(), 1);
}

#[test]
fn commit_only_change_is_written_lazily_without_sync() {
    let mut core = core(&[1, 2, 3], &[]);
    let entries = entries(11..=11, 3);
    core.step(Message {
        index: 10,
        log_term: 2,
        entries,
        ..message(MessageType::MsgApp, 2, 3)
    })
    .unwrap();
    settle(&mut core);
    core.step(Message {
        commit: 11,
        ..message(MessageType::MsgHeartbeat, 2, 3)
    })
    .unwrap();
    let out = settle(&mut core);
    assert!(out.persist.is_empty() && core.commit_unsaved());
    assert_eq!(of_kind(&out, MessageType::MsgHeartbeatResp).len(), 1);
    let mut written = Vec::new();
    for _ in 0..10 {
        core.tick();
        written.extend(settle(&mut core).persist);
    }
    assert_eq!(written.len(), 1);
    assert_eq!(
        (written[0].sync, written[0].hard_state.unwrap().commit),
        (false, 11)
    );
}
