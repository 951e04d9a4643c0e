//! Tests of the core's individual rules, and their shared fixtures. The letters in their names
//! refer to the list of adaptations in `docs/internals/safety.md`.

mod conf_changes;
mod durability;
mod early_election;
mod election_timeouts;
mod group;
mod held_proposals;
mod hostile;
mod incomplete_log;
mod lagging;
mod reads;
mod replication;
mod responses;
mod rounds;
mod slow_disks;
mod slow_leader;
mod snapshots;
mod stalls;
mod startup;

use api::raftpb::{
    ConfChange, ConfChangeType, ConfState, Entry, HardState, Message, MessageType, Snapshot,
    SnapshotMetadata,
};
use bytes::Bytes;
use consensus::{Config, Core, Output, Persist, Proposal, Role, Start};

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
