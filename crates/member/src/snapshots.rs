//! Disk snapshots: the point in the log behind which a restarted member does not have to read.
//!
//! What is in the `.snap` file is only the membership, for releases that read it at start; the data are the
//! database itself, which must have reached the point first.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::raftpb::{ConfState, Snapshot, SnapshotMetadata};
use apply::{SnapshotPlan, StateMachine};
use gotext::Hex;

use super::Member;

/// etcd renews the snapshot in its memory after so many entries. Ours needs no list of members, but dashboards count them.
const COUNTED_EVERY: u64 = 100;

/// Decides when a snapshot is due and has it written in the background.
pub struct Snapshots {
    plan: SnapshotPlan,
    /// Index at which etcd would have put its last snapshot into memory.
    last_counted: u64,
    writer: Arc<Writer>,
}

impl Snapshots {
    /// `last` is the index of the snapshot the member started from. At `wanted_at` there must be another one.
    pub fn new(every: u64, last: u64, wanted_at: Option<u64>) -> Self {
        Self {
            plan: SnapshotPlan::new(every, last, wanted_at),
            last_counted: last,
            writer: Arc::default(),
        }
    }

    /// Wants a snapshot after the running batch, however few entries there were.
    pub fn force(&mut self) {
        self.plan.force();
    }

    /// Index of the last snapshot.
    pub fn last(&self) -> u64 {
        self.plan.last()
    }

    /// The leader sent a snapshot; it is on disk.
    pub fn received(&mut self, index: u64) {
        self.plan.received(index);
        self.last_counted = index;
    }

    /// Takes a snapshot if one is due at `applied`.
    pub(crate) fn after_batch(
        &mut self,
        machine: &StateMachine,
        member: &Arc<Member>,
        conf_state: &ConfState,
        applied: u64,
    ) {
        let due = self.plan.is_due(applied);
        let position = machine.position_at(applied).filter(|_| due);
        // A forced one cannot be left to the next batch: an idle cluster has none.
        let now = position.filter(|_| self.plan.is_forced() || !self.writer.lock().running);
        if now.is_some() || applied.saturating_sub(self.last_counted) > COUNTED_EVERY {
            self.last_counted = applied;
            member.metrics.legacy.snapshot(&member.membership());
        }
        let Some(position) = now else {
            return;
        };
        tracing::info!(
            "local-member-id" = %Hex(member.id),
            "local-member-applied-index" = applied,
            "local-member-snapshot-index" = self.plan.last(),
            "local-member-snapshot-count" = self.plan.every(),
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

/// Writes one snapshot at a time, in a task that ends when none waits.
#[derive(Default)]
struct Writer(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    running: bool,
    /// Only the newest waits, since it covers those before it.
    next: Option<Snapshot>,
}

impl Writer {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(self: &Arc<Self>, member: &Arc<Member>, snapshot: Snapshot) {
        let mut queue = self.lock();
        queue.next = Some(snapshot);
        if std::mem::replace(&mut queue.running, true) {
            return;
        }
        let writer = Arc::clone(self);
        member.spawn(|member| async move {
            while let Some(snapshot) = writer.take() {
                save(&member, snapshot).await;
            }
        });
    }

    /// The task's next snapshot; without one it counts as ended.
    fn take(&self) -> Option<Snapshot> {
        let mut queue = self.lock();
        queue.running = queue.next.is_some();
        queue.next.take()
    }
}

/// The database first, then the file and its record: a record promises both.
async fn save(member: &Member, snapshot: Snapshot) {
    let backend = Arc::clone(&member.backend);
    let flush = move || backend.flush().map_err(|error| error.to_string());
    let committed = member.runtime.blocking("snapshot", flush).await;
    if let Err(error) = committed.unwrap_or_else(|error| Err(error.to_string())) {
        tracing::warn!(error, "failed to commit the database for a snapshot");
        return;
    }
    let index = snapshot.metadata.index;
    if let Ok(ticket) = member.node.save_snapshot(snapshot)
        && ticket.durable().await.is_ok()
    {
        tracing::info!("snapshot-index" = index, "saved snapshot to disk");
    }
}
