//! The slow look at all records: it finds what disk or memory has changed of those that nobody reads.

use std::ops::ControlFlow;

use backend::View;

use crate::image::{MAPPED, Seen, each_record};
use crate::{Error, Revision, Store};

/// Records looked at in one step, at most, and
const RECORDS: usize = 128;
/// after how many bytes no more are.
const BYTES: usize = 128 << 10;

/// How far a look at all records has come.
#[derive(Debug, Default)]
pub struct Patrol {
    /// Where the next step begins; empty before the first.
    next: Vec<u8>,
    /// The content it is about, and
    epoch: u64,
    /// what of it was compacted when this began.
    compacted: i64,
    /// Records that the index knows, too.
    known: usize,
    /// The last record that was looked at.
    last: Revision,
    /// Bytes read since memory was given back.
    read: usize,
    /// The whole database was compared, or has damage: what looks odd is no news.
    is_told: bool,
}

impl Patrol {
    /// Starts over with other content, or at the end.
    fn begin(&mut self, epoch: u64, compacted: i64) {
        if self.next.is_empty() || self.epoch != epoch {
            *self = Self {
                epoch,
                compacted,
                read: self.read,
                ..Self::default()
            };
        }
    }
}

impl Store {
    /// Compares the next few records with their checksums. Returns true after the last one; the next step begins with the
    /// first again. Takes a millisecond, and longer when the disk has to be asked; the last step goes through the index, and
    /// one that meets something odd through the whole database, as long as that is `wanted`. It holds up nobody.
    ///
    /// Fails with [`Error::Altered`] if disk or memory has changed one, or has lost it. The next step goes on behind it.
    pub fn patrol(&self, patrol: &mut Patrol, wanted: &dyn Fn() -> bool) -> Result<bool, Error> {
        let finished = self.compaction.finished();
        let state = self.read();
        if state.frozen.is_some() {
            // Other content is on its way.
            return Ok(false);
        }
        patrol.begin(state.epoch, state.compacted);
        let backend = state.backend.clone();
        drop(state);
        let view = backend.view().careful();
        let step = self.look_at_some(&view, patrol, finished, wanted);
        if patrol.read >= MAPPED {
            patrol.read = 0;
            view.release_memory();
        }
        match step {
            Ok(is_last) => Ok(is_last),
            Err(Error::Altered(_)) => self.noting_in(patrol.epoch, step),
            Err(error) => {
                patrol.next.clear();
                // The content was replaced.
                if matches!(error, Error::Closed) {
                    return Ok(false);
                }
                Err(error)
            }
        }
    }

    /// `finished` is a compaction that had deleted everything before the view was taken.
    fn look_at_some(
        &self,
        view: &View,
        patrol: &mut Patrol,
        finished: i64,
        wanted: &dyn Fn() -> bool,
    ) -> Result<bool, Error> {
        let start = std::mem::take(&mut patrol.next);
        let mut seen = Seen::default();
        let (mut records, mut bytes, mut damage) = (0, 0, None);
        let mut note = |result| match result {
            Err(Error::Altered(revision)) => {
                damage = Some(revision);
                Ok(())
            }
            other => other,
        };
        each_record(view, &start, &|_| wanted(), &mut |key, value| {
            if records == RECORDS || bytes >= BYTES {
                patrol.next = key.to_vec();
                return Ok(ControlFlow::Break(()));
            }
            records += 1;
            bytes += key.len() + value.len();
            note(self.see(&mut seen, patrol.epoch, key, value))?;
            Ok(ControlFlow::Continue(()))
        })?;
        note(self.look_up(&mut seen, patrol.epoch))?;
        patrol.read += bytes;
        patrol.known += seen.known;
        patrol.last = patrol.last.max(seen.last);
        if let Some(revision) = damage {
            patrol.is_told = true;
            return Err(Error::Altered(revision));
        }
        let is_last = patrol.next.is_empty();
        let looks_odd = self.is_strange(seen.unknown, finished)
            || (is_last && self.may_lack_records(patrol, finished)?);
        if looks_odd && !patrol.is_told {
            patrol.is_told = true;
            // Who reads everything at once can tell for certain.
            self.check_image(&self.image()?, &|_| wanted())?;
        }
        Ok(is_last)
    }

    /// Whether a record is there that the index does not know, though no compaction is about to delete it.
    fn is_strange(&self, unknown: Option<Revision>, finished: i64) -> bool {
        let compacted = self.compact_revision();
        unknown.is_some_and(|unknown| unknown.main > compacted || finished == compacted)
    }

    /// Whether fewer records were there than the index knows, or were compacted meanwhile, so that their number says nothing.
    fn may_lack_records(&self, patrol: &Patrol, finished: i64) -> Result<bool, Error> {
        let mut wanted = 0;
        self.each_entry(patrol.epoch, &mut |entry| {
            wanted += entry.len_until(patrol.last);
        })?;
        let is_still = [finished, self.compact_revision()] == [patrol.compacted; 2];
        Ok(!is_still || patrol.known < wanted)
    }
}
