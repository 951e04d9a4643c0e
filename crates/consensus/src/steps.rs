//! A node without threads, for the simulator: the caller runs the work of the consensus thread and the log thread.

use std::sync::Arc;
use std::time::Instant;

use crate::inbox::Inbox;
use crate::log_thread::LogThread;
use crate::rounds::Rounds;

/// The work of a node's two threads, one iteration at a time. Dropping it ends the node at once, like a killed process.
pub struct Steps {
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) rounds: Arc<Rounds>,
    pub(crate) log: LogThread,
}

impl Steps {
    /// Whether the consensus thread has been woken.
    pub fn is_awake(&self) -> bool {
        self.inbox.is_awake()
    }

    /// When the consensus thread wakes for its next tick; `None` if the node has stopped.
    pub fn next_tick(&self) -> Option<Instant> {
        self.rounds.next_tick()
    }

    /// One iteration of the consensus thread.
    pub fn turn(&self) {
        self.rounds.step();
    }

    /// Whether the log thread has jobs.
    pub fn has_writes(&self) -> bool {
        !self.log.jobs.is_empty()
    }

    /// One iteration of the log thread, if it has jobs.
    pub fn write(&self) {
        if self.has_writes() {
            self.log.write_waiting(&mut Vec::new());
        }
    }
}

impl Drop for Steps {
    fn drop(&mut self) {
        self.inbox.close();
        self.rounds.end();
    }
}
