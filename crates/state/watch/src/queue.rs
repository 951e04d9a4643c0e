//! The bounded queue between the dispatcher and one stream's receiver.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::Origin;
use crate::item::{Body, WatchItem};

/// Bounds of a stream's queue.
///
/// If the client stops reading, a stream holds at most twice `items` event responses and twice
/// `bytes` of events: one half in the queue and one half already taken by the receiver. It also
/// holds up to `requests` responses to requests and one progress notification per watcher. A
/// response larger than `bytes` is admitted only if no other events are queued.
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
        /// Whether the queue is closed and these are its last items. No further wake-up will
        /// follow.
        are_last: bool,
    },
    Empty,
    Closed,
}

#[derive(Debug, Default)]
struct Inner {
    items: VecDeque<WatchItem>,
    event_items: usize,
    event_bytes: usize,
    /// The memory of the responses that share their revisions with the previous one.
    reference_bytes: usize,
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
    /// Counts a response with `bytes` of events towards the limits. Returns `false`, without
    /// counting it, if it does not fit.
    fn charge(&mut self, config: StreamConfig, item: &WatchItem, bytes: usize) -> bool {
        if let Body::Events(events) = &item.body
            && let Some(Body::Events(last)) = self.items.back().map(|last| &last.body)
            && let Some(added) = events.bytes_beyond(last)
        {
            let total = self.reference_bytes + size_of::<WatchItem>() + added;
            if total <= config.bytes {
                self.reference_bytes = total;
                return true;
            }
            return false;
        }
        let total = self.event_bytes.saturating_add(bytes);
        if self.event_items > 0 && (self.event_items >= config.items || total > config.bytes) {
            return false;
        }
        self.event_bytes = total;
        true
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
    pub(crate) fn new(config: StreamConfig) -> Self {
        Self {
            config,
            inner: Mutex::default(),
            origin: OnceLock::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the maximum number of queued event responses.
    pub(crate) fn capacity(&self) -> usize {
        self.config.items.max(1)
    }

    /// Returns whether a response did not fit since the receiver last drained the queue.
    pub(crate) fn is_blocked(&self) -> bool {
        self.lock().blocked
    }

    /// Queues an event response if there is room.
    pub(crate) fn push_events(&self, item: WatchItem, bytes: usize) -> Pushed {
        let mut inner = self.lock();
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
        let mut inner = self.lock();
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
        let mut inner = self.lock();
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
        let mut inner = self.lock();
        if inner.items.is_empty() && inner.closed {
            return Taken::Closed;
        }
        if let Some(cx) = cx {
            match &mut inner.receiver {
                Some(receiver) => receiver.clone_from(cx.waker()),
                none => *none = Some(cx.waker().clone()),
            }
        }
        if inner.items.is_empty() {
            return Taken::Empty;
        }
        std::mem::swap(&mut inner.items, into);
        (inner.event_items, inner.event_bytes) = (0, 0);
        (inner.reference_bytes, inner.ticks) = (0, 0);
        inner.requests = inner.requests.saturating_sub(inner.request_responses);
        inner.request_responses = 0;
        Taken::Items {
            drained: std::mem::take(&mut inner.blocked),
            requester: inner.requester.take(),
            are_last: inner.closed,
        }
    }

    /// Reserves a request slot. Returns `false` if too many requests are outstanding or the stream
    /// is closed.
    pub(crate) fn start_request(&self) -> bool {
        let mut inner = self.lock();
        if inner.closed || inner.requests >= self.config.requests {
            return false;
        }
        inner.requests += 1;
        true
    }

    /// Releases the slot of a request that gets no response.
    pub(crate) fn finish_request(&self) -> Option<Waker> {
        let mut inner = self.lock();
        inner.requests = inner.requests.saturating_sub(1);
        inner.requester.take()
    }

    /// Returns `Ready` when a request may be sent or the stream is closed.
    pub(crate) fn poll_request(&self, cx: &Context<'_>) -> Poll<()> {
        let mut inner = self.lock();
        if inner.closed || inner.requests < self.config.requests {
            return Poll::Ready(());
        }
        inner.requester = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Closes the queue and wakes the receiver and the requester.
    pub(crate) fn close(&self) {
        let wakers = {
            let mut inner = self.lock();
            inner.closed = true;
            [inner.receiver.take(), inner.requester.take()]
        };
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// Closes the queue and frees its items, after the receiver was dropped.
    pub(crate) fn abandon(&self) {
        let items = {
            let mut inner = self.lock();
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
}
