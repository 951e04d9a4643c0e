//! Commit coordination between writers, waiters and the commit thread.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use primitives::{Condvar, Mutex};

use crate::Error;
use crate::layers::Watermark;

#[derive(Debug, Default)]
struct State {
    durable: Watermark,
    requested: Watermark,
    /// Commit as soon as possible.
    urgent: bool,
    /// Time of the oldest pending change.
    dirty_since: Option<Instant>,
    shutdown: bool,
    stopped: bool,
    failed: Option<Error>,
}

/// Synchronizes all threads that request, perform or wait for commits.
#[derive(Debug, Default)]
pub(crate) struct CommitControl {
    state: Mutex<State>,
    wake: Condvar,
    done: Condvar,
    /// `state.dirty_since.is_some()`, readable without the lock.
    dirty: AtomicBool,
    /// `state.requested.entry`, readable without the lock.
    requested_entry: AtomicU64,
    failed: AtomicBool,
}

/// The next action of the commit thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// Commit. With `force_position`, commit even if only the position has advanced.
    Commit { force_position: bool },
    /// Commit all pending changes and exit.
    Stop,
}

impl CommitControl {
    /// Reports new changes, to be committed within the batch interval, or immediately if `urgent`.
    pub fn changed(&self, watermark: Watermark, urgent: bool) {
        let requested = watermark.entry <= self.requested_entry.load(Ordering::Acquire);
        if !urgent && !requested && self.dirty.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut state = self.state.lock();
        state.urgent |= urgent || requested;
        self.dirty.store(true, Ordering::Release);
        state.dirty_since.get_or_insert_with(Instant::now);
        self.wake.notify_one();
    }

    /// Reports that only the position has advanced. This triggers a commit only if one was
    /// requested.
    pub fn position_advanced(&self, watermark: Watermark) {
        if watermark.entry <= self.requested_entry.load(Ordering::Acquire) {
            self.state.lock().urgent = true;
            self.wake.notify_one();
        }
    }

    /// Requests that everything up to `watermark` becomes durable. An entry that is still
    /// incomplete is committed once it completes.
    pub fn request(&self, watermark: Watermark, completed: Watermark) {
        debug_assert!(
            watermark.covers(completed) && watermark.entry <= completed.entry + 1,
            "at most one entry is in progress"
        );
        let mut state = self.state.lock();
        if state.durable.covers(watermark) {
            return;
        }
        state.requested = state.requested.max(watermark);
        self.requested_entry
            .store(state.requested.entry, Ordering::Release);
        // If the entry is still incomplete, it sees the request and triggers the commit when it
        // completes.
        if completed.covers(watermark) {
            state.urgent = true;
            self.wake.notify_one();
        }
    }

    pub fn is_done(&self, watermark: Watermark) -> bool {
        let state = self.state.lock();
        state.durable.covers(watermark) || state.failed.is_some() || state.stopped
    }

    pub fn wait(&self, watermark: Watermark) -> Result<(), Error> {
        let mut state = self.state.lock();
        loop {
            if state.durable.covers(watermark) {
                return Ok(());
            }
            if let Some(error) = &state.failed {
                return Err(error.clone());
            }
            if state.stopped {
                return Err(Error::Closed);
            }
            threads::roles::assert_may_block();
            state = self.done.wait(state);
        }
    }

    /// Blocks while `over_limit` returns true and the commit thread is still working.
    pub fn wait_for_capacity(&self, over_limit: &dyn Fn() -> bool) {
        let mut state = self.state.lock();
        while state.failed.is_none() && !state.stopped && over_limit() {
            state.urgent = true;
            self.wake.notify_one();
            threads::roles::assert_may_block();
            state = self.done.wait(state);
        }
    }

    /// Blocks the commit thread until it has work to do.
    pub fn next_task(&self, interval: Duration) -> Task {
        let mut state = self.state.lock();
        loop {
            if state.shutdown {
                return Task::Stop;
            }
            let waited = state.dirty_since.map(|since| since.elapsed());
            if state.urgent || waited.is_some_and(|waited| waited >= interval) {
                state.urgent = false;
                state.dirty_since = None;
                self.dirty.store(false, Ordering::Release);
                return Task::Commit {
                    force_position: !state.durable.covers(state.requested),
                };
            }
            state = match waited {
                None => self.wake.wait(state),
                Some(waited) => {
                    let remaining = interval.saturating_sub(waited);
                    let woken = self.wake.wait_timeout(state, remaining);
                    woken.0
                }
            };
        }
    }

    /// Records that everything up to `watermark` is synced.
    pub fn committed(&self, watermark: Watermark) {
        let mut state = self.state.lock();
        state.durable = state.durable.max(watermark);
        drop(state);
        self.done.notify_all();
    }

    /// Records a failed commit and fails all current and future waiters.
    pub fn fail(&self, error: Error) {
        self.failed.store(true, Ordering::Release);
        self.state.lock().failed = Some(error);
        self.done.notify_all();
    }

    /// Returns the error that stopped all commits, if any.
    pub fn failure(&self) -> Option<Error> {
        if self.failed.load(Ordering::Acquire) {
            self.state.lock().failed.clone()
        } else {
            None
        }
    }

    pub fn shutdown(&self) {
        self.state.lock().shutdown = true;
        self.wake.notify_one();
    }

    /// Returns whether the backend is closing or closed.
    pub fn is_stopping(&self) -> bool {
        let state = self.state.lock();
        state.shutdown || state.stopped
    }

    /// Records that the commit thread has exited.
    pub fn stopped(&self) {
        self.state.lock().stopped = true;
        self.done.notify_all();
    }
}
