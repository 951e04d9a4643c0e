//! Per-stream wakers and the ready queue.
//!
//! All calls of a connection run in one task. Each stream has its own waker, so a ready response
//! costs one poll of that stream instead of a scan of all streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use primitives::Mutex;
use threads::InlinePhase;

/// The queue of woken streams.
#[derive(Debug, Default)]
pub(crate) struct ReadyQueue {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    streams: Vec<usize>,
    /// Whether all of `streams` may run on the thread that has woken them.
    may_run_inline: bool,
    task: Option<Waker>,
}

impl ReadyQueue {
    /// Registers the task to wake.
    pub fn set_task(&self, task: &Waker) {
        let mut state = self.state.lock();
        match &mut state.task {
            Some(known) => known.clone_from(task),
            none => *none = Some(task.clone()),
        }
    }

    /// Moves the woken streams to the front of `streams`, which is processed from the back. The
    /// queue must be left empty, because only its first entry wakes the task.
    pub fn take(&self, streams: &mut Vec<usize>) {
        let mut state = self.state.lock();
        // Requests then proceed in the order in which their bodies have arrived.
        state.streams.reverse();
        state.streams.append(streams);
        std::mem::swap(&mut state.streams, streams);
    }

    /// Like [`Self::take`], for an inline poll. Takes nothing and returns `false` if a stream needs
    /// the connection's own thread.
    pub fn take_inline(&self, streams: &mut Vec<usize>) -> bool {
        let mut state = self.state.lock();
        let may_run = state.may_run_inline || state.streams.is_empty();
        if may_run {
            streams.append(&mut state.streams);
        }
        may_run
    }
}

/// The waker of one slot in a connection's stream table.
#[derive(Debug)]
pub(crate) struct SlotWaker {
    ready: Arc<ReadyQueue>,
    slot: usize,
    /// Whether the slot was woken and has not been polled since.
    woken: AtomicBool,
    /// The result of [`crate::Service::may_run_inline`] for the slot's call.
    may_run_inline: AtomicBool,
}

impl SlotWaker {
    pub fn new(ready: &Arc<ReadyQueue>, slot: usize) -> Arc<Self> {
        Arc::new(Self {
            ready: Arc::clone(ready),
            slot,
            woken: AtomicBool::new(false),
            may_run_inline: AtomicBool::new(false),
        })
    }

    /// Sets whether the slot's call may run on the thread that wakes it.
    pub fn allow_inline(&self, is_allowed: bool) {
        self.may_run_inline.store(is_allowed, Ordering::Relaxed);
    }

    /// Returns whether the slot was woken and has not been polled since.
    pub fn is_woken(&self) -> bool {
        self.woken.load(Ordering::Acquire)
    }

    /// Clears the flag before a poll, so that later events wake the stream again. Returns whether
    /// it was set.
    pub fn reset(&self) -> bool {
        self.woken.swap(false, Ordering::AcqRel)
    }
}

impl Wake for SlotWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.woken.swap(true, Ordering::AcqRel) {
            return;
        }
        let is_inline = self.may_run_inline.load(Ordering::Relaxed)
            && InlinePhase::current() == InlinePhase::Waking;
        let mut state = self.ready.state.lock();
        state.may_run_inline = is_inline && (state.may_run_inline || state.streams.is_empty());
        state.streams.push(self.slot);
        // The task takes the whole queue at once, so only the first entry needs to wake it.
        let task = (state.streams.len() == 1).then(|| state.task.clone());
        drop(state);
        if let Some(Some(task)) = task {
            task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_run_in_the_order_in_which_they_were_woken() {
        let ready = Arc::default();
        let mut streams = Vec::new();
        for slots in [[1, 2], [3, 4]] {
            for slot in slots {
                SlotWaker::new(&ready, slot).wake();
            }
            ready.take(&mut streams);
        }
        assert_eq!(streams, [4, 3, 2, 1]);
    }
}
