//! Reports to the witness what a member applies and holds, so that it can be compared with the other members.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::raftpb::Entry;
use backend::{Bucket, Op, View};
use member::{ApplyObserver, Member};
use mvcc::{Event, EventSink};

use super::tampering;
use crate::witness::Witness;

/// A member reports its content after every entry whose index is a multiple of this.
const CONTENT_INTERVAL: u64 = 8;
/// A member that forgets leases loses one at every multiple of this index.
const FORGET_INTERVAL: u64 = 37;

/// The observer of one process.
pub struct Probe {
    pub number: usize,
    pub witness: Arc<Witness>,
    /// The database file has a corrupt record, so its content says nothing.
    pub is_damaged: AtomicBool,
    /// The store has another history than the cluster.
    pub is_diverged: AtomicBool,
    /// The injected bug that the database loses leases.
    pub forgets_leases: bool,
}

impl Probe {
    /// Whether the store has another history than the cluster.
    pub fn is_diverged(&self) -> bool {
        self.is_diverged.load(Ordering::Relaxed)
    }

    /// The store has opened a database.
    pub fn opened(&self, store: &mvcc::Store) {
        finish_compaction(store);
        self.is_diverged
            .store(tampering::is_diverged(store), Ordering::Relaxed);
    }

    /// Reports the membership and, if `with_content`, a checksum of each bucket, as of the database's last entry.
    pub fn report(&self, member: &Member, with_content: bool) {
        let backend = member.store().backend();
        let Some(position) = backend.position() else {
            return;
        };
        self.witness
            .lists(self.number, position, &member.membership());
        if with_content
            && finish_compaction(member.store())
            && !self.is_damaged.load(Ordering::Relaxed)
            && !self.is_diverged()
            && let Ok(content) = content(&backend.view())
        {
            self.witness.holds(self.number, position.index, &content);
        }
    }

    /// A sink for the store that reports each change and passes it on to the watchers.
    pub fn sink(self: &Arc<Self>, next: Arc<dyn EventSink>) -> Arc<dyn EventSink> {
        Arc::new(Sink(Arc::clone(self), next))
    }
}

impl ApplyObserver for Probe {
    fn applied(&self, member: &Member, entry: &Entry) {
        self.witness.applies(self.number, entry);
        finish_compaction(member.store());
        if self.forgets_leases && entry.index.is_multiple_of(FORGET_INTERVAL) {
            forget_lease(&member.store().backend());
        }
        // After a start, entries that the database has already are replayed.
        if member
            .store()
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
    fn publish(&self, revision: i64, events: Arc<[Event]>) {
        if !self.0.is_diverged() {
            self.0.witness.changes(self.0.number, revision, &events);
        }
        self.1.publish(revision, events);
    }

    fn compacted(&self, revision: i64) {
        self.1.compacted(revision);
    }
}

/// The store deletes on a thread of its own. Waiting for it keeps the run deterministic. Fails if the disk does.
fn finish_compaction(store: &mvcc::Store) -> bool {
    store.wait_compaction(store.compact_revision()).is_ok()
}

/// Loses the record of a lease, which is not read again before the next start.
fn forget_lease(backend: &backend::Backend) {
    let leases = backend.range(Bucket::Lease, b"", None, 1);
    for (key, _) in leases.unwrap_or_default() {
        let bucket = Bucket::Lease;
        // If the disk fails, nothing is lost.
        let _ = backend.background(vec![Op::Delete { bucket, key }]).wait();
    }
}

/// A checksum of each bucket but `meta`, whose storage version each member updates on its own schedule.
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
