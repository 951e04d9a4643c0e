//! Who runs the step rounds: the consensus thread, or, while that sleeps, the thread that brings something to do.
//!
//! Waking a thread costs more than most rounds. The log thread, when something has become durable, and the threads of
//! the transport, when messages have arrived, therefore run the round themselves unless the consensus thread is awake.
//! Only one of them at a time, and never for longer than a few rounds; the clock, requests that are rare, and whatever
//! may have to wait for the disk are left to the consensus thread.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use crate::driver::{Driver, Next};
use crate::inbox::Inbox;

/// Rounds that a helping thread runs before it leaves the rest to the consensus thread.
const MAX_ROUNDS: usize = 4;

/// The driver, and whose turn it is.
pub(crate) struct Rounds {
    /// Gone with the consensus thread.
    driver: Mutex<Option<Driver>>,
    inbox: Arc<Inbox>,
}

impl Rounds {
    pub fn new(driver: Driver, inbox: Arc<Inbox>) -> Arc<Self> {
        let driver = Mutex::new(Some(driver));
        Arc::new(Self { driver, inbox })
    }

    /// The consensus thread.
    pub fn run(&self) {
        let mut next_tick = self.with_driver(Driver::begin);
        while let Some(tick) = next_tick {
            self.inbox
                .wait(tick.saturating_duration_since(Instant::now()));
            next_tick = self.with_driver(Driver::turn);
        }
        self.end();
    }

    /// One iteration of the consensus thread, for a node without threads.
    pub fn step(&self) {
        self.inbox.set_asleep(false);
        match self.with_driver(Driver::turn) {
            Some(_) => self.inbox.set_asleep(true),
            None => self.end(),
        }
    }

    /// When the next tick is due; `None` if the node has ended.
    pub fn next_tick(&self) -> Option<Instant> {
        self.with_driver_slot(|driver| driver.as_ref().map(Driver::next_tick))
    }

    /// Drops the driver, outside of its lock: what it is connected to may hold handles of this node.
    pub fn end(&self) {
        let driver = self
            .driver
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        drop(driver);
    }

    fn with_driver_slot<T>(&self, act: impl FnOnce(&mut Option<Driver>) -> T) -> T {
        // Whoever panicked in a round left raft half-way through a step: this thread must not go on either, and its
        // end is reported.
        act(&mut self.driver.lock().expect("a step round panicked"))
    }

    /// Runs a round; when the next tick is due, or nothing if the node has ended.
    fn with_driver(&self, round: impl FnOnce(&mut Driver) -> Next) -> Option<Instant> {
        self.with_driver_slot(|driver| {
            let driver = driver.as_mut()?;
            (round(driver) == Next::Go).then(|| driver.next_tick())
        })
    }

    /// Does what waits, or leaves it to a thread that is at it. Must not be called where a callback of a round could
    /// wait for the caller.
    pub fn run_waiting(&self) {
        if !self.inbox.claim() {
            return;
        }
        // Taken: the clock has woken the consensus thread, which does everything then.
        if let Ok(mut driver) = self.driver.try_lock()
            && let Some(driver) = driver.as_mut()
        {
            let mut rounds = 0;
            while rounds < MAX_ROUNDS && driver.run_waiting() {
                rounds += 1;
            }
        }
        self.inbox.release();
    }
}
