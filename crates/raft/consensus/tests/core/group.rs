//! A cluster of cores with an instant network, whose disks and links a test can stall.

use api::raftpb::Message;
use consensus::{ApplySurvey, Config, Core, Persist, ReadOutcome, Role};

use crate::{members, persist, proposals, start};

/// Ticks per election timeout.
pub const TIMEOUT: u64 = 10;

/// A disk that syncs everything queued when it becomes idle, and takes `ticks` for that.
#[derive(Default)]
pub struct Disk {
    pub ticks: u64,
    queued: Vec<Persist>,
    syncing: Vec<Persist>,
    began_at: u64,
}

impl Disk {
    /// Queues `jobs`, and returns those that have become durable.
    pub fn step(&mut self, now: u64, jobs: Vec<Persist>) -> Vec<Persist> {
        // Jobs without a number need no sync.
        self.queued
            .extend(jobs.into_iter().filter(|it| it.number > 0));
        if !self.syncing.is_empty() && now < self.began_at + self.ticks {
            return Vec::new();
        }
        let mut done = std::mem::replace(&mut self.syncing, std::mem::take(&mut self.queued));
        self.began_at = now;
        if self.ticks == 0 {
            done.append(&mut self.syncing);
        }
        done
    }
}

pub struct Member {
    pub core: Core,
    pub wal_hangs: bool,
    pub apply_hangs: bool,
    pub is_defragmenting: bool,
    pub reads: Vec<ReadOutcome>,
    /// The rounds that a quorum has answered.
    pub confirmed: Vec<(u64, u64)>,
    pub disk: Disk,
    unsynced: Vec<Persist>,
    delivered: u64,
}

pub struct Group {
    members: Vec<Member>,
    now: u64,
    /// Selects the messages that are lost.
    pub loses: fn(&Message) -> bool,
}

impl Group {
    /// Returns voters 1 to `count`, led by member 1 in term 3.
    pub fn new(count: u64) -> Self {
        Self::with(count, Config::new)
    }

    pub fn with(count: u64, config: impl Fn(u64) -> Config) -> Self {
        let voters: Vec<u64> = (1..=count).collect();
        let member = |id| Member {
            core: Core::new(config(id), start(members(&voters, &[])), 1).unwrap(),
            wal_hangs: false,
            apply_hangs: false,
            is_defragmenting: false,
            reads: Vec::new(),
            confirmed: Vec::new(),
            disk: Disk::default(),
            unsynced: Vec::new(),
            delivered: 0,
        };
        let mut group = Self {
            members: (1..=count).map(member).collect(),
            now: 0,
            loses: |_| false,
        };
        group.member(1).core.campaign();
        group.run(2);
        assert_eq!(group.leader(), (1, 3));
        group
    }

    pub fn member(&mut self, id: u64) -> &mut Member {
        &mut self.members[id as usize - 1]
    }

    fn ids(&self, filter: impl Fn(&Core) -> bool) -> Vec<u64> {
        (1..)
            .zip(&self.members)
            .filter_map(|(id, it)| filter(&it.core).then_some(id))
            .collect()
    }

    pub fn stuck(&self) -> Vec<u64> {
        self.ids(Core::is_stuck)
    }

    /// Returns the members that know no leader.
    pub fn leaderless(&self) -> Vec<u64> {
        self.ids(|core| core.leadership().leader == 0)
    }

    /// Returns the leader with the highest term, and that term.
    pub fn leader(&self) -> (u64, u64) {
        let all = self.members.iter().map(|it| it.core.leadership());
        let latest = all
            .filter(|it| it.role == Role::Leader)
            .max_by_key(|it| it.term);
        latest.map_or((0, 0), |it| (it.leader, it.term))
    }

    /// Proposes one entry at member `id`.
    pub fn write(&mut self, id: u64) {
        self.member(id).core.propose(proposals(1));
        self.settle();
    }

    pub fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.now += 1;
            for member in &mut self.members {
                member.core.tick();
            }
            self.settle();
        }
    }

    /// Does everything that needs no time.
    pub fn settle(&mut self) {
        while self.exchange() {}
    }

    /// Polls all members, and then delivers their messages. Returns whether any had output.
    fn exchange(&mut self) -> bool {
        let up_to_date = self.ids(|core| core.applied_index() == core.committed());
        let mut messages = Vec::new();
        let mut is_busy = false;
        for member in &mut self.members {
            if !member.wal_hangs {
                let jobs = std::mem::take(&mut member.unsynced);
                persist(&mut member.core, &member.disk.step(self.now, jobs));
            }
            if !member.apply_hangs {
                member.core.applied(member.delivered);
            }
            let out = member.core.poll();
            is_busy |= !out.is_empty();
            if out.wants_apply_survey {
                member.core.apply_surveyed(&ApplySurvey {
                    applied: member.core.applied_index(),
                    up_to_date: up_to_date.clone(),
                    is_defragmenting: member.is_defragmenting,
                });
            }
            let last = out
                .apply
                .iter()
                .flat_map(|batch| &batch.entries)
                .next_back();
            member.delivered = last.map_or(member.delivered, |entry| entry.index);
            member.unsynced.extend(out.persist);
            member.reads.extend(out.reads);
            member.confirmed.extend(out.confirmed);
            messages.extend(out.messages);
        }
        for message in messages {
            if !(self.loses)(&message) {
                self.member(message.to).core.step(message).unwrap();
            }
        }
        is_busy
    }
}
