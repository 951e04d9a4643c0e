//! History of a simulated run, with the safety checks.

use std::collections::{BTreeMap, BTreeSet};

use api::raftpb::{ConfState, Entry};

use crate::hash::mix;
use crate::machine::Machine;

#[derive(Default)]
pub struct History {
    /// Election safety: one leader per term.
    leaders: BTreeMap<u64, u64>,
    /// Applied prefixes: what the first member to apply an index saw there.
    applied: BTreeMap<u64, (u64, u64, ConfState)>,
    /// Index of every acknowledged proposal.
    pub acknowledged: BTreeMap<u64, u64>,
    /// Proposal IDs applied on any member.
    pub ids: BTreeSet<u64>,
    /// Highest index that any client has seen. Later reads must cover it.
    frontier: u64,
    reads: BTreeMap<u64, u64>,
    pub reads_done: u64,
    pub sole_voter_reads: u64,
    pub elections: u64,
    pub snapshots: u64,
    /// Number of entries that form the initial configuration.
    initial_members: u64,
    /// A fingerprint of the run.
    pub trace: u64,
}

impl History {
    pub fn new(initial_members: u64) -> Self {
        Self {
            initial_members,
            ..Self::default()
        }
    }

    pub fn leader(&mut self, term: u64, id: u64) {
        let known = *self.leaders.entry(term).or_insert(id);
        assert_eq!(known, id, "two leaders in term {term}");
        self.elections += 1;
        self.add_to_trace(&[1, term, id]);
    }

    pub fn applied(&mut self, id: u64, entry: &Entry, machine: &Machine) {
        // Initial members start with the configuration that their first entries produce.
        let members = if entry.index < self.initial_members {
            ConfState::default()
        } else {
            machine.members.clone()
        };
        let now = (entry.term, machine.chain, members);
        let first = self
            .applied
            .entry(entry.index)
            .or_insert_with(|| now.clone());
        assert_eq!(
            *first, now,
            "member {id} applied something else at {}",
            entry.index
        );
        if entry.data.len() >= 8 {
            self.ids
                .insert(u64::from_le_bytes(entry.data[..8].try_into().unwrap()));
        }
        self.add_to_trace(&[2, id, entry.index, machine.chain]);
    }

    pub fn installed(&mut self, machine: &Machine) {
        let now = (machine.term, machine.chain, machine.members.clone());
        assert_eq!(
            self.applied.get(&machine.applied),
            Some(&now),
            "snapshot of a state that no member had"
        );
        self.snapshots += 1;
        self.add_to_trace(&[3, machine.applied, machine.chain]);
    }

    pub fn acknowledged(&mut self, id: u64, index: u64) {
        self.acknowledged.insert(id, index);
        self.frontier = self.frontier.max(index);
    }

    pub fn read_started(&mut self, id: u64) {
        self.reads.insert(id, self.frontier);
    }

    pub fn read_done(&mut self, id: u64, index: Option<u64>) {
        let needed = self.reads.remove(&id).expect("a read completes once");
        if let Some(index) = index {
            assert!(
                index >= needed,
                "stale read: index {index}, but {needed} was seen before"
            );
            self.frontier = self.frontier.max(index);
            self.reads_done += 1;
        }
        self.add_to_trace(&[4, id, index.unwrap_or(0)]);
    }

    pub fn sole_voter_read(&mut self, id: u64, index: u64) {
        assert!(
            index >= self.frontier,
            "stale read without a round at {id}: {index} < {}",
            self.frontier
        );
        self.sole_voter_reads += 1;
    }

    /// Checks log matching: if two logs hold the same entry, they are equal up to it.
    pub fn compare(a: &[Entry], b: &[Entry]) {
        let mut same_before = true;
        let mut a = a.iter().peekable();
        let mut b = b.iter().peekable();
        while let (Some(x), Some(y)) = (a.peek(), b.peek()) {
            match x.index.cmp(&y.index) {
                std::cmp::Ordering::Less => drop(a.next()),
                std::cmp::Ordering::Greater => drop(b.next()),
                std::cmp::Ordering::Equal => {
                    if x.term == y.term {
                        assert!(same_before, "logs agree at {} but not before", x.index);
                        assert_eq!(x, y, "one term, one index, two entries");
                    } else {
                        same_before = false;
                    }
                    a.next();
                    b.next();
                }
            }
        }
    }

    fn add_to_trace(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.trace = mix(self.trace, &number.to_le_bytes());
        }
    }
}
