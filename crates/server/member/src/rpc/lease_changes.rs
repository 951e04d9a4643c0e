//! Lease changes: the grants and revocations among the entries that a leader has appended recently.
//!
//! Unlike etcd's, a leader commits without waiting for its own WAL. A follower can therefore acknowledge
//! a change that the leader's lessor has not seen yet. A renewal that waits for the WAL holds up the
//! later renewals of its stream, so it waits only if an unapplied entry names its lease.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use api::raftpb::{Entry, EntryType};

/// Maximum number of changes that are remembered. The oldest are forgotten first.
const MAX_CHANGES: usize = 4096;

/// Another leader may have overwritten the entries of earlier terms. That is harmless, because the
/// lessor renews only after it has applied all earlier terms.
#[derive(Debug, Default)]
pub(crate) struct LeaseChanges {
    /// Log index and lease ID, in the order of the log.
    changes: VecDeque<(u64, i64)>,
    /// The log indexes for which `changes` is complete.
    known: Range<u64>,
}

impl LeaseChanges {
    /// Remembers the changes among `entries`.
    pub fn record(&mut self, entries: &[Entry]) {
        for entry in entries {
            if entry.index != self.known.end {
                self.changes.clear();
                self.known.start = entry.index;
            }
            self.known.end = entry.index + 1;
            if entry.r#type == EntryType::Normal as i32
                && let Some(id) = apply::changed_lease(&entry.data)
            {
                self.changes.push_back((entry.index, id));
            }
            if self.changes.len() > MAX_CHANGES
                && let Some((index, _)) = self.changes.pop_front()
            {
                self.known.start = index + 1;
            }
        }
    }

    /// Returns the leases that the entries after `applied`, up to `committed`, ask to change, each with
    /// its last such index. Returns `None` unless all those entries are known.
    pub fn pending(&self, applied: u64, committed: u64) -> Option<BTreeMap<i64, u64>> {
        if applied >= committed {
            return Some(BTreeMap::new());
        }
        let is_known = self.known.contains(&(applied + 1)) && self.known.contains(&committed);
        let after = |limit| self.changes.partition_point(|(index, _)| *index <= limit);
        let pending = self.changes.range(after(applied)..after(committed));
        is_known.then(|| pending.map(|(index, id)| (*id, *index)).collect())
    }
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;
    use apply::{Op, Request};

    use super::*;

    fn entry(index: u64, op: Op) -> Entry {
        let request = Request {
            id: index,
            username: String::new(),
            auth_revision: 0,
            op,
        };
        Entry {
            index,
            data: apply::encode(&request),
            ..Entry::default()
        }
    }

    fn revocation(index: u64, id: i64) -> Entry {
        entry(index, Op::LeaseRevoke(pb::LeaseRevokeRequest { id }))
    }

    #[test]
    fn only_committed_and_unapplied_changes_are_pending() {
        let mut changes = LeaseChanges::default();
        let grant = entry(4, Op::LeaseGrant(pb::LeaseGrantRequest { id: 20, ttl: 9 }));
        let put = entry(3, Op::Put(pb::PutRequest::default()));
        changes.record(&[revocation(1, 10), revocation(2, 20)]);
        changes.record(&[put, grant, revocation(5, 30)]);
        assert_eq!(changes.pending(0, 3), Some([(10, 1), (20, 2)].into()));
        assert_eq!(changes.pending(1, 4), Some([(20, 4)].into()));
        assert_eq!(changes.pending(2, 3), Some([].into()));
        assert_eq!(changes.pending(9, 8), Some([].into()));
    }

    #[test]
    fn entries_that_were_not_recorded_may_change_any_lease() {
        let mut changes = LeaseChanges::default();
        changes.record(&[revocation(1, 10), revocation(3, 20)]);
        assert_eq!(changes.pending(1, 3), None);
        assert_eq!(changes.pending(2, 4), None);
        changes.record(&[revocation(3, 30)]);
        assert_eq!(changes.pending(2, 3), Some([(30, 3)].into()));
    }

    #[test]
    fn forgotten_entries_may_change_any_lease() {
        let mut changes = LeaseChanges::default();
        for index in 1..=MAX_CHANGES as u64 + 1 {
            changes.record(&[revocation(index, 10)]);
        }
        assert_eq!(changes.pending(0, 2), None);
        assert_eq!(changes.pending(1, 2), Some([(10, 2)].into()));
    }
}
