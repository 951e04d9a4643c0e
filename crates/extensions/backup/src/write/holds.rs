//! Pinned views of the database, and their limits.
//!
//! A compaction never waits for a backup. If it is about to delete records that are not uploaded,
//! the state before it is pinned instead. Pinned pages cannot be reused, so a pin is dropped before
//! it can cause NOSPACE, at the price of a gap.

use std::collections::VecDeque;
use std::time::Duration;

use backend::View;

/// Maximum number of compactions whose records are held.
const MAX_HELD_VIEWS: usize = 256;
/// A database is nearly full if less than this part of its quota is left.
const NEARLY_FULL_DIVISOR: u64 = 10;
/// How long records are held in a nearly full database, which is compacted to make room.
const NEARLY_FULL_HOLD: Duration = Duration::from_secs(2);

/// The time and the space at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reading {
    /// The time on the monotonic clock.
    pub now: Duration,
    /// The size of the database without its reusable pages, in bytes.
    pub in_use: u64,
    /// The size that must not be reached, in bytes.
    pub quota: u64,
}

impl Reading {
    fn room(self) -> u64 {
        self.quota.saturating_sub(self.in_use)
    }

    /// Returns whether half of the room that was left at `start` is gone.
    fn has_halved(self, start: Self) -> bool {
        self.in_use.saturating_sub(start.in_use) > start.room() / 2
    }
}

/// The state before a compaction.
#[derive(Debug)]
struct Held {
    view: View,
    /// The view has every record after this revision.
    complete_after: i64,
    /// The view's revision.
    revision: i64,
    /// The revision of the compaction.
    compacts: i64,
    since: Reading,
}

/// All pinned views. Methods return the views that they release, which the caller drops outside its
/// lock: the last view of a replaced file unmaps it.
#[derive(Debug, Default)]
pub(super) struct Pins {
    /// The records up to this revision are not needed. `None` until the backup has been found.
    uploaded: Option<i64>,
    held: VecDeque<Held>,
    /// The state that a full copy reads.
    copy: Option<(View, Reading)>,
    last: Reading,
    /// When a start or an increment last stored an object.
    progress_at: Duration,
}

impl Pins {
    /// Returns whether to hold the state before a compaction at this revision: it deletes records
    /// that may not be uploaded, and at `in_use` bytes the earlier views are still within their
    /// limit.
    pub fn should_hold(&mut self, compacts: i64, in_use: u64) -> bool {
        // Compactions can follow each other faster than the limits are enforced.
        self.last.in_use = in_use;
        let is_over = |held: &Held| self.last.has_halved(held.since);
        self.uploaded.is_none_or(|uploaded| compacts > uploaded)
            && !self.held.front().is_some_and(is_over)
    }

    /// Keeps `view`, the state at `revision` before a compaction, unless a gap is certain anyway.
    pub fn hold(&mut self, view: View, complete_after: i64, revision: i64, compacts: i64) {
        let uploaded = *self.uploaded.get_or_insert(complete_after);
        let covered = self.held.back().map_or(uploaded, |held| held.revision);
        if complete_after <= covered && self.held.len() < MAX_HELD_VIEWS {
            self.held.push_back(Held {
                view,
                complete_after,
                revision,
                compacts,
                since: self.last,
            });
        }
    }

    /// Returns a view with every record after `revision`, and the view's own revision.
    pub fn view_after(&self, revision: i64) -> Option<(View, i64)> {
        let mut all = self.held.iter();
        let held = all.find(|held| held.complete_after <= revision && revision < held.revision)?;
        Some((held.view.clone(), held.revision))
    }

    /// Records that the backup no longer needs the records up to `revision`.
    pub fn set_uploaded(&mut self, revision: i64) -> Vec<View> {
        self.uploaded = Some(revision);
        let done = self.held.partition_point(|held| held.compacts <= revision);
        self.held.drain(..done).map(|held| held.view).collect()
    }

    /// Sets or releases the view of a full copy.
    pub fn set_copy(&mut self, view: Option<View>) -> Option<View> {
        let new = view.map(|view| (view, self.last));
        std::mem::replace(&mut self.copy, new).map(|(view, _)| view)
    }

    /// Returns the view of the full copy, unless it was released.
    pub fn copy(&self) -> Option<View> {
        self.copy.as_ref().map(|(view, _)| view.clone())
    }

    /// Records that the upload which the held views wait for has stored an object.
    pub fn progressed(&mut self) {
        self.progress_at = self.last.now;
    }

    /// Releases the views that have waited for `hold` without progress, or have cost too much
    /// space.
    pub fn enforce(&mut self, now: Reading, hold: Duration) -> Vec<View> {
        self.last = now;
        let is_nearly_full = now.room() < now.quota / NEARLY_FULL_DIVISOR;
        let is_over = |held: &Held| {
            let deadline = if is_nearly_full {
                held.since.now + hold.min(NEARLY_FULL_HOLD)
            } else {
                held.since.now.max(self.progress_at) + hold
            };
            now.has_halved(held.since) || now.now > deadline
        };
        let mut released = Vec::new();
        // The later views are useless without the first.
        if self.held.front().is_some_and(is_over) {
            released.extend(self.held.drain(..).map(|held| held.view));
        }
        let copy = self.copy.take_if(|(_, since)| now.has_halved(*since));
        released.extend(copy.map(|(view, _)| view));
        released
    }
}
