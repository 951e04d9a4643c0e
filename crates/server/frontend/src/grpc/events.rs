//! Encoding of watch responses.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use api::Error;
use api::etcdserverpb as pb;
use bytes::Bytes;
use metrics::WatchResponseKind;
use prost::Message as _;
use service::Frontend;
use threads::InlinePhase;
use tonic::Status;
use watch::{Body, EventKind, Events, Origin, Previous, StreamReceiver, WatchItem};

use super::body::Feed;
use super::frame;
use super::services::Services;
use super::tally::Tally;

/// Upper bound on the size of a response or event, excluding its key-value pairs.
const OVERHEAD_BYTES: usize = 80;

/// How long a response waits before it retries a previous value that is being repaired.
const REPAIR_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum number of previous values that an inline poll reads from the store for one response.
const MAX_INLINE_STORE_READS: usize = 4;

/// A framed response and its classification for the metrics.
type EncodedResponse = (WatchResponseKind, Bytes);

/// An item that could not be encoded yet.
struct HeldItem {
    item: WatchItem,
    /// The time of the next attempt, if the item waits for the repair of a record.
    retry: Option<Pin<Box<tokio::time::Sleep>>>,
}

/// The encoded responses for all watchers of one stream.
pub(super) struct WatchResponses<F> {
    services: Arc<Services<F>>,
    tally: Arc<Tally>,
    receiver: StreamReceiver,
    origin: Origin,
    /// The next message to send. If an item produces several, the others are in `rest`.
    next: Option<EncodedResponse>,
    rest: VecDeque<EncodedResponse>,
    /// The classification and encoding start time of the last message, until the transport has
    /// taken it.
    sending: Option<(WatchResponseKind, Instant)>,
    /// Whether the last poll drained the receiver.
    idle: bool,
    held: Option<Box<HeldItem>>,
    /// Delays the next message in builds with failpoints.
    failpoint: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl<F: Frontend> WatchResponses<F> {
    pub fn new(
        services: &Arc<Services<F>>,
        tally: &Arc<Tally>,
        receiver: StreamReceiver,
        origin: Origin,
    ) -> Self {
        Self {
            services: Arc::clone(services),
            tally: Arc::clone(tally),
            receiver,
            origin,
            next: None,
            rest: VecDeque::new(),
            sending: None,
            idle: false,
            held: None,
            failpoint: None,
        }
    }

    /// Encodes an item's responses. Returns the first and queues the others.
    fn encode_item(&mut self, item: WatchItem, started: Instant) -> Option<EncodedResponse> {
        if let Body::Events(events) = &item.body
            && let Some(message) = self.encode_directly(&item, events)
        {
            self.services
                .record_events(&self.origin, events, started, message.len());
            return Some((WatchResponseKind::Events(events.len()), message));
        }
        let history = self.services.member.watch_hub().history();
        // Raft waits for an inline poll, so that poll must not wait for the disk.
        if InlinePhase::current() == InlinePhase::Polling
            && let Body::Events(events) = &item.body
            && (events.len() > MAX_INLINE_STORE_READS || !history.fits_in_memory())
        {
            self.held = Some(Box::new(HeldItem { item, retry: None }));
            return None;
        }
        let limit = self.services.settings.max_receive_bytes();
        let header = self.services.member.header();
        let Ok(responses) = item.responses(header, &*history, limit) else {
            let retry = Some(Box::pin(tokio::time::sleep(REPAIR_RETRY_INTERVAL)));
            self.held = Some(Box::new(HeldItem { item, retry }));
            return None;
        };
        let responses = responses.into_iter();
        let mut messages =
            responses.map(|response| (classify(&response), frame::encode(&response)));
        let first = messages.next();
        self.rest.extend(messages);
        if let Body::Events(events) = &item.body {
            let bytes = first
                .iter()
                .chain(&self.rest)
                .map(|(_, message)| message.len());
            self.services
                .record_events(&self.origin, events, started, bytes.sum());
        }
        first
    }

    /// Encodes events without building messages first. Returns `None` if a previous pair must be
    /// read from the store, or if the response may need to be fragmented.
    fn encode_directly(&self, item: &WatchItem, events: &Events) -> Option<Bytes> {
        let mut capacity = OVERHEAD_BYTES;
        for (event, previous) in events.with_previous() {
            capacity += OVERHEAD_BYTES + event.kv.encoded().len();
            capacity += match previous {
                Previous::None => 0,
                Previous::Known(prev) => prev.encoded().len(),
                Previous::Stored(_) => return None,
            };
        }
        if events.fragment && capacity >= self.services.settings.max_receive_bytes() {
            return None;
        }
        let term = self.services.member.header().raft_term;
        let mut message = Vec::with_capacity(capacity);
        frame::put(&mut message, |out| {
            self.services.headers.put(item.revision, term, out);
            let response = pb::WatchResponse {
                watch_id: item.watch_id,
                ..pb::WatchResponse::default()
            };
            response.encode_raw(out);
            for (event, previous) in events.with_previous() {
                let prev = match previous {
                    Previous::Known(prev) => Some(prev),
                    Previous::None | Previous::Stored(_) => None,
                };
                api::put_event(event.kind == EventKind::Delete, &event.kv, prev, out);
            }
        });
        Some(message.into())
    }

    /// Polls for the next item. An item that was held back precedes those of the receiver.
    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchItem>> {
        if let Some(held) = &mut self.held {
            if let Some(retry) = &mut held.retry {
                ready!(retry.as_mut().poll(cx));
            }
            return Poll::Ready(self.held.take().map(|held| held.item));
        }
        let item = ready!(self.receiver.poll_recv(cx));
        self.idle = self.receiver.is_quiet();
        Poll::Ready(item)
    }

    /// Records the send metrics for the message that the transport has taken.
    fn record_sent(&mut self) {
        if let Some((kind, started)) = self.sending.take() {
            self.services.metrics.watch.sent(kind, started.elapsed());
        }
    }

    fn pass_failpoint(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if failpoint::ENABLED {
            let failpoint = self.failpoint.get_or_insert_with(|| {
                Box::pin(async {
                    failpoint::pass_async!(beforeSendWatchResponse);
                })
            });
            ready!(failpoint.as_mut().poll(cx));
            self.failpoint = None;
        }
        Poll::Ready(())
    }
}

impl<F: Frontend> Feed for WatchResponses<F> {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        self.record_sent();
        self.idle = false;
        let mut started = None;
        if self.next.is_none() {
            self.next = self.rest.pop_front();
        }
        if self.next.is_none() {
            let Some(item) = ready!(self.poll_item(cx)) else {
                let status = Status::from(Error::Stopped);
                self.tally.end(Some(&status));
                return Poll::Ready(Err(status));
            };
            self.next = self.encode_item(item, *started.insert(Instant::now()));
        }
        ready!(self.pass_failpoint(cx));
        let Some((kind, message)) = self.next.take() else {
            // The item is held back, or has no message.
            self.idle = false;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        };
        self.tally.sent(message.len() - frame::HEADER_BYTES);
        self.sending = Some((kind, started.unwrap_or_else(Instant::now)));
        // If more messages follow, the measurement runs until the next poll, so that it includes
        // the time spent waiting for a slow client.
        if self.is_idle() {
            self.record_sent();
        }
        Poll::Ready(Ok(message))
    }

    fn is_idle(&self) -> bool {
        self.idle && self.rest.is_empty()
    }
}

/// Classifies a response for the metrics.
fn classify(response: &pb::WatchResponse) -> WatchResponseKind {
    if response.created || response.canceled {
        WatchResponseKind::Control
    } else if response.events.is_empty() {
        WatchResponseKind::Progress
    } else {
        WatchResponseKind::Events(response.events.len())
    }
}
