//! Hub state shared by the apply thread, the frontends, the dispatcher and the history thread.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::Thread;
use std::time::Duration;

use crate::command::Command;
use crate::history::History;
use crate::log::{EventLog, LogLimits, Revision};
use crate::stats::Stats;

/// Dispatcher state: running. It checks for new work itself before it parks.
const AWAKE: u8 = 0;
/// Dispatcher state: parked for one poll interval. Commands wake it, but new revisions do not.
const POLLING: u8 = 1;
/// Dispatcher state: parked until a command or a revision wakes it.
const SLEEPING: u8 = 2;

/// How often the dispatcher polls the event log under load, and therefore the latency added to
/// events. Polling spares `publish` a wake-up, which costs tens of microseconds if the woken thread
/// preempts the caller.
const POLL_INTERVAL: Duration = Duration::from_micros(100);

/// Number of consecutive idle polls after which the dispatcher sleeps.
const MAX_IDLE_POLLS: u32 = 20;

/// The event log, the command queue and the dispatcher's wake-up state.
pub(crate) struct HubState {
    log: Mutex<EventLog>,
    commands: Mutex<Vec<Command>>,
    history: Arc<dyn History>,
    /// Revision of the last compaction.
    compacted: AtomicI64,
    /// The number of existing and requested watchers. While it is 0, new revisions do not wake the
    /// dispatcher.
    watchers: AtomicUsize,
    /// [`AWAKE`], [`POLLING`] or [`SLEEPING`].
    dispatcher_state: AtomicU8,
    dispatcher: OnceLock<Thread>,
    stopping: AtomicBool,
    pub(crate) stats: Stats,
}

impl fmt::Debug for HubState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HubState")
            .field("stats", &self.stats)
            .finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl HubState {
    pub(crate) fn new(history: Arc<dyn History>, limits: LogLimits) -> Self {
        Self {
            log: Mutex::new(EventLog::new(history.current_revision(), limits)),
            commands: Mutex::default(),
            compacted: AtomicI64::new(history.compact_revision()),
            history,
            watchers: AtomicUsize::new(0),
            dispatcher_state: AtomicU8::new(AWAKE),
            dispatcher: OnceLock::new(),
            stopping: AtomicBool::new(false),
            stats: Stats::default(),
        }
    }

    pub(crate) fn log(&self) -> MutexGuard<'_, EventLog> {
        lock(&self.log)
    }

    pub(crate) fn history(&self) -> Arc<dyn History> {
        Arc::clone(&self.history)
    }

    /// Appends a revision. Called by the apply thread: it takes one short lock, and only the first
    /// revision after an idle period wakes the dispatcher.
    pub(crate) fn publish(&self, entry: Revision) {
        let mut removed = Vec::new();
        self.log().push(entry, &mut removed);
        if self.watchers.load(Ordering::SeqCst) > 0
            && self.dispatcher_state.load(Ordering::SeqCst) == SLEEPING
        {
            self.wake();
        }
    }

    /// Resets the event log after a snapshot from the leader has replaced the store's contents.
    pub(crate) fn restored(&self) {
        let mut removed = Vec::new();
        self.set_compacted(self.history.compact_revision());
        self.log()
            .restart(self.history.current_revision(), &mut removed);
        self.wake();
    }

    pub(crate) fn set_compacted(&self, revision: i64) {
        self.compacted.store(revision, Ordering::SeqCst);
    }

    pub(crate) fn compacted(&self) -> i64 {
        self.compacted.load(Ordering::SeqCst)
    }

    /// Queues a command and wakes the dispatcher.
    pub(crate) fn send(&self, command: Command) {
        if matches!(command, Command::Create(..)) {
            self.watchers.fetch_add(1, Ordering::SeqCst);
        }
        lock(&self.commands).push(command);
        self.wake();
    }

    pub(crate) fn take_commands(&self, into: &mut Vec<Command>) {
        std::mem::swap(&mut *lock(&self.commands), into);
    }

    /// Decrements the watcher count after a watcher was removed or its creation rejected.
    pub(crate) fn release_watcher(&self) {
        self.watchers.fetch_sub(1, Ordering::SeqCst);
    }

    fn wake(&self) {
        if self.dispatcher_state.load(Ordering::SeqCst) != AWAKE
            && self.dispatcher_state.swap(AWAKE, Ordering::SeqCst) != AWAKE
            && let Some(dispatcher) = self.dispatcher.get()
        {
            dispatcher.unpark();
        }
    }

    /// Parks the dispatcher until there may be a command or a revision after `position`.
    /// `idle_passes` is the number of passes since it last dispatched a revision.
    ///
    /// No wake-up is lost: `dispatcher_state` is set before the commands and the log are checked
    /// under their locks, and producers take the same locks before they read `dispatcher_state`.
    pub(crate) fn wait_for_work(&self, position: i64, idle_passes: u32) {
        self.dispatcher.get_or_init(std::thread::current);
        let poll = idle_passes < MAX_IDLE_POLLS;
        self.dispatcher_state
            .store(if poll { POLLING } else { SLEEPING }, Ordering::SeqCst);
        if lock(&self.commands).is_empty() && !self.is_stopping() {
            if poll {
                std::thread::park_timeout(POLL_INTERVAL);
            } else if !self.has_revisions(position) {
                std::thread::park();
            }
        }
        self.dispatcher_state.store(AWAKE, Ordering::SeqCst);
    }

    /// Returns whether there are watchers and undispatched revisions after `position`.
    fn has_revisions(&self, position: i64) -> bool {
        // Read the log first: a publisher that saw no watchers has already appended its revision.
        let last = self.log().last();
        last != position && self.watchers.load(Ordering::SeqCst) > 0
    }

    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.wake();
        if let Some(dispatcher) = self.dispatcher.get() {
            dispatcher.unpark();
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }
}
