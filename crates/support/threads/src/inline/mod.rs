//! Inline polling: the thread that wakes a task polls it, instead of waking the task's own thread.
//!
//! At a moderate request rate most threads are parked, and waking one costs more CPU time than
//! writing a small message to a socket. Both sides opt in: the task is wrapped in [`InlineTask`],
//! and the waking thread wraps its wake-ups in [`poll_inline`]. Any other wake-up reaches the
//! task's runtime as usual.

mod cell;

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::runtime::Handle;

use self::cell::TaskCell;
use crate::roles::MAX_INLINE_CONNECTIONS;

/// What the calling thread is doing with respect to inline polling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InlinePhase {
    /// Nothing: wake-ups go to the tasks' runtimes.
    Off,
    /// Running the closure of [`poll_inline`].
    Waking,
    /// Polling a task of another thread. The task must not block. It must wake itself to leave
    /// longer work to its own thread.
    Polling,
}

thread_local! {
    static PHASE: Cell<InlinePhase> = const { Cell::new(InlinePhase::Off) };
    static WOKEN: RefCell<Vec<Arc<dyn Pollable>>> = const { RefCell::new(Vec::new()) };
}

impl InlinePhase {
    /// Returns the phase of the calling thread.
    pub fn current() -> Self {
        PHASE.get()
    }

    /// Runs `work` in this phase.
    fn during<T>(self, work: impl FnOnce() -> T) -> T {
        struct Restore(InlinePhase);
        impl Drop for Restore {
            fn drop(&mut self) {
                PHASE.set(self.0);
            }
        }
        let _restore = Restore(PHASE.replace(self));
        work()
    }
}

/// Runs `wake`, and then polls the [`InlineTask`]s that it has woken. The caller must hold no lock
/// that those tasks wait for.
pub fn poll_inline<T>(wake: impl FnOnce() -> T) -> T {
    let result = InlinePhase::Waking.during(wake);
    while let Some(task) = WOKEN.with_borrow_mut(Vec::pop) {
        InlinePhase::Polling.during(|| task.poll_on_this_thread());
    }
    result
}

/// A future that [`poll_inline`] may poll on another thread. If it finishes there, it also drops
/// its local variables there.
pub struct InlineTask<F: Future> {
    task: Arc<Task<F>>,
    /// The only waker that the future ever sees, whichever thread polls it.
    waker: Waker,
}

struct Task<F: Future> {
    cell: TaskCell<F>,
    runtime: Handle,
}

trait Pollable {
    fn poll_on_this_thread(self: Arc<Self>);
}

impl<F: Future<Output: Send> + Send + 'static> InlineTask<F> {
    /// Wraps a future. Must be called on the runtime that will await it.
    pub fn new(future: F) -> Self {
        let task = Arc::new(Task {
            cell: TaskCell::new(future),
            runtime: Handle::current(),
        });
        let waker = Waker::from(Arc::clone(&task));
        Self { task, waker }
    }
}

impl<F: Future> std::fmt::Debug for InlineTask<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InlineTask").finish_non_exhaustive()
    }
}

impl<F: Future> Future for InlineTask<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.task.cell.poll_as_owner(cx.waker(), &self.waker)
    }
}

impl<F: Future> Drop for InlineTask<F> {
    fn drop(&mut self) {
        // The future holds its own waker, so the task would otherwise keep itself alive.
        self.task.cell.clear();
    }
}

impl<F: Future<Output: Send> + Send + 'static> Wake for Task<F> {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let is_collected = PHASE.get() == InlinePhase::Waking
            && WOKEN.with_borrow_mut(|woken| {
                let has_room = woken.len() < MAX_INLINE_CONNECTIONS;
                if has_room {
                    woken.push(Arc::clone(self) as Arc<dyn Pollable>);
                }
                has_room
            });
        if !is_collected {
            self.cell.wake_owner();
        }
    }
}

impl<F: Future<Output: Send> + Send + 'static> Pollable for Task<F> {
    fn poll_on_this_thread(self: Arc<Self>) {
        // Timers and tasks that the future creates belong to its own runtime.
        let _runtime = self.runtime.enter();
        self.cell.poll_as_guest(&Waker::from(Arc::clone(&self)));
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use tokio::runtime::{Builder, Runtime};

    use super::*;

    /// Counts the wake-ups that reach the owner.
    #[derive(Default)]
    struct Owner(AtomicUsize);

    impl Wake for Owner {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    impl Owner {
        fn poll<F: Future + Unpin>(self: &Arc<Self>, task: &mut F) -> Poll<F::Output> {
            Pin::new(task).poll(&mut Context::from_waker(&Waker::from(Arc::clone(self))))
        }

        fn wakeups(&self) -> usize {
            self.0.load(Ordering::SeqCst)
        }
    }

    type Polls = mpsc::Receiver<(InlinePhase, Waker)>;

    /// Returns a task that reports each poll and finishes at poll number `last`.
    fn task(runtime: &Runtime, last: usize) -> (impl Future<Output = usize> + Unpin, Polls) {
        let (report, polls) = mpsc::channel();
        let mut count = 0;
        let _runtime = runtime.enter();
        let task = InlineTask::new(poll_fn(move |cx| {
            count += 1;
            let poll = (InlinePhase::current(), cx.waker().clone());
            report.send(poll).unwrap();
            if count == last {
                Poll::Ready(count)
            } else {
                Poll::Pending
            }
        }));
        (task, polls)
    }

    fn runtime() -> Runtime {
        Builder::new_current_thread().build().unwrap()
    }

    #[test]
    fn only_wakeups_inside_poll_inline_bypass_the_owner() {
        let runtime = runtime();
        let owner = Arc::new(Owner::default());
        let (mut task, polls) = task(&runtime, 9);
        assert!(owner.poll(&mut task).is_pending());
        let (phase, waker) = polls.try_recv().unwrap();
        assert_eq!(phase, InlinePhase::Off);

        poll_inline(|| waker.wake_by_ref());
        assert_eq!(polls.try_recv().unwrap().0, InlinePhase::Polling);
        assert_eq!(
            (owner.wakeups(), InlinePhase::current()),
            (0, InlinePhase::Off)
        );

        waker.wake();
        assert_eq!(owner.wakeups(), 1);
        assert!(polls.try_recv().is_err());
    }

    #[test]
    fn owner_receives_the_result_of_an_inline_poll() {
        let runtime = runtime();
        let owner = Arc::new(Owner::default());
        let (mut task, polls) = task(&runtime, 2);
        assert!(owner.poll(&mut task).is_pending());
        let (_, waker) = polls.try_recv().unwrap();
        for _ in 0..2 {
            poll_inline(|| waker.wake_by_ref());
        }
        assert_eq!(owner.wakeups(), 1);
        assert_eq!(owner.poll(&mut task), Poll::Ready(2));
        assert_eq!(
            polls.try_iter().count(),
            1,
            "a finished future is not polled"
        );
    }

    #[test]
    fn task_that_is_being_polled_is_woken_on_its_own_thread() {
        let runtime = runtime();
        let owner = Arc::new(Owner::default());
        let _runtime = runtime.enter();
        let mut task = InlineTask::new(poll_fn(|cx| {
            poll_inline(|| cx.waker().wake_by_ref());
            Poll::<()>::Pending
        }));
        assert!(owner.poll(&mut task).is_pending());
        assert_eq!(owner.wakeups(), 1);
    }

    #[test]
    fn tasks_beyond_the_limit_run_on_their_own_threads() {
        let runtime = runtime();
        let owner = Arc::new(Owner::default());
        let mut tasks: Vec<_> = (0..MAX_INLINE_CONNECTIONS + 3)
            .map(|_| task(&runtime, 9))
            .collect();
        poll_inline(|| {
            for (task, polls) in &mut tasks {
                assert!(owner.poll(task).is_pending());
                polls.try_recv().unwrap().1.wake();
            }
        });
        let polled = tasks.iter().filter(|(_, polls)| polls.try_recv().is_ok());
        assert_eq!(
            (polled.count(), owner.wakeups()),
            (MAX_INLINE_CONNECTIONS, 3)
        );
    }

    #[test]
    fn dropping_the_task_drops_its_future_although_wakers_remain() {
        let runtime = runtime();
        let owner = Arc::new(Owner::default());
        let (mut task, polls) = task(&runtime, 9);
        assert!(owner.poll(&mut task).is_pending());
        let (_, waker) = polls.try_recv().unwrap();
        drop(task);
        poll_inline(|| waker.wake());
        assert!(matches!(
            polls.try_recv(),
            Err(mpsc::TryRecvError::Disconnected)
        ));
    }
}
