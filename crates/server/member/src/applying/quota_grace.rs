//! Quota grace: the time in which a member's own size is no reason for the NOSPACE alarm.
//!
//! A member that catches up can be far ahead of its compactions, and its size then says nothing about
//! the cluster's. A follower therefore leaves the quota to the leader while it compacts.
//!
//! A new leader may have been such a follower a moment ago, also in an earlier process. It suspends
//! its quota until the compactions that it has *inherited* from earlier terms have finished. Nobody
//! enforces the quota meanwhile, so this ends early once the leader has applied a part of the quota.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use api::raftpb::Entry;

use crate::Member;

/// The quota divided by this number is the size of the entries that a leader applies before it
/// enforces the quota despite inherited compactions.
const ALLOWANCE_DIVISOR: u64 = 4;

/// The progress of apply in the latest term that it has reached. Only the applier writes it.
#[derive(Default)]
pub(crate) struct QuotaGrace {
    term: AtomicU64,
    /// The compacted revision at the first entry of `term`.
    inherited_revision: AtomicI64,
    /// Size of the entries that were applied in `term`.
    applied_bytes: AtomicU64,
}

impl QuotaGrace {
    /// Accounts for an applied entry.
    pub fn record(&self, entry: &Entry, store: &mvcc::Store) {
        if self.term.load(Ordering::Relaxed) != entry.term {
            let revision = store.compact_revision();
            self.inherited_revision.store(revision, Ordering::Relaxed);
            self.applied_bytes.store(0, Ordering::Relaxed);
            self.term.store(entry.term, Ordering::Release);
        }
        let bytes = entry.data.len() as u64;
        self.applied_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Member {
    /// Returns the revision up to which unfinished compactions suspend this member's quota; −1 if
    /// none do.
    pub(crate) fn quota_grace_revision(&self) -> i64 {
        if self.node.is_single_member() {
            return -1;
        }
        let grace = &self.quota_grace;
        // A leader that has not reached its own term is still catching up.
        if self.node.leader() != self.id || grace.term.load(Ordering::Acquire) != self.node.term() {
            return i64::MAX;
        }
        let allowance = self.space.quota.bytes().unsigned_abs() / ALLOWANCE_DIVISOR;
        if grace.applied_bytes.load(Ordering::Relaxed) > allowance {
            return -1;
        }
        grace.inherited_revision.load(Ordering::Relaxed)
    }
}
