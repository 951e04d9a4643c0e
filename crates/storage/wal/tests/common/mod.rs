//! Shared test helpers: a model of the WAL and a driver that runs scripted calls.

#![allow(dead_code)] // Each test binary uses only some of the helpers.

use std::path::Path;
use std::sync::Arc;

use api::raftpb::{ConfState, Entry, HardState};
use bytes::Bytes;
use disk::{Fs, RealFs};
use wal::{Options, Preallocation, Recovered, Wal, WalSnapshot};

pub const METADATA: &[u8] = b"\x08\x07\x10\x09";

/// Returns options with small segments, so that a test cuts many of them.
pub fn small_segments(preallocation: Preallocation) -> Options {
    Options {
        segment_size: 16 * 1024,
        preallocation,
        ..Options::default()
    }
}

pub fn real() -> Arc<dyn Fs> {
    Arc::new(RealFs)
}

pub fn entry(term: u64, index: u64, len: usize) -> Entry {
    // Avoid zero bytes, because a sector of zeros inside an entry looks like a torn write.
    let data: Vec<u8> = (0..len)
        .map(|i| (i as u64 * 7 + index + term) as u8 | 1)
        .collect();
    Entry {
        r#type: 0,
        term,
        index,
        data: Bytes::from(data),
    }
}

pub fn snapshot(term: u64, index: u64) -> WalSnapshot {
    let conf_state = ConfState {
        voters: vec![7],
        ..ConfState::default()
    };
    WalSnapshot {
        index,
        term,
        conf_state: Some(conf_state),
    }
}

/// One record in the model.
#[derive(Clone, Debug)]
pub enum Step {
    Entry(Entry),
    State(HardState),
    Snapshot(WalSnapshot),
}

/// The expected result of replaying a sequence of records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Model {
    pub entries: Vec<Entry>,
    pub hard_state: HardState,
    pub snapshots: Vec<WalSnapshot>,
}

impl Model {
    pub fn apply(&mut self, step: &Step) {
        match step {
            Step::Entry(entry) => {
                self.entries.truncate(entry.index as usize - 1);
                self.entries.push(entry.clone());
            }
            Step::State(state) => self.hard_state = *state,
            Step::Snapshot(snapshot) => self.snapshots.push(snapshot.clone()),
        }
    }

    pub fn matches(&self, recovered: &Recovered) -> bool {
        self.entries == recovered.entries && self.hard_state == recovered.hard_state
    }
}

/// An operation on the WAL.
#[derive(Clone, Debug)]
pub enum WalOp {
    /// Saves entries of the lengths `lens`. With `new_term`, first increments the term and
    /// overwrites the last `back` entries.
    Save {
        back: u64,
        lens: Vec<usize>,
        new_term: bool,
    },
    /// Like `Save`, but without a sync.
    Append {
        back: u64,
        lens: Vec<usize>,
        new_term: bool,
    },
    /// Advances only the commit index.
    Commit,
    Snapshot,
    Sync,
    Release,
}

/// Runs operations on a WAL and tracks the records that they append.
pub struct Driver {
    pub wal: Wal,
    pub steps: Vec<Step>,
    /// Number of steps that are known to be durable.
    pub durable: usize,
    term: u64,
    last: u64,
}

impl Driver {
    pub fn new(wal: Wal) -> Self {
        Self {
            wal,
            steps: Vec::new(),
            durable: 0,
            term: 1,
            last: 0,
        }
    }

    /// Creates a driver for a WAL that has been replayed.
    pub fn resume(wal: Wal, recovered: &Recovered) -> Self {
        let mut steps: Vec<Step> = recovered.entries.iter().cloned().map(Step::Entry).collect();
        steps.push(Step::State(recovered.hard_state));
        let last = recovered.entries.last();
        let term = recovered
            .hard_state
            .term
            .max(last.map_or(0, |e| e.term))
            .max(1);
        let durable = steps.len();
        Self {
            wal,
            steps,
            durable,
            term,
            last: last.map_or(0, |e| e.index),
        }
    }

    pub fn model(&self) -> Model {
        let mut model = Model::default();
        self.steps.iter().for_each(|step| model.apply(step));
        model
    }

    pub fn op(&mut self, op: &WalOp) -> Result<(), wal::Error> {
        match op {
            WalOp::Save {
                back,
                lens,
                new_term,
            }
            | WalOp::Append {
                back,
                lens,
                new_term,
            } => {
                let (state, entries) = self.prepare(*back, lens, *new_term);
                if matches!(op, WalOp::Save { .. }) {
                    if self.wal.save(Some(&state), &entries)? {
                        self.durable = self.steps.len();
                    }
                } else {
                    self.wal.append(Some(&state), &entries)?;
                }
            }
            WalOp::Commit => {
                let state = HardState {
                    term: self.term,
                    vote: 7,
                    commit: self.last,
                };
                self.steps.push(Step::State(state));
                self.wal.append(Some(&state), &[])?;
            }
            WalOp::Snapshot if self.last == 0 => {} // The initial snapshot already has a record.
            WalOp::Snapshot => {
                let snapshot = snapshot(self.term, self.last);
                self.steps.push(Step::Snapshot(snapshot.clone()));
                self.wal.save_snapshot(&snapshot)?;
                self.durable = self.steps.len();
            }
            WalOp::Sync => {
                self.wal.sync()?;
                self.durable = self.steps.len();
            }
            // These tests replay from index 0, so locks are released but nothing is purged.
            WalOp::Release => self.wal.release_to(self.last),
        }
        Ok(())
    }

    fn prepare(&mut self, back: u64, lens: &[usize], new_term: bool) -> (HardState, Vec<Entry>) {
        if new_term {
            self.term += 1;
            self.last -= back.min(self.last);
        }
        let mut entries = Vec::new();
        for len in lens {
            self.last += 1;
            entries.push(entry(self.term, self.last, *len));
        }
        self.steps.extend(entries.iter().cloned().map(Step::Entry));
        let commit = self.last.saturating_sub(1);
        let state = HardState {
            term: self.term,
            vote: 7,
            commit,
        };
        self.steps.push(Step::State(state));
        (state, entries)
    }
}

/// Opens a WAL for writing and replays it from the start.
pub fn open(dir: &Path) -> Result<(Wal, Recovered), wal::Error> {
    Wal::open(
        real(),
        dir,
        &WalSnapshot::default(),
        small_segments(Preallocation::OnDemand),
    )
}

pub fn segment_names(dir: &Path) -> Vec<String> {
    let entries = RealFs.read_dir(dir).unwrap();
    entries
        .into_iter()
        .map(|e| e.name)
        .filter(|n| n.strip_suffix(".wal").is_some())
        .collect()
}

/// Reads back as many of the leading `indexes` as the WAL has, across segments.
pub fn read_back(wal: &wal::Wal, indexes: std::ops::Range<u64>) -> Result<Vec<Entry>, wal::Error> {
    let mut entries = Vec::new();
    loop {
        let rest = indexes.start + entries.len() as u64..indexes.end;
        let read = wal.reader().locate(rest).read(usize::MAX, &|| false)?;
        if read.is_empty() {
            return Ok(entries);
        }
        entries.extend(read);
    }
}
