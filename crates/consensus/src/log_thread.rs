//! The log thread: takes all jobs that wait, writes them, syncs once, and reports the last one.

use std::mem;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use api::raftpb::{HardState, Snapshot};
use tokio::sync::oneshot;

use crate::inbox::Inbox;
use crate::rounds::Rounds;
use crate::{Error, Events, LogStore, Persist, StoreError};

/// Work for the log thread.
#[derive(Debug)]
pub enum Job {
    /// A step of the core.
    Persist(Persist),
    /// A snapshot of our own state: its file and its record, after which the log before it may go.
    Snapshot {
        /// What is written.
        snapshot: Snapshot,
        /// Told when that is durable.
        reply: oneshot::Sender<()>,
    },
    /// Write what waits, then end.
    Stop,
}

/// What waits for the log thread. The core bounds the bytes in it, see `Config::max_unpersisted_bytes`.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    state: Mutex<(Vec<Job>, bool)>,
    wake: Condvar,
    /// Jobs pushed and not yet finished.
    unfinished: AtomicUsize,
}

impl Jobs {
    pub fn push(&self, jobs: impl IntoIterator<Item = Job>) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let before = state.0.len();
        state.0.extend(jobs);
        self.unfinished
            .fetch_add(state.0.len() - before, Ordering::AcqRel);
        let wake = mem::take(&mut state.1);
        drop(state);
        if wake {
            self.wake.notify_one();
        }
    }

    /// Whether the log thread has nothing to do, now and until the next push.
    pub fn is_idle(&self) -> bool {
        self.unfinished.load(Ordering::Acquire) == 0
    }

    fn take(&self, into: &mut Vec<Job>) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        while state.0.is_empty() {
            state.1 = true;
            state = self
                .wake
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }
        state.1 = false;
        mem::swap(&mut state.0, into);
    }

    pub fn is_empty(&self) -> bool {
        self.state
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .0
            .is_empty()
    }
}

/// Writes to the log. Shared by the log thread and the consensus thread of a single-member cluster.
pub struct LogWriter {
    store: Box<dyn LogStore>,
    /// The newest term, vote and commit index in the log.
    hard_state: HardState,
    /// Index of the newest snapshot record; an older one must not follow it.
    last_snapshot: u64,
    /// Something could not be written: nobody knows what the disk holds, so nothing more is written.
    failed: bool,
}

impl LogWriter {
    /// `hard_state` and `last_snapshot` are those of the log.
    pub fn new(store: Box<dyn LogStore>, hard_state: HardState, last_snapshot: u64) -> Self {
        Self {
            store,
            hard_state,
            last_snapshot,
            failed: false,
        }
    }

    fn append(&mut self, step: &Persist) -> Result<(), StoreError> {
        self.hard_state = step.hard_state.unwrap_or(self.hard_state);
        self.store.append(step.hard_state.as_ref(), &step.entries)
    }

    /// Makes one step durable, if that needs a sync. Not for steps with a snapshot.
    pub fn write_now(&mut self, step: &Persist) -> Result<(), StoreError> {
        self.guarded(|writer| {
            failpoint::pass!(raftBeforeSave);
            writer.append(step)?;
            if step.sync {
                writer.store.sync()?;
            }
            // Durable, and nobody has heard of it.
            failpoint::pass!(raftAfterSave);
            Ok(())
        })
    }

    /// Nobody waits.
    pub fn idle(&mut self) -> Result<(), StoreError> {
        self.guarded(|writer| writer.store.idle())
    }

    fn guarded(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let result = write(self);
        self.failed |= result.is_err();
        result
    }

    /// Group commit: every waiting step is appended, then one sync makes all of them durable. `durable` hears of
    /// the last one, by its epoch and number, as soon as it is.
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
                Job::Persist(step) => {
                    if let Some(snapshot) = &step.snapshot {
                        // Only snapshots of a leader come this way; those of our own state are below.
                        failpoint::pass!(raftBeforeSaveSnap);
                        self.store.save_snapshot(snapshot)?;
                        failpoint::pass!(raftAfterSaveSnap);
                        self.last_snapshot = snapshot.metadata.index;
                        released = Some(snapshot.metadata.index);
                    }
                    failpoint::pass!(raftBeforeSave);
                    self.append(&step)?;
                    sync |= step.sync;
                    if step.number > 0 {
                        last = Some((step.epoch, step.number));
                    }
                }
                Job::Snapshot { snapshot, reply } => snapshots.push((snapshot, reply)),
                // The very last commit index costs no sync otherwise, but a clean stop leaves nothing behind.
                Job::Stop => sync = true,
            }
        }
        if sync {
            self.store.sync()?;
        }
        // One sync for all steps that waited: behind it all of them are saved, and nobody has heard of it.
        failpoint::pass!(raftAfterSave, if last.is_some());
        last.map(durable);
        if let Some(index) = released {
            self.store.release_to(index)?;
        }
        for (snapshot, reply) in snapshots {
            self.save_snapshot(&snapshot)?;
            // Whoever asked may have gone.
            let _ = reply.send(());
        }
        Ok(())
    }

    /// A snapshot of our own state. Its record counts only if the log says that its index is committed. That is said
    /// with the newest term and vote there are: the last hard state of a log is the one that counts, and an older one
    /// would take back a vote that others have heard of.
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

pub(crate) struct LogThread {
    pub writer: Arc<Mutex<LogWriter>>,
    pub jobs: Arc<Jobs>,
    pub inbox: Arc<Inbox>,
    pub rounds: Arc<Rounds>,
    pub events: Arc<dyn Events>,
}

impl LogThread {
    pub fn run(self) {
        let mut jobs = Vec::new();
        while self.write_waiting(&mut jobs) {}
    }

    /// Waits for jobs and writes them. Returns false when the thread has to end. `jobs` is scratch space.
    pub fn write_waiting(&self, jobs: &mut Vec<Job>) -> bool {
        self.jobs.take(jobs);
        let count = jobs.len();
        let stop = jobs.iter().any(|job| matches!(job, Job::Stop));
        if let Err(error) = self.write(jobs) {
            tracing::error!(%error, "failed to write the log");
            // The member learns of the failure before the node becomes unreachable.
            self.events.fatal(&Error::Log(error));
            // An inbox that is closed already needs nothing more.
            let _ = self.inbox.push(|queue| queue.log_failed = true);
            return false;
        }
        self.jobs.unfinished.fetch_sub(count, Ordering::AcqRel);
        !stop
    }

    /// Something is durable. What that leads to is done here if nothing else waits to be written. If the consensus thread
    /// has ended, nobody needs to know.
    fn report(&self, durable: (u64, u64)) {
        if !self.jobs.is_empty() {
            let _ = self.inbox.push(|queue| queue.persisted = Some(durable));
        } else if self
            .inbox
            .enqueue(|queue| queue.persisted = Some(durable))
            .is_ok()
        {
            self.rounds.run_waiting();
        }
    }

    fn write(&self, jobs: &mut Vec<Job>) -> Result<(), StoreError> {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        if writer.failed {
            // The consensus thread met the error and reported it.
            jobs.clear();
            return Ok(());
        }
        writer.guarded(|writer| writer.write(jobs, |durable| self.report(durable)))?;
        if self.jobs.is_empty() {
            writer.idle()
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use api::raftpb::{Entry, SnapshotMetadata};

    use super::*;

    /// What was written, in order.
    #[derive(Clone, Default)]
    struct Written(Arc<Mutex<Vec<String>>>);

    impl Written {
        fn note(&self, what: String) {
            self.0.lock().unwrap().push(what);
        }

        fn take(&self) -> Vec<String> {
            mem::take(&mut *self.0.lock().unwrap())
        }
    }

    impl LogStore for Written {
        fn append(&mut self, state: Option<&HardState>, _: &[Entry]) -> Result<(), StoreError> {
            let state = state.copied().unwrap_or_default();
            self.note(format!(
                "term {} vote {} commit {}",
                state.term, state.vote, state.commit
            ));
            Ok(())
        }
        fn sync(&mut self) -> Result<(), StoreError> {
            Ok(())
        }
        fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), StoreError> {
            self.note(format!("snapshot {}", snapshot.metadata.index));
            Ok(())
        }
        fn release_to(&mut self, index: u64) -> Result<(), StoreError> {
            self.note(format!("release log to {index}"));
            Ok(())
        }
        fn release_received(&mut self, index: u64) -> Result<(), StoreError> {
            self.note(format!("release received to {index}"));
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
    fn a_snapshot_of_our_own_never_takes_a_vote_back() {
        let log = Written::default();
        let mut writer = LogWriter::new(Box::new(log.clone()), state(4, 1, 9), 0);
        let (reply, done) = oneshot::channel();
        // Asked for before the vote was given, and written behind it: steps go first.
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
    fn a_received_database_stays_until_the_state_machine_has_it() {
        let log = Written::default();
        let mut writer = LogWriter::new(Box::new(log.clone()), state(4, 0, 9), 0);
        let received = Persist {
            snapshot: Some(snapshot(20)),
            hard_state: Some(state(4, 0, 20)),
            sync: true,
            ..Persist::default()
        };
        writer
            .write(&mut vec![Job::Persist(received)], |_| {})
            .unwrap();
        // An earlier one may still wait for the apply thread.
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
