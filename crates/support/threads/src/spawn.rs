//! Threads and tasks whose panics are reported to their group.

use std::any::Any;
use std::cell::RefCell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread::{Builder, JoinHandle};

use futures_util::FutureExt as _;

use crate::group::RunningThread;
use crate::{Entered, Group, Panic};

/// Stack size in debug builds. Without optimization, decoding the deepest transaction that a client
/// may send overflows the default stack, which would abort the host.
const DEBUG_STACK_BYTES: usize = 16 << 20;

thread_local! {
    /// The membership of a thread that a runtime has started.
    static ADOPTED: RefCell<Option<(Entered, RunningThread)>> = const { RefCell::new(None) };
}

/// Starts a named thread in the calling thread's group.
pub fn spawn<T: Send + 'static>(
    name: impl Into<String>,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let running = Group::current().map(Group::count_thread);
    let mut builder = Builder::new().name(name.into());
    if cfg!(debug_assertions) {
        builder = builder.stack_size(DEBUG_STACK_BYTES);
    }
    builder.spawn(move || {
        let running = running;
        let _entered = running.as_ref().map(|running| running.0.enter());
        supervised(run)
    })
}

/// Runs `work`. A panic is reported to the group and then continues.
fn supervised<T>(work: impl FnOnce() -> T) -> T {
    // The state that a panic leaves behind is discarded, because the report stops the server.
    resume_reported(catch_unwind(AssertUnwindSafe(work)))
}

/// Runs `work`. A panic is reported to the group and results in `None`.
pub fn catch<T>(work: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work))
        .map_err(|payload| report(&*payload))
        .ok()
}

/// Wraps a future that is about to be spawned, so that its panic is reported to the group. tokio
/// would discard the task and keep running.
pub fn task<F: Future>(future: F) -> impl Future<Output = F::Output> {
    AssertUnwindSafe(future).catch_unwind().map(resume_reported)
}

/// Returns the `on_thread_start` callback of a tokio runtime, which puts its threads into the
/// calling thread's group. The runtime must also call [`on_stop`].
pub fn on_start() -> impl Fn() + Send + Sync + 'static {
    let group = Group::current();
    move || {
        if let Some(group) = group.clone() {
            ADOPTED.set(Some((group.enter(), group.count_thread())));
        }
    }
}

/// The `on_thread_stop` callback that belongs to [`on_start`].
pub fn on_stop() {
    drop(ADOPTED.take());
}

fn resume_reported<T>(result: std::thread::Result<T>) -> T {
    result.unwrap_or_else(|payload| {
        report(&*payload);
        resume_unwind(payload)
    })
}

fn report(payload: &(dyn Any + Send)) {
    let Some(group) = Group::current() else {
        return;
    };
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or(payload.downcast_ref::<&str>().copied());
    group.report(Panic {
        thread: std::thread::current().name().unwrap_or_default().to_owned(),
        message: message.unwrap_or("panic").to_owned(),
    });
}
