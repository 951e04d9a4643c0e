//! The leader's timers: which leases have expired, and which are due for a checkpoint.

use lease::Expired;

use super::Leases;

/// The remaining TTLs that a leader must replicate.
pub(crate) struct Checkpoints {
    /// The only term in which they may be appended.
    pub term: u64,
    /// The ID and the remaining seconds of each lease.
    pub ttls: Vec<(i64, i64)>,
}

impl Leases {
    /// Returns the term in which this member runs the timers.
    pub fn promoted_term(&self) -> Option<u64> {
        self.lessor.lock().term()
    }

    /// Returns up to `limit` expired leases, for the caller to revoke.
    pub fn take_expired(&self, limit: usize) -> Expired {
        self.lessor.lock().expired(self.now(), limit)
    }

    /// Takes back expired leases whose revocation could not be proposed.
    pub fn requeue_expired(&self, ids: &[i64]) {
        self.lessor.lock().requeue_expired(ids, self.now());
    }

    /// Returns the current term if the lease has expired, so that no renewal can succeed in that term.
    pub fn expired_in_term(&self, id: i64) -> Option<u64> {
        self.lessor.lock().expired_in_term(id)
    }

    /// Returns the checkpoints for one entry, if any are due. [`Self::end_checkpoints`] must follow,
    /// unless their term ends.
    pub fn begin_checkpoints(&self) -> Option<Checkpoints> {
        let mut lessor = self.lessor.lock();
        let ttls = lessor.due_checkpoints(self.now(), lease::MAX_CHECKPOINTS_PER_ENTRY);
        let term = lessor.term()?;
        (!ttls.is_empty()).then_some(Checkpoints { term, ttls })
    }

    /// Notes that no entry with these checkpoints is in flight any more.
    pub fn end_checkpoints(&self, checkpoints: &Checkpoints) {
        self.lessor.lock().end_checkpoints(&checkpoints.ttls);
    }
}
