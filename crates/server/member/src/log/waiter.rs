//! Cross-thread waiters with batched wake-ups.
//!
//! Waking a task on another thread's runtime costs a system call. The apply thread completes
//! requests in batches, so it collects the wakers in the [`Wakeups`] of their runtime. At the end
//! of a batch it wakes a single task there, which wakes the others from inside the runtime. That
//! task also submits each [`Batch`] of requests that the runtime's other tasks have queued.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use futures_util::task::AtomicWaker;
use primitives::{Mutex, MutexGuard};

/// Requests that callers have queued, and that are cheaper to submit together.
pub trait Batch: std::fmt::Debug + Send + Sync {
    /// Submits the queued requests.
    fn submit(&self);
}

/// The tasks of one runtime that are due to be woken together.
#[derive(Debug, Default)]
pub struct Wakeups {
    ready: Mutex<Vec<Waker>>,
    drain: AtomicWaker,
    /// The batches to submit once the currently runnable tasks have been polled.
    open_batches: Mutex<Vec<Arc<dyn Batch>>>,
    /// Set once the runtime is gone, and with it the drain task.
    closed: AtomicBool,
}

thread_local! {
    static HERE: RefCell<Option<Arc<Wakeups>>> = const { RefCell::new(None) };
}

impl Wakeups {
    /// Creates the wake-up queue for one executor, and the drain task, which that executor must
    /// run.
    pub fn with_task() -> (Arc<Self>, impl Future<Output = ()> + Send) {
        let runtime = Arc::new(Self::default());
        (Arc::clone(&runtime), Drain { runtime })
    }

    /// Selects this queue for the tasks that the calling thread polls next. Only needed for
    /// executors other than tokio, where the queue is created on first use.
    pub fn enter(self: &Arc<Self>) {
        HERE.set(Some(Arc::clone(self)));
    }

    /// Returns the queue of the runtime that drives the calling thread.
    fn current() -> Arc<Self> {
        HERE.with_borrow_mut(|known| {
            if let Some(runtime) = known
                && !runtime.closed.load(Ordering::Relaxed)
            {
                return Arc::clone(runtime);
            }
            let (runtime, drain) = Self::with_task();
            tokio::spawn(threads::task(drain));
            *known = Some(Arc::clone(&runtime));
            runtime
        })
    }

    fn open_batches(&self) -> MutexGuard<'_, Vec<Arc<dyn Batch>>> {
        self.open_batches.lock()
    }
}

/// The task that wakes the queued tasks of its runtime.
struct Drain {
    runtime: Arc<Wakeups>,
}

impl Drop for Drain {
    fn drop(&mut self) {
        // The thread may get another runtime, which then needs its own queue.
        self.runtime.closed.store(true, Ordering::Relaxed);
    }
}

impl Future for Drain {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.runtime.drain.register(cx.waker());
        let ready = std::mem::take(&mut *self.runtime.ready.lock());
        for waker in ready {
            waker.wake();
        }
        let batches = std::mem::take(&mut *self.runtime.open_batches());
        for batch in batches {
            batch.submit();
        }
        Poll::Pending
    }
}

#[derive(Debug)]
enum State<T> {
    Waiting(Option<Waker>),
    Done(T),
    Taken,
}

/// Holds the result that one task is waiting for.
#[derive(Debug)]
pub struct Slot<T> {
    state: Mutex<State<T>>,
    runtime: Arc<Wakeups>,
}

/// A future for a result that another thread provides.
#[derive(Debug)]
pub struct Wait<T>(Arc<Slot<T>>);

impl<T> Slot<T> {
    /// Creates a slot and the future for its result. Must be called on the runtime that will await
    /// the future.
    pub fn new() -> (Arc<Self>, Wait<T>) {
        let slot = Arc::new(Self {
            state: Mutex::new(State::Waiting(None)),
            runtime: Wakeups::current(),
        });
        (Arc::clone(&slot), Wait(slot))
    }

    /// Completes the slot, unless it is already complete. The task is woken when `wakes` is
    /// flushed.
    pub fn complete(&self, value: T, wakes: &mut WakeBatch) {
        let mut state = self.state.lock();
        if let State::Waiting(waker) = &mut *state {
            let waker = waker.take();
            *state = State::Done(value);
            drop(state);
            if let Some(waker) = waker {
                wakes.add(&self.runtime, waker);
            }
        }
    }
}

impl<T> Wait<T> {
    /// Submits `batch` once this runtime's runnable tasks have been polled, so that it includes
    /// their requests.
    pub fn submit_later(&self, batch: &Arc<impl Batch + 'static>) {
        let runtime = &self.0.runtime;
        let mut open = runtime.open_batches();
        let is_same =
            |other: &Arc<dyn Batch>| std::ptr::addr_eq(Arc::as_ptr(other), Arc::as_ptr(batch));
        if !open.iter().any(is_same) {
            open.push(Arc::clone(batch) as Arc<dyn Batch>);
            drop(open);
            runtime.drain.wake();
        }
    }
}

impl<T> Drop for Wait<T> {
    fn drop(&mut self) {
        // The waker may now belong to another call, which must not be polled inline for this one.
        let mut state = self.0.state.lock();
        if let State::Waiting(waker) = &mut *state {
            *waker = None;
        }
    }
}

impl<T> Future for Wait<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let mut state = self.0.state.lock();
        match std::mem::replace(&mut *state, State::Taken) {
            State::Done(value) => Poll::Ready(value),
            State::Waiting(_) => {
                *state = State::Waiting(Some(cx.waker().clone()));
                Poll::Pending
            }
            State::Taken => Poll::Pending,
        }
    }
}

/// Wake-ups collected over a batch.
#[derive(Debug, Default)]
pub struct WakeBatch {
    runtimes: Vec<(Arc<Wakeups>, Vec<Waker>)>,
}

impl WakeBatch {
    fn add(&mut self, runtime: &Arc<Wakeups>, waker: Waker) {
        // There is one runtime per core, so a linear scan beats a map.
        match self
            .runtimes
            .iter_mut()
            .find(|(known, _)| Arc::ptr_eq(known, runtime))
        {
            Some((_, wakers)) => wakers.push(waker),
            None => self.runtimes.push((Arc::clone(runtime), vec![waker])),
        }
    }

    /// Wakes the collected tasks one by one, so that [`threads::poll_inline`] can poll them.
    pub fn wake_directly(&mut self) {
        for (_, wakers) in &mut self.runtimes {
            wakers.drain(..).for_each(Waker::wake);
        }
    }

    /// Passes the collected wakers to their runtimes, with one wake-up per runtime.
    pub fn flush(&mut self) {
        for (runtime, wakers) in &mut self.runtimes {
            if wakers.is_empty() {
                continue;
            }
            runtime.ready.lock().append(wakers);
            runtime.drain.wake();
        }
    }
}

impl Drop for WakeBatch {
    fn drop(&mut self) {
        self.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_completed_on_another_thread_wakes_all_its_waiters() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        runtime.block_on(async {
            let pairs: Vec<_> = (0..100).map(|_| Slot::<usize>::new()).collect();
            let (slots, waits): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
            let tasks: Vec<_> = waits.into_iter().map(tokio::spawn).collect();
            tokio::task::yield_now().await;
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    let mut wakes = WakeBatch::default();
                    for (i, slot) in slots.iter().enumerate() {
                        slot.complete(i, &mut wakes);
                    }
                });
            });
            for (i, task) in tasks.into_iter().enumerate() {
                assert_eq!(task.await.unwrap(), i);
            }
        });
    }

    #[test]
    fn a_thread_that_gets_a_second_runtime_is_still_woken() {
        for _ in 0..2 {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()
                .unwrap();
            runtime.block_on(async {
                let (slot, wait) = Slot::new();
                let thread = std::thread::spawn(move || {
                    std::thread::sleep(std::time::Duration::from_millis(10));
                    slot.complete(1, &mut WakeBatch::default());
                });
                let limit = std::time::Duration::from_secs(5);
                assert_eq!(tokio::time::timeout(limit, wait).await, Ok(1));
                thread.join().unwrap();
            });
        }
    }

    #[test]
    fn canceled_wait_wakes_no_task() {
        struct Unwanted;
        impl std::task::Wake for Unwanted {
            fn wake(self: Arc<Self>) {
                panic!("a canceled wait woke its task");
            }
        }
        let (wakeups, _drain) = Wakeups::with_task();
        wakeups.enter();
        let (slot, mut wait) = Slot::new();
        let waker = Waker::from(Arc::new(Unwanted));
        assert!(
            Pin::new(&mut wait)
                .poll(&mut Context::from_waker(&waker))
                .is_pending()
        );
        drop(wait);
        let mut wakes = WakeBatch::default();
        slot.complete(1, &mut wakes);
        wakes.wake_directly();
    }

    #[test]
    fn only_the_first_result_of_a_slot_counts() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        runtime.block_on(async {
            let (slot, wait) = Slot::new();
            let mut wakes = WakeBatch::default();
            slot.complete(1, &mut wakes);
            slot.complete(2, &mut wakes);
            assert_eq!(wait.await, 1);
        });
    }
}
