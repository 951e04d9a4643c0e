//! What the log and the `.snap` files of a stopped member say, up to the last entry.

use api::raftpb::{Entry, HardState, Snapshot};
use backend::Position;
use cluster::{MemberLog, StoredMembers};
use disk::Fs;
use v2store::{LogClock, Store};
use wal::{LogRecord, Scan, WalSnapshot};

use crate::Error;
use crate::files::Layout;

/// A log and the snapshot it begins at.
#[derive(Debug)]
pub(crate) struct History {
    /// Who wrote it, as the log has it.
    pub metadata: Vec<u8>,
    /// The newest `.snap` file that the log knows of. Without one the log is whole.
    pub snapshot: Option<Snapshot>,
    /// Everything behind the snapshot, committed or not: the one member that may know better is asked nowhere.
    pub entries: Vec<Entry>,
    pub state: HardState,
}

impl History {
    /// Reads without changing anything.
    pub fn read(fs: &dyn Fs, layout: &Layout) -> Result<Self, Error> {
        let known = wal::valid_snapshots(fs, &layout.wal)?;
        let snapshot = newest_snapshot(fs, layout, &known)?;
        let start = snapshot
            .as_ref()
            .map_or_else(WalSnapshot::default, |snapshot| WalSnapshot {
                index: snapshot.metadata.index,
                term: snapshot.metadata.term,
                conf_state: None,
            });
        let log = wal::read_only(fs, &layout.wal, &start).map_err(|error| match error {
            wal::Error::FileNotFoundForIndex(0) => Error::Other(format!(
                "the log in {} does not begin with the first entry, and there is no .snap file for what was before",
                layout.wal.display()
            )),
            other => other.into(),
        })?;
        Ok(Self {
            metadata: log.metadata,
            snapshot,
            entries: log.entries,
            state: log.hard_state,
        })
    }

    /// The v2 store after the last entry. `stored` tells which learners were accepted, since the limit that applied at
    /// the time is not recorded.
    pub fn store(&self, stored: Option<&StoredMembers>) -> Result<Store, Error> {
        let mut store = match &self.snapshot {
            Some(snapshot) => Store::from_document(&snapshot.data)?,
            None => Store::new(),
        };
        let mut log = MemberLog::default();
        log.extend(&self.entries);
        for entry in &self.entries {
            let accepted = stored.and_then(|stored| log.learner_accepted(entry.index, stored));
            store.apply_with(entry, accepted).map_err(|error| {
                Error::Other(format!("entry {} of the log: {error}", entry.index))
            })?;
        }
        Ok(store)
    }

    /// Where the log begins.
    pub fn start(&self) -> Position {
        self.snapshot
            .as_ref()
            .map_or_else(Position::default, |snapshot| Position {
                index: snapshot.metadata.index,
                term: snapshot.metadata.term,
            })
    }

    /// The last entry.
    pub fn end(&self) -> Position {
        self.entries.last().map_or(self.start(), |entry| Position {
            index: entry.index,
            term: entry.term,
        })
    }
}

/// The time at the end of the log, in nanoseconds since 1970. Reads all segments, because members take their snapshots
/// at different entries and the last entry with a time can precede one of them.
pub(super) fn time_of_log(fs: &dyn Fs, layout: &Layout) -> Result<Option<i64>, Error> {
    let mut clock = LogClock::default();
    let mut scan = Scan::all(fs, &layout.wal)?;
    loop {
        match scan.next() {
            Ok(Some(LogRecord::Entry(entry))) => clock.observe(&entry),
            Ok(Some(_)) => {}
            Err(error) if !error.is_unexpected_eof() => return Err(error.into()),
            Ok(None) | Err(_) => return Ok(clock.time()),
        }
    }
}

/// The newest readable `.snap` file with a record in the log.
fn newest_snapshot(
    fs: &dyn Fs,
    layout: &Layout,
    known: &[WalSnapshot],
) -> Result<Option<Snapshot>, Error> {
    for at in known.iter().rev().filter(|at| at.index > 0) {
        let path = layout
            .snap
            .join(format!("{:016x}-{:016x}.snap", at.term, at.index));
        if !fs.exists(&path) {
            continue;
        }
        match wal::snap::read(fs, &path) {
            Ok(snapshot) => return Ok(Some(snapshot)),
            Err(error @ wal::Error::Io { .. }) => return Err(error.into()),
            // An older one does as well, as long as the log behind it is there.
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to read a snap file");
            }
        }
    }
    Ok(None)
}
