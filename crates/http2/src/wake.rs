//! Which streams of a connection have something to do.
//!
//! All calls of a connection run in its one task. Each stream has a waker of its own, so that an answer that is ready
//! costs a look at one stream and not at all of them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};

/// The streams that were woken.
#[derive(Debug, Default)]
pub(crate) struct Ready {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    streams: Vec<usize>,
    task: Option<Waker>,
}

impl Ready {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Each change is complete by itself.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Says which task is to be woken from now on.
    pub fn set_task(&self, task: &Waker) {
        let mut state = self.lock();
        match &mut state.task {
            Some(known) => known.clone_from(task),
            none => *none = Some(task.clone()),
        }
    }

    /// Moves the streams that were woken into `streams`, before those that wait there already: the last ones get their turn
    /// first. Nothing may be left here, since only the first one that comes wakes the task.
    pub fn take(&self, streams: &mut Vec<usize>) {
        let mut state = self.lock();
        state.streams.append(streams);
        std::mem::swap(&mut state.streams, streams);
    }
}

/// The waker of one place in a connection's list of streams.
#[derive(Debug)]
pub(crate) struct Alarm {
    ready: Arc<Ready>,
    place: usize,
    /// Woken and not looked at.
    rung: AtomicBool,
}

impl Alarm {
    pub fn new(ready: &Arc<Ready>, place: usize) -> Arc<Self> {
        Arc::new(Self {
            ready: Arc::clone(ready),
            place,
            rung: AtomicBool::new(false),
        })
    }

    /// Whether it was woken and not looked at.
    pub fn has_rung(&self) -> bool {
        self.rung.load(Ordering::Acquire)
    }

    /// The stream is being looked at; whatever happens from now on wakes it again. Whether it was woken.
    pub fn reset(&self) -> bool {
        self.rung.swap(false, Ordering::AcqRel)
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.rung.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut state = self.ready.lock();
        state.streams.push(self.place);
        // The task takes all at once; the first one wakes it.
        let task = (state.streams.len() == 1).then(|| state.task.clone());
        drop(state);
        if let Some(Some(task)) = task {
            task.wake();
        }
    }
}
