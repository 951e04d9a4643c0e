//! Simulated cluster with fault injection.

use std::collections::BTreeMap;
use std::fmt;

use api::raftpb::{ConfChange, ConfChangeType, Message, MessageType};
use bytes::Bytes;
use consensus::{Proposal, Start, StepError};

use crate::disk::Disk;
use crate::history::History;
use crate::machine::Machine;
use crate::member::Member;
use primitives::Rng;

/// Time units per tick.
const TICK: u64 = 10;

/// Parameters of a run. Fault rates mean "one in n per time unit"; 0 means never.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub initial_members: u64,
    /// Members that may join later.
    pub joiners: u64,
    pub steps: u64,
    pub crash: u64,
    pub partition: u64,
    /// Message loss rate: one in n messages.
    pub drop: u64,
    /// Message duplication rate: one in n messages.
    pub duplicate: u64,
    /// Message delay rate: one in n messages.
    pub late: u64,
    pub disk_stall: u64,
    pub apply_stall: u64,
    pub transfer: u64,
    pub conf_change: u64,
    /// Learners may become voters.
    pub promote: bool,
}

enum Event {
    Deliver(Box<Message>),
    SnapshotReport {
        at: u64,
        epoch: u64,
        to: u64,
        ok: bool,
    },
}

pub struct Cluster {
    plan: Plan,
    rng: Rng,
    now: u64,
    members: BTreeMap<u64, Member>,
    network: BTreeMap<(u64, u64), Event>,
    sent: u64,
    /// Which side of the partition a member is on.
    sides: BTreeMap<u64, u64>,
    healed_at: u64,
    next_id: u64,
    pub history: History,
}

impl Cluster {
    pub fn new(plan: Plan, seed: u64) -> Self {
        let initial_members: Vec<_> = (1..=plan.initial_members)
            .map(|id| (id, Bytes::from_static(b"{}")))
            .collect();
        let mut rng = Rng::new(seed ^ 0x5851_f42d_4c95_7f2d);
        let mut members = BTreeMap::new();
        for (id, _) in &initial_members {
            let start = Start::bootstrap(&initial_members);
            let mut disk = Disk::bootstrapped(&start);
            disk.machine = Machine {
                members: start.conf_state.clone(),
                ..Machine::default()
            };
            let mut member = Member::new(*id, disk);
            member.start(&mut rng);
            members.insert(*id, member);
        }
        Self {
            plan,
            rng,
            now: 0,
            members,
            network: BTreeMap::new(),
            sent: 0,
            sides: BTreeMap::new(),
            healed_at: 0,
            next_id: 1,
            history: History::new(plan.initial_members),
        }
    }

    /// Runs with faults, then without, and checks that everything converges.
    pub fn run(&mut self) {
        for _ in 0..self.plan.steps {
            self.faults();
            self.clients();
            self.step();
            if self.now.is_multiple_of(500) {
                self.compare_logs();
            }
        }
        self.heal();
    }

    /// Stalls the leader's disk for a long time, then lets it recover.
    pub fn run_with_stalled_leader(&mut self) {
        const STALL_DURATION: u64 = 100 * TICK;
        for _ in 0..60 * TICK {
            self.clients();
            self.step();
        }
        let leader = |cluster: &Self| cluster.members.values().find(|m| m.leads()).map(|m| m.id);
        let stalled = leader(self).expect("a fault-free cluster has a leader");
        let until = self.now + STALL_DURATION;
        self.members.get_mut(&stalled).unwrap().disk_stalled_until = until;
        let before = self.history.acknowledged.len();
        let others: Vec<u64> = self.ids().into_iter().filter(|id| *id != stalled).collect();
        while self.now < until {
            let at = self.rng.pick(&others);
            if self.rng.one_in(5) {
                self.propose(at, 1);
            }
            self.step();
        }
        let after = leader(self);
        let done = self.history.acknowledged.len() - before;
        if others.len() > 1 {
            assert!(after.is_some() && after != Some(stalled), "{self}");
            assert!(
                done > 50,
                "{done} proposals of {STALL_DURATION} steps:{self}"
            );
        } else {
            assert_eq!(after, Some(stalled), "{self}");
        }
        self.heal();
    }

    fn ids(&self) -> Vec<u64> {
        self.members.keys().copied().collect()
    }

    fn step(&mut self) {
        self.now += 1;
        while let Some(entry) = self.network.first_entry() {
            if entry.key().0 > self.now {
                break;
            }
            let event = entry.remove();
            self.deliver(event);
        }
        for id in self.ids() {
            self.step_member(id);
        }
    }

    /// Returns whether another member has applied everything that member `id` has.
    fn known_elsewhere(&self, id: u64) -> bool {
        let here = self.members.get(&id).map_or(0, Member::applied);
        let mut others = self.members.values().filter(|member| member.id != id);
        others.any(|member| !member.removed && member.applied() >= here)
    }

    fn step_member(&mut self, id: u64) {
        // A removed member keeps running until another has applied the removal, which may need its
        // vote to commit.
        let needed = !self.known_elsewhere(id);
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        if member.core.is_none() {
            return;
        }
        if member.removed && !needed && self.rng.one_in(10 * TICK) {
            member.core = None;
            return;
        }
        if (self.now + id * 3).is_multiple_of(TICK)
            && let Some(core) = &mut member.core
        {
            core.tick();
        }
        if self.now >= member.disk_stalled_until && self.rng.one_in(4) {
            member.sync();
        }
        let mut messages = Vec::new();
        if self.now >= member.apply_stalled_until && self.rng.one_in(3) {
            messages = member.apply(&mut self.rng, &mut self.history);
        }
        messages.extend(member.poll(&mut self.history));
        for message in messages {
            self.send(message);
        }
    }

    fn send(&mut self, message: Message) {
        let snapshot = message.r#type == MessageType::MsgSnap as i32;
        let from = message.from;
        let to = message.to;
        let cut = self.sides.get(&from).unwrap_or(&0) != self.sides.get(&to).unwrap_or(&0);
        let lost = cut || self.rng.one_in(self.plan.drop);
        let delay = if self.rng.one_in(self.plan.late) {
            self.rng.below(40)
        } else {
            self.rng.below(4)
        } + 1;
        if snapshot {
            let epoch = self.members[&from].epoch;
            self.schedule(
                delay + 1,
                Event::SnapshotReport {
                    at: from,
                    epoch,
                    to,
                    ok: !lost,
                },
            );
        }
        if lost {
            if self.rng.one_in(4)
                && let Some(core) = self
                    .members
                    .get_mut(&from)
                    .and_then(|member| member.core.as_mut())
            {
                core.report_unreachable(to);
                // Safety must not depend on whether this is true.
                if self.rng.one_in(4) {
                    core.report_down(to);
                }
            }
            return;
        }
        if self.rng.one_in(self.plan.duplicate) {
            let delay = delay + self.rng.below(30);
            self.schedule(delay, Event::Deliver(Box::new(message.clone())));
        }
        self.schedule(delay, Event::Deliver(Box::new(message)));
    }

    fn schedule(&mut self, delay: u64, event: Event) {
        self.sent += 1;
        self.network.insert((self.now + delay, self.sent), event);
    }

    fn deliver(&mut self, event: Event) {
        match event {
            Event::Deliver(message) => {
                let Some(member) = self.members.get_mut(&message.to) else {
                    return;
                };
                if let Some(core) = &mut member.core {
                    match core.step(*message.clone()) {
                        // `Full` means that the disk is lagging; the message counts as lost.
                        Ok(()) | Err(StepError::Full) => {}
                        Err(error) => panic!("{} rejected {message:?}: {error}", member.id),
                    }
                }
            }
            Event::SnapshotReport { at, epoch, to, ok } => {
                let Some(member) = self.members.get_mut(&at) else {
                    return;
                };
                if member.epoch == epoch
                    && let Some(core) = &mut member.core
                {
                    core.report_snapshot(to, ok);
                }
            }
        }
    }

    fn faults(&mut self) {
        let ids = self.ids();
        let id = self.rng.pick(&ids);
        if self.rng.one_in(self.plan.crash) {
            let member = self.members.get_mut(&id).unwrap();
            if member.core.is_some() {
                member.crash(&mut self.rng);
            }
        }
        for id in &ids {
            let gone = self.members[id].removed && self.known_elsewhere(*id);
            let member = self.members.get_mut(id).unwrap();
            if !gone && member.core.is_none() && self.rng.one_in(60) {
                member.start(&mut self.rng);
            }
        }
        if self.rng.one_in(self.plan.partition) {
            for id in &ids {
                self.sides.insert(*id, self.rng.below(2));
            }
            self.healed_at = self.now + self.rng.below(600);
        }
        if self.now >= self.healed_at {
            self.sides.clear();
        }
        let until = self.now + self.rng.below(400);
        let member = self.members.get_mut(&id).unwrap();
        if self.rng.one_in(self.plan.disk_stall) {
            member.disk_stalled_until = until;
        }
        if self.rng.one_in(self.plan.apply_stall) {
            member.apply_stalled_until = until;
        }
    }

    fn clients(&mut self) {
        let ids = self.ids();
        let id = self.rng.pick(&ids);
        if self.rng.one_in(3) {
            let count = 1 + self.rng.below(4);
            self.propose(id, count);
        }
        let member = self.members.get_mut(&id).unwrap();
        let Some(core) = &mut member.core else { return };
        if self.rng.one_in(6) {
            self.next_id += 1;
            self.history.read_started(self.next_id);
            core.read_index(&[self.next_id]);
        }
        if self.rng.one_in(self.plan.transfer) {
            core.transfer_leader(self.rng.pick(&ids));
        }
        if self.rng.one_in(self.plan.conf_change) {
            self.change_members();
        }
    }

    fn propose(&mut self, at: u64, count: u64) {
        let member = self.members.get_mut(&at).unwrap();
        for _ in 0..count {
            let Some(core) = &mut member.core else { return };
            self.next_id += 1;
            let mut data = self.next_id.to_le_bytes().to_vec();
            data.resize(8 + self.rng.below(60) as usize, 7);
            core.propose([Proposal::new(self.next_id, data.into())]);
            member.wait_for(self.next_id);
        }
    }

    /// Proposes a conf change at a random member. Like any proposal, it may be forwarded, rejected
    /// or lost.
    fn change_members(&mut self) {
        let ids = self.ids();
        let at = self.rng.pick(&ids);
        let known = self.members[&at].members().clone();
        let joiner = self.plan.initial_members + 1 + self.rng.below(self.plan.joiners);
        let used = self.members.contains_key(&joiner);
        let (kind, node_id) = match self.rng.below(4) {
            0 if self.plan.joiners > 0 && !used => (ConfChangeType::AddLearnerNode, joiner),
            1 if !known.learners.is_empty() && self.plan.promote => {
                (ConfChangeType::AddNode, self.rng.pick(&known.learners))
            }
            2 if known.voters.len() > 2 && self.rng.one_in(3) => {
                (ConfChangeType::RemoveNode, self.rng.pick(&known.voters))
            }
            _ => (ConfChangeType::UpdateNode, 1),
        };
        if kind == ConfChangeType::AddLearnerNode {
            // Like `member add`, then a start with `--initial-cluster-state existing`.
            let mut member = Member::new(joiner, Disk::default());
            member.start(&mut self.rng);
            self.members.insert(joiner, member);
        }
        self.next_id += 1;
        let change = ConfChange {
            id: self.next_id,
            r#type: kind as i32,
            node_id,
            context: Bytes::from_static(b"{}"),
        };
        if let Some(core) = self
            .members
            .get_mut(&at)
            .and_then(|member| member.core.as_mut())
        {
            core.propose_conf_change(&change, consensus::Handoff::default());
        }
    }

    fn compare_logs(&self) {
        let logs: Vec<_> = self
            .members
            .values()
            .map(|member| member.disk.log())
            .collect();
        for (at, a) in logs.iter().enumerate() {
            for b in &logs[at + 1..] {
                History::compare(a, b);
            }
        }
    }

    /// Stops all faults and checks convergence: one leader, equal states, and no acknowledged write
    /// lost.
    fn heal(&mut self) {
        self.sides.clear();
        self.plan = Plan {
            crash: 0,
            partition: 0,
            drop: 0,
            duplicate: 0,
            late: 0,
            ..self.plan
        };
        self.plan = Plan {
            disk_stall: 0,
            apply_stall: 0,
            transfer: 0,
            conf_change: 0,
            ..self.plan
        };
        for id in self.ids() {
            let gone = self.members[&id].removed && self.known_elsewhere(id);
            let member = self.members.get_mut(&id).unwrap();
            if member.core.is_none() && !gone {
                member.start(&mut self.rng);
            }
        }
        // This network reorders messages, so a follower that catches up from the log gets about one
        // append per round trip.
        for _ in 0..1500 * TICK {
            self.step();
        }
        let leader = self
            .members
            .values()
            .find(|member| member.leads())
            .map(|member| member.id);
        let leader = leader.unwrap_or_else(|| panic!("no leader after the faults ended: {self}"));
        self.propose(leader, 3);
        let last = self.next_id;
        for _ in 0..60 * TICK {
            self.step();
        }
        let acknowledged = self.history.acknowledged.contains_key(&last);
        assert!(acknowledged, "no progress after the faults ended: {self}");
        for id in self.history.acknowledged.keys() {
            assert!(
                self.history.ids.contains(id),
                "acknowledged proposal {id} is lost"
            );
        }
        self.compare_logs();
        let reference = &self.members[&leader];
        let members = reference.members();
        for id in members.voters.iter().chain(&members.learners) {
            let Some(member) = self.members.get(id) else {
                continue;
            };
            if !member.removed {
                let core = member.core.as_ref().unwrap();
                assert_eq!(
                    core.conf_state(),
                    *member.members(),
                    "raft and server disagree: {self}"
                );
                assert_eq!(
                    member.applied(),
                    reference.applied(),
                    "member {id} did not catch up:{self}"
                );
            }
        }
    }
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for member in self.members.values() {
            write!(
                f,
                "\n{} removed {} applied {}",
                member.id,
                member.removed,
                member.applied()
            )?;
            if let Some(core) = &member.core {
                let members = core.conf_state();
                let log = core.log_range();
                write!(
                    f,
                    " {:?} voters {:?} learners {:?}",
                    core.leadership(),
                    members.voters,
                    members.learners
                )?;
                write!(
                    f,
                    " committed {} log {log:?} {:?}",
                    core.committed(),
                    core.progress()
                )?;
            }
        }
        Ok(())
    }
}
