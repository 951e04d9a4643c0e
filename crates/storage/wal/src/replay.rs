//! WAL replay: rebuilds the log state from records, with later records overriding earlier ones.

use std::path::Path;

use api::raftpb::{Entry, HardState};
use disk::{Fs, LockKind, OpenOptions};
use prost::Message;

use crate::error::WithPath;
use crate::frame::{StateTag, kind};
use crate::locations::Locations;
use crate::names::{SegmentName, list_segments};
use crate::reader::{Decoder, Source};
use crate::{Error, LogRecord, Options, Scan, WalSnapshot};

/// Number of segments in which the newest snapshot record is looked for first. It covers those that
/// a member usually keeps.
const FIRST_SEARCHED_SEGMENTS: usize = 6;

/// The state recovered from a WAL, starting at a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Recovered {
    /// The raw metadata record: an encoded `etcdserverpb.Metadata` with the node ID and the cluster
    /// ID. Empty if the record is missing, which only happens in a corrupt log.
    pub metadata: Vec<u8>,
    /// The last hard state, or all zeros if there is none.
    pub hard_state: HardState,
    /// The tag of that hard state; see [`crate::Wal::set_tag`].
    pub tag: Option<u32>,
    /// The index of the last entry that was written while the hard state had no tag.
    pub untagged_to: u64,
    /// The entries after the snapshot, without gaps.
    pub entries: Vec<Entry>,
    /// Entries up to this index may lack their data, because of [`Options::max_replay_bytes`]. They
    /// are committed, and a [`crate::Reader`] returns them. 0 if all entries are complete.
    pub discarded_to: u64,
    /// The size of the data that they lack.
    pub discarded_bytes: usize,
    /// The snapshot at which replay started.
    pub snapshot: WalSnapshot,
}

/// An open segment.
#[derive(Debug)]
pub(crate) struct OpenSegment {
    pub name: SegmentName,
    pub source: Source,
}

/// Opens the segment that contains `index` and all later ones. With `write`, locks each against
/// other processes.
pub(crate) fn open_segments(
    fs: &dyn Fs,
    dir: &Path,
    index: u64,
    write: bool,
) -> Result<Vec<OpenSegment>, Error> {
    let names = list_segments(fs, dir)?;
    let first = names
        .iter()
        .rposition(|(name, _)| name.index <= index)
        .ok_or(Error::FileNotFoundForIndex(index))?;
    let names = &names[first..];
    let start = names[0].0.seq;
    for pair in names.windows(2) {
        let before = pair[0].0.seq;
        let after = pair[1].0.seq;
        // etcd does not check what follows sequence number 0.
        if before != 0 && before.checked_add(1) != Some(after) {
            return Err(Error::NotContinuous(start));
        }
    }
    names
        .iter()
        .map(|(name, file_name)| open_one(fs, &dir.join(file_name), *name, write))
        .collect()
}

fn open_one(
    fs: &dyn Fs,
    path: &Path,
    name: SegmentName,
    write: bool,
) -> Result<OpenSegment, Error> {
    let options = if write {
        OpenOptions::write()
    } else {
        OpenOptions::read()
    };
    let file = fs.open(path, options).at(path)?;
    if write {
        match file.try_lock(LockKind::OpenFileWrite) {
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => return Err(Error::Locked),
            other => other.at(path)?,
        }
    }
    Ok(OpenSegment {
        name,
        source: Source {
            file,
            path: path.to_path_buf(),
        },
    })
}

/// Opens all segments of a directory in order, without checking their sequence numbers.
pub(crate) fn all_segments(fs: &dyn Fs, dir: &Path) -> Result<Vec<Source>, Error> {
    let open = |(name, file_name): (SegmentName, String)| {
        open_one(fs, &dir.join(file_name), name, false).map(|opened| opened.source)
    };
    list_segments(fs, dir)?.into_iter().map(open).collect()
}

/// Whether the log may end inside a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TailPolicy {
    /// The log must end cleanly, because it will be appended to.
    Clean,
    /// A torn tail is accepted, because another process may be writing or the caller only reads.
    MayBeTorn,
}

/// State accumulated during replay.
#[derive(Debug)]
pub(crate) struct Replay {
    pub recovered: Recovered,
    metadata_seen: bool,
    /// Whether the log has a record of the starting snapshot.
    pub matched: bool,
    /// Whether the last record with its index has another term.
    is_mismatched: bool,
    /// Index of the last entry, or of the snapshot if that is higher.
    pub last_index: u64,
    pub locations: Locations,
    keep_entries: bool,
    bound: Option<Options>,
    /// Size of the entries' data.
    bytes: usize,
    /// Number of leading entries that were considered for discarding.
    examined: usize,
}

impl Replay {
    pub fn new(start: &WalSnapshot, keep_entries: bool) -> Self {
        let recovered = Recovered {
            snapshot: start.clone(),
            ..Recovered::default()
        };
        let last_index = start.index;
        Self {
            recovered,
            metadata_seen: false,
            matched: false,
            is_mismatched: false,
            last_index,
            locations: Locations::default(),
            keep_entries,
            bound: None,
            bytes: 0,
            examined: 0,
        }
    }

    /// Applies [`Options::max_replay_bytes`].
    pub fn bounded_by(self, options: &Options) -> Self {
        let bound = Some(options.clone());
        Self { bound, ..self }
    }

    /// Returns whether the log has a metadata record.
    pub fn has_metadata(&self) -> bool {
        self.metadata_seen
    }

    /// Replays all remaining records.
    pub fn run(&mut self, decoder: &mut Decoder, tail_policy: TailPolicy) -> Result<(), Error> {
        loop {
            match self.step(decoder) {
                Ok(true) => {}
                Ok(false) => break,
                Err(e) if tail_policy == TailPolicy::MayBeTorn && e.is_unexpected_eof() => break,
                Err(e) => return Err(e),
            }
        }
        if self.is_mismatched {
            return Err(Error::SnapshotMismatch);
        }
        Ok(())
    }

    /// Replays one record. Returns false at the end of the log.
    fn step(&mut self, decoder: &mut Decoder) -> Result<bool, Error> {
        let crc = decoder.crc();
        let Some(record) = decoder.next()? else {
            return Ok(false);
        };
        match record.kind {
            kind::CRC => {}
            kind::METADATA => {
                if self.metadata_seen && self.recovered.metadata != record.data {
                    return Err(Error::MetadataConflict);
                }
                if !self.metadata_seen {
                    self.recovered.metadata = record.data.to_vec();
                    self.metadata_seen = true;
                }
            }
            kind::ENTRY if !self.keep_entries => {}
            kind::ENTRY => match Entry::decode(record.data) {
                Ok(entry) => {
                    self.locations
                        .record(entry.index, decoder.last_location(crc));
                    self.entry(entry)?;
                }
                Err(_) => return Err(decoder.malformed_last("entry")),
            },
            kind::STATE => match HardState::decode(record.data) {
                Ok(state) => {
                    self.recovered.hard_state = state;
                    self.recovered.tag = StateTag::of(record.data);
                    self.discard_committed();
                }
                Err(_) => return Err(decoder.malformed_last("hard state")),
            },
            kind::SNAPSHOT => match WalSnapshot::decode(record.data) {
                Ok(snapshot) => self.snapshot(&snapshot),
                Err(_) => return Err(decoder.malformed_last("snapshot")),
            },
            other => return Err(Error::UnexpectedType(other)),
        }
        Ok(true)
    }

    /// Adds an entry. It replaces the entry at its index and all later ones, because a new leader
    /// has overwritten them.
    fn entry(&mut self, entry: Entry) -> Result<(), Error> {
        let start = &self.recovered.snapshot;
        // A log that continues after a received snapshot can still contain much older entries.
        self.last_index = entry.index.max(start.index);
        if entry.index <= start.index {
            return Ok(());
        }
        if self.recovered.tag.is_none() {
            self.recovered.untagged_to = entry.index;
        }
        let offset = entry.index - start.index - 1;
        let entries = &mut self.recovered.entries;
        if offset > entries.len() as u64 {
            return Err(Error::SliceOutOfRange {
                start_index: start.index,
                start_term: start.term,
                index: entry.index,
                term: entry.term,
                collected: entries.len(),
            });
        }
        let overwritten = entries.drain(offset as usize..);
        self.bytes -= overwritten.map(|entry| entry.data.len()).sum::<usize>();
        self.bytes += entry.data.len();
        self.examined = self.examined.min(entries.len());
        entries.push(entry);
        Ok(())
    }

    /// Discards the data of the oldest entries while the size exceeds its bound. An uncommitted entry
    /// is kept even below the applied index: the database may have applied another in its place.
    fn discard_committed(&mut self) {
        let Some(bound) = &self.bound else { return };
        let last = self.recovered.hard_state.commit;
        for entry in &mut self.recovered.entries[self.examined..] {
            if self.bytes <= bound.max_replay_bytes || entry.index > last {
                return;
            }
            if !(bound.is_always_needed)(entry) {
                let bytes = std::mem::take(&mut entry.data).len();
                self.bytes -= bytes;
                self.recovered.discarded_bytes += bytes;
                self.recovered.discarded_to = self.recovered.discarded_to.max(entry.index);
            }
            self.examined += 1;
        }
    }

    /// The last record counts, because a forced cluster can reuse the index of a discarded snapshot.
    fn snapshot(&mut self, snapshot: &WalSnapshot) {
        let start = &self.recovered.snapshot;
        if snapshot.index == start.index {
            self.matched = snapshot.term == start.term;
            self.is_mismatched = !self.matched;
        }
    }
}

/// Reads a log from `start` without locking, repairing or changing anything. A torn tail is treated
/// as the end of the log.
///
/// Fails with [`Error::SnapshotNotFound`] if the log has no record of `start`.
pub fn read_only(fs: &dyn Fs, dir: &Path, start: &WalSnapshot) -> Result<Recovered, Error> {
    let (recovered, matched) = read(fs, dir, start, true)?;
    if matched {
        Ok(recovered)
    } else {
        Err(Error::SnapshotNotFound)
    }
}

/// Verifies the checksums, that all segments have the same metadata and that the log has a record
/// of `start`. Returns the last hard state. Like [`read_only`], but does not collect entries.
pub fn verify(fs: &dyn Fs, dir: &Path, start: &WalSnapshot) -> Result<HardState, Error> {
    let (recovered, matched) = read(fs, dir, start, false)?;
    if matched {
        Ok(recovered.hard_state)
    } else {
        Err(Error::SnapshotNotFound)
    }
}

/// Returns the metadata record at the start of the newest segment, without reading the rest.
pub fn peek_metadata(fs: &dyn Fs, dir: &Path) -> Result<Option<Vec<u8>>, Error> {
    let newest = all_segments(fs, dir)?.pop();
    let mut decoder = Decoder::new(newest.into_iter().collect())?;
    while let Some(record) = decoder.next()? {
        if record.kind == kind::METADATA {
            return Ok(Some(record.data.to_vec()));
        }
    }
    Ok(None)
}

fn read(
    fs: &dyn Fs,
    dir: &Path,
    start: &WalSnapshot,
    keep_entries: bool,
) -> Result<(Recovered, bool), Error> {
    let opened = open_segments(fs, dir, start.index, false)?;
    let mut decoder = Decoder::new(opened.into_iter().map(|o| o.source).collect())?;
    let mut replay = Replay::new(start, keep_entries);
    replay.run(&mut decoder, TailPolicy::MayBeTorn)?;
    Ok((replay.recovered, replay.matched))
}

/// Returns the snapshot records that a member can start from, oldest first: those at or below the
/// commit index. A record above it belongs to a snapshot that had not yet become the base of the
/// log when the process died.
pub fn valid_snapshots(fs: &dyn Fs, dir: &Path) -> Result<Vec<WalSnapshot>, Error> {
    valid_snapshots_in(all_segments(fs, dir)?)
}

/// Returns the last of [`valid_snapshots`], without reading much older segments. After a burst of
/// writes, gigabytes of them can be waiting to be purged.
pub fn newest_snapshot(fs: &dyn Fs, dir: &Path) -> Result<Option<WalSnapshot>, Error> {
    let segments = all_segments(fs, dir)?;
    let mut count = FIRST_SEARCHED_SEGMENTS;
    loop {
        let first = segments.len().saturating_sub(count);
        let newest = valid_snapshots_in(segments[first..].to_vec())?.pop();
        if newest.is_some() || first == 0 {
            return Ok(newest);
        }
        count *= 8;
    }
}

/// Returns the records of snapshots after the one at `start`, whether they are valid or not.
pub fn snapshots_after(fs: &dyn Fs, dir: &Path, start: u64) -> Result<Vec<WalSnapshot>, Error> {
    let mut scan = Scan::from_index(fs, dir, start)?;
    let mut found = Vec::new();
    loop {
        match scan.next() {
            Ok(Some(LogRecord::Snapshot(record))) if record.index > start => found.push(record),
            Ok(Some(_)) => {}
            Err(error) if !error.is_unexpected_eof() => return Err(error),
            Ok(None) | Err(_) => return Ok(found),
        }
    }
}

fn valid_snapshots_in(segments: Vec<Source>) -> Result<Vec<WalSnapshot>, Error> {
    let mut decoder = Decoder::new(segments)?;
    let mut snapshots = Vec::new();
    let mut commit = 0;
    loop {
        let record = match decoder.next() {
            Ok(Some(record)) => record,
            Ok(None) => break,
            Err(e) if e.is_unexpected_eof() => break,
            Err(e) => return Err(e),
        };
        match record.kind {
            kind::SNAPSHOT => match WalSnapshot::decode(record.data) {
                Ok(snapshot) => snapshots.push(snapshot),
                Err(_) => return Err(decoder.malformed_last("snapshot")),
            },
            kind::STATE => match HardState::decode(record.data) {
                Ok(state) => commit = state.commit,
                Err(_) => return Err(decoder.malformed_last("hard state")),
            },
            _ => {}
        }
    }
    snapshots.retain(|s| s.index <= commit);
    Ok(snapshots)
}
