//! WAL summary for `check`.

use std::path::Path;

use api::etcdserverpb::Metadata;
use api::raftpb::HardState;
use disk::Fs;
use membership::{MemberLog, Settings, Version};
use prost::Message as _;
use wal::{LogRecord, Scan, WalSnapshot};

use crate::{Error, Interrupt};

/// Interval, in records, at which interrupts are checked.
const INTERRUPT_CHECK_RECORDS: u64 = 10_000;

/// Summary of a WAL, without its entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// The member ID and the cluster ID.
    pub ids: Metadata,
    /// The last hard state.
    pub state: HardState,
    /// Whether Stele wrote the last hard state, in a cluster with old members.
    pub is_tagged: bool,
    first: Option<u64>,
    /// The index of the last entry.
    pub last: u64,
    /// The first index and the term of each run of entries with the same term.
    terms: Vec<(u64, u64)>,
    snapshots: Vec<WalSnapshot>,
    /// The entries that affect the membership.
    pub members: MemberLog,
    /// Whether the WAL ends inside a record.
    pub torn: bool,
    /// The error that prevents reading the WAL to its end, if any.
    pub corruption: Option<String>,
}

impl Log {
    pub fn read(fs: &dyn Fs, dir: &Path, interrupt: &Interrupt) -> Result<Self, Error> {
        let mut log = Self::default();
        let mut scan = Scan::all(fs, dir)?;
        for count in 1_u64.. {
            match scan.next() {
                Ok(Some(record)) => log.observe(record),
                Ok(None) => break,
                Err(error @ wal::Error::Io { .. }) => return Err(error.into()),
                Err(error) => {
                    log.torn = error.is_unexpected_eof();
                    log.corruption = (!log.torn).then(|| error.to_string()).or(log.corruption);
                    break;
                }
            }
            if count % INTERRUPT_CHECK_RECORDS == 0 {
                interrupt.check()?;
            }
        }
        log.is_tagged = scan.tag().is_some();
        let commit = log.state.commit;
        log.snapshots.retain(|snapshot| snapshot.index <= commit);
        if log.corruption.is_none()
            && let Err(error) = Scan::from_index(fs, dir, log.snapshot().index)
        {
            log.corruption = Some(error.to_string());
        }
        Ok(log)
    }

    fn observe(&mut self, record: LogRecord) {
        match record {
            LogRecord::Checksum(_) => {}
            LogRecord::Metadata(bytes) => match Metadata::decode(&bytes[..]) {
                Ok(ids) => self.ids = ids,
                Err(error) => self.corruption = Some(format!("invalid metadata record: {error}")),
            },
            LogRecord::Entry(entry) => {
                self.first.get_or_insert(entry.index);
                self.last = entry.index;
                // An entry replaces all those from its index on.
                let kept = self.terms.partition_point(|run| run.0 < entry.index);
                self.terms.truncate(kept);
                if self.terms.last().is_none_or(|run| run.1 != entry.term) {
                    self.terms.push((entry.index, entry.term));
                }
                self.members.extend([&entry]);
            }
            LogRecord::State(state) => self.state = state,
            LogRecord::Snapshot(snapshot) => self.snapshots.push(snapshot),
        }
    }

    /// Returns the settings with which to read this member's membership.
    pub fn settings(&self) -> Settings {
        Settings {
            local_id: self.ids.node_id,
            cluster_id: self.ids.cluster_id,
            max_learners: usize::MAX,
            // Compatibility is checked separately, using the storage version.
            server_version: Version::new(u32::MAX, 0, 0),
        }
    }

    /// Returns the latest snapshot that the member can start from.
    pub fn snapshot(&self) -> WalSnapshot {
        self.snapshots.last().cloned().unwrap_or_default()
    }

    /// Returns the index of the last entry, or of the snapshot if that is higher.
    pub fn last_index(&self) -> u64 {
        self.last.max(self.snapshot().index)
    }

    /// Returns the term of the last entry or snapshot up to `index`, or 0 if there is none.
    pub fn term_at(&self, index: u64) -> u64 {
        let run = self.terms.iter().rfind(|run| run.0 <= index);
        let snapshot = Some(self.snapshot()).filter(|it| it.index <= index);
        run.map_or(0, |run| run.1)
            .max(snapshot.map_or(0, |it| it.term))
    }

    /// Returns the first index and the term of each run of entries with one term, up to `index`.
    pub fn terms_until(&self, index: u64) -> &[(u64, u64)] {
        &self.terms[..self.terms.partition_point(|run| run.0 <= index)]
    }

    pub fn describe(&self) -> String {
        let entries = match self.first {
            Some(first) => format!("entries {first} to {}", self.last),
            None => "no entries".to_owned(),
        };
        let HardState { commit, term, .. } = &self.state;
        let start = self.snapshot().index;
        format!(
            "{entries}, committed up to {commit} in term {term}; latest snapshot at entry {start}"
        )
    }
}
