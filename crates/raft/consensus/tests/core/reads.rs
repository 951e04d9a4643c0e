//! ReadIndex rounds.

use api::raftpb::{Entry, Message, MessageType};
use bytes::Bytes;
use consensus::{Core, Output, ReadError, ReadOutcome};

use crate::{acknowledge, core, group, leader, leader_of, message, of_kind, settle};

#[test]
fn reads_share_rounds_and_are_resent_after_first_commit() {
    let mut core = leader();
    core.read_index(&[1, 2]);
    let out = settle(&mut core);
    assert!(out.reads.is_empty() && of_kind(&out, MessageType::MsgHeartbeat).is_empty());
    acknowledge(&mut core, 2, 11);
    let out = settle(&mut core);
    assert_eq!(out.first_commit_in_term, Some(3));
    let context = of_kind(&out, MessageType::MsgHeartbeat)[0].context.clone();
    assert_eq!(context.len(), 8);
    core.read_index(&[3]);
    assert!(
        settle(&mut core).reads.is_empty(),
        "waits for the next round"
    );
    core.step(Message {
        context,
        ..message(MessageType::MsgHeartbeatResp, 2, 3)
    })
    .unwrap();
    let out = settle(&mut core);
    assert_eq!(
        out.reads,
        [ReadOutcome {
            ids: vec![1, 2],
            result: Ok(11)
        }]
    );
    assert_eq!(
        of_kind(&out, MessageType::MsgHeartbeat).len(),
        2,
        "the round for read 3 starts"
    );
    core.step(message(MessageType::MsgHeartbeat, 2, 4)).unwrap();
    let out = settle(&mut core);
    assert!(out.reads.is_empty());
    assert_eq!(of_kind(&out, MessageType::MsgReadIndex)[0].to, 2);
    assert!(out.leadership.unwrap().stepped_down());
}

#[test]
fn follower_read_is_resent_after_500ms() {
    let mut core = core(&[1, 2, 3], &[]);
    core.step(message(MessageType::MsgHeartbeat, 2, 3)).unwrap();
    settle(&mut core);
    core.read_index(&[7]);
    let first = settle(&mut core);
    let mut requests = of_kind(&first, MessageType::MsgReadIndex).len();
    for _ in 0..5 {
        core.tick();
        requests += of_kind(&settle(&mut core), MessageType::MsgReadIndex).len();
    }
    assert_eq!(requests, 2);
    let request = of_kind(&first, MessageType::MsgReadIndex)[0];
    assert_eq!((request.to, request.term), (2, 0));
    let response = Message {
        index: 10,
        entries: request.entries.clone(),
        ..message(MessageType::MsgReadIndexResp, 2, 3)
    };
    core.step(response).unwrap();
    assert_eq!(
        settle(&mut core).reads,
        [ReadOutcome {
            ids: vec![7],
            result: Ok(10)
        }]
    );
}

#[test]
fn read_before_first_leader_is_served_by_it() {
    let mut core = core(&[1, 2, 3], &[]);
    core.read_index(&[7]);
    assert!(settle(&mut core).messages.is_empty());
    core.step(message(MessageType::MsgHeartbeat, 2, 3)).unwrap();
    let out = settle(&mut core);
    assert!(out.reads.is_empty());
    let request = of_kind(&out, MessageType::MsgReadIndex)[0];
    let response = Message {
        index: 10,
        entries: request.entries.clone(),
        ..message(MessageType::MsgReadIndexResp, 2, 3)
    };
    core.step(response).unwrap();
    let result = Ok(10);
    let ids = vec![7];
    assert_eq!(settle(&mut core).reads, [ReadOutcome { ids, result }]);
    // A later leader change fails a read that has waited for an election timeout.
    core.read_index(&[8]);
    settle(&mut core);
    for _ in 0..group::TIMEOUT {
        core.tick();
    }
    settle(&mut core);
    core.step(message(MessageType::MsgHeartbeat, 3, 4)).unwrap();
    let ids = vec![8];
    let result = Err(ReadError::LeaderChanged);
    assert_eq!(settle(&mut core).reads, [ReadOutcome { ids, result }]);
}

/// Steps a read index request from another member.
fn request_read_index(core: &mut Core, from: u64, context: &'static [u8]) {
    let entry = Entry {
        data: Bytes::from_static(context),
        ..Default::default()
    };
    core.step(Message {
        entries: vec![entry],
        ..message(MessageType::MsgReadIndex, from, 0)
    })
    .unwrap();
}

/// Returns the recipient, context and index of each read index response.
fn read_responses(out: &Output) -> Vec<(u64, Bytes, u64)> {
    let responses = of_kind(out, MessageType::MsgReadIndexResp);
    let parts = |response: &&Message| {
        (
            response.to,
            response.entries[0].data.clone(),
            response.index,
        )
    };
    responses.iter().map(parts).collect()
}

#[test]
fn remote_and_local_reads_share_a_round() {
    let mut core = leader_of(&[1, 2, 3, 4, 5], &[]);
    acknowledge(&mut core, 2, 11);
    acknowledge(&mut core, 3, 11);
    settle(&mut core);
    request_read_index(&mut core, 2, b"first");
    let out = settle(&mut core);
    let round = of_kind(&out, MessageType::MsgHeartbeat)[0].context.clone();
    request_read_index(&mut core, 2, b"second");
    request_read_index(&mut core, 3, b"third");
    core.read_index(&[7]);
    assert!(of_kind(&settle(&mut core), MessageType::MsgHeartbeat).is_empty());

    let confirm = |core: &mut Core, context: &Bytes| {
        for from in [3, 4] {
            core.step(Message {
                context: context.clone(),
                ..message(MessageType::MsgHeartbeatResp, from, 3)
            })
            .unwrap();
        }
        settle(core)
    };
    let out = confirm(&mut core, &round);
    assert_eq!(
        read_responses(&out),
        [(2, Bytes::from_static(b"first"), 11)]
    );
    let heartbeats = of_kind(&out, MessageType::MsgHeartbeat);
    assert_eq!(heartbeats.len(), 4, "one round for all that waited");
    let round = heartbeats[0].context.clone();
    let out = confirm(&mut core, &round);
    assert_eq!(
        read_responses(&out),
        [
            (2, Bytes::from_static(b"second"), 11),
            (3, Bytes::from_static(b"third"), 11)
        ]
    );
    assert_eq!(out.reads.len(), 1);
}

#[test]
fn a_member_that_is_a_quorum_with_the_leader_reads_without_a_round() {
    let mut core = leader_of(&[1, 2, 3], &[4]);
    request_read_index(&mut core, 2, b"early");
    let out = settle(&mut core);
    assert_eq!(
        read_responses(&out),
        [],
        "nothing of this term is committed"
    );
    acknowledge(&mut core, 2, 11);
    settle(&mut core);

    request_read_index(&mut core, 3, b"voter");
    let out = settle(&mut core);
    assert_eq!(
        read_responses(&out),
        [(3, Bytes::from_static(b"voter"), 11)]
    );
    assert!(of_kind(&out, MessageType::MsgHeartbeat).is_empty());

    request_read_index(&mut core, 4, b"learner");
    assert_eq!(read_responses(&settle(&mut core)), []);
}
