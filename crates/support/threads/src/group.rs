//! The thread group, and a thread's membership in it.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use primitives::{Condvar, Mutex, MutexGuard};
use tracing::dispatcher::{self, DefaultGuard};
use tracing::span::EnteredSpan;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Span};

use crate::local::{self, Locals};

thread_local! {
    static CURRENT: RefCell<Option<Group>> = const { RefCell::new(None) };
}

/// A panic of a thread or task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Panic {
    /// The name of the thread.
    pub thread: String,
    /// The panic's message.
    pub message: String,
}

/// The threads of one server. Clones refer to the same group.
#[derive(Clone)]
pub struct Group(Arc<GroupState>);

struct GroupState {
    on_panic: Box<dyn Fn(Panic) + Send + Sync>,
    /// `None` if the creator had no subscriber, so that a global one still applies if it is
    /// installed later.
    subscriber: Option<Dispatch>,
    span: Span,
    locals: Locals,
    is_closing: AtomicBool,
    has_panicked: AtomicBool,
    running: Mutex<usize>,
    exited: Condvar,
}

impl Group {
    /// Creates a group whose threads log to the calling thread's subscriber, inside `span`.
    /// `on_panic` runs on the thread that panicked, and must not block.
    pub fn new(span: Span, on_panic: impl Fn(Panic) + Send + Sync + 'static) -> Self {
        let installed =
            |current: &Dispatch| (!current.is::<NoSubscriber>()).then(|| current.clone());
        Self(Arc::new(GroupState {
            on_panic: Box::new(on_panic),
            subscriber: dispatcher::get_default(installed),
            span,
            locals: Locals::default(),
            is_closing: AtomicBool::new(false),
            has_panicked: AtomicBool::new(false),
            running: Mutex::new(0),
            exited: Condvar::new(),
        }))
    }

    /// Returns the group of the calling thread.
    pub(crate) fn current() -> Option<Self> {
        // A thread that is destroying its thread-locals has left its group.
        CURRENT.try_with(|group| group.borrow().clone()).ok()?
    }

    /// Puts the calling thread, which must be in no group, into this one until the guard is
    /// dropped. [`Group::close`] does not wait for this thread.
    pub fn enter(&self) -> Entered {
        CURRENT.set(Some(self.clone()));
        local::clear_cache();
        let subscriber = self.0.subscriber.as_ref().map(dispatcher::set_default);
        Entered {
            _span: self.0.span.clone().entered(),
            _subscriber: subscriber,
        }
    }

    /// Makes [`is_closing`] true for the group's threads, and waits until all have exited.
    pub fn close(&self) {
        self.0.is_closing.store(true, Ordering::Release);
        let exited = self.0.exited.wait_while(self.running(), |count| *count > 0);
        drop(exited);
    }

    pub(crate) fn report(&self, panic: Panic) {
        self.0.has_panicked.store(true, Ordering::Release);
        (self.0.on_panic)(panic);
    }

    pub(crate) fn locals(&self) -> &Locals {
        &self.0.locals
    }

    /// Counts a thread as running until the guard is dropped.
    pub(crate) fn count_thread(self) -> RunningThread {
        *self.running() += 1;
        RunningThread(self)
    }

    fn running(&self) -> MutexGuard<'_, usize> {
        self.0.running.lock()
    }
}

/// Returns whether the calling thread's group is waiting for its threads to exit. Optional work
/// must then end.
pub fn is_closing() -> bool {
    Group::current().is_some_and(|group| group.0.is_closing.load(Ordering::Acquire))
}

/// Returns whether a thread or task of the calling thread's group has panicked.
pub fn has_panicked() -> bool {
    Group::current().is_some_and(|group| group.0.has_panicked.load(Ordering::Acquire))
}

/// A guard that keeps the current thread in a group.
pub struct Entered {
    _span: EnteredSpan,
    _subscriber: Option<DefaultGuard>,
}

impl Drop for Entered {
    fn drop(&mut self) {
        // The thread-local may have been destroyed already.
        let _ = CURRENT.try_with(RefCell::take);
        local::clear_cache();
    }
}

/// A guard that makes [`Group::close`] wait.
pub(crate) struct RunningThread(pub Group);

impl Drop for RunningThread {
    fn drop(&mut self) {
        *self.0.running() -= 1;
        self.0.0.exited.notify_all();
    }
}
