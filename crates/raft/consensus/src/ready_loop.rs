//! Ready loop scheduling.
//!
//! The consensus thread runs the loop. While it sleeps, a thread that supplies input may run a few
//! iterations as its guest; see [`threads::roles`]. A guest never ticks, handles control requests
//! or writes the WAL.

use std::sync::Arc;
use std::time::Instant;

use primitives::StrictMutex;
use threads::roles::{MAX_INLINE_ITERATIONS, Role, Shortcuts, Work};

use crate::driver::{Driver, Next};
use crate::inbox::Inbox;

/// The driver, shared by the threads that may run it.
pub(crate) struct ReadyLoop {
    /// `None` once the consensus thread has exited.
    driver: StrictMutex<Option<Driver>>,
    inbox: Arc<Inbox>,
    shortcuts: Shortcuts,
}

impl ReadyLoop {
    pub fn new(driver: Driver, inbox: Arc<Inbox>, shortcuts: Shortcuts) -> Arc<Self> {
        Arc::new(Self {
            driver: StrictMutex::new(Some(driver)),
            inbox,
            shortcuts,
        })
    }

    /// Main function of the consensus thread.
    pub fn run(&self) {
        let mut next_tick = self.run_as_owner(Driver::begin);
        while let Some(tick) = next_tick
            && self
                .inbox
                .wait(Some(tick.saturating_duration_since(Instant::now())))
        {
            next_tick = self.run_as_owner(Driver::run_iteration);
        }
        self.shut_down();
    }

    /// Runs one iteration of the consensus thread, for a node without threads.
    pub fn step(&self) {
        self.inbox.set_asleep(false);
        match self.run_as_owner(Driver::run_iteration) {
            Some(_) => self.inbox.set_asleep(true),
            None => self.shut_down(),
        }
    }

    /// Returns when the next tick is due, or `None` if the node has stopped.
    pub fn next_tick(&self) -> Option<Instant> {
        self.driver.lock().as_ref().map(Driver::next_tick)
    }

    /// Drops the driver outside its lock, because its sinks may hold handles to this node.
    pub fn shut_down(&self) {
        let driver = self.driver.lock_despite_panic().take();
        drop(driver);
    }

    /// Runs an iteration. Returns when the next tick is due, or `None` if the node has stopped.
    fn run_as_owner(&self, iteration: impl FnOnce(&mut Driver) -> Next) -> Option<Instant> {
        let _role = Role::Consensus.enter();
        let _work = Work::ReadyLoop.begin();
        let mut driver = self.driver.lock();
        let driver = driver.as_mut()?;
        (iteration(driver) == Next::Continue).then(|| driver.next_tick())
    }

    /// Has the queued input processed: by the calling thread if it may, or else by the consensus
    /// thread. The caller must not hold anything that a callback of the loop could wait for.
    pub fn run_waiting(&self) {
        if !self.shortcuts.allow(Work::ReadyLoop) {
            return self.inbox.wake();
        }
        self.inbox.run_inline(&self.driver, |driver| {
            let Some(driver) = driver else { return };
            let _work = Work::ReadyLoop.begin();
            for _ in 0..MAX_INLINE_ITERATIONS {
                if !driver.run_as_guest() {
                    break;
                }
            }
        });
    }
}
