//! The log's side of applying: it finds the waiters of entries, and learns what is applied and what
//! a snapshot covers.

use std::sync::atomic::Ordering;

use api::raftpb::{ConfChange, ConfState, Snapshot};
use apply::Request;
use bytes::Bytes;
use consensus::{ApplySurvey, ConfChangeError, Stopped};

use super::waiter::WakeBatch;
use super::{Log, Waiter};

impl Log {
    /// Returns whether an entry is a request that this member proposed and that is cheap to apply.
    pub fn is_own_short_request(&self, data: &Bytes) -> bool {
        self.pending.is_short(data)
    }

    /// Takes the decoded request of an entry and its waiter, if this member proposed it.
    pub fn take_request(&self, id: u64, data: &Bytes) -> Option<(Request, Waiter)> {
        self.pending.take_request(id, data)
    }

    /// Takes the waiter of a conf change, if this member proposed it.
    pub fn take_conf_change_waiter(&self, id: u64, data: &Bytes) -> Option<Waiter> {
        self.pending.take_conf_change_waiter(id, data)
    }

    /// Sets the term of the last applied entry.
    pub fn publish_applied_term(&self, term: u64) {
        // Every response reads this cache line, so it is written only when the term changes.
        if self.applied_term() != term {
            self.applied_term.store(term, Ordering::Release);
        }
    }

    /// Sets the applied index, and then wakes the reads that have waited for it.
    pub fn publish_applied(&self, index: u64) {
        self.applied.store(index, Ordering::Release);
        // Reads may block on the disk, so they always run on their own threads.
        self.reads.pending.applied(index, &mut WakeBatch::default());
    }

    /// Tells Raft that the entries up to `index` are applied, so that it delivers further ones. Reads
    /// go by [`Self::publish_applied`] instead.
    pub fn report_applied(&self, index: u64) {
        self.node.applied(index);
    }

    /// Tells Raft that entry `index` has failed here, and compacts it, so that no follower receives it
    /// from this member.
    pub fn discard_failed_entry(&self, index: u64) {
        self.report_applied(index);
        // A stopped node sends no entries.
        let _ = self.node.compact_to(index);
    }

    /// Tells Raft which peers still apply, after this member's apply has stalled.
    pub fn report_apply_survey(&self, survey: ApplySurvey) -> Result<(), Stopped> {
        self.node.apply_surveyed(survey)
    }

    /// Applies the conf change at `index` to Raft, and returns its configuration. `change` is `None` if
    /// the state machine has rejected it.
    pub fn apply_conf_change(
        &self,
        index: u64,
        change: Option<ConfChange>,
    ) -> Result<ConfState, ConfChangeError> {
        self.node.apply_conf_change(index, change)
    }

    /// Makes Raft adopt the membership of a database at `index`, which is ahead of the last snapshot.
    pub fn adopt_configuration(&self, index: u64, state: ConfState) -> Result<(), ConfChangeError> {
        self.node.adopt_configuration(index, state)
    }

    /// Records a local snapshot, and waits until it is durable. The database must be durable at its
    /// index already.
    pub async fn save_snapshot(&self, snapshot: Snapshot) -> Result<(), Stopped> {
        self.node.save_snapshot(snapshot)?.durable().await
    }

    /// Tells Raft that the snapshot for member `to` was not sent, so that it requests another.
    pub fn report_unsent_snapshot(&self, to: u64) {
        // A stopped node sends no snapshots, so it needs no report.
        let _ = self.node.report_snapshot(to, false);
    }
}
