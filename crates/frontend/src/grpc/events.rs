//! What a watch stream tells its client.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use api::Error;
use api::etcdserverpb as pb;
use bytes::Bytes;
use metrics::Sent;
use prost::Message as _;
use service::Frontend;
use tonic::Status;
use watch::{Body, EventKind, Events, StreamReceiver, WatchItem};

use super::body::Feed;
use super::frame;
use super::services::Services;
use super::tally::Tally;

/// What an answer takes beside the pairs in it, roughly.
const AROUND: usize = 80;

/// How long a response waits before it retries a previous value that is being repaired.
const REPAIR_RETRY: Duration = Duration::from_millis(20);

/// A message, and what it is about.
type Made = (Sent, Bytes);

/// The answers of a stream's watchers as messages.
pub(super) struct Answers<F> {
    services: Arc<Services<F>>,
    tally: Arc<Tally>,
    receiver: StreamReceiver,
    /// The message that leaves next, and those behind it where an answer has several.
    next: Option<Made>,
    rest: VecDeque<Made>,
    /// What the last message was about, until the transport has taken it, and when it began to be made.
    leaving: Option<(Sent, Instant)>,
    /// The receiver was asked in the last call and has nothing more.
    quiet: bool,
    /// An item that waits for the repair of a record, and the time of its next attempt.
    held: Option<Box<(WatchItem, Pin<Box<tokio::time::Sleep>>)>>,
    /// Holds the next message up, in builds that have failpoints.
    failpoint: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl<F: Frontend> Answers<F> {
    pub fn new(services: &Arc<Services<F>>, tally: &Arc<Tally>, receiver: StreamReceiver) -> Self {
        Self {
            services: Arc::clone(services),
            tally: Arc::clone(tally),
            receiver,
            next: None,
            rest: VecDeque::new(),
            leaving: None,
            quiet: false,
            held: None,
            failpoint: None,
        }
    }

    /// Makes the messages of an answer; the first one comes back.
    fn make(&mut self, item: WatchItem) -> Option<Made> {
        if let Body::Events(events) = &item.body
            && events.are_plain()
        {
            return Some((Sent::Events(events.len()), self.events(&item, events)));
        }
        let history = self.services.member.watch_hub().history();
        let limit = self.services.settings.max_receive_bytes();
        let header = self.services.member.header();
        let Ok(responses) = item.responses(header, &*history, limit) else {
            self.held = Some(Box::new((item, Box::pin(tokio::time::sleep(REPAIR_RETRY)))));
            return None;
        };
        let responses = responses.into_iter();
        let mut messages = responses.map(|response| (what(&response), frame::encode(&response)));
        let first = messages.next();
        self.rest.extend(messages);
        first
    }

    /// An answer that has nothing but its events.
    fn events(&self, item: &WatchItem, events: &Events) -> Bytes {
        let length = |event: &watch::Event| event.kv.encoded().len() + AROUND;
        let term = self.services.member.header().raft_term;
        let mut message = Vec::with_capacity(events.iter().map(length).sum::<usize>() + AROUND);
        frame::put(&mut message, |out| {
            self.services.headers.put(item.revision, term, out);
            let response = pb::WatchResponse {
                watch_id: item.watch_id,
                ..pb::WatchResponse::default()
            };
            response.encode_raw(out);
            events.iter().for_each(|event| {
                api::put_event(event.kind == EventKind::Delete, &event.kv, out);
            });
        });
        message.into()
    }

    /// The next item: one that was held back, or else the receiver's.
    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchItem>> {
        if let Some(held) = &mut self.held {
            ready!(held.1.as_mut().poll(cx));
            return Poll::Ready(self.held.take().map(|held| held.0));
        }
        let item = ready!(self.receiver.poll_recv(cx));
        self.quiet = self.receiver.is_quiet();
        Poll::Ready(item)
    }

    /// The transport has taken the last message.
    fn left(&mut self) {
        if let Some((what, began)) = self.leaving.take() {
            self.services.metrics.watch.sent(what, began.elapsed());
        }
    }

    fn pass_failpoint(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if failpoint::ARE_THERE {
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

impl<F: Frontend> Feed for Answers<F> {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        self.left();
        self.quiet = false;
        let mut began = None;
        if self.next.is_none() {
            self.next = self.rest.pop_front();
        }
        if self.next.is_none() {
            let Some(item) = ready!(self.poll_item(cx)) else {
                let end = Status::from(Error::Stopped);
                self.tally.end(Some(&end));
                return Poll::Ready(Err(end));
            };
            began = Some(Instant::now());
            self.next = self.make(item);
        }
        ready!(self.pass_failpoint(cx));
        let Some((what, message)) = self.next.take() else {
            // The item is held back, or has no message.
            self.quiet = false;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        };
        self.tally.sent(message.len() - frame::HEADER);
        self.leaving = Some((what, began.unwrap_or_else(Instant::now)));
        // If more follow, the time ends when the next one is asked for: clients that do not read take long.
        if self.is_quiet() {
            self.left();
        }
        Poll::Ready(Ok(message))
    }

    fn is_quiet(&self) -> bool {
        self.quiet && self.rest.is_empty()
    }
}

/// What an answer is about, for the metrics.
fn what(response: &pb::WatchResponse) -> Sent {
    if response.created || response.canceled {
        Sent::Control
    } else if response.events.is_empty() {
        Sent::Progress
    } else {
        Sent::Events(response.events.len())
    }
}
