//! The compaction queue and the background thread that serves it.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use backend::Ticket;
use primitives::{Condvar, Mutex};

use crate::quota::Baseline;
use crate::{Error, Store, compaction_pass};

/// Key in the `meta` bucket for the revision of the last applied compaction.
pub const SCHEDULED: &[u8] = b"scheduledCompactRev";
/// Key in the `meta` bucket for the revision of the last compaction that finished its deletions.
pub const FINISHED: &[u8] = b"finishedCompactRev";

/// Capacity of the queue. On overflow the oldest job is dropped, since its successor deletes a
/// superset of its records.
const MAX_QUEUED_JOBS: usize = 64;

/// A queued compaction.
#[derive(Debug)]
pub(crate) struct Job {
    pub revision: i64,
    /// The previous compacted revision.
    pub previous: i64,
    /// Completes when the compaction's entry, and therefore every earlier one, is durable. `None`
    /// for a compaction resumed after a restart.
    pub ticket: Option<Ticket>,
    /// Whether to store the hash. It is meaningless if the previous compaction was interrupted or
    /// skipped.
    pub keep_hash: bool,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    /// The highest revision ever queued.
    scheduled: i64,
    /// The revision of the last finished compaction.
    finished: i64,
    /// The compactions up to this revision do not rest, because writes have waited for them.
    hurried: i64,
    /// Set when the quota first sees a pending job, and cleared when none is left.
    baseline: Option<Baseline>,
    failed: Option<Error>,
    stop: Option<Stop>,
}

/// Why the compaction thread must stop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The database is being replaced. The new one is compacted at least as far.
    Replacing,
    /// The store is closing.
    Closing,
}

/// The job queue between the apply thread and the compaction thread.
#[derive(Default)]
pub(crate) struct Compaction {
    queue: Mutex<Queue>,
    changed: Condvar,
}

impl fmt::Debug for Compaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queue = self.queue.lock();
        f.debug_struct("Compaction")
            .field("scheduled", &queue.scheduled)
            .field("finished", &queue.finished)
            .field("waiting", &queue.jobs.len())
            .finish_non_exhaustive()
    }
}

impl Compaction {
    /// Resets the queue to the state stored in a database. `unfinished` is the revision of an
    /// interrupted compaction.
    pub fn reset(&self, finished: i64, unfinished: Option<i64>) {
        let mut queue = self.queue.lock();
        debug_assert!(unfinished.is_none_or(|revision| revision > finished));
        queue.scheduled = unfinished.unwrap_or(finished);
        queue.finished = finished;
        queue.hurried = finished;
        queue.baseline = None;
        queue.failed = None;
        queue.stop = None;
        queue.jobs.clear();
        if let Some(revision) = unfinished {
            tracing::info!(
                "scheduled-compact-revision" = revision,
                "resume scheduled compaction"
            );
            queue.jobs.push_back(Job {
                revision,
                previous: finished,
                ticket: None,
                keep_hash: false,
            });
        }
        drop(queue);
        self.changed.notify_all();
    }

    pub fn enqueue(&self, mut job: Job) {
        let mut queue = self.queue.lock();
        debug_assert_eq!(job.previous, queue.scheduled);
        debug_assert!(job.revision > job.previous && job.previous >= queue.finished);
        // As in etcd, the hash is stored only if the previous compaction finished. One that is
        // still queued or running counts too, because jobs run in order, one at a time.
        job.keep_hash &= queue.failed.is_none();
        if queue.jobs.len() >= MAX_QUEUED_JOBS {
            queue.skip_oldest();
        }
        queue.scheduled = job.revision;
        queue.jobs.push_back(job);
        drop(queue);
        self.changed.notify_all();
    }

    /// Blocks until a job is available. Returns `None` after a stop request.
    pub fn next(&self) -> Option<Job> {
        let mut queue = self.queue.lock();
        loop {
            if queue.stop.is_some() {
                return None;
            }
            // Each job would rewrite the same leaves again, while writes wait for all of them.
            while queue.jobs.len() > 1 && queue.hurried > queue.finished {
                queue.skip_oldest();
            }
            if let Some(job) = queue.jobs.pop_front() {
                debug_assert!(queue.finished < job.revision && job.revision <= queue.scheduled);
                return Some(job);
            }
            queue = self.changed.wait(queue);
        }
    }

    /// Returns whether a write or another compaction waits for the running one.
    pub fn is_behind(&self) -> bool {
        let queue = self.queue.lock();
        queue.hurried > queue.finished || !queue.jobs.is_empty()
    }

    /// Ends the rests of the compactions that are queued or running.
    pub fn hurry(&self) {
        self.update_and_notify(|queue| queue.hurried = queue.scheduled);
    }

    /// Like [`Compaction::pause`], but [`Compaction::hurry`] ends it too.
    pub fn rest(&self, time: Duration) -> bool {
        let may_rest = |queue: &mut Queue| queue.stop.is_none() && queue.hurried <= queue.finished;
        let (queue, _) = self
            .changed
            .wait_timeout_while(self.queue.lock(), time, may_rest);
        queue.stop.is_none()
    }

    /// Sleeps. Returns `false` after a stop request.
    pub fn pause(&self, time: Duration) -> bool {
        let queue = self.queue.lock();
        let (queue, _) = self
            .changed
            .wait_timeout_while(queue, time, |queue| queue.stop.is_none());
        queue.stop.is_none()
    }

    /// Records that the compaction at `revision` has finished.
    pub fn finish(&self, revision: i64) {
        self.update_and_notify(|queue| {
            queue.finished = queue.finished.max(revision);
            if !queue.is_pending() {
                queue.baseline = None;
            }
        });
    }

    /// Returns the revision of the last finished compaction, or −1 if there is none.
    pub fn finished(&self) -> i64 {
        self.queue.lock().finished
    }

    /// Returns whether a job is queued or running.
    pub fn is_pending(&self) -> bool {
        self.queue.lock().is_pending()
    }

    /// Returns the baseline of the pending jobs, if there are any. The first call measures it.
    pub fn baseline(&self, measure: impl FnOnce() -> Baseline) -> Option<Baseline> {
        let mut queue = self.queue.lock();
        queue
            .is_pending()
            .then(|| *queue.baseline.get_or_insert_with(measure))
    }

    /// Records that the running job waits for a defragmentation.
    pub fn suspend(&self, now: Baseline) {
        self.queue.lock().baseline.get_or_insert(now).was_suspended = true;
    }

    /// Records a failure, after which no further compaction finishes.
    pub fn fail(&self, error: Error) {
        self.update_and_notify(|queue| queue.failed = Some(error));
    }

    pub fn stop(&self, reason: Stop) {
        self.update_and_notify(|queue| queue.stop = Some(reason));
    }

    fn update_and_notify(&self, update: impl FnOnce(&mut Queue)) {
        update(&mut self.queue.lock());
        self.changed.notify_all();
    }

    /// Blocks until the jobs queued so far have finished or failed, but at most for `timeout`.
    pub fn drain(&self, timeout: Duration) {
        threads::roles::assert_may_block();
        let queue = self.queue.lock();
        let revision = queue.scheduled;
        let is_running = |queue: &mut Queue| queue.outcome(revision).is_none();
        drop(self.changed.wait_timeout_while(queue, timeout, is_running));
    }

    pub fn wait(&self, revision: i64) -> Result<(), Error> {
        let mut queue = self.queue.lock();
        loop {
            if let Some(outcome) = queue.outcome(revision) {
                return outcome;
            }
            threads::roles::assert_may_block();
            queue = self.changed.wait(queue);
        }
    }
}

impl Queue {
    /// Leaves the oldest job's records to its successor, whose hash then matches no other member's.
    fn skip_oldest(&mut self) {
        self.jobs.pop_front();
        if let Some(next) = self.jobs.front_mut() {
            next.keep_hash = false;
        }
    }

    fn is_pending(&self) -> bool {
        self.outcome(self.scheduled).is_none()
    }

    fn outcome(&self, revision: i64) -> Option<Result<(), Error>> {
        if revision <= self.finished {
            return Some(Ok(()));
        }
        if let Some(error) = &self.failed {
            return Some(Err(error.clone()));
        }
        if self.stop == Some(Stop::Closing) {
            return Some(Err(Error::Closed));
        }
        (revision > self.scheduled).then_some(Err(Error::FutureRev))
    }
}

/// A handle to an applied compaction whose deletions run in the background.
#[derive(Clone, Debug)]
pub struct CompactionJob {
    store: Arc<Store>,
    revision: i64,
}

impl CompactionJob {
    pub(crate) fn new(store: Arc<Store>, revision: i64) -> Self {
        Self { store, revision }
    }

    /// Blocks until all deletions are durable. The apply thread must not call this before it has
    /// finished the compaction's Raft entry.
    pub fn wait(&self) -> Result<(), Error> {
        self.store.compaction.wait(self.revision)
    }
}

/// Spawns the compaction thread, which runs one job at a time.
pub(crate) fn spawn(store: Arc<Store>) -> Option<JoinHandle<()>> {
    let shared = store.clone();
    let run = move || {
        while let Some(job) = store.compaction.next() {
            match compaction_pass::run(&store, &job) {
                Ok(true) => store.compaction.finish(job.revision),
                Ok(false) => return,
                Err(error @ Error::Backend(backend::Error::Closed)) => {
                    // The member is stopping; the compaction is resumed at the next start.
                    store.compaction.fail(error);
                    return;
                }
                Err(error) => {
                    tracing::error!(error = %error, revision = job.revision, "compaction failed");
                    store.compaction.fail(error);
                    return;
                }
            }
        }
    };
    let spawned = threads::spawn("compaction", run);
    if let Err(error) = &spawned {
        tracing::error!(error = %error, "cannot start the compaction thread");
        shared.compaction.fail(Error::Closed);
    }
    spawned.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_compactions_run_as_one_only_while_writes_wait_for_them() {
        let compaction = Compaction::default();
        for revision in 1..=4 {
            compaction.enqueue(Job {
                revision,
                previous: revision - 1,
                ticket: None,
                keep_hash: true,
            });
        }
        let next = || compaction.next().map(|job| (job.revision, job.keep_hash));
        assert_eq!(next(), Some((1, true)));
        compaction.hurry();
        compaction.finish(1);
        assert_eq!(next(), Some((4, false)));
        compaction.finish(4);
        assert!(compaction.wait(2).is_ok());
    }
}
