//! Background scrubber: verifies the checksum of every record, to find corruption in data that is rarely read.

use std::ops::ControlFlow;

use backend::{Bucket, View};

use crate::image::{MAX_MAPPED_BYTES, ScanState, each_record};
use crate::seen_records::SeenRecords;
use crate::state::State;
use crate::{Error, Revision, Verifier};

/// Maximum number of records verified per step.
const MAX_RECORDS_PER_STEP: usize = 128;
/// A step ends once it has read this many bytes.
const MAX_BYTES_PER_STEP: usize = 128 << 10;

/// The position of a scrubber.
#[derive(Debug, Default)]
pub struct Scrubber {
    /// Where the first pass starts, as a fraction of the uncompacted revisions.
    offset: Option<f64>,
    /// Bytes read since mapped memory was last released.
    read: usize,
    pass: Pass,
}

/// One pass over the records.
#[derive(Debug, Default)]
struct Pass {
    /// The key at which the next step begins; empty before the first step.
    next: Vec<u8>,
    /// The epoch of the database that the pass reads.
    epoch: u64,
    /// The last compaction that had finished when the pass began.
    finished: i64,
    /// The current revision when the pass began.
    current: i64,
    /// The records up to `current` that the pass has read.
    seen: SeenRecords,
    /// The pass did not begin at the first record, or has skipped an unreadable page.
    is_partial: bool,
    /// Number of records that match the index.
    matched: usize,
    /// The last record that was verified.
    last: Revision,
    /// The pass has found corruption or compared the whole database, so another full comparison would add nothing.
    is_conclusive: bool,
}

impl Scrubber {
    /// Creates a scrubber that starts at `offset`, from 0 to 1, within the uncompacted revisions.
    /// With random offsets, members that start together verify different records, and a member that
    /// restarts often still reaches all of them.
    pub fn starting_at(offset: f64) -> Self {
        Self {
            offset: Some(offset),
            ..Self::default()
        }
    }

    /// Begins a new pass if the last one is complete or the database has been replaced.
    fn begin(&mut self, state: &State, finished: i64) {
        let epoch = state.epoch;
        let compacted = state.compacted;
        let current = state.current;
        if !self.pass.next.is_empty() && self.pass.epoch == epoch {
            return;
        }
        self.pass = Pass {
            epoch,
            finished,
            current,
            ..Pass::default()
        };
        if let Some(offset) = self.offset.take() {
            let first = compacted.max(0);
            let start = first + ((current - first) as f64 * offset) as i64;
            self.pass.next = Revision::new(start, 0).plain_key().as_ref().to_vec();
            self.pass.is_partial = true;
        }
    }
}

impl Verifier<'_> {
    /// Verifies the next few records. Returns `true` when a pass over all records is complete.
    ///
    /// A step takes about a millisecond. The last step also walks the index, and a step that finds
    /// an inconsistency compares the whole database, for as long as `should_continue` returns
    /// `true`. No step blocks readers or the writer.
    ///
    /// Fails with [`Error::CorruptRecord`] if a record is corrupt or missing, and with
    /// [`Error::Backend`] if a page is unreadable. The next step continues after it.
    pub fn scrub(
        self,
        scrubber: &mut Scrubber,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<bool, Error> {
        let finished = self.0.compaction.finished();
        let state = self.0.read();
        if state.frozen.is_some() {
            // The database is being replaced.
            return Ok(false);
        }
        scrubber.begin(&state, finished);
        let backend = state.backend.clone();
        let records = state.revisions;
        drop(state);
        let pass = &mut scrubber.pass;
        if pass.next.is_empty() {
            // Allocated without the lock. A partial pass needs no filter.
            pass.seen = SeenRecords::new(records, finished);
        }
        let view = backend.view().with_checked_reads();
        let step = self.scrub_step(&view, scrubber, finished, should_continue);
        if scrubber.read >= MAX_MAPPED_BYTES {
            scrubber.read = 0;
            view.release_memory();
        }
        match step {
            Ok(_) | Err(Error::CorruptRecord(_) | Error::Backend(_)) => step,
            Err(error) => {
                scrubber.pass.next.clear();
                match error {
                    Error::Closed => Ok(false),
                    error => Err(error),
                }
            }
        }
    }

    /// Runs one step. `finished` is the last compaction that had deleted all its records before
    /// `view` was taken.
    fn scrub_step(
        self,
        view: &View,
        scrubber: &mut Scrubber,
        finished: i64,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<bool, Error> {
        let pass = &mut scrubber.pass;
        let start = std::mem::take(&mut pass.next);
        let mut scan = ScanState::default();
        let mut records = 0;
        let mut bytes = 0;
        let mut last = start.clone();
        let read = each_record(view, &start, &|_| should_continue(), &mut |key, value| {
            if records == MAX_RECORDS_PER_STEP || bytes >= MAX_BYTES_PER_STEP {
                pass.next = key.to_vec();
                return Ok(ControlFlow::Break(()));
            }
            key.clone_into(&mut last);
            records += 1;
            bytes += key.len() + value.len();
            if Revision::parse(key).is_ok_and(|(revision, _)| revision.main <= pass.current) {
                pass.seen.insert(key, crc32c::crc32c(value));
            }
            self.queue_record(&mut scan, pass.epoch, key, value)?;
            Ok(ControlFlow::Continue(()))
        });
        self.verify_queued(&mut scan, pass.epoch)?;
        if let Err(error) = read {
            pass.next = view
                .key_after_leaf(Bucket::Key, &last)
                .unwrap_or_default()
                .to_vec();
            // Otherwise the next step begins at the page that has failed, and tries it once more.
            if records == 0 || pass.next.is_empty() || !matches!(error, Error::Backend(_)) {
                pass.is_partial = true;
                return Err(error);
            }
        }
        scrubber.read += bytes;
        pass.matched += scan.matched;
        pass.last = pass.last.max(scan.last);
        if let Some(revision) = scan.corrupt {
            pass.is_conclusive = true;
            return Err(Error::CorruptRecord(revision));
        }
        let is_complete = pass.next.is_empty() && !pass.is_partial;
        let is_inconsistent = (scan.has_unknown && finished == self.0.compact_revision())
            || (is_complete && self.may_lack_records(pass)?);
        if is_inconsistent && !pass.is_conclusive {
            pass.is_conclusive = true;
            // Only a comparison against one consistent image is conclusive.
            self.check_database(&|_| should_continue())?;
        }
        Ok(is_complete)
    }

    /// Returns whether the index has records that the pass did not see.
    fn may_lack_records(self, pass: &Pass) -> Result<bool, Error> {
        let mut indexed = 0;
        self.0.each_entry(pass.epoch, &mut |entry| {
            indexed += entry.len_until(pass.last);
        })?;
        if pass.matched < indexed || self.0.compact_revision() == pass.finished {
            return Ok(pass.matched < indexed);
        }
        // A compaction has invalidated the count.
        let mut is_lacking = false;
        self.0.each_entry(pass.epoch, &mut |entry| {
            for (change, tombstone) in entry.changes() {
                let revision = change.revision();
                is_lacking |= revision.main <= pass.current
                    && revision <= pass.last
                    && pass
                        .seen
                        .lacks(revision.key(tombstone).as_ref(), change.checksum);
            }
        })?;
        Ok(is_lacking)
    }
}
