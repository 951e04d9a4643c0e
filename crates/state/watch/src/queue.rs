//! The bounded queue between the dispatcher and one stream's receiver.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use primitives::Mutex;

use crate::Origin;
use crate::budget::{Budget, MIN_ALLOWANCE_BYTES, Retained};
use crate::item::{Body, Events, WatchItem};

/// A smaller backlog is neither charged nor tracked once the receiver has taken it, which keeps
/// shared counters and an extra poll off the path of small events.
const MIN_TRACKED_BYTES: usize = 8 << 10;
/// Number of items for which a queue keeps its capacity after a burst.
const MIN_KEPT_CAPACITY: usize = 128;

/// Bounds of a stream's queue.
///
/// If the client stops reading, a stream holds at most twice `items` event responses and twice
/// `bytes` of events: one half in the queue and one half already taken by the receiver. It also
/// holds up to `requests` responses to requests and one progress notification per watcher. A
/// response larger than `bytes` is admitted only if the stream has no backlog. While
/// the hub's streams retain much memory, a lower limit takes the place of `bytes`.
///
/// A response that only refers to the revisions of the previous one retains no further events. The
/// memory of such responses themselves has a separate limit of `bytes`, and `items` does not apply.
#[derive(Debug, Clone, Copy)]
pub struct StreamConfig {
    /// Maximum number of event responses.
    pub items: usize,
    /// Maximum total size of the events in bytes.
    pub bytes: usize,
    /// Maximum number of requests (create, cancel, progress) whose responses have not been
    /// received.
    pub requests: usize,
}

impl Default for StreamConfig {
    fn default() -> Self {
        Self {
            items: 128,
            bytes: 4 << 20,
            requests: 64,
        }
    }
}

/// Outcome of [`Queue::push_events`].
pub(crate) enum Pushed {
    /// The response was queued. Holds the receiver's waker, to be woken at the end of the dispatch
    /// pass.
    Queued(Option<Waker>),
    /// The queue is full. The receiver notifies the dispatcher once it has drained it.
    Full,
}

/// Outcome of [`Queue::take`].
pub(crate) enum Taken {
    Items {
        /// Whether a push failed on the full queue, so that the dispatcher must be notified.
        drained: bool,
        /// The task that is waiting to send a request.
        requester: Option<Waker>,
        /// Whether the receiver must call again after these items without waiting for a wake-up:
        /// the queue is closed, or it admits less until then.
        must_return: bool,
    },
    Empty {
        /// Whether a push failed while the receiver was busy with earlier items.
        drained: bool,
    },
    Closed,
}

#[derive(Debug)]
struct Inner {
    items: VecDeque<WatchItem>,
    event_items: usize,
    event_bytes: usize,
    /// The memory of the responses that share their revisions with the previous one.
    reference_bytes: usize,
    /// Whether the receiver has taken a large backlog and has not come back for more.
    is_receiver_busy: bool,
    /// Whether that backlog also exceeds the stream's limit. A smaller one must not keep out a large
    /// response, or the steady traffic of another watcher would starve it.
    is_receiver_overloaded: bool,
    /// The memory of the event responses themselves, without their revisions: those that are
    /// queued, and those that the busy receiver has taken.
    queued_overhead: usize,
    taken_overhead: usize,
    overhead: Retained,
    request_responses: usize,
    ticks: usize,
    /// Whether a response did not fit since the receiver last drained the queue.
    blocked: bool,
    closed: bool,
    receiver: Option<Waker>,
    /// The number of requests whose responses the receiver has not taken.
    requests: usize,
    requester: Option<Waker>,
}

impl Inner {
    fn new(budget: &Arc<Budget>) -> Self {
        Self {
            items: VecDeque::new(),
            event_items: 0,
            event_bytes: 0,
            reference_bytes: 0,
            is_receiver_busy: false,
            is_receiver_overloaded: false,
            queued_overhead: 0,
            taken_overhead: 0,
            overhead: budget.charge(0),
            request_responses: 0,
            ticks: 0,
            blocked: false,
            closed: false,
            receiver: None,
            requests: 0,
            requester: None,
        }
    }

    /// Returns whether `bytes` are within the stream's limit.
    fn allows(&self, config: StreamConfig, bytes: usize) -> bool {
        bytes <= config.bytes
            && (bytes <= MIN_ALLOWANCE_BYTES || bytes <= self.overhead.budget().allowance())
    }

    fn has_backlog(&self) -> bool {
        self.event_items > 0 || self.is_receiver_overloaded
    }

    /// Counts a response with `bytes` of events towards the limits. Returns `false`, without
    /// counting it, if it does not fit.
    fn charge(&mut self, config: StreamConfig, item: &WatchItem, bytes: usize) -> bool {
        let events = item.events();
        let last = self.items.back().and_then(WatchItem::events);
        let shared = events
            .zip(last)
            .and_then(|(new, last)| new.bytes_beyond(last));
        let overhead =
            size_of::<WatchItem>() + shared.unwrap_or_else(|| events.map_or(0, Events::own_bytes));
        if shared.is_some() {
            if !self.allows(config, self.reference_bytes + overhead) {
                return false;
            }
            self.reference_bytes += overhead;
        } else {
            let total = self.event_bytes.saturating_add(bytes);
            let fits = || self.event_items < config.items.max(1) && self.allows(config, total);
            if self.has_backlog() && !fits() {
                return false;
            }
            self.event_bytes = total;
        }
        self.queued_overhead += overhead;
        self.update_overhead();
        true
    }

    fn update_overhead(&mut self) {
        let bytes = self.queued_overhead + self.taken_overhead;
        self.overhead.set(bytes - bytes % MIN_TRACKED_BYTES);
    }

    /// Resets the limits when the receiver takes all items, which may be none.
    fn hand_over(&mut self, config: StreamConfig) {
        let taken = self.event_bytes + self.queued_overhead;
        self.is_receiver_busy = taken > MIN_TRACKED_BYTES.min(config.bytes);
        self.is_receiver_overloaded =
            self.is_receiver_busy && !self.allows(config, self.event_bytes);
        self.taken_overhead = std::mem::take(&mut self.queued_overhead);
        self.update_overhead();
        self.event_items = 0;
        self.event_bytes = 0;
        self.reference_bytes = 0;
        self.ticks = 0;
    }
}

/// A stream's response queue, together with the limit on its outstanding requests.
#[derive(Debug)]
pub(crate) struct Queue {
    config: StreamConfig,
    inner: Mutex<Inner>,
    /// The stream's client, for listings.
    pub(crate) origin: OnceLock<Origin>,
}

impl Queue {
    pub(crate) fn new(config: StreamConfig, budget: &Arc<Budget>) -> Self {
        Self {
            config,
            inner: Mutex::new(Inner::new(budget)),
            origin: OnceLock::new(),
        }
    }

    /// Returns the maximum number of queued event responses.
    pub(crate) fn capacity(&self) -> usize {
        self.config.items.max(1)
    }

    /// Returns whether a response did not fit since the receiver last drained the queue.
    pub(crate) fn is_blocked(&self) -> bool {
        self.inner.lock().blocked
    }

    /// Returns whether a batch from the store would probably not fit, so that reading it would be
    /// wasted. The receiver then notifies the dispatcher once it has drained the queue.
    pub(crate) fn block_if_backlogged(&self) -> bool {
        let mut inner = self.inner.lock();
        let is_tight = || inner.overhead.budget().allowance() == MIN_ALLOWANCE_BYTES;
        let is_full = !inner.allows(self.config, inner.event_bytes.saturating_mul(2));
        let is_backlogged = inner.has_backlog() && (is_full || is_tight());
        inner.blocked |= is_backlogged;
        inner.blocked
    }

    /// Queues an event response if there is room.
    pub(crate) fn push_events(&self, item: WatchItem, bytes: usize) -> Pushed {
        let mut inner = self.inner.lock();
        if inner.closed {
            return Pushed::Queued(None);
        }
        if !inner.charge(self.config, &item, bytes) {
            inner.blocked = true;
            return Pushed::Full;
        }
        inner.event_items += 1;
        inner.items.push_back(item);
        Pushed::Queued(inner.receiver.take())
    }

    /// Queues the response to a request. There is always room, because outstanding requests are
    /// limited.
    pub(crate) fn push_response(&self, item: WatchItem) -> Option<Waker> {
        let mut inner = self.inner.lock();
        if inner.closed {
            return None;
        }
        inner.request_responses += 1;
        inner.items.push_back(item);
        inner.receiver.take()
    }

    /// Queues the progress notifications of one tick, unless those of the previous tick are still
    /// queued.
    pub(crate) fn push_ticks(&self, items: impl Iterator<Item = WatchItem>) -> Option<Waker> {
        let mut inner = self.inner.lock();
        if inner.ticks > 0 || inner.closed {
            return None;
        }
        let before = inner.items.len();
        inner.items.extend(items);
        inner.ticks = inner.items.len() - before;
        if inner.ticks == 0 {
            return None;
        }
        inner.receiver.take()
    }

    /// Moves all queued items to `into` and registers the receiver's waker.
    pub(crate) fn take(&self, into: &mut VecDeque<WatchItem>, cx: Option<&Context<'_>>) -> Taken {
        let mut inner = self.inner.lock();
        if inner.items.is_empty() && inner.closed {
            return Taken::Closed;
        }
        if let Some(cx) = cx {
            match &mut inner.receiver {
                Some(receiver) => receiver.clone_from(cx.waker()),
                none => *none = Some(cx.waker().clone()),
            }
        }
        debug_assert!(into.is_empty(), "its items would return to the queue");
        debug_assert_eq!(
            inner.items.len(),
            inner.event_items + inner.request_responses + inner.ticks
        );
        inner.hand_over(self.config);
        let drained = std::mem::take(&mut inner.blocked);
        if inner.items.is_empty() {
            return Taken::Empty { drained };
        }
        let needed = inner.items.len().max(MIN_KEPT_CAPACITY);
        if into.capacity() > 4 * needed {
            into.shrink_to(needed);
        }
        std::mem::swap(&mut inner.items, into);
        inner.requests = inner.requests.saturating_sub(inner.request_responses);
        inner.request_responses = 0;
        Taken::Items {
            drained,
            requester: inner.requester.take(),
            must_return: inner.closed || inner.is_receiver_busy,
        }
    }

    /// Reserves a request slot. Returns `false` if too many requests are outstanding or the stream
    /// is closed.
    pub(crate) fn start_request(&self) -> bool {
        let mut inner = self.inner.lock();
        if inner.closed || inner.requests >= self.config.requests {
            return false;
        }
        inner.requests += 1;
        true
    }

    /// Releases the slot of a request that gets no response.
    pub(crate) fn finish_request(&self) -> Option<Waker> {
        let mut inner = self.inner.lock();
        inner.requests = inner.requests.saturating_sub(1);
        inner.requester.take()
    }

    /// Returns `Ready` when a request may be sent or the stream is closed.
    pub(crate) fn poll_request(&self, cx: &Context<'_>) -> Poll<()> {
        let mut inner = self.inner.lock();
        if inner.closed || inner.requests < self.config.requests {
            return Poll::Ready(());
        }
        inner.requester = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Closes the queue and wakes the receiver and the requester.
    pub(crate) fn close(&self) {
        let wakers = {
            let mut inner = self.inner.lock();
            inner.closed = true;
            [inner.receiver.take(), inner.requester.take()]
        };
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// Closes the queue and frees its items, after the receiver was dropped.
    pub(crate) fn abandon(&self) {
        let items = {
            let mut inner = self.inner.lock();
            inner.closed = true;
            std::mem::take(&mut inner.items)
        };
        drop(items);
    }
}

impl WatchItem {
    /// Creates a response.
    pub(crate) fn new(watch_id: i64, revision: i64, body: Body) -> Self {
        Self {
            watch_id,
            revision,
            body,
        }
    }

    fn events(&self) -> Option<&Events> {
        match &self.body {
            Body::Events(events) => Some(events),
            _ => None,
        }
    }
}
