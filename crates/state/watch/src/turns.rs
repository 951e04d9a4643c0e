//! The order in which unsynced watchers are served.

use crate::catch_up::Cursor;
use crate::command::StreamId;

/// Chooses the revision at which the next batch starts.
///
/// A sweep starts at the oldest cursor and moves forward, so that the other cursors join it on the way.
/// It does not go back for a cursor that arrives behind it, because a client that keeps watching from
/// old revisions would then starve all others. A sweep can take long, so every second batch instead
/// starts at the oldest cursor of the next stream in turn.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// The stream that had the last turn.
    last: StreamId,
    /// The last revision that the sweep has passed.
    swept: i64,
    is_sweep_next: bool,
}

impl Turns {
    /// Returns the first revision of the next batch, or `None` without cursors.
    pub(crate) fn next_start(&mut self, cursors: &[Cursor]) -> Option<i64> {
        let after_last = |cursor: &Cursor| cursor.stream.wrapping_sub(self.last).wrapping_sub(1);
        let in_turn = cursors
            .iter()
            .min_by_key(|cursor| (after_last(cursor), cursor.next))?;
        self.is_sweep_next = !self.is_sweep_next;
        if self.is_sweep_next {
            self.last = in_turn.stream;
            return Some(in_turn.next);
        }
        let revisions = cursors.iter().map(|cursor| cursor.next);
        self.swept = revisions.min_by_key(|next| (*next <= self.swept, *next))?;
        Some(self.swept)
    }

    /// Records that the current batch has moved a cursor to `next`. A sweep continues from there, so
    /// that new cursors inside its last batch cannot make it read the same revisions again.
    pub(crate) fn advance(&mut self, next: i64) {
        if !self.is_sweep_next {
            self.swept = self.swept.max(next - 1);
        }
    }
}
