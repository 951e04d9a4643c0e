//! Group commit: writes a batch of jobs to the log, and syncs once.

use std::mem;

use api::raftpb::{HardState, Snapshot};
use tokio::sync::oneshot;

use crate::{LogStore, Persist, Retained, StoreError};

/// Work for the log thread.
#[derive(Debug)]
pub enum Job {
    /// A Ready to persist.
    Persist(Persist),
    /// A local snapshot. Its file and WAL record are written, and the log before it is released.
    Snapshot {
        /// The snapshot to write.
        snapshot: Snapshot,
        /// Notified when the snapshot is durable.
        reply: oneshot::Sender<()>,
    },
    /// Keeps entries readable, although a local snapshot covers them.
    Retain(Retained),
    /// Writes the queued jobs, then stops the thread.
    Stop,
}

impl Job {
    pub(crate) fn entry_count(&self) -> usize {
        match self {
            Self::Persist(persist) => persist.entries.len(),
            Self::Snapshot { .. } | Self::Retain(_) | Self::Stop => 0,
        }
    }
}

/// Writes to the log. Shared by the log thread and the consensus thread of a single-member cluster.
pub struct LogWriter {
    store: Box<dyn LogStore>,
    /// The newest term, vote and commit index in the log.
    hard_state: HardState,
    /// Index of the newest snapshot record; an older one must not follow it.
    last_snapshot: u64,
    /// A write has failed. The disk state is unknown, so nothing more is written.
    failed: bool,
}

impl LogWriter {
    /// Creates a writer. `hard_state` and `last_snapshot` must match the contents of `store`.
    pub fn new(store: Box<dyn LogStore>, hard_state: HardState, last_snapshot: u64) -> Self {
        Self {
            store,
            hard_state,
            last_snapshot,
            failed: false,
        }
    }

    fn append(&mut self, job: &Persist) -> Result<(), StoreError> {
        let old = self.hard_state;
        let new = job.hard_state.unwrap_or(self.hard_state);
        debug_assert!(new.term >= old.term);
        debug_assert!(
            new.term > old.term || old.vote == 0 || new.vote == old.vote,
            "the log would retract a vote"
        );
        debug_assert!(
            job.entries
                .is_sorted_by(|a, b| a.index + 1 == b.index && a.term <= b.term)
        );
        debug_assert!(job.entries.last().is_none_or(|last| last.term <= new.term));
        debug_assert!(
            job.sync || job.number == 0,
            "a job is reported without a sync"
        );
        self.hard_state = new;
        self.store.append(job.hard_state.as_ref(), &job.entries)
    }

    /// Returns whether a write has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.failed
    }

    /// Lets the store do deferred work while no job is queued.
    pub fn idle(&mut self) -> Result<(), StoreError> {
        self.guarded(|writer| writer.store.idle())
    }

    pub(crate) fn guarded(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        // A write that panics has failed, too.
        let had_failed = mem::replace(&mut self.failed, true);
        let result = write(self);
        self.failed = had_failed || result.is_err();
        result
    }

    /// Group commit: appends all jobs, then syncs once. Calls `durable` with the epoch and number
    /// of the last job as soon as it is durable.
    pub fn write(
        &mut self,
        jobs: &mut Vec<Job>,
        durable: impl FnOnce((u64, u64)),
    ) -> Result<(), StoreError> {
        let mut sync = false;
        let mut last = None;
        let mut released = None;
        let mut snapshots = Vec::new();
        for job in jobs.drain(..) {
            match job {
                Job::Persist(persist) => {
                    if let Some(snapshot) = &persist.snapshot {
                        debug_assert!(
                            persist
                                .hard_state
                                .is_some_and(|it| it.commit == snapshot.metadata.index),
                            "replay would ignore this snapshot"
                        );
                        // A snapshot received from the leader. Local snapshots are handled below.
                        failpoint::pass!(raftBeforeSaveSnap);
                        self.store.save_snapshot(snapshot)?;
                        failpoint::pass!(raftAfterSaveSnap);
                        self.last_snapshot = snapshot.metadata.index;
                        released = Some(snapshot.metadata.index);
                    }
                    failpoint::pass!(raftBeforeSave);
                    self.append(&persist)?;
                    sync |= persist.sync;
                    if persist.number > 0 {
                        debug_assert!(last < Some((persist.epoch, persist.number)));
                        last = Some((persist.epoch, persist.number));
                    }
                }
                Job::Snapshot { snapshot, reply } => snapshots.push((snapshot, reply)),
                Job::Retain(retained) => self.store.retain(retained),
                // The commit index is normally not synced, but a clean shutdown leaves nothing
                // unsynced.
                Job::Stop => sync = true,
            }
        }
        if sync {
            self.store.sync()?;
        }
        // All jobs are durable, but not yet reported.
        failpoint::pass!(raftAfterSave, if last.is_some());
        last.map(durable);
        if let Some(index) = released {
            self.store.release_to(index)?;
            // As in etcd, only a received snapshot passes this failpoint.
            failpoint::pass!(raftAfterWALRelease);
        }
        for (snapshot, reply) in snapshots {
            self.save_snapshot(&snapshot)?;
            // The caller may have stopped waiting.
            let _ = reply.send(());
        }
        Ok(())
    }

    /// Saves a local snapshot. Replay ignores its record unless the log shows its index as
    /// committed, so a hard state is written first. It carries the latest term and vote: replay
    /// uses the last hard state, and an older one would retract a vote that peers have seen.
    fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), StoreError> {
        let index = snapshot.metadata.index;
        if index <= self.last_snapshot {
            return Ok(());
        }
        self.hard_state.commit = self.hard_state.commit.max(index);
        self.store.append(Some(&self.hard_state), &[])?;
        self.store.save_snapshot(snapshot)?;
        self.last_snapshot = index;
        self.store.release_to(index)?;
        self.store.release_received(index)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use api::raftpb::{Entry, SnapshotMetadata};
    use primitives::Mutex;

    use super::*;

    /// A log store that records its calls in order.
    #[derive(Clone, Default)]
    struct RecordingStore {
        calls: Arc<Mutex<Vec<String>>>,
    }

    impl RecordingStore {
        fn writer(&self, hard_state: HardState) -> LogWriter {
            LogWriter::new(Box::new(self.clone()), hard_state, 0)
        }

        fn record(&self, what: String) {
            self.calls.lock().push(what);
        }

        fn take(&self) -> Vec<String> {
            mem::take(&mut *self.calls.lock())
        }
    }

    impl LogStore for RecordingStore {
        fn append(&mut self, state: Option<&HardState>, _: &[Entry]) -> Result<(), StoreError> {
            let state = state.copied().unwrap_or_default();
            self.record(format!(
                "term {} vote {} commit {}",
                state.term, state.vote, state.commit
            ));
            Ok(())
        }
        fn sync(&mut self) -> Result<(), StoreError> {
            Ok(())
        }
        fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), StoreError> {
            self.record(format!("snapshot {}", snapshot.metadata.index));
            Ok(())
        }
        fn release_to(&mut self, index: u64) -> Result<(), StoreError> {
            self.record(format!("release log to {index}"));
            Ok(())
        }
        fn release_received(&mut self, index: u64) -> Result<(), StoreError> {
            self.record(format!("release received to {index}"));
            Ok(())
        }
    }

    fn snapshot(index: u64) -> Snapshot {
        let metadata = SnapshotMetadata {
            index,
            term: 1,
            ..SnapshotMetadata::default()
        };
        Snapshot {
            metadata,
            ..Snapshot::default()
        }
    }

    fn state(term: u64, vote: u64, commit: u64) -> HardState {
        HardState { term, vote, commit }
    }

    #[test]
    fn local_snapshot_never_retracts_vote() {
        let log = RecordingStore::default();
        let mut writer = log.writer(state(4, 1, 9));
        let (reply, done) = oneshot::channel();
        // The snapshot is requested before the vote but written after it: persist jobs go first.
        let vote = Persist {
            number: 1,
            hard_state: Some(state(5, 3, 10)),
            sync: true,
            ..Persist::default()
        };
        let own = Job::Snapshot {
            snapshot: snapshot(11),
            reply,
        };
        writer
            .write(&mut vec![own, Job::Persist(vote)], |_| {})
            .unwrap();
        assert_eq!(done.blocking_recv(), Ok(()));
        assert_eq!(
            log.take(),
            [
                "term 5 vote 3 commit 10",
                "term 5 vote 3 commit 11",
                "snapshot 11",
                "release log to 11",
                "release received to 11"
            ]
        );
    }

    #[test]
    fn received_database_is_kept_until_applied() {
        let log = RecordingStore::default();
        let mut writer = log.writer(state(4, 0, 9));
        let received = Persist {
            snapshot: Some(snapshot(20)),
            hard_state: Some(state(4, 0, 20)),
            sync: true,
            ..Persist::default()
        };
        writer
            .write(&mut vec![Job::Persist(received)], |_| {})
            .unwrap();
        // An earlier database may still be queued for the apply thread.
        assert_eq!(
            log.take(),
            [
                "snapshot 20",
                "term 4 vote 0 commit 20",
                "release log to 20"
            ]
        );
    }
}
