//! Ready loop scheduling.
//!
//! The consensus thread runs the loop, but waking it costs more than most iterations. While it
//! sleeps, the thread that supplies work runs the iteration itself: the log thread after a sync, or
//! a transport thread when messages arrive. Only one thread runs the loop at a time, and a borrowed
//! thread runs only a few iterations. Ticks, control requests and anything that may block on the
//! disk stay on the consensus thread.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use crate::driver::{Driver, Next};
use crate::inbox::Inbox;

/// Iterations that a borrowed thread runs before leaving the rest to the consensus thread.
const MAX_BORROWED_ITERATIONS: usize = 4;

/// The driver, shared by the threads that may run it.
pub(crate) struct ReadyLoop {
    /// `None` once the consensus thread has exited.
    driver: Mutex<Option<Driver>>,
    inbox: Arc<Inbox>,
}

impl ReadyLoop {
    pub fn new(driver: Driver, inbox: Arc<Inbox>) -> Arc<Self> {
        let driver = Mutex::new(Some(driver));
        Arc::new(Self { driver, inbox })
    }

    /// Main function of the consensus thread.
    pub fn run(&self) {
        let mut next_tick = self.with_driver(Driver::begin);
        while let Some(tick) = next_tick {
            self.inbox
                .wait(tick.saturating_duration_since(Instant::now()));
            next_tick = self.with_driver(Driver::run_iteration);
        }
        self.shut_down();
    }

    /// Runs one iteration of the consensus thread, for a node without threads.
    pub fn step(&self) {
        self.inbox.set_asleep(false);
        match self.with_driver(Driver::run_iteration) {
            Some(_) => self.inbox.set_asleep(true),
            None => self.shut_down(),
        }
    }

    /// Returns when the next tick is due, or `None` if the node has stopped.
    pub fn next_tick(&self) -> Option<Instant> {
        self.with_driver_slot(|driver| driver.as_ref().map(Driver::next_tick))
    }

    /// Drops the driver outside its lock, because its sinks may hold handles to this node.
    pub fn shut_down(&self) {
        let driver = self
            .driver
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        drop(driver);
    }

    fn with_driver_slot<T>(&self, act: impl FnOnce(&mut Option<Driver>) -> T) -> T {
        // A panic in an iteration leaves Raft in the middle of a step, so this thread must panic
        // too. That is reported as a fatal error.
        act(&mut self.driver.lock().expect("a Ready loop iteration panicked"))
    }

    /// Runs an iteration. Returns when the next tick is due, or `None` if the node has stopped.
    fn with_driver(&self, iteration: impl FnOnce(&mut Driver) -> Next) -> Option<Instant> {
        self.with_driver_slot(|driver| {
            let driver = driver.as_mut()?;
            (iteration(driver) == Next::Continue).then(|| driver.next_tick())
        })
    }

    /// Processes queued input on the calling thread, unless another thread will. The caller must
    /// not hold anything that a callback of the loop could wait for.
    pub fn run_waiting(&self) {
        if !self.inbox.claim() {
            return;
        }
        // If the lock is held, a tick has woken the consensus thread, which processes everything.
        if let Ok(mut driver) = self.driver.try_lock()
            && let Some(driver) = driver.as_mut()
        {
            let mut iterations = 0;
            while iterations < MAX_BORROWED_ITERATIONS && driver.run_waiting() {
                iterations += 1;
            }
        }
        self.inbox.release();
    }
}
