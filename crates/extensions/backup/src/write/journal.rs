//! The journal: what an increment needs and the database does not keep.
//!
//! Keys are read from the database by revision. The time of each revision, and the order of changes
//! to leases, users and members, are known only while entries are applied. The journal notes them
//! in bounded memory. When it overflows or the member restarts, backups lose precision, but no
//! data.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use backend::{Backend, Bucket, EntryWrites, Position, Tap, View};
use bytes::Bytes;
use mvcc::{Hold, Pins, Revision, Space};
use primitives::Mutex;

use super::chunks::{Chunks, dump_state};
use super::clocks::{Clocks, Uptime, micros};
use super::holds::Holds;
use crate::format::record::{Record, Stamp};
use crate::{Error, Point, Time};

/// Maximum number of noted times. Beyond that, neighbouring revisions share the later time.
const MAX_TIMES: usize = 1 << 17;
/// Maximum memory for noted changes, in bytes. Beyond that, the oldest are forgotten.
const MAX_CHANGE_BYTES: usize = 16 << 20;
/// Memory of a noted change besides its key and value, in bytes.
const CHANGE_OVERHEAD_BYTES: usize = 160;

/// A member's notes on the entries that it has applied since the last backup.
pub struct Journal {
    clocks: Clocks,
    /// Called when a compaction makes an upload urgent.
    on_compaction: Box<dyn Fn() + Send + Sync>,
    notes: Mutex<Notes>,
    /// The registry of the store.
    pins: Arc<Pins>,
    holds: Mutex<Holds>,
}

impl std::fmt::Debug for Journal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Journal").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Notes {
    /// `changes` is complete for the entries after this index.
    since: u64,
    /// The content of the small buckets at `since`, if the journal was restarted there.
    initial: Option<(Stamp<Uptime>, Vec<Bytes>)>,
    /// The index of the last entry.
    index: u64,
    /// The revision after the last entry.
    revision: i64,
    /// Pairs of a revision and the time by which it and all earlier ones were applied.
    times: VecDeque<(i64, Uptime)>,
    /// Times that differ only in this many low bits share a note.
    ignored_time_bits: u32,
    /// Until this time the member counts as up to date, so that it applies entries as they are
    /// committed.
    current_until: Option<Uptime>,
    /// The last revision whose time is not known: it was applied late, shares a note with a later
    /// one, or its note was dropped.
    undated_until: i64,
    changes: VecDeque<Change>,
    change_bytes: usize,
}

#[derive(Clone)]
struct Change {
    index: u64,
    stamp: Stamp<Uptime>,
    bucket: Bucket,
    key: Bytes,
    value: Option<Bytes>,
}

impl Change {
    fn bytes(&self) -> usize {
        CHANGE_OVERHEAD_BYTES + self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The part of an increment that comes from the journal.
pub(super) struct Extract {
    /// The records of the small buckets.
    pub state: Chunks,
    /// Pairs of a revision and the time by which it and all earlier ones were applied.
    pub times: Vec<(i64, Time)>,
    /// The revisions up to this one may have been created long before their times.
    pub undated_until: i64,
    /// The first revision whose leases and users `state` has exactly. `None` if changes were
    /// forgotten, so that only a complete state at the end is exact.
    pub exact_from: Option<i64>,
}

impl Journal {
    /// Creates an empty journal. [`Journal::restart`] must follow before the first entry.
    pub fn new(
        clocks: Clocks,
        pins: Arc<Pins>,
        on_compaction: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        Self {
            clocks,
            on_compaction: Box::new(on_compaction),
            notes: Mutex::default(),
            pins,
            holds: Mutex::default(),
        }
    }

    /// Returns the wall-clock time.
    pub(super) fn now(&self) -> Time {
        self.clocks.read().0.time
    }

    /// Returns the member's clocks.
    pub fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    /// Starts again from a database that was just opened or received. No entry may be applied
    /// meanwhile.
    pub fn restart(&self, store: &mvcc::Store) {
        let revision = store.current_revision();
        let time = self.clocks.monotonic();
        let index = store.position().map_or(0, |position| position.index);
        let stamp = Stamp {
            revision,
            with_revision: false,
            time,
        };
        // If the state cannot be read, the next increment reports that.
        let initial = dump_state(&store.database())
            .ok()
            .map(|state| (stamp, state));
        let mut notes = self.notes.lock();
        let times = std::mem::take(&mut notes.times);
        *notes = Notes {
            since: index,
            initial,
            index,
            times,
            ..Notes::default()
        };
        notes.add_time(revision, time);
    }

    /// Records that the member is up to date, and counts as such for `validity`. After that it may
    /// be catching up, and the times that it notes are only upper bounds.
    pub fn confirm_current(&self, validity: Duration) {
        let until = self.clocks.monotonic().0.saturating_add(micros(validity));
        self.notes.lock().current_until = Some(Uptime(until));
    }

    /// Records that the backup contains everything up to `point`.
    pub fn saved(&self, point: Point) {
        let mut notes = self.notes.lock();
        if (notes.since..=notes.index).contains(&point.index) {
            let done = notes
                .changes
                .partition_point(|change| change.index <= point.index);
            let bytes: usize = notes
                .changes
                .drain(..done)
                .map(|change| change.bytes())
                .sum();
            notes.change_bytes -= bytes;
            notes.since = point.index;
            notes.initial = None;
            let done = notes
                .times
                .partition_point(|(revision, _)| *revision <= point.revision);
            notes.times.drain(..done);
            notes.ignored_time_bits = 0;
            // They are needed again if the store returns with an older end.
            notes.undated_until = notes.undated_until.max(point.revision);
        }
        drop(notes);
        self.uploaded(point.revision);
    }

    /// Records that the records up to `revision` need no protection from compaction.
    pub(super) fn uploaded(&self, revision: i64) {
        let released = self.holds.lock().set_uploaded(revision);
        drop(released);
    }

    /// Records that an upload has made progress, which restarts the time limit of the pins.
    pub(super) fn progressed(&self) {
        self.holds.lock().progressed();
    }

    /// Returns the holds that have waited for longer than `limit`. The caller must drop them. Call it
    /// about once per commit.
    pub fn expire_holds(&self, space: Space, limit: Duration) -> Vec<Hold> {
        self.holds.lock().expire(space, limit)
    }

    pub(super) fn held_view_after(&self, revision: i64) -> Option<(View, i64)> {
        self.holds.lock().view_after(revision)
    }

    pub(super) fn set_copy(&self, view: Option<View>) {
        let mut holds = self.holds.lock();
        let hold = view.map(|view| self.pins.hold_view(view, holds.in_use()));
        let released = holds.set_copy(hold);
        drop((holds, released));
    }

    pub(super) fn copy(&self) -> Option<View> {
        self.holds.lock().copy()
    }

    /// Returns whether the small buckets may differ between `from` and `to`.
    pub(super) fn has_changes(&self, from: Point, to: Point) -> bool {
        let notes = self.notes.lock();
        let next = notes
            .changes
            .partition_point(|change| change.index <= from.index);
        let is_noted = notes
            .changes
            .get(next)
            .is_some_and(|change| change.index <= to.index);
        from.index < to.index && (is_noted || notes.since > from.index || notes.index < to.index)
    }

    /// Returns the notes on the entries after `from`, up to `to`. `zero` is the wall-clock time at
    /// which the monotonic clock showed zero.
    pub(super) fn extract(&self, from: Point, to: Point, zero: Time) -> Result<Extract, Error> {
        let notes = self.notes.lock();
        let is_forgotten = notes.since > from.index;
        let initial = notes.initial.clone().filter(|_| is_forgotten);
        if notes.index < to.index || initial.is_some() && notes.since > to.index {
            // The database is being replaced.
            return Err(mvcc::Error::Closed.into());
        }
        let wanted = |change: &&Change| (from.index + 1..=to.index).contains(&change.index);
        // Encode outside the lock, which the apply thread needs.
        let changes: Vec<Change> = notes.changes.iter().filter(wanted).cloned().collect();
        let (older, newer) = notes.times.as_slices();
        let times = [older, newer].concat();
        let undated_until =
            Some(notes.undated_until.min(to.revision)).filter(|last| *last > from.revision);
        drop(notes);

        let times = times
            .into_iter()
            .filter(|(revision, _)| *revision > from.revision)
            .map(|(revision, time)| (revision, time.to_wall(zero)))
            .collect();
        let dated = |stamp: Stamp<Uptime>| Stamp {
            revision: stamp.revision,
            with_revision: stamp.with_revision,
            time: stamp.time.to_wall(zero).max(Time::EPOCH),
        };
        let mut state = Chunks::default();
        let mut exact_from = (!is_forgotten).then_some(0);
        if let Some((stamp, content)) = initial {
            let with_revision = stamp.revision > from.revision;
            state.reset(
                Stamp {
                    with_revision,
                    ..dated(stamp)
                },
                content,
            );
            exact_from = Some(stamp.revision);
        }
        for entry in changes.chunk_by(|a, b| a.index == b.index) {
            state.push(&Record::Stamp(dated(entry[0].stamp)));
            for change in entry {
                state.push(&Record::Change(
                    change.bucket,
                    &change.key,
                    change.value.as_deref(),
                ));
            }
        }
        Ok(Extract {
            state,
            times,
            undated_until: undated_until.unwrap_or(0),
            exact_from,
        })
    }

    /// Pins the state before a compaction at `compacts`, if the backup still needs it.
    fn before_compaction(&self, backend: &Backend, revision: i64, compacts: i64) {
        let mut holds = self.holds.lock();
        let in_use = backend.size_in_use();
        if !holds.should_hold(compacts, in_use) {
            return;
        }
        let view = backend.view();
        if let Ok(complete_after) = mvcc::compacted_revision(&view) {
            let hold = self.pins.hold_view(view, in_use);
            holds.keep(hold, complete_after, revision, compacts);
        }
        drop(holds);
        (self.on_compaction)();
    }
}

impl Tap for Journal {
    fn on_entry(&self, backend: &Backend, position: Position, writes: EntryWrites) {
        let revision_in = |key: &[u8]| Some(Revision::parse(key).ok()?.0.main);
        let created = writes.record().and_then(revision_in);
        let time = self.clocks.monotonic();
        let mut compacts = None;
        let mut notes = self.notes.lock();
        notes.index = position.index;
        if let Some(revision) = created {
            notes.add_time(revision, time);
        }
        let stamp = Stamp {
            revision: notes.revision,
            with_revision: created.is_some(),
            time,
        };
        for (bucket, key, value) in writes.others {
            if bucket == Bucket::Meta && key == mvcc::SCHEDULED_COMPACTION {
                compacts = value.as_deref().and_then(revision_in);
            }
            notes.add_change(Change {
                index: position.index,
                stamp,
                bucket,
                key,
                value,
            });
        }
        drop(notes);
        if let Some(compacts) = compacts {
            self.before_compaction(backend, stamp.revision, compacts);
        }
    }
}

impl Notes {
    fn add_time(&mut self, revision: i64, time: Uptime) {
        self.revision = revision;
        let bits = self.ignored_time_bits;
        if self.current_until.is_none_or(|until| time > until) || bits > 0 {
            self.undated_until = revision;
        }
        match self.times.back_mut() {
            Some(last) if last.0 >= revision => return,
            Some(last) if last.1.0 >> bits == time.0 >> bits => *last = (revision, time),
            _ => self.times.push_back((revision, time)),
        }
        if self.times.len() > MAX_TIMES {
            // Keep every second note, including the last, and at least halve the rate of new ones.
            let mut keep = self.times.len().is_multiple_of(2);
            self.times.retain(|_| {
                keep = !keep;
                keep
            });
            let span = time.0.saturating_sub(self.times[0].1.0).max(0);
            let spacing = (span / self.times.len() as i64).max(1);
            self.ignored_time_bits = spacing.ilog2();
            self.undated_until = revision;
        }
    }

    fn add_change(&mut self, change: Change) {
        self.change_bytes += change.bytes();
        self.changes.push_back(change);
        while self.change_bytes > MAX_CHANGE_BYTES
            && let Some(oldest) = self.changes.pop_front()
        {
            self.change_bytes -= oldest.bytes();
            self.since = oldest.index;
            self.initial = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_stay_bounded_and_are_never_too_early() {
        let mut notes = Notes::default();
        let last = 5 * MAX_TIMES as i64;
        notes.current_until = Some(Uptime(i64::MAX));
        for revision in 1..=last {
            notes.add_time(revision, Uptime(10 * revision));
            assert!(notes.times.len() <= MAX_TIMES);
        }
        assert_eq!(notes.undated_until, last);
        assert_eq!(notes.times.back(), Some(&(last, Uptime(10 * last))));
        assert!(
            notes
                .times
                .iter()
                .all(|(revision, time)| *time == Uptime(10 * revision))
        );
        let revisions: Vec<i64> = notes.times.iter().map(|(revision, _)| *revision).collect();
        assert!(
            revisions
                .windows(2)
                .all(|two| two[0] < two[1] && two[1] - two[0] < 200)
        );
    }
}
