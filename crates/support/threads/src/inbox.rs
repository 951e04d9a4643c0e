//! The inbox of a thread whose work other threads may do while it sleeps.
//!
//! The Ready loop, the WAL writer and the applier all receive their input this way. The owner calls
//! [`Inbox::wait`], and then [`Inbox::take`] with its state locked. A producer either wakes the
//! owner with [`Inbox::push`], or uses [`Inbox::enqueue`] and then [`Inbox::run_inline`].
//!
//! Input is processed in order, because it is only taken under the lock of the state. None is left
//! behind, because a claim ends by waking the owner if any remains. `tests/handoffs.rs` model-checks both.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use primitives::{Condvar, Mutex, StrictMutex};

/// The queued input of an [`Inbox`].
pub trait Input: Default {
    /// Returns whether there is nothing to process.
    fn is_empty(&self) -> bool;
}

impl<T> Input for Vec<T> {
    fn is_empty(&self) -> bool {
        self.is_empty()
    }
}

impl<T> Input for VecDeque<T> {
    fn is_empty(&self) -> bool {
        self.is_empty()
    }
}

/// The inbox accepts no more input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed;

#[derive(Debug, Default)]
struct State<Q> {
    queue: Q,
    /// The owner has processed everything that it took, and nothing has woken it since.
    asleep: bool,
    /// Another thread is doing the owner's work, and checks the queue again before it stops.
    claimed: bool,
    closed: bool,
}

impl<Q: Input> State<Q> {
    /// Returns whether the owner must be woken, and if so marks it as awake.
    fn must_wake(&mut self) -> bool {
        let has_work = !self.queue.is_empty() || self.closed;
        has_work && !self.claimed && mem::take(&mut self.asleep)
    }
}

/// A queue with one owner. Its users bound its size.
#[derive(Debug, Default)]
pub struct Inbox<Q> {
    state: Mutex<State<Q>>,
    woken: Condvar,
}

impl<Q: Input> Inbox<Q> {
    /// Changes the state, and wakes the owner if it has work then.
    fn update<T>(&self, change: impl FnOnce(&mut State<Q>) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let must_wake = state.must_wake();
        drop(state);
        if must_wake {
            self.woken.notify_one();
        }
        result
    }

    /// Adds input, and wakes the owner if needed.
    pub fn push<T>(&self, add: impl FnOnce(&mut Q) -> T) -> Result<T, Closed> {
        self.update(|state| (!state.closed).then(|| add(&mut state.queue)).ok_or(Closed))
    }

    /// Adds input without waking the owner. [`Inbox::run_inline`] or [`Inbox::wake`] must follow.
    pub fn enqueue<T>(&self, add: impl FnOnce(&mut Q) -> T) -> Result<T, Closed> {
        let mut state = self.state.lock();
        (!state.closed).then(|| add(&mut state.queue)).ok_or(Closed)
    }

    /// Wakes the owner if input is queued.
    pub fn wake(&self) {
        self.update(|_| ());
    }

    /// Lets the calling thread do the owner's work, if the owner is asleep and input is queued.
    /// `work` processes as much as it sees fit, and the owner is woken for the rest. Never blocks.
    pub fn run_inline<S, T>(
        &self,
        state: &StrictMutex<S>,
        work: impl FnOnce(&mut S) -> T,
    ) -> Option<T> {
        let mut inbox = self.state.lock();
        if !inbox.asleep || inbox.claimed || inbox.queue.is_empty() {
            return None;
        }
        inbox.claimed = true;
        drop(inbox);
        let _claim = Claim(self);
        // If the lock is held, a timeout has woken the owner, which then processes everything.
        state.try_lock().map(|mut state| work(&mut state))
    }

    /// Removes input from the queue, or inspects it. A caller that processes the input must hold
    /// the lock of the owner's state.
    pub fn take<T>(&self, take: impl FnOnce(&mut Q) -> T) -> T {
        take(&mut self.state.lock().queue)
    }

    /// Blocks the owner until there is input or `timeout` expires. Returns false once the inbox is
    /// closed and empty.
    pub fn wait(&self, timeout: Option<Duration>) -> bool {
        let mut state = self.state.lock();
        if state.queue.is_empty() && !state.closed && timeout != Some(Duration::ZERO) {
            state.asleep = true;
            let is_asleep = |state: &mut State<Q>| state.asleep;
            state = match timeout {
                Some(timeout) => self.woken.wait_timeout_while(state, timeout, is_asleep).0,
                None => self.woken.wait_while(state, is_asleep),
            };
            state.asleep = false;
        }
        !(state.closed && state.queue.is_empty())
    }

    /// Sets the state of a simulated owner. It stays awake while input is queued.
    pub fn set_asleep(&self, asleep: bool) {
        let mut state = self.state.lock();
        state.asleep = asleep && state.queue.is_empty();
    }

    /// Returns whether a simulated owner has work to do.
    pub fn is_awake(&self) -> bool {
        let state = self.state.lock();
        !state.asleep && !state.closed
    }

    /// Rejects all further input. The owner can still take what is queued.
    pub fn close(&self) {
        self.update(|state| state.closed = true);
    }

    /// Rejects all further input, and drops what is queued, which disconnects its reply channels.
    pub fn abort(&self) {
        let dropped = self.update(|state| {
            state.closed = true;
            mem::take(&mut state.queue)
        });
        drop(dropped);
    }

    /// Returns whether the inbox rejects input.
    pub fn is_closed(&self) -> bool {
        self.state.lock().closed
    }
}

/// Ends a claim, also after a panic, so that the owner finds its state poisoned.
struct Claim<'a, Q: Input>(&'a Inbox<Q>);

impl<Q: Input> Drop for Claim<'_, Q> {
    fn drop(&mut self) {
        self.0.update(|state| state.claimed = false);
    }
}
