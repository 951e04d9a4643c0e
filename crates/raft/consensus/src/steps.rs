//! Manual stepping for the simulator: the caller runs the work of a node's threads.

use std::sync::Arc;
use std::time::Instant;

use crate::inbox::Inbox;
use crate::log_thread::LogThread;
use crate::ready_loop::ReadyLoop;
use crate::{Job, LogReader};

/// The work of a node's threads, one iteration at a time. Dropping it stops the node
/// immediately, like a killed process.
pub struct Steps {
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) ready_loop: Arc<ReadyLoop>,
    pub(crate) log: Arc<LogThread>,
    /// The log reader for the apply thread, and the one for followers.
    pub readers: [Arc<LogReader>; 2],
}

impl Steps {
    /// Returns whether the consensus thread has been woken.
    pub fn is_awake(&self) -> bool {
        self.inbox.is_awake()
    }

    /// Returns when the next tick is due, or `None` if the node has stopped.
    pub fn next_tick(&self) -> Option<Instant> {
        self.ready_loop.next_tick()
    }

    /// Runs one iteration of the consensus thread.
    pub fn run_iteration(&self) {
        self.ready_loop.step();
    }

    /// Returns whether the log thread has jobs.
    pub fn has_writes(&self) -> bool {
        self.log.jobs.take(|queue| !queue.is_empty())
    }

    /// Runs one iteration of the log thread, if it has jobs.
    pub fn write(&self) {
        self.write_jobs(self.take_jobs());
    }

    /// Begins an iteration of the log thread. Later jobs wait for the next one, as they do during a
    /// sync.
    pub fn take_jobs(&self) -> Vec<Job> {
        self.log.jobs.set_asleep(false);
        self.log.jobs.take(std::mem::take)
    }

    /// Finishes the iteration that [`Steps::take_jobs`] has begun.
    pub fn write_jobs(&self, mut jobs: Vec<Job>) {
        if !jobs.is_empty() {
            self.log.write_taken(&mut jobs);
        }
        self.log.jobs.set_asleep(true);
    }
}

impl Drop for Steps {
    fn drop(&mut self) {
        self.inbox.abort();
        self.ready_loop.shut_down();
    }
}
