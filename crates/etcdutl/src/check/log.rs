//! What the log says.

use std::path::Path;

use api::etcdserverpb::Metadata;
use cluster::MemberLog;
use disk::Fs;
use prost::Message as _;
use wal::{LogRecord, Scan, WalSnapshot};

use crate::{Error, Interrupt};

/// Signals are looked at after so many records.
const STEP: u64 = 10_000;

/// What a log holds, without its entries.
#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pub member_id: u64,
    pub cluster_id: u64,
    /// Term of the last hard state.
    pub term: u64,
    /// Vote of the last hard state.
    pub vote: u64,
    /// Up to where entries are known to be committed.
    pub commit: u64,
    first: Option<u64>,
    last: u64,
    snapshots: Vec<WalSnapshot>,
    /// The entries that concern the membership.
    pub members: MemberLog,
    /// It ends inside a record.
    pub torn: bool,
    /// Why it cannot be read to its end.
    pub damage: Option<String>,
}

impl Log {
    pub fn read(fs: &dyn Fs, dir: &Path, interrupt: &Interrupt) -> Result<Self, Error> {
        let mut log = Self::default();
        let mut scan = Scan::all(fs, dir)?;
        let mut records = 0;
        loop {
            match scan.next() {
                Ok(Some(record)) => log.take(record),
                Ok(None) => break,
                Err(error @ wal::Error::Io { .. }) => return Err(error.into()),
                Err(error) if error.is_unexpected_eof() => {
                    log.torn = true;
                    break;
                }
                Err(error) => {
                    log.damage = Some(error.to_string());
                    break;
                }
            }
            records += 1;
            if records % STEP == 0 {
                interrupt.check()?;
            }
        }
        let commit = log.commit;
        log.snapshots.retain(|snapshot| snapshot.index <= commit);
        if log.damage.is_none()
            && let Err(error) = Scan::from_index(fs, dir, log.snapshot().index)
        {
            log.damage = Some(error.to_string());
        }
        Ok(log)
    }

    fn take(&mut self, record: LogRecord) {
        match record {
            LogRecord::Checksum(_) => {}
            LogRecord::Metadata(bytes) => match Metadata::decode(&bytes[..]) {
                Ok(metadata) => {
                    self.member_id = metadata.node_id;
                    self.cluster_id = metadata.cluster_id;
                }
                Err(error) => self.damage = Some(format!("no member in its head: {error}")),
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

    /// The last one that a member can start from.
    pub fn snapshot(&self) -> WalSnapshot {
        self.snapshots.last().cloned().unwrap_or_default()
    }

    /// Index of the last entry, or of a snapshot beyond it.
    pub fn last_index(&self) -> u64 {
        self.last.max(self.snapshot().index)
    }

    pub fn describe(&self) -> String {
        let entries = match self.first {
            Some(first) => format!("entries {first} to {}", self.last),
            None => "no entries".to_owned(),
        };
        format!(
            "{entries}, committed up to {} in term {}; begins at the snapshot of entry {}",
            self.commit,
            self.term,
            self.snapshot().index
        )
    }
}
