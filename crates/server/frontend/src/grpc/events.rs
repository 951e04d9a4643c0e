//! Encoding of watch responses.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use api::Error;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use member_api::Frontend;
use metrics::WatchResponseKind;
use threads::InlinePhase;
use tonic::Status;
use watch::{Body, Encoder, History, HistoryError, Origin, StreamReceiver, WatchItem};

use super::body::{Feed, Preview};
use super::frame;
use super::services::Services;
use super::tally::Tally;

/// How long a response waits before it retries a previous value that is being repaired.
const REPAIR_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum number of previous values that an inline poll reads from the store for one response.
const MAX_INLINE_STORE_READS: usize = 4;

/// The error for a response whose previous pairs were compacted, and whose space was needed.
const TOO_SLOW: &str = "etcdserver: watch response was not read in time";

/// An item that takes more than one poll.
enum Current {
    /// An inline poll has left it to the stream's own thread, or it waits for a repair.
    Postponed(Box<WatchItem>),
    Chunked(Box<Chunked>),
    /// Another thread encodes its next chunk, because a previous pair is not cached.
    Loading(BoxFuture<'static, Result<Encoded, Error>>),
}

/// An item and its next chunk.
type Encoded = (Box<Chunked>, Result<Bytes, HistoryError>);

/// The state of an item that is encoded in chunks.
struct Chunked {
    encoder: Encoder,
    /// Whether an inline poll may encode it.
    is_cheap: bool,
    /// Whether the thread's other clients run before the next chunk.
    must_yield: bool,
}

/// The encoded responses for all watchers of one stream.
pub(super) struct WatchResponses<F> {
    services: Arc<Services<F>>,
    tally: Arc<Tally>,
    receiver: StreamReceiver,
    history: Arc<dyn History>,
    origin: Origin,
    /// The next chunk to send.
    next: Option<Bytes>,
    /// The item that is being encoded in chunks, or that was postponed.
    current: Option<Current>,
    /// The time of its next attempt, if a previous pair is being repaired.
    retry: Option<Pin<Box<tokio::time::Sleep>>>,
    /// The classification and encoding start time of the last message, until the transport has
    /// taken all of it.
    sending: Option<(WatchResponseKind, Instant)>,
    /// Whether the last poll drained the receiver.
    idle: bool,
    /// Whether only a part of the last message has been encoded.
    is_in_message: bool,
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
            history: services.member.watch_hub().history(),
            origin,
            next: None,
            current: None,
            retry: None,
            sending: None,
            idle: false,
            is_in_message: false,
            failpoint: None,
        }
    }

    /// Returns an item's only chunk, or makes it the current item.
    fn begin_item(&mut self, item: WatchItem) -> Option<Bytes> {
        let started = Instant::now();
        let header = self.services.member.header();
        let (kind, message) = match &item.body {
            Body::Events(events) => {
                let state = (item.revision, header.raft_term);
                let headers = &self.services.headers;
                let offset = frame::HEADER_BYTES;
                let small =
                    headers.small_watch_response(offset, state, item.watch_id, events.in_memory());
                let Some(mut message) = small else {
                    self.begin_chunks(item);
                    return None;
                };
                frame::fill_header(&mut message);
                self.services
                    .record_events(&self.origin, events, started, message.len());
                (WatchResponseKind::Events(events.len()), message.into())
            }
            Body::Progress => (
                WatchResponseKind::Progress,
                frame::encode(&item.without_events(header)),
            ),
            _ => (
                WatchResponseKind::Control,
                frame::encode(&item.without_events(header)),
            ),
        };
        self.begin_message(kind, started, message.len() - frame::HEADER_BYTES);
        Some(message)
    }

    fn begin_chunks(&mut self, item: WatchItem) {
        let Body::Events(events) = &item.body else {
            return;
        };
        // Raft waits for an inline poll, so that poll must not wait for the disk.
        let is_cheap = self.history.fits_in_memory() && events.len() <= MAX_INLINE_STORE_READS;
        if is_cheap || InlinePhase::current() != InlinePhase::Polling {
            let mut header = self.services.member.header();
            header.revision = item.revision;
            let limit = self.services.settings.max_receive_bytes();
            if let Ok(encoder) = Encoder::new(header, item.watch_id, events, &*self.history, limit)
            {
                self.current = Some(Current::Chunked(Box::new(Chunked {
                    encoder,
                    is_cheap,
                    must_yield: false,
                })));
                return;
            }
            self.retry_later();
        }
        self.current = Some(Current::Postponed(Box::new(item)));
    }

    fn begin_message(&mut self, kind: WatchResponseKind, started: Instant, length: usize) {
        self.tally.sent(length);
        self.sending = Some((kind, started));
    }

    fn retry_later(&mut self) {
        self.retry = Some(Box::pin(tokio::time::sleep(REPAIR_RETRY_INTERVAL)));
    }

    /// Polls for the next chunk of an item.
    fn poll_chunk(
        &mut self,
        mut item: Box<Chunked>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Bytes, Status>> {
        if std::mem::take(&mut item.must_yield)
            || (!item.is_cheap && InlinePhase::current() == InlinePhase::Polling)
        {
            self.current = Some(Current::Chunked(item));
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let encoder = &mut item.encoder;
        let started = Instant::now();
        if !encoder.is_in_message()
            && let Some(message) = encoder.begin_message(frame::header)
        {
            let origin = &self.origin;
            let sent = frame::HEADER_BYTES + message.length;
            self.services
                .record_events(origin, encoder.events(), started, sent);
            let kind = WatchResponseKind::Events(message.events);
            self.begin_message(kind, started, message.length);
        }
        if let Some(chunk) = encoder.next_cached_chunk(&*self.history) {
            return self.finish_chunk((item, chunk), cx);
        }
        let member = Arc::clone(&self.services.member);
        let history = Arc::clone(&self.history);
        let encode = move || {
            let chunk = item.encoder.next_chunk(&*history);
            (item, chunk)
        };
        let loading = async move { member.read_from_disk(encode).await };
        self.current = Some(Current::Loading(Box::pin(loading)));
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Returns an item's chunk, and keeps the item current if it has more.
    fn finish_chunk(
        &mut self,
        (mut item, chunk): Encoded,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Bytes, Status>> {
        let poll = match chunk {
            Ok(chunk) => {
                item.must_yield = true;
                self.is_in_message = item.encoder.is_in_message();
                Poll::Ready(Ok(chunk))
            }
            Err(HistoryError::Repairing) => {
                self.retry_later();
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Err(_) => Poll::Ready(Err(Status::unavailable(TOO_SLOW))),
        };
        if !item.encoder.is_finished() {
            self.current = Some(Current::Chunked(item));
        }
        poll
    }

    /// Polls for the next chunk of the current item, or else of the receiver's next one.
    fn poll_encode(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        if let Some(retry) = &mut self.retry {
            ready!(retry.as_mut().poll(cx));
            self.retry = None;
        }
        if let Some(Current::Loading(loading)) = &mut self.current {
            // The first poll starts a thread, which Raft must not wait for.
            if InlinePhase::current() == InlinePhase::Polling {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let encoded = ready!(loading.as_mut().poll(cx));
            self.current = None;
            return self.finish_chunk(encoded?, cx);
        }
        match self.current.take() {
            None => {
                let item = ready!(self.receiver.poll_recv(cx)).ok_or(Error::Stopped)?;
                if matches!(item.body, Body::Interrupted) {
                    if self.services.stop.is_cancelled() {
                        return Poll::Ready(Err(Error::Stopped.into()));
                    }
                    // Go's client resumes its watchers after this error, but closes them after `no leader`.
                    return Poll::Ready(Err(Error::Timeout.into()));
                }
                self.idle = self.receiver.is_quiet();
                if let Some(message) = self.begin_item(item) {
                    return Poll::Ready(Ok(message));
                }
            }
            Some(Current::Postponed(item)) => self.begin_chunks(*item),
            chunked => self.current = chunked,
        }
        let is_chunked = |current: &mut Current| matches!(current, Current::Chunked(_));
        let Some(Current::Chunked(item)) = self.current.take_if(is_chunked) else {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        };
        self.poll_chunk(item, cx)
    }

    /// Records the send metrics for the message that the transport has taken.
    fn record_sent(&mut self) {
        if !self.is_in_message
            && let Some((kind, started)) = self.sending.take()
        {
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
        self.idle = false;
        if self.next.is_none() {
            self.record_sent();
            let chunk = ready!(self.poll_encode(cx));
            self.next = Some(chunk.inspect_err(|status| self.tally.end(Some(status)))?);
        }
        if !self.is_in_message {
            ready!(self.pass_failpoint(cx));
        }
        let chunk = self.next.take().unwrap_or_default();
        // If more messages follow, the measurement runs until the next poll, so that it includes
        // the time spent waiting for a slow client.
        if self.is_idle() {
            self.record_sent();
        }
        Poll::Ready(Ok(chunk))
    }

    fn is_idle(&self) -> bool {
        self.idle && self.current.is_none() && self.next.is_none()
    }

    fn is_in_message(&self) -> bool {
        self.is_in_message
    }

    fn preview(&self) -> Option<Preview> {
        let Some(Current::Chunked(item)) = &self.current else {
            return None;
        };
        let member = Arc::clone(&self.services.member);
        let history = Arc::clone(&self.history);
        let next = move |encoder| preview_chunk(Arc::clone(&member), Arc::clone(&history), encoder);
        Some(futures_util::stream::try_unfold(item.encoder.clone(), next).boxed())
    }
}

/// Encodes the next chunk of the current message, or returns `None` after the last one.
async fn preview_chunk(
    member: Arc<impl Frontend>,
    history: Arc<dyn History>,
    mut encoder: Encoder,
) -> Result<Option<(Bytes, Encoder)>, Status> {
    while encoder.is_in_message() {
        let chunk;
        (chunk, encoder) = match encoder.next_cached_chunk(&*history) {
            Some(chunk) => (chunk, encoder),
            None => {
                let history = Arc::clone(&history);
                let encode = move || (encoder.next_chunk(&*history), encoder);
                member.read_from_disk(encode).await?
            }
        };
        match chunk {
            Ok(chunk) => return Ok(Some((chunk, encoder))),
            Err(HistoryError::Repairing) => tokio::time::sleep(REPAIR_RETRY_INTERVAL).await,
            Err(_) => return Err(Status::unavailable(TOO_SLOW)),
        }
    }
    Ok(None)
}
