//! The views of the database that a backup holds.
//!
//! A compaction never waits for a backup. If it is about to delete records that are not uploaded,
//! the state before it is held instead. The store releases a view before it can cause NOSPACE, and
//! this module after a time without progress. The price of either is a gap.

use std::collections::VecDeque;
use std::time::Duration;

use backend::View;
use mvcc::{Hold, Space};

/// Maximum number of compactions whose records are held.
const MAX_HELD_VIEWS: usize = 256;
/// How long records are held in a nearly full database, which is compacted to make room.
const NEARLY_FULL_HOLD: Duration = Duration::from_secs(2);

/// The state before a compaction.
#[derive(Debug)]
struct Held {
    hold: Hold,
    /// The view has every record after this revision.
    complete_after: i64,
    /// The view's revision.
    revision: i64,
    /// The revision of the compaction.
    compacts: i64,
    since: Space,
}

/// All holds. Methods return those that they release, which the caller drops outside its
/// lock: the last view of a replaced file unmaps it.
#[derive(Debug, Default)]
pub(super) struct Holds {
    /// The records up to this revision are not needed. `None` until the backup has been found.
    uploaded: Option<i64>,
    held: VecDeque<Held>,
    /// The state that a full copy reads.
    copy: Option<Hold>,
    last: Space,
    /// When a start or an increment last stored an object.
    progress_at: Duration,
}

impl Holds {
    /// Returns whether to hold the state before a compaction at this revision: it deletes records
    /// that may not be uploaded, and at `in_use` bytes the earlier views are still within their
    /// limit.
    pub fn should_hold(&mut self, compacts: i64, in_use: u64) -> bool {
        // Compactions can follow each other faster than the limits are enforced.
        self.last.in_use = in_use;
        let is_over = |held: &Held| self.last.has_halved_room(held.since.in_use);
        self.uploaded.is_none_or(|uploaded| compacts > uploaded)
            && !self.held.front().is_some_and(is_over)
    }

    /// Keeps `hold`, the state at `revision` before a compaction, unless a gap is certain anyway.
    pub fn keep(&mut self, hold: Hold, complete_after: i64, revision: i64, compacts: i64) {
        let uploaded = *self.uploaded.get_or_insert(complete_after);
        let covered = self.held.back().map_or(uploaded, |held| held.revision);
        if complete_after <= covered && self.held.len() < MAX_HELD_VIEWS {
            self.held.push_back(Held {
                hold,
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
        Some((held.hold.view()?, held.revision))
    }

    /// Records that the backup no longer needs the records up to `revision`.
    pub fn set_uploaded(&mut self, revision: i64) -> Vec<Hold> {
        self.uploaded = Some(revision);
        let done = self.held.partition_point(|held| held.compacts <= revision);
        self.held.drain(..done).map(|held| held.hold).collect()
    }

    /// Sets or releases the view of a full copy.
    pub fn set_copy(&mut self, hold: Option<Hold>) -> Option<Hold> {
        std::mem::replace(&mut self.copy, hold)
    }

    /// Returns the view of the full copy, unless it was released.
    pub fn copy(&self) -> Option<View> {
        self.copy.as_ref()?.view()
    }

    /// Returns the bytes of the database that were last known to be in use.
    pub const fn in_use(&self) -> u64 {
        self.last.in_use
    }

    /// Records that the upload which the held views wait for has stored an object.
    pub fn progressed(&mut self) {
        self.progress_at = self.last.now;
    }

    /// Releases the views that have waited for `limit` without progress.
    pub fn expire(&mut self, now: Space, limit: Duration) -> Vec<Hold> {
        self.last = now;
        let is_over = |held: &Held| {
            let deadline = if now.is_nearly_full() {
                held.since.now + limit.min(NEARLY_FULL_HOLD)
            } else {
                held.since.now.max(self.progress_at) + limit
            };
            held.hold.is_released() || now.now > deadline
        };
        // The later views are useless without the first.
        if !self.held.front().is_some_and(is_over) {
            return Vec::new();
        }
        self.held.drain(..).map(|held| held.hold).collect()
    }
}
