//! Pending revocations: the lease revocations that a leader has appended, but not applied yet.
//!
//! Unlike etcd's, a leader commits without waiting for its own WAL. A follower can therefore acknowledge
//! a revocation while the leader's lessor still has the lease. Only the renewals of such a lease wait
//! for the leader to catch up, so that a slow WAL does not delay the others.

use std::collections::{BTreeMap, BTreeSet};

use api::raftpb::Entry;
use primitives::Mutex;

/// Maximum number of revocations that are remembered. The oldest are forgotten first.
const MAX_REVOCATIONS: usize = 4096;

/// Lease IDs by log index. An entry that a later leader has overwritten only causes a needless wait.
#[derive(Debug, Default)]
pub(crate) struct PendingRevocations(Mutex<BTreeMap<u64, i64>>);

impl PendingRevocations {
    /// Remembers the revocations among `entries`.
    pub fn record(&self, entries: &[Entry]) {
        for entry in entries {
            let Some(id) = apply::revoked_lease(&entry.data) else {
                continue;
            };
            let mut leases = self.0.lock();
            leases.insert(entry.index, id);
            if leases.len() > MAX_REVOCATIONS {
                leases.pop_first();
            }
        }
    }

    /// Returns the leases that the entries after `applied`, up to `committed`, ask to revoke.
    pub fn between(&self, applied: u64, committed: u64) -> BTreeSet<i64> {
        let leases = self.0.lock();
        let unapplied = leases.range(applied.saturating_add(1)..);
        let pending = unapplied.take_while(|(index, _)| **index <= committed);
        pending.map(|(_, id)| *id).collect()
    }

    /// Forgets the revocations up to `index`.
    pub fn forget(&self, index: u64) {
        self.0.lock().retain(|at, _| *at > index);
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

    fn revocation(index: u64) -> Entry {
        let id = -(index as i64);
        entry(index, Op::LeaseRevoke(pb::LeaseRevokeRequest { id }))
    }

    #[test]
    fn only_committed_and_unapplied_revocations_are_pending() {
        let pending = PendingRevocations::default();
        let grant = Op::LeaseGrant(pb::LeaseGrantRequest { id: 9, ttl: 9 });
        pending.record(&[1, 2, 4, 5].map(revocation));
        pending.record(&[entry(3, grant)]);
        assert_eq!(pending.between(1, 4), [-2, -4].into());
        assert_eq!(pending.between(4, 1), [].into());
        pending.forget(4);
        assert_eq!(pending.between(0, 9), [-5].into());
    }

    #[test]
    fn oldest_revocations_make_room() {
        let pending = PendingRevocations::default();
        for index in 1..=MAX_REVOCATIONS as u64 + 1 {
            pending.record(&[revocation(index)]);
        }
        assert_eq!(pending.between(0, 2), [-2].into());
    }
}
