//! Raft history of a stopped member: its WAL and `.snap` files.

use api::raftpb::{Entry, HardState, Snapshot};
use backend::Position;
use data_dir::DataDir;
use disk::Fs;
use membership::{MemberLog, StoredMembers};
use v2store::{LogClock, Store};
use wal::{LogRecord, Scan, WalSnapshot};

use crate::Error;

/// A WAL and the snapshot that it starts from.
#[derive(Debug)]
pub(crate) struct History {
    /// The encoded WAL metadata: member ID and cluster ID.
    pub metadata: Vec<u8>,
    /// The newest `.snap` file that has a WAL record. Without one, the WAL starts at the first
    /// entry.
    pub snapshot: Option<Snapshot>,
    /// All entries after the snapshot, committed or not: offline, no leader can report the commit
    /// index.
    pub entries: Vec<Entry>,
    pub state: HardState,
}

impl History {
    /// Reads the history without modifying any file.
    pub fn read(fs: &dyn Fs, dirs: &DataDir) -> Result<Self, Error> {
        let snapshot = newest_snapshot(fs, dirs)?;
        let log = wal::read_only(fs, &dirs.wal, &start_of(snapshot.as_ref()));
        let log = log.map_err(|error| explain(dirs, error))?;
        Ok(Self {
            metadata: log.metadata,
            snapshot,
            entries: log.entries,
            state: log.hard_state,
        })
    }

    /// Like [`History::read`], but leaves the entries, which may not fit into memory, to
    /// [`History::stream_entries`].
    pub fn read_without_entries(fs: &dyn Fs, dirs: &DataDir) -> Result<Self, Error> {
        let snapshot = newest_snapshot(fs, dirs)?;
        let state = wal::verify(fs, &dirs.wal, &start_of(snapshot.as_ref()));
        let state = state.map_err(|error| explain(dirs, error))?;
        Ok(Self {
            metadata: wal::peek_metadata(fs, &dirs.wal)?.unwrap_or_default(),
            snapshot,
            entries: Vec::new(),
            state,
        })
    }

    /// Calls `visit` with the entries after the snapshot. As in the WAL, each one replaces the earlier
    /// ones from its index on. Updates the hard state, because a running member may have added entries.
    pub fn stream_entries(
        &mut self,
        fs: &dyn Fs,
        dirs: &DataDir,
        mut visit: impl FnMut(Entry) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let start = self.start();
        let mut last = start.index;
        let mut scan = Scan::from_index(fs, &dirs.wal, start.index)?;
        loop {
            match scan.next() {
                Ok(Some(LogRecord::Entry(entry))) if entry.index > start.index => {
                    if entry.index - 1 > last {
                        return Err(Error::from(wal::Error::SliceOutOfRange {
                            start_index: start.index,
                            start_term: start.term,
                            index: entry.index,
                            term: entry.term,
                            collected: (last - start.index) as usize,
                        }));
                    }
                    last = entry.index;
                    visit(entry)?;
                }
                Ok(Some(LogRecord::State(state))) => self.state = state,
                Ok(Some(_)) => {}
                Err(error) if !error.is_unexpected_eof() => return Err(error.into()),
                Ok(None) | Err(_) => return Ok(()),
            }
        }
    }

    /// Returns the v2 store after the last entry. `stored` shows which learners were accepted,
    /// since the limit that applied at the time is not recorded.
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
                Error::Other(format!("entry {} of the WAL: {error}", entry.index))
            })?;
        }
        Ok(store)
    }

    /// Returns the position of the snapshot that the WAL starts from.
    pub fn start(&self) -> Position {
        self.snapshot
            .as_ref()
            .map_or_else(Position::default, |snapshot| Position {
                index: snapshot.metadata.index,
                term: snapshot.metadata.term,
            })
    }

    /// Returns the position of the last entry.
    pub fn end(&self) -> Position {
        self.entries.last().map_or(self.start(), |entry| Position {
            index: entry.index,
            term: entry.term,
        })
    }
}

/// Returns the last timestamp in the WAL, in nanoseconds since the Unix epoch. Reads all segments,
/// because members take their snapshots at different entries and the last timestamped entry can
/// precede one of them.
pub(super) fn last_timestamp(fs: &dyn Fs, dirs: &DataDir) -> Result<Option<i64>, Error> {
    let mut clock = LogClock::default();
    let mut scan = Scan::all(fs, &dirs.wal)?;
    loop {
        match scan.next() {
            Ok(Some(LogRecord::Entry(entry))) => clock.observe(&entry),
            Ok(Some(_)) => {}
            Err(error) if !error.is_unexpected_eof() => return Err(error.into()),
            Ok(None) | Err(_) => return Ok(clock.time()),
        }
    }
}

/// Returns the WAL record of `snapshot`, or that of a WAL that starts at the first entry.
fn start_of(snapshot: Option<&Snapshot>) -> WalSnapshot {
    snapshot.map_or_default(|snapshot| WalSnapshot {
        index: snapshot.metadata.index,
        term: snapshot.metadata.term,
        conf_state: None,
    })
}

fn explain(dirs: &DataDir, error: wal::Error) -> Error {
    match error {
        wal::Error::FileNotFoundForIndex(0) => Error::Other(format!(
            "the WAL in {} does not start at the first entry, and no .snap file covers the earlier entries",
            dirs.wal.display()
        )),
        other => other.into(),
    }
}

/// Returns the newest readable `.snap` file that has a WAL record.
fn newest_snapshot(fs: &dyn Fs, dirs: &DataDir) -> Result<Option<Snapshot>, Error> {
    let known = wal::valid_snapshots(fs, &dirs.wal)?;
    for at in known.iter().rev().filter(|at| at.index > 0) {
        let path = dirs.snap_file(at);
        if !fs.exists(&path) {
            continue;
        }
        match wal::snap::read(fs, &path) {
            Ok(snapshot) => return Ok(Some(snapshot)),
            Err(error @ wal::Error::Io { .. }) => return Err(error.into()),
            // An older snapshot also works if the WAL after it still exists.
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to read a snap file");
            }
        }
    }
    Ok(None)
}
