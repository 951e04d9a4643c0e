//! WAL summary for `check`.

use std::path::Path;

use api::etcdserverpb::Metadata;
use disk::Fs;
use membership::{MemberLog, Settings, Version};
use prost::Message as _;
use wal::{LogRecord, Scan, WalSnapshot};

use crate::{Error, Interrupt};

/// Interval, in records, at which interrupts are checked.
const INTERRUPT_CHECK_RECORDS: u64 = 10_000;

/// Summary of a WAL, without its entries.
#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pub member_id: u64,
    pub cluster_id: u64,
    /// Term of the last hard state.
    pub term: u64,
    /// Vote of the last hard state.
    pub vote: u64,
    /// Commit index of the last hard state.
    pub commit: u64,
    /// Whether Stele wrote the last hard state, in a cluster with old members.
    pub is_tagged: bool,
    first: Option<u64>,
    last: u64,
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
        let mut records = 0;
        loop {
            match scan.next() {
                Ok(Some(record)) => log.observe(record),
                Ok(None) => break,
                Err(error @ wal::Error::Io { .. }) => return Err(error.into()),
                Err(error) if error.is_unexpected_eof() => {
                    log.torn = true;
                    break;
                }
                Err(error) => {
                    log.corruption = Some(error.to_string());
                    break;
                }
            }
            records += 1;
            if records % INTERRUPT_CHECK_RECORDS == 0 {
                interrupt.check()?;
            }
        }
        log.is_tagged = scan.tag().is_some();
        let commit = log.commit;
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
                Ok(metadata) => {
                    self.member_id = metadata.node_id;
                    self.cluster_id = metadata.cluster_id;
                }
                Err(error) => self.corruption = Some(format!("invalid metadata record: {error}")),
            },
            LogRecord::Entry(entry) => {
                self.first.get_or_insert(entry.index);
                self.last = entry.index;
                self.members.extend([&entry]);
            }
            LogRecord::State(state) => {
                (self.term, self.vote, self.commit) = (state.term, state.vote, state.commit);
            }
            LogRecord::Snapshot(snapshot) => self.snapshots.push(snapshot),
        }
    }

    /// Returns the settings with which to read this member's membership.
    pub fn settings(&self) -> Settings {
        Settings {
            local_id: self.member_id,
            cluster_id: self.cluster_id,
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

    pub fn describe(&self) -> String {
        let entries = match self.first {
            Some(first) => format!("entries {first} to {}", self.last),
            None => "no entries".to_owned(),
        };
        format!(
            "{entries}, committed up to {} in term {}; latest snapshot at entry {}",
            self.commit,
            self.term,
            self.snapshot().index
        )
    }
}
