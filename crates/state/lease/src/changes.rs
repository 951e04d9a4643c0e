//! Lease changes: the grants and revocations among the entries that a leader has appended recently.
//!
//! Unlike etcd's, a leader commits without waiting for its own WAL. A follower can therefore
//! acknowledge a change that the leader's lessor has not seen yet.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

/// Maximum number of changes that are remembered. The oldest are forgotten first.
const MAX_CHANGES: usize = 4096;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Changes {
    /// Lease ID and log index, in the order of the log.
    in_order: VecDeque<(i64, u64)>,
    by_lease: BTreeSet<(i64, u64)>,
    /// The log indexes for which the changes are complete.
    known: Range<u64>,
}

impl Changes {
    /// Remembers that entry `index` changes `lease`, or none.
    pub fn record(&mut self, index: u64, lease: Option<i64>) {
        if index != self.known.end {
            *self = Self::default();
            self.known.start = index;
        }
        self.known.end = index + 1;
        self.in_order.extend(lease.map(|id| (id, index)));
        self.by_lease.extend(lease.map(|id| (id, index)));
        if self.in_order.len() > MAX_CHANGES
            && let Some(oldest) = self.in_order.pop_front()
        {
            self.by_lease.remove(&oldest);
            self.known.start = oldest.1 + 1;
        }
    }

    /// Returns the last entry after `applied`, up to `committed`, that may change lease `id`.
    pub fn pending(&self, id: i64, applied: u64, committed: u64) -> Option<u64> {
        if applied >= committed {
            return None;
        }
        if !self.known.contains(&committed) {
            return Some(committed);
        }
        let named = self.by_lease.range((id, 0)..=(id, committed)).next_back();
        let last = named.map_or(self.known.start.saturating_sub(1), |(_, index)| *index);
        (last > applied).then_some(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recorded(entries: impl IntoIterator<Item = (u64, Option<i64>)>) -> Changes {
        let mut changes = Changes::default();
        for (index, lease) in entries {
            changes.record(index, lease);
        }
        changes
    }

    #[test]
    fn only_committed_and_unapplied_changes_of_the_same_lease_are_pending() {
        let changes = recorded((1..).zip([Some(10), Some(20), None, Some(20), Some(30)]));
        let pending =
            |applied, committed| [10, 20, 30].map(|id| changes.pending(id, applied, committed));
        assert_eq!(pending(0, 3), [Some(1), Some(2), None]);
        assert_eq!(pending(1, 4), [None, Some(4), None]);
        assert_eq!(pending(2, 3), [None; 3]);
        assert_eq!(pending(9, 8), [None; 3]);
    }

    #[test]
    fn entries_that_were_not_recorded_may_change_any_lease() {
        let changes = recorded([(1, Some(10)), (3, Some(20)), (3, Some(30))]);
        assert_eq!(changes.pending(99, 1, 3), Some(2));
        assert_eq!(changes.pending(99, 2, 4), Some(4));
        assert_eq!(changes.pending(20, 2, 3), None);
    }

    #[test]
    fn forgotten_entries_may_change_any_lease() {
        let changes = recorded((1..=MAX_CHANGES as u64 + 1).map(|index| (index, Some(10))));
        assert_eq!(changes.pending(99, 0, 2), Some(1));
        assert_eq!(changes.pending(99, 1, 2), None);
    }
}
