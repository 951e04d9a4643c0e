//! Disk snapshots, which bound how much of the WAL a restart has to read.
//!
//! The `.snap` file contains only the membership, for releases that read it at startup. The data is
//! in the database, which must be committed up to the snapshot's index first.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::raftpb::{ConfState, Snapshot, SnapshotMetadata};
use apply::{SnapshotPlan, StateMachine};
use go_compat::Hex;
use primitives::{Mutex, MutexGuard};

use crate::Member;

/// etcd takes an in-memory snapshot after this many entries. Stele's needs no member list, but
/// dashboards use the metrics that etcd updates when it builds one.
const ENTRIES_PER_MEMORY_SNAPSHOT: u64 = 100;
/// Size of the applied entries between two checks of the WAL's disk: an eighth of a segment, so
/// that one segment is released well before the next is full.
const BYTES_PER_DISK_CHECK: usize = 8_000_000;

/// Decides when a snapshot is due and writes it in the background.
pub struct Snapshots {
    plan: SnapshotPlan,
    /// Index at which etcd would have taken its last in-memory snapshot.
    last_memory_snapshot: u64,
    writer: Arc<Writer>,
    /// Size of the entries that were applied since the last check of the WAL's disk.
    unchecked_bytes: usize,
    /// Set by a check that has found disk space short, and a segment to release.
    is_disk_short: Arc<AtomicBool>,
}

impl Snapshots {
    /// Creates the scheduler. `last` is the index of the snapshot that the member started from, and
    /// `required_at` is an index at which a snapshot must be taken.
    pub fn new(interval_entries: u64, last: u64, required_at: Option<u64>) -> Self {
        Self {
            plan: SnapshotPlan::new(interval_entries, last, required_at),
            last_memory_snapshot: last,
            writer: Arc::default(),
            unchecked_bytes: 0,
            is_disk_short: Arc::default(),
        }
    }

    /// Forces a snapshot after the current batch, regardless of the number of entries.
    pub fn force(&mut self) {
        self.plan.force();
    }

    /// Counts an applied entry of this size towards the next snapshot.
    pub fn add_entry(&mut self, bytes: usize) {
        self.plan.add_entry(bytes);
        self.unchecked_bytes += bytes;
    }

    /// Forces a snapshot if disk space is short and it would release a WAL segment.
    /// The check runs on another thread, so its result applies to a later batch.
    fn force_if_disk_is_short(&mut self, member: &Member, applied: u64) {
        if self.is_disk_short.load(Ordering::Relaxed) {
            self.is_disk_short.store(false, Ordering::Relaxed);
            self.plan.force();
        }
        if self.unchecked_bytes >= BYTES_PER_DISK_CHECK {
            self.unchecked_bytes = 0;
            let space = Arc::clone(&member.space);
            let is_short = Arc::clone(&self.is_disk_short);
            let check = move || is_short.store(space.wants_snapshot(applied), Ordering::Relaxed);
            // If no thread starts, the next check makes up for this one.
            let _ = member.runtime.spawn_blocking("disk-space", Box::new(check));
        }
    }

    /// Returns the index of the last snapshot.
    pub fn last(&self) -> u64 {
        self.plan.last()
    }

    /// Records that a snapshot from the leader is on disk.
    pub fn received(&mut self, index: u64) {
        self.plan.received(index);
        self.last_memory_snapshot = index;
    }

    /// Takes a snapshot if one is due at `applied`.
    pub(crate) fn after_batch(
        &mut self,
        machine: &StateMachine,
        member: &Arc<Member>,
        conf_state: &ConfState,
        applied: u64,
    ) {
        self.force_if_disk_is_short(member, applied);
        let due = self.plan.is_due(applied);
        let position = machine.position_at(applied).filter(|_| due);
        // A forced snapshot cannot be deferred to the next batch, because an idle cluster has none.
        let take_at = position.filter(|_| self.plan.is_forced() || !self.writer.lock().running);
        if take_at.is_some()
            || applied.saturating_sub(self.last_memory_snapshot) > ENTRIES_PER_MEMORY_SNAPSHOT
        {
            self.last_memory_snapshot = applied;
            member.metrics.legacy.snapshot(&member.membership());
        }
        let Some(position) = take_at else {
            return;
        };
        tracing::info!(
            "local-member-id" = %Hex(member.id),
            "local-member-applied-index" = applied,
            "local-member-snapshot-index" = self.plan.last(),
            "local-member-snapshot-count" = self.plan.interval(),
            "snapshot-forced" = self.plan.is_forced(),
            "triggering snapshot"
        );
        self.plan.taken(applied);
        let data = v2store::Cluster::from(&*member.membership()).to_document();
        let metadata = SnapshotMetadata {
            conf_state: conf_state.clone(),
            index: applied,
            term: position.term,
        };
        let snapshot = Snapshot {
            data: data.into(),
            metadata,
        };
        self.writer.write(member, snapshot);
    }
}

/// Writes one snapshot at a time, in a task that exits when the queue is empty.
#[derive(Default)]
struct Writer(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    running: bool,
    /// Only the newest snapshot is queued, because it supersedes the earlier ones.
    next: Option<Snapshot>,
}

impl Writer {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock()
    }

    fn write(self: &Arc<Self>, member: &Arc<Member>, snapshot: Snapshot) {
        let mut queue = self.lock();
        queue.next = Some(snapshot);
        if queue.running {
            return;
        }
        queue.running = true;
        let writer = Arc::clone(self);
        member.spawn(|member| async move {
            while let Some(snapshot) = writer.take() {
                save(&member, snapshot).await;
            }
        });
    }

    /// Takes the next snapshot. If there is none, marks the task as finished.
    fn take(&self) -> Option<Snapshot> {
        let mut queue = self.lock();
        queue.running = queue.next.is_some();
        queue.next.take()
    }
}

/// Commits the database, then writes the `.snap` file and its WAL record. The record implies that
/// both are durable.
async fn save(member: &Member, snapshot: Snapshot) {
    let backend = Arc::clone(&member.backend);
    let flush = move || backend.flush().map_err(|error| error.to_string());
    let committed = member.runtime.blocking("snapshot", flush).await;
    if let Err(error) = committed.unwrap_or_else(|error| Err(error.to_string())) {
        tracing::warn!(error, "failed to commit the database for a snapshot");
        return;
    }
    let index = snapshot.metadata.index;
    let signals = &member.signals;
    signals.unsynced_snapshot.store(index, Ordering::SeqCst);
    if member.log.save_snapshot(snapshot).await.is_ok() {
        signals.unsynced_snapshot.store(0, Ordering::SeqCst);
        if member.membership().downgrade().is_enabled() {
            // The storage version waits for this snapshot.
            signals.cluster_version.notify_one();
        }
        tracing::info!("snapshot-index" = index, "saved snapshot to disk");
    }
}
