//! Model checks of the hand-offs between threads: `loom` runs the product's code under every
//! interleaving with up to three preemptions. A lost wake-up shows as a deadlock, because `loom`'s waits never time out.

// The included modules find the locks below in place of the real ones.
extern crate self as primitives;

#[path = "../src/inline/cell.rs"]
mod cell;
#[allow(dead_code, reason = "the simulator's methods are not modelled")]
#[path = "../src/inbox.rs"]
mod inbox;

use std::future::poll_fn;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::task::{Poll, Wake, Waker};
use std::time::Duration;

use cell::TaskCell;
use inbox::Inbox;
use loom::sync::MutexGuard;
use loom::thread;

#[derive(Debug, Default)]
struct Mutex<T>(loom::sync::Mutex<T>);

impl<T> Mutex<T> {
    fn new(value: T) -> Self {
        Self(loom::sync::Mutex::new(value))
    }

    fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap()
    }
}

/// A lock whose release is a step of its own. With `loom`'s mutex, `try_lock` would never fail
/// between a holder's last step and its release.
#[derive(Default)]
struct StrictMutex<T> {
    is_held: Mutex<bool>,
    released: Condvar,
    value: std::sync::Mutex<T>,
}

struct StrictGuard<'a, T>(Option<std::sync::MutexGuard<'a, T>>, &'a StrictMutex<T>);

impl<T> StrictMutex<T> {
    fn new(value: T) -> Self {
        Self {
            is_held: Mutex::new(false),
            released: Condvar::default(),
            value: value.into(),
        }
    }

    fn lock(&self) -> StrictGuard<'_, T> {
        *self
            .released
            .wait_while(self.is_held.lock(), |is_held| *is_held) = true;
        StrictGuard(self.value.lock().ok(), self)
    }

    fn lock_despite_panic(&self) -> StrictGuard<'_, T> {
        self.lock()
    }

    fn try_lock(&self) -> Option<StrictGuard<'_, T>> {
        let was_held = std::mem::replace(&mut *self.is_held.lock(), true);
        (!was_held).then(|| StrictGuard(self.value.lock().ok(), self))
    }
}

impl<T> Deref for StrictGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().unwrap()
    }
}

impl<T> DerefMut for StrictGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().unwrap()
    }
}

impl<T> Drop for StrictGuard<'_, T> {
    fn drop(&mut self) {
        self.0 = None;
        *self.1.is_held.lock() = false;
        self.1.released.notify_one();
    }
}

#[derive(Debug, Default)]
struct Condvar(loom::sync::Condvar);

impl Condvar {
    fn notify_one(&self) {
        self.0.notify_one();
    }

    fn wait_while<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        condition: impl Fn(&mut T) -> bool,
    ) -> MutexGuard<'a, T> {
        while condition(&mut guard) {
            guard = self.0.wait(guard).unwrap();
        }
        guard
    }

    fn wait_timeout_while<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        _: Duration,
        condition: impl Fn(&mut T) -> bool,
    ) -> (MutexGuard<'a, T>, ()) {
        (self.wait_while(guard, condition), ())
    }
}

/// An inbox of numbers, and the numbers that were processed.
#[derive(Default)]
struct Worker {
    inbox: Inbox<Vec<u8>>,
    processed: StrictMutex<Vec<u8>>,
}

impl Worker {
    /// Runs the owner until `count` numbers are processed. Only a push or the end of a claim wakes
    /// it, so number 0 is one that no guest takes.
    fn own(&self, count: usize) {
        while self.processed.lock().len() < count {
            self.inbox.wait(None);
            self.process_all();
        }
    }

    fn process_all(&self) {
        let mut processed = self.processed.lock();
        processed.extend(self.inbox.take(std::mem::take));
    }

    /// Adds a number and, as a guest, processes the first one in the queue unless that is 0.
    fn submit(&self, number: u8) {
        self.inbox.enqueue(|queue| queue.push(number)).unwrap();
        self.inbox.run_inline(&self.processed, |processed| {
            let first = |queue: &mut Vec<u8>| {
                let is_allowed = queue.first().is_some_and(|first| *first != 0);
                is_allowed.then(|| queue.remove(0))
            };
            processed.extend(self.inbox.take(first));
        });
    }
}

fn check(model: impl Fn() + Send + Sync + 'static) {
    let mut checker = loom::model::Builder::new();
    checker.preemption_bound = Some(3);
    checker.check(model);
}

fn spawn<T: Send + Sync + 'static>(
    shared: &Arc<T>,
    work: impl FnOnce(&T) + Send + 'static,
) -> thread::JoinHandle<()> {
    let shared = Arc::clone(shared);
    thread::spawn(move || work(&shared))
}

#[test]
fn input_is_processed_in_order_whoever_takes_it() {
    check(|| {
        let worker = Arc::new(Worker::default());
        let producer = spawn(&worker, |worker| {
            worker.submit(1);
            worker.inbox.push(|queue| queue.push(2)).unwrap();
            worker.submit(3);
            worker.submit(0);
        });
        worker.own(4);
        producer.join().unwrap();
        assert_eq!(*worker.processed.lock(), [1, 2, 3, 0]);
    });
}

#[test]
fn input_that_arrives_during_another_threads_claim_reaches_the_owner() {
    check(|| {
        let worker = Arc::new(Worker::default());
        let guests = [1, 0].map(|number| spawn(&worker, move |worker| worker.submit(number)));
        while !worker.processed.lock().contains(&0) {
            worker.inbox.wait(None);
            worker.process_all();
        }
        for guest in guests {
            guest.join().unwrap();
        }
        // Whatever is left must have marked the owner as awake.
        if worker.processed.lock().len() < 2 {
            assert!(worker.inbox.is_awake());
            worker.process_all();
        }
        assert_eq!(worker.processed.lock().len(), 2);
    });
}

#[test]
fn an_owner_that_times_out_during_a_claim_keeps_the_order() {
    check(|| {
        let worker = Arc::new(Worker::default());
        // To a guest, an owner whose timeout has just expired still looks asleep.
        worker.inbox.set_asleep(true);
        let guest = spawn(&worker, |worker| {
            worker.submit(1);
            worker.submit(0);
        });
        worker.process_all();
        worker.own(2);
        guest.join().unwrap();
        assert_eq!(*worker.processed.lock(), [1, 0]);
    });
}

#[test]
fn closing_lets_the_owner_finish_what_was_accepted() {
    check(|| {
        let worker = Arc::new(Worker::default());
        let closer = spawn(&worker, |worker| worker.inbox.close());
        let guest = {
            let worker = Arc::clone(&worker);
            thread::spawn(move || {
                let accepted = worker.inbox.enqueue(|queue| queue.push(1)).is_ok();
                worker.inbox.run_inline(&worker.processed, |_| ());
                accepted
            })
        };
        while worker.inbox.wait(None) {
            worker.process_all();
        }
        closer.join().unwrap();
        let accepted = guest.join().unwrap();
        assert_eq!(worker.processed.lock().len(), usize::from(accepted));
    });
}

/// The owner's waker: a flag that the owner blocks on.
#[derive(Default)]
struct Parker {
    is_woken: Mutex<bool>,
    changed: Condvar,
}

impl Wake for Parker {
    fn wake(self: Arc<Self>) {
        *self.is_woken.lock() = true;
        self.changed.notify_one();
    }
}

impl Parker {
    fn park(&self) {
        *self
            .changed
            .wait_while(self.is_woken.lock(), |is_woken| !*is_woken) = false;
    }
}

#[test]
fn a_task_finishes_for_its_owner_whichever_thread_polls_it() {
    check(|| {
        let events = Arc::new(Mutex::new(0));
        let seen = Arc::clone(&events);
        let task = Arc::new(TaskCell::new(poll_fn(move |_| match *seen.lock() {
            2 => Poll::Ready(()),
            _ => Poll::Pending,
        })));
        let guests = [(); 2].map(|()| {
            let events = Arc::clone(&events);
            spawn(&task, move |task| {
                *events.lock() += 1;
                task.poll_as_guest(Waker::noop());
            })
        });
        let parker = Arc::new(Parker::default());
        let owner = Waker::from(Arc::clone(&parker));
        while task.poll_as_owner(&owner, Waker::noop()).is_pending() {
            parker.park();
        }
        task.clear();
        for guest in guests {
            guest.join().unwrap();
        }
    });
}
