//! The watch hub, with its dispatcher and history threads.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded};
use in_flight::InFlight;
use primitives::Mutex;
use threads::roles::{Role, Shortcuts, Work};

use crate::Event;
use crate::catch_up::CatchUp;
use crate::command::Command;
use crate::dispatcher::Dispatcher;
use crate::history::History;
use crate::hub_state::HubState;
use crate::log::LogLimits;
use crate::queue::{Queue, StreamConfig};
use crate::revision::Revision;
use crate::stats::StatsSnapshot;
use crate::stream::{StreamControl, StreamReceiver};

/// Delay after a failed store read, and the upper bound on the throttling delay.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How often the apply thread checks whether the dispatcher has made room in the event log.
const ROOM_POLL_INTERVAL: Duration = Duration::from_micros(100);

/// Options of a [`Hub`].
#[derive(Debug, Clone)]
pub struct Config {
    /// Bounds of the event log.
    pub log: LogLimits,
    /// Maximum bytes of events in one response to an unsynced watcher. A single revision is sent
    /// whatever its size. Responses are smaller while streams retain much memory.
    pub batch_bytes: usize,
    /// Whether [`Hub::flush`] may dispatch events itself.
    pub shortcuts: Shortcuts,
    /// The memory for responses in flight, in which the streams retain events.
    pub responses: InFlight,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            log: LogLimits::default(),
            batch_bytes: 512 << 10,
            shortcuts: Shortcuts::On,
            responses: InFlight::new(256 << 20),
        }
    }
}

/// A member's watch subsystem.
///
/// The apply thread publishes revisions and the frontends open streams. The dispatcher thread
/// routes events to the streams, and the history thread reads the store for watchers that lag
/// behind the event log. Dropping the hub stops both threads and closes all streams.
pub struct Hub {
    shared: Arc<HubState>,
    /// Shared between the dispatcher thread and [`Hub::flush`].
    dispatcher: Arc<Mutex<Dispatcher>>,
    shortcuts: Shortcuts,
    next_stream: AtomicU64,
    threads: Vec<JoinHandle<()>>,
}

impl std::fmt::Debug for Hub {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.shared.fmt(f)
    }
}

impl Hub {
    /// Starts the hub and its threads at the store's current revision.
    pub fn start(history: Arc<dyn History>, config: Config) -> io::Result<Hub> {
        let (mut hub, ManualDriver { dispatcher, .. }) = Self::without_threads(history, config);
        let shared = Arc::clone(&hub.shared);
        let (work, jobs) = bounded(1);
        let history = threads::spawn("watch-history", {
            let shared = Arc::clone(&shared);
            move || read_history(&shared, &jobs)
        })?;
        let dispatch = threads::spawn("watch-dispatch", move || run(&dispatcher, &work))?;
        hub.threads = vec![dispatch, history];
        Ok(hub)
    }

    /// Creates a hub without threads, and the driver that runs their work step by step. For
    /// simulations.
    pub fn without_threads(history: Arc<dyn History>, config: Config) -> (Hub, ManualDriver) {
        let shared = Arc::new(HubState::new(history, config.log, config.responses));
        let dispatcher = Dispatcher::new(Arc::clone(&shared), config.batch_bytes);
        let dispatcher = Arc::new(Mutex::new(dispatcher));
        let driver = ManualDriver {
            shared: Arc::clone(&shared),
            dispatcher: Arc::clone(&dispatcher),
            work: None,
        };
        let hub = Hub {
            shared,
            dispatcher,
            shortcuts: config.shortcuts,
            next_stream: AtomicU64::new(1),
            threads: Vec::new(),
        };
        (hub, driver)
    }

    /// Opens a stream.
    pub fn stream(&self, config: StreamConfig) -> (StreamControl, StreamReceiver) {
        let id = self.next_stream.fetch_add(1, Ordering::Relaxed);
        open_stream(&self.shared, id, config)
    }

    /// Appends the events of a revision. Must be called in revision order, no later than when the
    /// revision becomes visible to readers. Watchers may not receive them until [`Hub::flush`].
    pub fn append(&self, revision: i64, events: Arc<[Event]>) {
        self.shared.append(Revision::new(revision, events));
    }

    /// Starts the delivery of the published revisions. The thread that applies entries delivers a
    /// few events itself, because that costs less than waking the dispatcher thread. It never blocks.
    pub fn flush(&self) {
        if !self.shared.take_unflushed() {
            return;
        }
        let dispatch_inline = || {
            let _work = Work::WatchDispatch.begin();
            let dispatcher = self.dispatcher.try_lock();
            dispatcher.is_some_and(|mut dispatcher| dispatcher.dispatch_if_cheap())
        };
        if !(self.shortcuts.allow(Work::WatchDispatch) && dispatch_inline()) {
            self.shared.wake();
        }
    }

    /// Records that revisions below `revision` have been compacted.
    pub fn compacted(&self, revision: i64) {
        self.shared.set_compacted(revision);
    }

    /// Returns the sink through which a store publishes to this hub. It does not keep the hub
    /// alive.
    pub fn sink(&self) -> Arc<dyn mvcc::EventSink> {
        Arc::new(Sink(
            Arc::downgrade(&self.shared),
            Arc::downgrade(&self.dispatcher),
        ))
    }

    /// Returns the store's history.
    pub fn history(&self) -> Arc<dyn History> {
        self.shared.history()
    }

    /// Returns statistics for metrics.
    pub fn stats(&self) -> StatsSnapshot {
        self.shared.stats.snapshot()
    }

    /// Returns the number of watchers, and up to `limit` of them with the largest lag first. With
    /// `user`, only that user's watchers count. Waits for the current dispatch pass.
    pub fn watchers(
        &self,
        user: Option<&str>,
        limit: usize,
    ) -> (usize, Vec<api::stelepb::Watcher>) {
        threads::roles::assert_may_block();
        self.dispatcher.lock().list(user, limit)
    }

    /// Closes all streams. Their receivers get the queued responses and then `None`.
    pub fn shutdown(&self) {
        self.shared.stop();
    }
}

/// Runs the work of a hub's threads one step at a time.
pub struct ManualDriver {
    pub(crate) shared: Arc<HubState>,
    dispatcher: Arc<Mutex<Dispatcher>>,
    /// The pending history job.
    work: Option<CatchUp>,
}

impl ManualDriver {
    /// Runs one dispatch pass. Returns `true` if more work can be done immediately.
    pub fn run_pass(&mut self) -> bool {
        let mut dispatcher = self.dispatcher.lock();
        let more = dispatcher.run_pass();
        if self.work.is_none() {
            self.work = dispatcher.take_catch_up();
        }
        more
    }

    /// Runs the pending history read. Returns `false` if there is none.
    pub fn read_history(&mut self) -> bool {
        let Some(work) = self.work.take() else {
            return false;
        };
        let caught_up = Command::CaughtUp(Box::new(work.run()));
        self.shared.send(caught_up);
        true
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.shared.stop();
        for thread in self.threads.drain(..) {
            // The thread has already reported any panic itself.
            let _ = thread.join();
        }
    }
}

/// The store's event sink. It holds weak references because the hub owns the store as its history,
/// and a cycle would leak both.
struct Sink(Weak<HubState>, Weak<Mutex<Dispatcher>>);

impl Sink {
    /// Has the earlier revisions dispatched if one of `bytes` would evict them from the event log. All
    /// watchers would otherwise become unsynced, and a compaction would cancel even the quiet ones.
    /// This waits only for computation, but the Ready loop must not even do that.
    fn make_room(&self, shared: &HubState, bytes: usize) {
        while Role::current() == Role::Apply
            && shared.would_overrun(bytes)
            && let Some(dispatcher) = self.1.upgrade()
        {
            let _work = Work::WatchDispatch.begin();
            // A busy dispatcher retakes its lock at once, and so could starve a thread that blocks on it.
            match dispatcher.try_lock() {
                Some(mut dispatcher) => return dispatcher.advance(),
                None => std::thread::sleep(ROOM_POLL_INTERVAL),
            }
        }
    }
}

impl mvcc::EventSink for Sink {
    fn on_events(&self, revision: i64, events: Arc<[Event]>) {
        if let Some(shared) = self.0.upgrade() {
            let entry = Revision::new(revision, events);
            self.make_room(&shared, entry.bytes);
            shared.append(entry);
        }
    }

    fn compacted(&self, revision: i64) {
        if let Some(shared) = self.0.upgrade() {
            shared.set_compacted(revision);
        }
    }

    /// Watchers catch up from the new history, starting at the next revision that they need.
    fn restored(&self) {
        if let Some(shared) = self.0.upgrade() {
            shared.restored();
        }
    }

    fn wants_previous(&self) -> bool {
        let shared = self.0.upgrade();
        shared.is_some_and(|shared| shared.stats.snapshot().with_prev_kv > 0)
    }
}

/// Creates both halves of a stream and registers it with the dispatcher.
pub(crate) fn open_stream(
    shared: &Arc<HubState>,
    id: u64,
    config: StreamConfig,
) -> (StreamControl, StreamReceiver) {
    let queue = Arc::new(Queue::new(config, &shared.budget));
    shared.send(Command::Open(id, Arc::clone(&queue)));
    if shared.is_stopping() {
        // The dispatcher may already have drained its commands for the last time.
        queue.close();
    }
    let control = StreamControl {
        shared: Arc::clone(shared),
        queue: Arc::clone(&queue),
        id,
    };
    let receiver = StreamReceiver {
        shared: Arc::clone(shared),
        queue,
        id,
        items: VecDeque::new(),
        waker_registered: false,
    };
    (control, receiver)
}

fn run(dispatcher: &Mutex<Dispatcher>, work: &Sender<CatchUp>) {
    Role::Watch.assume();
    let _work = Work::WatchDispatch.begin();
    let shared = Arc::clone(&dispatcher.lock().shared);
    while !shared.is_stopping() {
        let mut dispatcher = dispatcher.lock();
        let more = dispatcher.run_pass();
        let catch_up = dispatcher.take_catch_up();
        let position = dispatcher.position;
        drop(dispatcher);
        if let Some(catch_up) = catch_up {
            // This never blocks, since a job is issued only after the previous one has returned.
            let _ = work.send(catch_up);
        }
        if !more {
            shared.wait_for_work(position);
        }
    }
    dispatcher.lock().close_all();
}

/// Returns the delay after a history read. As in etcd, it equals the time of that read, which leaves at
/// least half of the core to the writes. A graceful stop has no delay, because its time is limited.
pub(crate) fn throttle_delay(shared: &HubState, read_time: Duration) -> Duration {
    if shared.is_finishing.load(Ordering::Relaxed) {
        return Duration::ZERO;
    }
    read_time.min(RETRY_DELAY)
}

#[allow(clippy::disallowed_methods)] // the clock only throttles this thread; no replicated state depends on it
fn read_history(shared: &HubState, jobs: &Receiver<CatchUp>) {
    for catch_up in jobs {
        let began = Instant::now();
        let caught_up = catch_up.run();
        // Unthrottled reads would starve writes of CPU.
        std::thread::sleep(if caught_up.failed {
            RETRY_DELAY
        } else if shared.history().current_revision() == caught_up.upto {
            // No write has competed with this read.
            Duration::ZERO
        } else {
            // Revisions that match no watcher are neither encoded nor sent.
            let share = caught_up.delivered_bytes as f64 / caught_up.bytes.max(1) as f64;
            throttle_delay(shared, began.elapsed().mul_f64(share))
        });
        shared.send(Command::CaughtUp(Box::new(caught_up)));
    }
}
