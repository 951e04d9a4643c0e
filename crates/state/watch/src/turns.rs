//! The order in which unsynced watchers are served.

use crate::catch_up::Cursor;
use crate::command::StreamId;

/// Chooses the revision at which the next batch starts.
///
/// Starting at the oldest cursor is cheapest, because the others join it on the way. However, a
/// client that keeps watching from old revisions would then starve all others. Every second batch
/// therefore starts at the oldest cursor of the next stream in turn.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// The stream that had the last turn.
    last: StreamId,
    is_oldest_next: bool,
}

impl Turns {
    /// Returns the first revision of the next batch, or `None` without cursors.
    pub(crate) fn next_start(&mut self, cursors: &[Cursor]) -> Option<i64> {
        let after_last = |cursor: &Cursor| cursor.stream.wrapping_sub(self.last).wrapping_sub(1);
        let in_turn = cursors
            .iter()
            .min_by_key(|cursor| (after_last(cursor), cursor.next))?;
        self.is_oldest_next = !self.is_oldest_next;
        if self.is_oldest_next {
            self.last = in_turn.stream;
            Some(in_turn.next)
        } else {
            cursors.iter().map(|cursor| cursor.next).min()
        }
    }
}
