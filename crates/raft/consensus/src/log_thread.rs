//! Log thread: writes all queued jobs, syncs once, and reports the last one.

use std::mem;
use std::sync::Arc;

use primitives::StrictMutex;
use threads::roles::{Role, Work};
use threads::{BusyLoad, LoadMeter};

use crate::inbox::Inbox;
use crate::{Error, Events, Job, LogWriter, Persist, Stopped, StoreError};

/// The load, in entries, above which the log thread yields the CPU before each write, so that one
/// sync covers more of them.
const BUSY_LOAD: BusyLoad = BusyLoad {
    requests_per_second: 8000,
    requests_per_batch: 4,
};

/// The log and its queue of jobs.
pub(crate) struct LogThread {
    writer: StrictMutex<LogWriter>,
    /// The core bounds this queue; see `Config::max_unpersisted_bytes`.
    pub jobs: threads::Inbox<Vec<Job>>,
    /// The inbox of the Ready loop. Once that is closed, it needs no more reports.
    reports: Arc<Inbox>,
    events: Arc<dyn Events>,
}

impl LogThread {
    pub fn new(writer: LogWriter, reports: Arc<Inbox>, events: Arc<dyn Events>) -> Arc<Self> {
        Arc::new(Self {
            writer: StrictMutex::new(writer),
            jobs: threads::Inbox::default(),
            reports,
            events,
        })
    }

    /// Queues jobs. They are dropped if the thread has exited.
    pub fn push(&self, jobs: impl IntoIterator<Item = Job>) {
        let _ = self.jobs.push(|queue| queue.extend(jobs));
    }

    /// Main function of the log thread.
    pub fn run(&self) {
        let mut load = LoadMeter::new(BUSY_LOAD);
        let mut jobs = Vec::new();
        let mut entries = 0;
        while self.jobs.wait(None) {
            if load.record(entries) {
                std::thread::yield_now();
            }
            // No guest can overtake these jobs, because this thread is awake until they are written.
            self.jobs.take(|queue| mem::swap(queue, &mut jobs));
            entries = jobs.iter().map(Job::entry_count).sum();
            self.write_taken(&mut jobs);
        }
    }

    /// Writes the jobs taken from the queue. Closes the queue after the last job or a failure.
    pub fn write_taken(&self, jobs: &mut Vec<Job>) {
        let _role = Role::Log.enter();
        let is_last = jobs.iter().any(|job| matches!(job, Job::Stop));
        if self.checked(self.write(jobs)).is_err() {
            let _ = self.reports.push(|queue| queue.log_failed = true);
        }
        if is_last {
            self.jobs.abort();
        }
    }

    fn write(&self, jobs: &mut Vec<Job>) -> Result<(), StoreError> {
        let _work = Work::WalWrite.begin();
        let mut writer = self.writer.lock_despite_panic();
        if writer.has_failed() {
            // The consensus thread hit the error or panic, and has reported it.
            jobs.clear();
            return Ok(());
        }
        let report = |durable| {
            let earlier = self.reports.push(|queue| queue.persisted.replace(durable));
            debug_assert!(
                earlier.ok().flatten() < Some(durable),
                "jobs complete in order"
            );
        };
        writer.guarded(|writer| writer.write(jobs, report))?;
        if self.jobs.take(|queue| queue.is_empty()) {
            writer.idle()?;
        }
        Ok(())
    }

    /// Writes a job on the consensus thread if the log thread is asleep, and returns whether it
    /// did. Otherwise the log thread writes and reports it.
    pub fn write_inline(&self, job: Persist) -> Result<bool, Stopped> {
        let _ = self.jobs.enqueue(|queue| queue.push(Job::Persist(job)));
        let written = self.jobs.run_inline(&self.writer, |writer| {
            let _work = Work::WalWrite.begin();
            let mut jobs = self.jobs.take(mem::take);
            debug_assert_eq!(jobs.len(), 1, "any other job wakes the log thread");
            writer.guarded(|writer| writer.write(&mut jobs, drop))
        });
        written.map_or(Ok(false), |result| self.checked(result).map(|()| true))
    }

    /// Lets the store do the work that it deferred in an inline write, unless the log thread is
    /// writing, which then does so itself.
    pub fn idle_inline(&self) -> Result<(), Stopped> {
        let _work = Work::WalWrite.begin();
        let writer = self.writer.try_lock().filter(|writer| !writer.has_failed());
        self.checked(writer.map_or(Ok(()), |mut writer| writer.idle()))
    }

    /// Reports a failed write, after which nothing more is written.
    fn checked(&self, result: Result<(), StoreError>) -> Result<(), Stopped> {
        result.map_err(|error| {
            tracing::error!(%error, "failed to write the log");
            // The member learns of the failure before the node becomes unreachable.
            self.events.fatal(&Error::Log(error));
            self.jobs.abort();
            Stopped
        })
    }
}
