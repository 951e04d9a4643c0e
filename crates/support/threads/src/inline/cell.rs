//! A future that its owner and other threads poll in turns. `tests/handoffs.rs` model-checks
//! that no wake-up and no result is lost.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use futures_util::task::AtomicWaker;
use primitives::StrictMutex;

/// The shared future.
pub struct TaskCell<F: Future> {
    /// `None` once the owner has dropped the task.
    state: StrictMutex<Option<State<F>>>,
    owner: AtomicWaker,
}

struct State<F: Future> {
    future: Pin<Box<F>>,
    is_finished: bool,
    /// The future's result, until the owner takes it.
    output: Option<F::Output>,
}

impl<F: Future> State<F> {
    /// Polls the future, unless it has finished.
    fn poll(&mut self, waker: &Waker) {
        if !self.is_finished
            && let Poll::Ready(output) = self.future.as_mut().poll(&mut Context::from_waker(waker))
        {
            self.is_finished = true;
            self.output = Some(output);
        }
    }
}

impl<F: Future> TaskCell<F> {
    pub fn new(future: F) -> Self {
        Self {
            state: StrictMutex::new(Some(State {
                future: Box::pin(future),
                is_finished: false,
                output: None,
            })),
            owner: AtomicWaker::new(),
        }
    }

    /// Polls the future with `waker`, on behalf of the task that `owner` wakes.
    pub fn poll_as_owner(&self, owner: &Waker, waker: &Waker) -> Poll<F::Output> {
        self.owner.register(owner);
        let output = self.state.lock().as_mut().and_then(|state| {
            state.poll(waker);
            state.output.take()
        });
        output.map_or(Poll::Pending, Poll::Ready)
    }

    /// Polls the future on another thread than its owner's. Never blocks.
    pub fn poll_as_guest(&self, waker: &Waker) {
        // A poll in progress, possibly further up this thread's stack, may have missed the event.
        let Some(mut guard) = self.state.try_lock() else {
            return self.wake_owner();
        };
        let Some(state) = guard.as_mut() else { return };
        state.poll(waker);
        if state.is_finished {
            self.wake_owner();
        }
    }

    pub fn wake_owner(&self) {
        self.owner.wake();
    }

    /// Drops the future, outside the lock.
    pub fn clear(&self) {
        let future = self.state.lock_despite_panic().take();
        drop(future);
    }
}
