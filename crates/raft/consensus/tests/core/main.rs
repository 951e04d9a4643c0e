//! Tests of the core's individual rules. The letters refer to the list of adaptations in
//! `docs/internals/consensus.md`.

mod early_election;
mod group;
mod hostile;
mod incomplete_log;
mod lagging;
mod responses;
mod rounds;
mod slow_disks;
mod slow_leader;
mod stalls;
mod startup;

use api::raftpb::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryType, HardState, Message, MessageType,
    Snapshot, SnapshotMetadata,
};
use bytes::Bytes;
use consensus::{
    Config, Core, Output, Persist, Position, Proposal, ReadError, ReadOutcome, Role, Start,
};
use prost::Message as _;

fn members(voters: &[u64], learners: &[u64]) -> ConfState {
    ConfState {
        voters: voters.to_vec(),
        learners: learners.to_vec(),
        ..ConfState::default()
    }
}

fn entries(range: std::ops::RangeInclusive<u64>, term: u64) -> Vec<Entry> {
    range
        .map(|index| Entry {
            r#type: 0,
            term,
            index,
            data: Bytes::from_static(b"data"),
        })
        .collect()
}

/// Member 1 with ten entries of term 2, all committed and applied.
fn start(conf_state: ConfState) -> Start {
    Start {
        conf_state,
        hard_state: HardState {
            term: 2,
            vote: 0,
            commit: 10,
        },
        entries: entries(1..=10, 2),
        applied: 10,
        ..Start::default()
    }
}

fn core(voters: &[u64], learners: &[u64]) -> Core {
    Core::new(Config::new(1), start(members(voters, learners)), 1).unwrap()
}

fn message(kind: MessageType, from: u64, term: u64) -> Message {
    Message {
        r#type: kind as i32,
        to: 1,
        from,
        term,
        ..Message::default()
    }
}

fn proposals(count: u64) -> Vec<Proposal> {
    (0..count)
        .map(|id| Proposal::new(id, Bytes::from_static(b"proposal")))
        .collect()
}

fn persist(core: &mut Core, jobs: &[Persist]) {
    for job in jobs.iter().filter(|job| job.number > 0) {
        core.persisted(job.epoch, job.number);
    }
}

/// Polls with an instant disk and state machine until the core is idle. Returns the merged output.
fn settle(core: &mut Core) -> Output {
    let mut all = Output::default();
    loop {
        let out = core.poll();
        if out.is_empty() {
            return all;
        }
        persist(core, &out.persist);
        if let Some(last) = out
            .apply
            .iter()
            .rev()
            .find_map(|batch| batch.entries.last())
        {
            core.applied(last.index);
        }
        all.messages.extend(out.messages);
        all.persist.extend(out.persist);
        all.apply.extend(out.apply);
        all.reads.extend(out.reads);
        all.log_reads.extend(out.log_reads);
        all.dropped.extend(out.dropped);
        all.refused.extend(out.refused);
        all.leadership = out.leadership.or(all.leadership);
        all.first_commit_in_term = out.first_commit_in_term.or(all.first_commit_in_term);
    }
}

fn of_kind(out: &Output, kind: MessageType) -> Vec<&Message> {
    out.messages
        .iter()
        .filter(|message| message.r#type == kind as i32)
        .collect()
}

/// Returns the leader of members 1, 2 and 3 in term 3. Entry 11 is the first of its term.
fn leader() -> Core {
    leader_of(&[1, 2, 3], &[])
}

/// Returns a leader in term 3 with the given membership, elected by all voters.
fn leader_of(voters: &[u64], learners: &[u64]) -> Core {
    leader_with(Config::new(1), voters, learners)
}

fn leader_with(config: Config, voters: &[u64], learners: &[u64]) -> Core {
    let mut core = Core::new(config, start(members(voters, learners)), 1).unwrap();
    core.campaign();
    settle(&mut core);
    for vote in [MessageType::MsgPreVoteResp, MessageType::MsgVoteResp] {
        for voter in &voters[1..] {
            core.step(message(vote, *voter, 3)).unwrap();
        }
        settle(&mut core);
    }
    assert_eq!(core.leadership().role, Role::Leader);
    core
}

fn acknowledge(core: &mut Core, from: u64, index: u64) {
    core.step(Message {
        index,
        ..message(MessageType::MsgAppResp, from, 3)
    })
    .unwrap();
}

fn add_learner(id: u64) -> ConfChange {
    ConfChange {
        id: 5,
        r#type: ConfChangeType::AddLearnerNode as i32,
        node_id: id,
        context: Bytes::from_static(b"{}"),
    }
}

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
fn rule_a_leader_accepts_etcd_add_learner() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    let data = Bytes::from(add_learner(4).encode_to_vec());
    let entry = Entry {
        r#type: EntryType::ConfChange as i32,
        data: data.clone(),
        ..Entry::default()
    };
    let forwarded = Message {
        entries: vec![entry],
        ..message(MessageType::MsgProp, 2, 0)
    };
    core.step(forwarded).unwrap();
    let out = settle(&mut core);
    let sent = of_kind(&out, MessageType::MsgApp)[0]
        .entries
        .last()
        .unwrap();
    assert_eq!(
        (sent.r#type, &sent.data),
        (EntryType::ConfChange as i32, &data)
    );
    assert_eq!(out.persist[0].entries.last().unwrap().data, data);
    acknowledge(&mut core, 2, 12);
    let out = core.poll();
    assert_eq!(out.apply[0].entries.last().unwrap().data, data);
    let now = core.apply_conf_change(12, Some(&add_learner(4))).unwrap();
    assert_eq!(now, members(&[1, 2, 3], &[4]));
}

#[test]
fn second_conf_change_waits_for_the_first() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    core.propose_conf_change(&add_learner(4), consensus::Handoff::default());
    core.propose_conf_change(&add_learner(5), consensus::Handoff::default());
    let changes = |out: &Output| {
        let written = out.persist.iter().flat_map(|job| &job.entries);
        written
            .map(|entry| (entry.index, entry.r#type == EntryType::ConfChange as i32))
            .collect::<Vec<_>>()
    };
    // Raft would append an empty entry for the second.
    assert_eq!(changes(&settle(&mut core)), [(12, true)]);
    acknowledge(&mut core, 2, 12);
    let out = core.poll();
    assert_eq!(out.apply[0].entries[0].index, 12);
    core.apply_conf_change(12, Some(&add_learner(4))).unwrap();
    assert!(core.wants_applied());
    assert_eq!(changes(&core.poll()), []);
    core.applied(12);
    assert_eq!(changes(&settle(&mut core)), [(13, true)]);
    assert!(!core.wants_applied());
}

#[test]
fn pending_conf_change_holds_up_forwarded_changes_but_not_forwarded_writes() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    core.propose_conf_change(&add_learner(4), consensus::Handoff::default());
    settle(&mut core);
    let change = Entry {
        r#type: EntryType::ConfChange as i32,
        data: add_learner(5).encode_to_vec().into(),
        ..Entry::default()
    };
    let write = Entry {
        data: Bytes::from_static(b"write"),
        ..Entry::default()
    };
    let forwarded = Message {
        entries: vec![change.clone(), write.clone()],
        ..message(MessageType::MsgProp, 2, 0)
    };
    let appended = |core: &mut Core| {
        let written = settle(core).persist.into_iter().flat_map(|job| job.entries);
        written.map(|entry| entry.data).collect::<Vec<_>>()
    };
    core.step(forwarded).unwrap();
    assert_eq!(appended(&mut core), [write.data]);
    acknowledge(&mut core, 2, 12);
    core.poll();
    core.apply_conf_change(12, Some(&add_learner(4))).unwrap();
    core.applied(12);
    assert_eq!(appended(&mut core), [change.data]);
}

#[test]
fn deposed_leader_drops_a_conf_change_that_waited_for_another() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    core.propose_conf_change(&add_learner(4), consensus::Handoff::default());
    core.propose_conf_change(&add_learner(5), consensus::Handoff::default());
    settle(&mut core);
    core.step(message(MessageType::MsgHeartbeat, 2, 4)).unwrap();
    let out = settle(&mut core);
    assert_eq!(of_kind(&out, MessageType::MsgProp).len(), 0);
    assert_eq!(out.dropped, [add_learner(5).id]);
    // A later change is forwarded, as by any follower.
    core.propose_conf_change(&add_learner(6), consensus::Handoff::default());
    assert_eq!(of_kind(&settle(&mut core), MessageType::MsgProp).len(), 1);
}

#[test]
fn concurrent_conf_changes_stop_before_they_break_the_quorum() {
    use ConfChangeType::{AddNode, RemoveNode};
    // Only the last change of each series costs the quorum.
    for (kind, ids) in [(AddNode, [4, 5, 6]), (RemoveNode, [2, 3, 1])] {
        let change = |node_id| ConfChange {
            r#type: kind as i32,
            node_id,
            ..add_learner(node_id)
        };
        let mut core = leader();
        core.tick();
        acknowledge(&mut core, 2, 11);
        settle(&mut core);
        for id in ids {
            core.propose_conf_change(&change(id), consensus::Handoff::default());
        }
        let appends = |out: Output| out.persist.iter().any(|job| !job.entries.is_empty());
        for (index, id) in (12..).zip(&ids[..2]) {
            assert!(appends(settle(&mut core)), "{kind:?} {id}");
            for follower in [2, 3].iter().filter(|it| kind == AddNode || *it >= id) {
                acknowledge(&mut core, *follower, index);
            }
            core.poll();
            core.apply_conf_change(index, Some(&change(*id))).unwrap();
            core.applied(index);
        }
        assert!(!appends(settle(&mut core)), "{kind:?}");
    }
}

#[test]
fn held_conf_change_is_judged_by_its_kind_and_member() {
    use ConfChangeType::{AddLearnerNode, AddNode, RemoveNode, UpdateNode};
    let change = |kind: ConfChangeType, node_id| ConfChange {
        r#type: kind as i32,
        ..add_learner(node_id)
    };
    // The first change leaves voters 1 to 3, of which 3 is down, and learner 5.
    for (kind, id, is_safe) in [
        (RemoveNode, 2, false),
        (RemoveNode, 3, true),
        (RemoveNode, 5, true),
        (AddNode, 5, true),
        (AddNode, 6, false),
        (AddLearnerNode, 6, true),
        (UpdateNode, 3, true),
    ] {
        let mut core = leader_of(&[1, 2, 3, 4], &[5]);
        let first = change(RemoveNode, 4);
        core.tick();
        core.propose_conf_change(&first, consensus::Handoff::default());
        core.propose_conf_change(&change(kind, id), consensus::Handoff::default());
        for index in [11, 12] {
            settle(&mut core);
            acknowledge(&mut core, 2, index);
            acknowledge(&mut core, 4, index);
        }
        core.poll();
        core.apply_conf_change(12, Some(&first)).unwrap();
        core.applied(12);
        settle(&mut core);
        assert_eq!(core.log_range().1 == 13, is_safe, "{kind:?} {id}");
    }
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
    let mut group = group::Group::new(3);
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
    let mut group = group::Group::new(3);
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
    let mut group = group::Group::new(3);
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
    let committed = core.committed();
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

fn snapshot_message(index: u64) -> Message {
    let metadata = SnapshotMetadata {
        conf_state: members(&[1, 2, 3], &[4]),
        index,
        term: 3,
    };
    Message {
        snapshot: Some(Snapshot {
            data: Bytes::from_static(b"{}"),
            metadata,
        }),
        ..message(MessageType::MsgSnap, 2, 3)
    }
}

#[test]
fn rule_c_received_snapshot_is_applied_once_durable() {
    let mut core = core(&[1, 2, 3], &[]);
    core.step(snapshot_message(50)).unwrap();
    let out = core.poll();
    assert!(out.messages.is_empty() && out.apply.is_empty());
    let [snapshot, rest] = &out.persist[..] else {
        panic!("{:?}", out.persist)
    };
    assert_eq!(snapshot.snapshot.as_ref().unwrap().metadata.index, 50);
    assert_eq!(
        snapshot.hard_state.unwrap().commit,
        50,
        "or a restart ignores the snapshot"
    );
    assert!(snapshot.entries.is_empty() && rest.snapshot.is_none());
    // No election starts meanwhile, however long the write takes.
    for _ in 0..100 {
        core.tick();
    }
    assert!(core.poll().messages.is_empty());
    // The snapshot already reflects an earlier conf change that the state machine is still
    // applying.
    let now = core.apply_conf_change(11, Some(&add_learner(9))).unwrap();
    assert_eq!(now, members(&[1, 2, 3], &[4]));
    persist(&mut core, &out.persist);
    let out = core.poll();
    assert_eq!(of_kind(&out, MessageType::MsgAppResp)[0].index, 50);
    assert_eq!(out.apply[0].snapshot.as_ref().unwrap().metadata.index, 50);
    assert_eq!(core.log_range(), (51, 50));
}

#[test]
fn a_follower_that_is_too_far_behind_is_offered_a_snapshot() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    core.compact_to(11);
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    let behind = Message {
        index: 10,
        reject: true,
        reject_hint: 0,
        log_term: 0,
        ..message(MessageType::MsgAppResp, 3, 3)
    };
    core.step(behind).unwrap();
    let out = settle(&mut core);
    let wanted = &out.apply[0].send_snapshots[0];
    assert_eq!(
        (wanted.to, wanted.snapshot.as_ref().unwrap().metadata.index),
        (3, 11)
    );
    assert!(of_kind(&out, MessageType::MsgSnap).is_empty());
    core.report_snapshot(3, true);
    core.propose(proposals(1));
    acknowledge(&mut core, 3, 11);
    let out = settle(&mut core);
    assert!(
        of_kind(&out, MessageType::MsgApp)
            .iter()
            .any(|message| message.to == 3)
    );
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

#[test]
fn discards_wal_tail_replaced_by_received_snapshot() {
    // Entries of term 2, then a snapshot of term 3, then a crash before any further append.
    let begin = Start {
        conf_state: members(&[1, 2, 3], &[]),
        hard_state: HardState {
            term: 3,
            vote: 0,
            commit: 5,
        },
        snapshot: Position { index: 5, term: 3 },
        entries: entries(6..=9, 2),
        applied: 5,
        ..Start::default()
    };
    let core = Core::new(Config::new(1), begin, 1).unwrap();
    assert_eq!(core.last_position(), Position { index: 5, term: 3 });
}

#[test]
fn the_log_keeps_what_lagging_followers_may_need() {
    let config = Config {
        catchup_entries: 50,
        ..Config::new(1)
    };
    // Frequent compaction, as with a small `--snapshot-count`, keeps the log closer to its target
    // size.
    let often = Config {
        compact_every: 10,
        catchup_entries: 5,
        ..config.clone()
    };
    let mut core = Core::new(often, start(members(&[1], &[])), 1).unwrap();
    core.campaign();
    for _ in 0..40 {
        core.propose(proposals(1));
        settle(&mut core);
    }
    let (first, last) = core.log_range();
    assert!((4..=15).contains(&(last - first)), "{first} to {last}");
    let mut core = Core::new(config, start(members(&[1], &[])), 1).unwrap();
    core.campaign();
    settle(&mut core);
    for _ in 0..40 {
        core.propose(proposals(10));
        settle(&mut core);
    }
    let (first, last) = core.log_range();
    assert_eq!(last, 411);
    assert!((50..200).contains(&(last - first)), "{first} to {last}");
}

/// Returns the number of ticks until a follower campaigns.
fn election_timeout(id: u64, seed: u64) -> usize {
    let config = Config {
        seed,
        ..Config::new(id)
    };
    let mut core = Core::new(config, start(members(&[1, 2, 3], &[])), 1).unwrap();
    let campaigns = |_: &usize| {
        core.tick();
        !core.poll().messages.is_empty()
    };
    (1..100).find(campaigns).unwrap()
}

/// Members with equal timeouts split the vote in every term.
#[test]
fn members_with_the_same_seed_draw_different_election_timeouts() {
    let same: fn(u64, u64) -> u64 = |seed, _| seed;
    let mixed_with_id: fn(u64, u64) -> u64 = |seed, id| seed ^ id;
    for derive in [same, mixed_with_id] {
        let collides = |seed: &u64| {
            election_timeout(1, derive(*seed, 1)) == election_timeout(2, derive(*seed, 2))
        };
        // Two independent draws out of ten values are equal one time in ten.
        assert!((0..200).filter(collides).count() < 40);
    }
}

/// Returns an append of term 2 from member 2 with the entries after `index` up to `last`.
fn append(index: u64, last: u64, commit: u64) -> Message {
    Message {
        index,
        log_term: 2,
        commit,
        entries: entries(index + 1..=last, 2),
        ..message(MessageType::MsgApp, 2, 2)
    }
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

#[test]
fn conf_change_is_reported_until_it_is_committed() {
    let mut core = leader();
    acknowledge(&mut core, 2, 11);
    settle(&mut core);
    assert!(!core.has_uncommitted_change());
    core.propose_conf_change(&add_learner(4), consensus::Handoff::default());
    settle(&mut core);
    assert!(core.has_uncommitted_change());
    acknowledge(&mut core, 2, 12);
    assert!(!core.has_uncommitted_change());
}
