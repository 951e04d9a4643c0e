//! Apply observer that reports a member's entries and state to the oracle, for comparison with
//! other members.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::raftpb::Entry;
use backend::{Bucket, Op, View};
use member::{ApplyObserver, Member};
use mvcc::{Event, EventSink};

use super::tampering;
use crate::oracle::Oracle;

/// A member reports its content after every entry whose index is a multiple of this.
const CONTENT_INTERVAL: u64 = 8;
/// With the injected lease bug, a member loses a lease at every multiple of this index.
const FORGET_INTERVAL: u64 = 37;

/// The observer of one process.
pub struct Probe {
    pub number: usize,
    pub oracle: Arc<Oracle>,
    /// The database file has a corrupt record, so its content cannot be compared.
    pub is_damaged: AtomicBool,
    /// The store's history has diverged from the cluster's.
    pub is_diverged: AtomicBool,
    /// Whether restored backups will be compared with the states of this member.
    pub records_moments: bool,
    /// Injected bug: the database loses leases.
    pub forgets_leases: bool,
}

impl Probe {
    /// Returns whether the store's history has diverged from the cluster's.
    pub fn is_diverged(&self) -> bool {
        self.is_diverged.load(Ordering::Relaxed)
    }

    /// Updates the probe after the store has opened a database.
    pub fn opened(&self, store: &mvcc::Store) {
        finish_compaction(store);
        self.is_damaged
            .fetch_or(store.corruption().exists(), Ordering::Relaxed);
        self.is_diverged
            .store(tampering::is_diverged(store), Ordering::Relaxed);
    }

    /// Reports the membership and, if `with_content`, a checksum of each bucket, as of the database's last entry.
    pub fn report(&self, member: &Member, with_content: bool) {
        let backend = member.backend();
        let Some(position) = backend.position() else {
            return;
        };
        self.oracle
            .record_membership(self.number, position, &member.membership());
        if self.records_moments
            && let Ok(sum) = crate::backups::lease_checksum(&backend.view())
        {
            let revision = member.store().current_revision();
            self.oracle.record_moment(position.index, revision, sum);
        }
        if with_content
            && finish_compaction(member.store())
            && !self.is_damaged.load(Ordering::Relaxed)
            && !self.is_diverged()
            && let Ok(content) = content(&backend.view())
        {
            self.oracle
                .record_content(self.number, position.index, &content);
        }
    }

    /// Returns an event sink that reports each change to the oracle and forwards it to `next`.
    pub fn sink(self: &Arc<Self>, next: Arc<dyn EventSink>) -> Arc<dyn EventSink> {
        Arc::new(Sink(Arc::clone(self), next))
    }
}

impl ApplyObserver for Probe {
    fn applied(&self, member: &Member, entry: &Entry) {
        // The probe does the work of other threads, which may block.
        let _role = threads::roles::Role::Other.enter();
        self.oracle.record_entry(self.number, entry);
        finish_compaction(member.store());
        if self.forgets_leases && entry.index.is_multiple_of(FORGET_INTERVAL) {
            forget_lease(member.backend());
        }
        // Skip replayed entries that the database already contains.
        if member
            .backend()
            .position()
            .is_some_and(|at| at.index == entry.index)
        {
            self.report(member, entry.index.is_multiple_of(CONTENT_INTERVAL));
        }
    }

    fn restored(&self, member: &Member) {
        self.opened(member.store());
        self.report(member, true);
    }
}

struct Sink(Arc<Probe>, Arc<dyn EventSink>);

impl EventSink for Sink {
    fn on_events(&self, revision: i64, events: Arc<[Event]>) {
        if !self.0.is_diverged() {
            self.0
                .oracle
                .record_changes(self.0.number, revision, &events);
        }
        self.1.on_events(revision, events);
    }

    fn compacted(&self, revision: i64) {
        self.1.compacted(revision);
    }

    fn restored(&self) {
        self.1.restored();
    }
}

/// Waits for the store's compaction thread, which keeps the run deterministic. Returns `false` on a
/// disk failure.
fn finish_compaction(store: &mvcc::Store) -> bool {
    store.wait_compaction(store.compact_revision()).is_ok()
}

/// Deletes the stored record of a lease. The member notices only at its next start.
fn forget_lease(backend: &backend::Backend) {
    let leases = backend.range(Bucket::Lease, b"", None, 1);
    for (key, _) in leases.unwrap_or_default() {
        let bucket = Bucket::Lease;
        // If the disk fails, nothing is lost.
        let _ = backend.background(vec![Op::Delete { bucket, key }]).wait();
    }
}

/// Returns a checksum of each bucket except `meta`, whose storage version each member updates on
/// its own schedule.
fn content(view: &View) -> Result<Vec<(Bucket, u32)>, backend::Error> {
    let buckets = Bucket::ALL.into_iter();
    let buckets = buckets.filter(|bucket| *bucket != Bucket::Meta);
    let sum = |bucket| {
        let mut sum = 0;
        view.for_each(bucket, b"", None, &mut |key, value| {
            sum = crc32c::crc32c_append(crc32c::crc32c_append(sum, key), value);
            ControlFlow::Continue(())
        })?;
        Ok((bucket, sum))
    };
    buckets.map(sum).collect()
}
