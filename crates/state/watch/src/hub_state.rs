//! Hub state shared by the apply thread, the frontends, the dispatcher and the history thread.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;

use in_flight::InFlight;
use primitives::{Mutex, MutexGuard};

use crate::budget::Budget;
use crate::command::Command;
use crate::history::History;
use crate::log::{EventLog, LogLimits};
use crate::revision::Revision;
use crate::stats::Stats;

/// Size of the published events that wakes the dispatcher before the next flush, so that a batch of
/// large entries does not overrun the event log.
const MAX_UNFLUSHED_BYTES: usize = 256 << 10;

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
    /// The last revision that the dispatcher has matched against its watchers.
    pub(crate) dispatched: AtomicI64,
    /// Size of the events published since the last flush.
    unflushed_bytes: AtomicUsize,
    /// Whether the dispatcher thread is parked. Otherwise it checks for work before it parks.
    is_asleep: AtomicBool,
    dispatcher: OnceLock<Thread>,
    stopping: AtomicBool,
    /// Whether a graceful stop of the member waits for catch-ups.
    pub(crate) is_finishing: AtomicBool,
    pub(crate) budget: Arc<Budget>,
    pub(crate) stats: Stats,
}

impl fmt::Debug for HubState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HubState")
            .field("stats", &self.stats)
            .finish_non_exhaustive()
    }
}

impl HubState {
    pub(crate) fn new(history: Arc<dyn History>, limits: LogLimits, pool: InFlight) -> Self {
        Self {
            log: Mutex::new(EventLog::new(history.current_revision(), limits)),
            commands: Mutex::default(),
            compacted: AtomicI64::new(history.compact_revision()),
            history,
            watchers: AtomicUsize::new(0),
            dispatched: AtomicI64::new(0),
            unflushed_bytes: AtomicUsize::new(0),
            is_asleep: AtomicBool::new(false),
            dispatcher: OnceLock::new(),
            stopping: AtomicBool::new(false),
            is_finishing: AtomicBool::new(false),
            budget: Budget::new(pool),
            stats: Stats::default(),
        }
    }

    pub(crate) fn log(&self) -> MutexGuard<'_, EventLog> {
        self.log.lock()
    }

    pub(crate) fn history(&self) -> Arc<dyn History> {
        Arc::clone(&self.history)
    }

    /// Appends a revision. Called by the apply thread, which flushes at the end of its batch.
    pub(crate) fn append(&self, entry: Revision) {
        let bytes = entry.bytes;
        let mut removed = Vec::new();
        self.log().push(entry, &mut removed);
        self.release(removed);
        let before = self.unflushed_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes >= MAX_UNFLUSHED_BYTES && self.take_unflushed() {
            self.wake();
        }
    }

    /// Returns whether a revision of `bytes` would evict one that the watchers still need.
    pub(crate) fn would_overrun(&self, bytes: usize) -> bool {
        self.watchers.load(Ordering::SeqCst) > 0
            && self
                .log()
                .would_evict_after(self.dispatched.load(Ordering::Relaxed), bytes)
    }

    /// Returns whether revisions were published since the last call and there are watchers.
    pub(crate) fn take_unflushed(&self) -> bool {
        self.unflushed_bytes.swap(0, Ordering::Relaxed) > 0
            && self.watchers.load(Ordering::SeqCst) > 0
    }

    /// Resets the event log after a snapshot from the leader has replaced the store's contents.
    pub(crate) fn restored(&self) {
        let mut removed = Vec::new();
        self.set_compacted(self.history.compact_revision());
        self.log()
            .restart(self.history.current_revision(), &mut removed);
        self.release(removed);
        self.wake();
    }

    fn release(&self, evicted: Vec<Revision>) {
        for entry in evicted {
            self.budget.release(entry);
        }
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
        self.commands.lock().push(command);
        self.wake();
    }

    pub(crate) fn take_commands(&self, into: &mut Vec<Command>) {
        std::mem::swap(&mut *self.commands.lock(), into);
    }

    /// Decrements the watcher count after a watcher was removed or its creation rejected.
    pub(crate) fn release_watcher(&self) {
        let before = self.watchers.fetch_sub(1, Ordering::SeqCst);
        debug_assert!(before > 0);
    }

    /// Wakes the dispatcher thread if it is parked.
    pub(crate) fn wake(&self) {
        if self.is_asleep.load(Ordering::SeqCst)
            && self.is_asleep.swap(false, Ordering::SeqCst)
            && let Some(dispatcher) = self.dispatcher.get()
        {
            dispatcher.unpark();
        }
    }

    /// Parks the dispatcher thread until there may be a command or a revision after `position`.
    ///
    /// No wake-up is lost: `is_asleep` is set before the commands and the log are checked under
    /// their locks, and producers take the same locks before they read `is_asleep`.
    pub(crate) fn wait_for_work(&self, position: i64) {
        self.dispatcher.get_or_init(std::thread::current);
        self.is_asleep.store(true, Ordering::SeqCst);
        let has_commands = !self.commands.lock().is_empty();
        if !has_commands && !self.is_stopping() && !self.has_revisions(position) {
            std::thread::park();
        }
        self.is_asleep.store(false, Ordering::SeqCst);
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
