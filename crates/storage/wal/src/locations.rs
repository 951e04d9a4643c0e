//! Entry locations: a sparse index into the open segments, for reading entries back.
//!
//! A segment can hold several versions of an entry, because a new leader overwrites the tail of the
//! log. The index covers only the last version.
//!
//! The writer shares the index with its readers. Nobody accesses the disk while holding its lock, so
//! a slow or hung read never delays an append.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use api::raftpb::Entry;
use disk::File;
use primitives::Mutex;
use prost::Message as _;

use crate::Error;
use crate::frame::kind;
use crate::reader::{Decoder, Source};

/// Size at which a run takes no more entries. A read skips at most this much.
const MAX_RUN_BYTES: u64 = 256 << 10;

/// Consecutive entries in one segment. Records of other types may lie between them.
#[derive(Clone, Debug)]
struct Run {
    indexes: Range<u64>,
    source: Source,
    /// File offset of the first entry.
    offset: u64,
    /// The rolling checksum before the first entry.
    crc: u32,
}

/// The place of a record in a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Location<'a> {
    pub file: &'a Arc<dyn File>,
    pub path: &'a std::path::Path,
    pub offset: u64,
    /// The rolling checksum before the record.
    pub crc: u32,
}

/// The runs of entries, in the order of both their indexes and their segments.
#[derive(Debug, Default)]
pub(crate) struct Locations {
    runs: VecDeque<Run>,
}

impl Locations {
    /// Records the next entry record. It replaces the entry at `index` and all later ones.
    pub fn record(&mut self, index: u64, at: Location<'_>) {
        let next = index.saturating_add(1);
        if let Some(run) = self.runs.back_mut()
            && run.indexes.end == index
            && Arc::ptr_eq(&run.source.file, at.file)
            && at.offset - run.offset < MAX_RUN_BYTES
        {
            run.indexes.end = next;
            return;
        }
        let kept = self.runs.partition_point(|run| run.indexes.start < index);
        self.runs.truncate(kept);
        if let Some(run) = self.runs.back_mut() {
            run.indexes.end = run.indexes.end.min(index);
        }
        debug_assert!(self.runs.back().is_none_or(|run| !run.indexes.is_empty()));
        self.runs.push_back(Run {
            indexes: index..next,
            source: Source {
                file: Arc::clone(at.file),
                path: at.path.to_path_buf(),
            },
            offset: at.offset,
            crc: at.crc,
        });
    }

    /// Forgets the entries in `file`, which must be the oldest segment.
    pub fn forget(&mut self, file: &Arc<dyn File>) {
        let is_in_file = |run: &mut Run| Arc::ptr_eq(&run.source.file, file);
        while self.runs.pop_front_if(is_in_file).is_some() {}
    }
}

/// A handle for reading entries back from a [`crate::Wal`]. It keeps the locked segments open, so it
/// must not outlive the WAL. The default reader finds no entries.
#[derive(Clone, Debug, Default)]
pub struct Reader(pub(crate) Arc<Mutex<Locations>>);

impl Reader {
    /// Looks up the leading `indexes` that lie in one segment, without accessing the disk. The entries
    /// must be synced and committed. Finds none if the first has been released.
    pub fn locate(&self, indexes: Range<u64>) -> Located {
        let all = &self.0.lock().runs;
        let first = all.partition_point(|run| run.indexes.end <= indexes.start);
        let is_wanted = |run: &&Run| {
            run.indexes.start < indexes.end
                && Arc::ptr_eq(&run.source.file, &all[first].source.file)
        };
        let runs = all.range(first..).take_while(is_wanted).cloned().collect();
        Located { indexes, runs }
    }
}

/// Entries that are about to be read. Their segment stays open, so they remain readable even if it is
/// released and purged meanwhile.
#[derive(Debug)]
pub struct Located {
    indexes: Range<u64>,
    runs: Vec<Run>,
}

impl Located {
    /// Reads the entries. Stops once their data has reached `max_bytes`, or early if the read
    /// `is_overdue`, but never before the first entry. The WAL remains usable after an error.
    pub fn read(
        self,
        max_bytes: usize,
        is_overdue: &dyn Fn() -> bool,
    ) -> Result<Vec<Entry>, Error> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut wanted = self.indexes;
        for run in self.runs {
            if !run.indexes.contains(&wanted.start) {
                break;
            }
            let mut decoder = Decoder::at(run.source, run.offset, run.crc)?;
            for index in run.indexes.start..run.indexes.end.min(wanted.end) {
                let entry = next_entry(&mut decoder, index)?;
                if index < wanted.start {
                    continue;
                }
                debug_assert_eq!(entry.index, wanted.start);
                wanted.start += 1;
                bytes += entry.data.len();
                entries.push(entry);
                if bytes >= max_bytes {
                    return Ok(entries);
                }
            }
            if is_overdue() {
                break;
            }
        }
        Ok(entries)
    }
}

/// Returns the next entry record, which must have `index`.
fn next_entry(decoder: &mut Decoder, index: u64) -> Result<Entry, Error> {
    let entry = loop {
        match decoder.next()? {
            Some(record) if record.kind != kind::ENTRY => {}
            record => break record.and_then(|record| Entry::decode(record.data).ok()),
        }
    };
    let entry = entry.filter(|entry| entry.index == index);
    entry.ok_or_else(|| decoder.malformed_last("entry"))
}
