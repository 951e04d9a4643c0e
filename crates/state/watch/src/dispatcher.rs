//! Watch dispatcher: routes each revision's events to the matching watchers.
//!
//! It runs on one thread at a time and never blocks on the disk or on a receiver. A watcher that
//! cannot be served immediately becomes unsynced and keeps the next revision that it needs; see
//! `unsynced.rs`.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;

use slotmap::SlotMap;
use threads::roles::{MAX_INLINE_EVENTS, MAX_INLINE_MATCHES};

use crate::catch_up::Parts;
use crate::command::{Command, StreamId};
use crate::hub_state::HubState;
use crate::index::Index;
use crate::item::{Body, Filters, Selection, WatchItem};
use crate::log::Read;
use crate::queue::{Pushed, Queue};
use crate::range::watched_range;
use crate::revision::Revision;
use crate::spec::WatchSpec;
use crate::stats::Stats;
use crate::turns::Turns;
use crate::watcher::{Handle, State, Stream, Watcher};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// Maximum number of revisions dispatched before the receivers are woken.
const MAX_REVISIONS_PER_WAKE: usize = 64;

/// The watch ID of responses that belong to no watcher.
const NO_WATCHER: i64 = -1;

/// The owner of all watchers and streams, which matches events against them.
pub(crate) struct Dispatcher {
    pub(crate) shared: Arc<HubState>,
    /// The last revision delivered to all synced watchers.
    pub(crate) position: i64,
    pub(crate) watchers: SlotMap<Handle, Watcher>,
    streams: HashMap<StreamId, Stream>,
    /// The key ranges of all watchers that are not terminated.
    index: Index<Handle>,
    /// Unsynced watchers in state `Waiting`.
    pub(crate) waiting: VecDeque<Handle>,
    /// Streams that still had parked watchers after some were resumed.
    partly_resumed: BTreeSet<StreamId>,
    /// Waiting watchers that need the history thread.
    pub(crate) needs_history: VecDeque<Handle>,
    /// The order of the batches from the event log.
    pub(crate) log_turns: Turns,
    /// The order of the batches from the store.
    pub(crate) history_turns: Turns,
    /// Whether the history thread is working on a job.
    pub(crate) history_read_in_flight: bool,
    /// Maximum size in bytes of a response with several revisions.
    pub(crate) batch_bytes: usize,
    /// Receivers to wake.
    wakers: Vec<Waker>,
    commands: Vec<Command>,
    // Scratch space.
    entries: Vec<Revision>,
    found: Vec<Handle>,
    matches: Vec<(Handle, Selection)>,
}

impl Dispatcher {
    pub(crate) fn new(shared: Arc<HubState>, batch_bytes: usize) -> Self {
        let position = shared.log().last();
        Self {
            shared,
            position,
            watchers: SlotMap::default(),
            streams: HashMap::new(),
            index: Index::default(),
            waiting: VecDeque::new(),
            partly_resumed: BTreeSet::new(),
            needs_history: VecDeque::new(),
            log_turns: Turns::default(),
            history_turns: Turns::default(),
            history_read_in_flight: false,
            batch_bytes,
            wakers: Vec::new(),
            commands: Vec::new(),
            entries: Vec::new(),
            found: Vec::new(),
            matches: Vec::new(),
        }
    }

    /// Runs one dispatch pass. Returns `true` if more work can be done immediately.
    pub(crate) fn run_pass(&mut self) -> bool {
        // Dequeue the commands before reading the log, so that every revision that a client knew
        // when it sent a request is dispatched before that request executes.
        let mut commands = std::mem::take(&mut self.commands);
        self.shared.take_commands(&mut commands);
        self.advance();
        for command in commands.drain(..) {
            self.execute(command);
        }
        self.commands = commands;
        self.serve_waiting();
        self.resume_more();
        self.wake();
        !self.waiting.is_empty() || !self.partly_resumed.is_empty()
    }

    /// Dispatches the published revisions if they have few events and few matching watchers.
    /// Returns `false`, without dispatching anything, otherwise.
    pub(crate) fn dispatch_if_cheap(&mut self) -> bool {
        let mut entries = std::mem::take(&mut self.entries);
        // Every revision has an event, so reading one more shows whether there are too many.
        let max = MAX_INLINE_EVENTS + 1;
        let from = self.position + 1;
        let read = self
            .shared
            .log()
            .read(from, i64::MAX, max, usize::MAX, &mut entries);
        let is_cheap = read == Read::Done && self.is_cheap(&entries);
        if is_cheap {
            self.dispatch_all(&entries);
        }
        entries.clear();
        self.entries = entries;
        is_cheap
    }

    fn is_cheap(&mut self, entries: &[Revision]) -> bool {
        let count: usize = entries.iter().map(|entry| entry.events.len().max(1)).sum();
        let mut events = entries.iter().flat_map(|entry| entry.events.iter());
        let is_cheap = count <= MAX_INLINE_EVENTS
            && events.all(|event| {
                self.index.search(&event.key, &mut self.found);
                self.found.len() <= MAX_INLINE_MATCHES
            });
        self.found.clear();
        is_cheap
    }

    /// Dispatches the revisions that follow the position, and wakes their receivers.
    fn dispatch_all(&mut self, entries: &[Revision]) {
        for entry in entries {
            debug_assert_eq!(entry.revision, self.position + 1);
            self.dispatch(entry);
            self.position = entry.revision;
        }
        self.shared
            .dispatched
            .store(self.position, Ordering::Relaxed);
        self.wake();
    }

    /// Closes all streams, including those whose `Open` command is still queued.
    pub(crate) fn close_all(&mut self) {
        let mut commands = Vec::new();
        self.shared.take_commands(&mut commands);
        for command in commands {
            if let Command::Open(id, queue) = command {
                self.streams.insert(id, Stream::new(queue));
            }
        }
        for (_, stream) in self.streams.drain() {
            stream.queue.close();
        }
    }

    /// Schedules a receiver to be woken at the end of the pass.
    pub(crate) fn wake_later(&mut self, waker: Option<Waker>) {
        self.wakers.extend(waker);
    }

    fn wake(&mut self) {
        self.wakers.drain(..).for_each(Waker::wake);
    }

    /// Dispatches everything that was published before the call.
    pub(crate) fn advance(&mut self) {
        let target = self.shared.log().last();
        if self.watchers.is_empty() {
            self.position = target;
            return;
        }
        while self.position != target {
            let mut entries = std::mem::take(&mut self.entries);
            let from = self.position + 1;
            let max = MAX_REVISIONS_PER_WAKE;
            let read = self
                .shared
                .log()
                .read(from, target, max, usize::MAX, &mut entries);
            if let Read::OutOfRange(last) = read {
                self.skip_to(last);
            }
            self.dispatch_all(&entries);
            entries.clear();
            self.entries = entries;
            if matches!(read, Read::OutOfRange(_)) {
                break;
            }
        }
    }

    /// Skips to revision `to` because the log no longer continues at the position: it overran its
    /// bounds, or the store was replaced. Synced watchers become unsynced and catch up from the old
    /// position.
    fn skip_to(&mut self, to: i64) {
        let unseen = self.position + 1;
        self.position = to;
        let mut unsynced = 0;
        for (handle, watcher) in &mut self.watchers {
            if watcher.state != State::Synced {
                continue;
            }
            watcher.next = watcher.next.max(unseen);
            if watcher.next <= to {
                watcher.state = State::Waiting;
                self.waiting.push_back(handle);
                unsynced += 1;
            }
        }
        Stats::add(&self.shared.stats.unsynced, unsynced);
    }

    /// Delivers one revision to the matching synced watchers.
    fn dispatch(&mut self, entry: &Revision) {
        let mut matches = std::mem::take(&mut self.matches);
        let add = |handle, selection| matches.push((handle, selection));
        let events = &entry.events;
        self.index.match_events(events, 0..events.len(), add);
        for (handle, selection) in matches.drain(..) {
            self.deliver(handle, entry, selection);
        }
        self.matches = matches;
    }

    fn deliver(&mut self, handle: Handle, entry: &Revision, indexes: Selection) {
        let Some(watcher) = self.watchers.get_mut(handle) else {
            return;
        };
        if watcher.state != State::Synced || entry.revision < watcher.next {
            return;
        }
        let Some(part) = watcher.filters.part(entry, indexes) else {
            return;
        };
        debug_assert!(entry.revision >= watcher.start);
        let count = part.len() as u64;
        let body = Body::Events(watcher.events(Parts::from([part])));
        let item = WatchItem::new(watcher.id, entry.revision, body);
        match watcher.queue.push_events(item, entry.bytes) {
            Pushed::Queued(waker) => {
                watcher.active = true;
                watcher.resume = entry.revision + 1;
                self.wakers.extend(waker);
                Stats::add(&self.shared.stats.events, count);
            }
            Pushed::Full => {
                watcher.next = entry.revision;
                self.park(handle);
            }
        }
    }

    /// Parks a watcher until the receiver has drained its stream's queue.
    pub(crate) fn park(&mut self, handle: Handle) {
        let Some(watcher) = self.watchers.get_mut(handle) else {
            return;
        };
        debug_assert!(matches!(watcher.state, State::Synced | State::Waiting));
        if watcher.state == State::Synced {
            Stats::add(&self.shared.stats.unsynced, 1);
        }
        Stats::add(&self.shared.stats.queue_full, 1);
        watcher.state = State::Parked;
        if let Some(stream) = self.streams.get_mut(&watcher.stream) {
            stream.parked.push_back(handle);
        }
    }

    fn execute(&mut self, command: Command) {
        match command {
            Command::Open(id, queue) => {
                self.streams.insert(id, Stream::new(queue));
                Stats::add(&self.shared.stats.streams, 1);
            }
            Command::Create(stream, spec) => {
                if !self.create(stream, &spec) {
                    self.shared.release_watcher();
                }
            }
            Command::Reject(stream, reason) => {
                if let Some(stream) = self.streams.get(&stream) {
                    let queue = Arc::clone(&stream.queue);
                    self.reject(&queue, reason);
                }
            }
            Command::Cancel(stream, id) => self.cancel(stream, id),
            Command::Progress(stream) => self.progress(stream),
            Command::Tick(stream) => self.tick(stream),
            Command::Interrupt(stream) => self.interrupt(stream),
            Command::Finish(stream) => self.finish(stream),
            Command::Drained(stream) => self.resume_parked(stream),
            Command::Close(stream) => self.close(stream),
            Command::CaughtUp(caught_up) => self.finish_catch_up(*caught_up),
        }
    }

    fn respond(&mut self, queue: &Queue, item: WatchItem) {
        self.wakers.extend(queue.push_response(item));
    }

    fn reject(&mut self, queue: &Queue, reason: Cow<'static, str>) {
        let item = WatchItem::new(NO_WATCHER, self.position, Body::Rejected { reason });
        self.respond(queue, item);
    }

    /// Creates a watcher, or sends a rejection and returns `false`. The checks are in etcd's order.
    fn create(&mut self, stream_id: StreamId, spec: &WatchSpec) -> bool {
        let Some(stream) = self.streams.get_mut(&stream_id) else {
            return false;
        };
        let queue = Arc::clone(&stream.queue);
        if spec.start_revision < 0 {
            self.reject(&queue, COMPACTED.into());
            return false;
        }
        let Some(range) = watched_range(&spec.key, &spec.end) else {
            self.reject(&queue, EMPTY_RANGE.into());
            return false;
        };
        let Some(id) = stream.pick_id(spec.id) else {
            self.reject(&queue, DUPLICATE_ID.into());
            return false;
        };
        let position = self.position;
        let start = spec.start_revision;
        let compacted = self.shared.compacted();
        let is_unsynced = start != 0 && start <= position;
        let watcher = Watcher {
            stream: stream_id,
            id,
            queue: Arc::clone(&queue),
            range: range.clone(),
            start,
            next: if is_unsynced {
                start
            } else {
                start.max(position + 1)
            },
            resume: if start == 0 { position } else { start },
            filters: spec.filters,
            prev_kv: spec.prev_kv,
            compacted,
            fragment: spec.fragment,
            progress_notify: spec.progress_notify,
            state: if is_unsynced {
                State::Waiting
            } else {
                State::Synced
            },
            active: false,
            // etcd counts the revisions of a batch before it applies the filters.
            has_etcd_batches: is_unsynced && spec.filters == Filters::default(),
            is_behind_header: is_unsynced,
        };
        let handle = self.watchers.insert(watcher);
        debug_assert!(!stream.watchers.contains_key(&id));
        stream.watchers.insert(id, handle);
        self.index.insert(&range, handle);
        Stats::add(&self.shared.stats.watchers, 1);
        Stats::add(&self.shared.stats.with_prev_kv, spec.prev_kv.into());
        self.respond(&queue, WatchItem::new(id, position, Body::Created));
        if is_unsynced {
            Stats::add(&self.shared.stats.unsynced, 1);
            if start < compacted {
                let compact_revision = compacted;
                self.terminate(handle, Body::Compacted { compact_revision });
            } else {
                self.waiting.push_back(handle);
            }
        }
        true
    }

    /// Terminates a watcher whose next revision is compacted or corrupt, and sends it `reason`. Its
    /// ID stays in use until the client cancels it.
    pub(crate) fn terminate(&mut self, handle: Handle, reason: Body) {
        let Some(watcher) = self.watchers.get_mut(handle) else {
            return;
        };
        debug_assert_eq!(watcher.state, State::Waiting);
        let item = WatchItem::new(watcher.id, 0, reason);
        match watcher.queue.push_events(item, 0) {
            Pushed::Queued(waker) => {
                if watcher.state != State::Synced {
                    Stats::sub(&self.shared.stats.unsynced, 1);
                }
                watcher.state = State::Terminated;
                self.index.remove(&watcher.range, handle);
                self.wakers.extend(waker);
            }
            Pushed::Full => self.park(handle),
        }
    }

    fn cancel(&mut self, stream_id: StreamId, id: i64) {
        let Some(stream) = self.streams.get_mut(&stream_id) else {
            return;
        };
        let queue = Arc::clone(&stream.queue);
        match stream.watchers.remove(&id) {
            Some(handle) => {
                debug_assert!(
                    self.watchers
                        .get(handle)
                        .is_some_and(|it| (it.stream, it.id) == (stream_id, id))
                );
                self.remove(handle);
                self.respond(&queue, WatchItem::new(id, self.position, Body::Canceled));
            }
            None => self.wakers.extend(queue.finish_request()),
        }
    }

    fn remove(&mut self, handle: Handle) {
        let Some(watcher) = self.watchers.remove(handle) else {
            return;
        };
        match watcher.state {
            State::Terminated => {}
            State::Synced => self.index.remove(&watcher.range, handle),
            State::Waiting | State::ReadingHistory | State::Parked => {
                self.index.remove(&watcher.range, handle);
                Stats::sub(&self.shared.stats.unsynced, 1);
            }
        }
        Stats::sub(&self.shared.stats.watchers, 1);
        Stats::sub(&self.shared.stats.with_prev_kv, watcher.prev_kv.into());
        self.shared.release_watcher();
    }

    fn close(&mut self, stream: StreamId) {
        let Some(stream) = self.streams.remove(&stream) else {
            return;
        };
        Stats::sub(&self.shared.stats.streams, 1);
        for (_, handle) in stream.watchers {
            self.remove(handle);
        }
    }

    /// Responds to a progress request if all watchers of the stream have received everything up to
    /// the position. Otherwise there is no response, and the client learns its progress from the
    /// events.
    fn progress(&mut self, stream_id: StreamId) {
        // This syncs watchers that were just created at a revision that is still in the log.
        self.serve_waiting();
        let Some(stream) = self.streams.get(&stream_id) else {
            return;
        };
        let queue = Arc::clone(&stream.queue);
        let position = self.position;
        let watchers = &mut self.watchers;
        let served = !stream.watchers.is_empty()
            && stream.watchers.values().all(|&handle| {
                watchers
                    .get_mut(handle)
                    .is_some_and(|watcher| watcher.is_served_up_to(position))
            });
        if served {
            self.respond(&queue, WatchItem::new(NO_WATCHER, position, Body::Progress));
        } else {
            self.wakers.extend(queue.finish_request());
        }
    }

    /// Sends periodic progress notifications to the idle watchers that requested them.
    fn tick(&mut self, stream_id: StreamId) {
        let Some(stream) = self.streams.get(&stream_id) else {
            return;
        };
        let position = self.position;
        let watchers = &mut self.watchers;
        let items = stream.watchers.iter().filter_map(|(&id, &handle)| {
            let watcher = watchers.get_mut(handle)?;
            let idle = !std::mem::take(&mut watcher.active);
            (watcher.progress_notify && idle && watcher.is_served_up_to(position))
                .then(|| WatchItem::new(id, position, Body::Progress))
        });
        let items: Vec<_> = items.collect();
        self.wakers
            .extend(stream.queue.push_ticks(items.into_iter()));
    }

    /// Implements [`crate::StreamControl::interrupt`]. A client resumes after the last revision that it
    /// has received, which for a quiet watcher may have been compacted long ago.
    fn interrupt(&mut self, stream_id: StreamId) {
        let Some(stream) = self.streams.get(&stream_id) else {
            return;
        };
        let position = self.position;
        let compacted = self.shared.compacted();
        let mut items = Vec::new();
        for watcher in stream
            .watchers
            .values()
            .filter_map(|&handle| self.watchers.get(handle))
        {
            if watcher.progress_notify && watcher.is_served_up_to(position) {
                items.push(WatchItem::new(watcher.id, position, Body::Progress));
            } else if watcher.resume < compacted && watcher.state != State::Terminated {
                return;
            }
        }
        items.push(WatchItem::new(NO_WATCHER, position, Body::Interrupted));
        self.wakers
            .extend(stream.queue.push_ticks(items.into_iter()));
    }

    /// Ends a stream behind its queued responses, if no client would skip events by resuming after
    /// the last header.
    fn finish(&mut self, stream_id: StreamId) {
        let Some(stream) = self.streams.get(&stream_id) else {
            return;
        };
        let mut watchers = stream
            .watchers
            .values()
            .filter_map(|&it| self.watchers.get(it));
        if watchers.all(|it| !it.is_behind_header || it.state == State::Terminated) {
            let end = WatchItem::new(NO_WATCHER, self.position, Body::Interrupted);
            self.wakers
                .extend(stream.queue.push_ticks(std::iter::once(end)));
        }
    }

    /// Resumes as many of a stream's parked watchers as its queue has room for. Resuming all of
    /// them would park most again, which is quadratic in their number.
    fn resume_parked(&mut self, stream_id: StreamId) {
        let Some(stream) = self.streams.get_mut(&stream_id) else {
            return;
        };
        let count = stream.parked.len().min(stream.queue.capacity());
        for handle in stream.parked.drain(..count) {
            if let Some(watcher) = self.watchers.get_mut(handle)
                && watcher.state == State::Parked
            {
                watcher.state = State::Waiting;
                self.waiting.push_back(handle);
            }
        }
        if !stream.parked.is_empty() {
            self.partly_resumed.insert(stream_id);
        }
    }

    /// Resumes more watchers of the streams whose queues the previous ones have not filled. The
    /// receiver of a full queue reports when it has drained it.
    fn resume_more(&mut self) {
        for id in std::mem::take(&mut self.partly_resumed) {
            let stream = self.streams.get(&id);
            if stream.is_some_and(|stream| !stream.queue.is_blocked()) {
                self.resume_parked(id);
            }
        }
    }
}
