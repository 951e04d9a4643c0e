//! Acknowledgements and rejections of appends.

use api::raftpb::{Message, MessageType};
use consensus::{Config, Core, Start};

use crate::{acknowledge, append, core, entries, leader, members, message, of_kind, settle, start};

#[test]
fn rule_f_stale_rejection_keeps_next_above_match() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    core.report_unreachable(2);
    settle(&mut core);
    let next = |core: &Core| {
        core.progress()
            .iter()
            .find(|member| member.id == 2)
            .unwrap()
            .next
    };
    assert_eq!(next(&core), 12);
    for (index, reject_hint, log_term) in [(11, 3, 2), (11, 3, 0), (9, 2, 2)] {
        let stale = Message {
            index,
            reject: true,
            reject_hint,
            log_term,
            ..message(MessageType::MsgAppResp, 2, 3)
        };
        core.step(stale).unwrap();
        let out = settle(&mut core);
        assert_eq!(next(&core), 12);
        assert!(
            out.apply
                .iter()
                .all(|batch| batch.send_snapshots.is_empty())
        );
    }
}

#[test]
fn member_with_lost_log_stops_responding_to_its_leader() {
    let mut core = Core::new(Config::new(1), Start::default(), 1).unwrap();
    let append = |term| Message {
        index: 10,
        log_term: 2,
        commit: 10,
        ..message(MessageType::MsgApp, 2, term)
    };
    core.step(append(3)).unwrap();
    assert!(of_kind(&settle(&mut core), MessageType::MsgAppResp)[0].reject);
    // The leader knows that this member had ten entries and would resend the same append
    // indefinitely.
    let heartbeat = Message {
        commit: 10,
        ..message(MessageType::MsgHeartbeat, 2, 3)
    };
    assert!(core.step(heartbeat).is_err());
    assert!(core.step(append(3)).is_err());
    assert!(settle(&mut core).messages.is_empty());
    // The next leader has no record of those entries.
    core.step(append(4)).unwrap();
    assert!(of_kind(&settle(&mut core), MessageType::MsgAppResp)[0].reject);
}

#[test]
fn commit_announcement_is_acknowledged_only_when_repeated() {
    let mut core = core(&[1, 2, 3], &[]);
    let mut acknowledgements = |message| {
        core.step(message).unwrap();
        of_kind(&settle(&mut core), MessageType::MsgAppResp).len()
    };
    assert_eq!(acknowledgements(append(10, 11, 10)), 1);
    assert_eq!(acknowledgements(append(11, 11, 11)), 0);
    // The leader has missed the first acknowledgement.
    assert_eq!(acknowledgements(append(11, 11, 11)), 1);
    assert_eq!(core.committed(), 11);
}

#[test]
fn first_probe_after_a_restart_is_acknowledged() {
    let start = Start {
        entries: entries(1..=12, 2),
        ..start(members(&[1, 2, 3], &[]))
    };
    let mut core = Core::new(Config::new(1), start, 1).unwrap();
    core.step(append(12, 12, 12)).unwrap();
    assert_eq!(
        of_kind(&settle(&mut core), MessageType::MsgAppResp).len(),
        1
    );
}
