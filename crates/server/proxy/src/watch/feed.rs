//! A feed: one watcher at a member, on a stream of its own, whose events go to all subscribed client watchers.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use http::{HeaderMap, HeaderValue};
use member_api::method::Method;
use metrics::Metrics;
use pb::watch_request::RequestUnion;
use primitives::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::hub::{Topic, WatchService};
use super::inbox::{Inbox, Update};
use super::{NO_WATCHER, progress_request, request};
use crate::upstream::MemberStream;

const CREATE_RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a feed waits for a progress response. A member ignores the request while the watcher is unsynced.
const PROGRESS_TIMEOUT: Duration = Duration::from_millis(100);
/// Interval of the proxy's own progress requests. They keep the watchers of a quiet range ahead of compaction, in case
/// they have to resume.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The number of a session and the route of a watcher in it.
pub(super) type SubscriberId = (u64, i64);

pub(super) struct Feed {
    pub topic: Topic,
    metrics: Arc<Metrics>,
    state: Mutex<State>,
    progress_wanted: Notify,
    stopped: CancellationToken,
}

#[derive(Default)]
struct State {
    running: bool,
    /// A new subscriber gets all events from this revision on. `None` until the member has created the watcher.
    complete_from: Option<i64>,
    /// All events up to this revision were published.
    revision: i64,
    /// Ordered, so that the watchers of one session get a batch consecutively.
    subscribers: BTreeMap<SubscriberId, Arc<Inbox>>,
    /// Subscribers that wait for the next progress request. A response that is in flight may be too old for them.
    progress_queued: BTreeSet<SubscriberId>,
    /// Subscribers that wait for the progress request in flight.
    progress_sent: BTreeSet<SubscriberId>,
}

impl Feed {
    pub fn new(topic: Topic, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            topic,
            metrics,
            state: Mutex::default(),
            progress_wanted: Notify::new(),
            stopped: CancellationToken::new(),
        })
    }

    /// Changes the state and keeps the gauge of coalesced watchers up to date.
    fn modify<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let coalesced = |state: &State| state.subscribers.len().saturating_sub(1) as i64;
        let mut state = self.state.lock();
        let before = coalesced(&state);
        let result = change(&mut state);
        let gauge = &self.metrics.proxy.watchers_coalescing;
        gauge.add(coalesced(&state) - before);
        result
    }

    pub fn is_running(&self) -> bool {
        self.state.lock().running
    }

    /// Opens the feed's stream with the credentials in `headers`, unless it is running.
    pub fn start(self: &Arc<Self>, hub: &Arc<WatchService>, headers: &HeaderMap) {
        if std::mem::replace(&mut self.state.lock().running, true) {
            return;
        }
        let mut headers = headers.clone();
        // A partitioned member must end the feed, or it would starve watchers that were created at healthy members.
        headers.insert("hasleader", HeaderValue::from_static("true"));
        let feed = Arc::clone(self);
        let owner = Arc::clone(hub);
        hub.runtime.spawn(async move {
            let run = feed.run(&owner, &headers);
            if let Some(Err(status)) = feed.stopped.run_until_cancelled(run).await {
                tracing::debug!(error = status.message(), "a stream of watchers ended");
            }
            feed.modify(|state| {
                let state = std::mem::take(state);
                for ((_, route), inbox) in state.subscribers {
                    inbox.push(route, Update::Unsubscribed(state.revision));
                }
            });
        });
    }

    pub fn stop(&self) {
        self.stopped.cancel();
    }

    /// Subscribes a watcher that has all events before revision `next`, unless it would miss some.
    pub fn subscribe(&self, id: SubscriberId, inbox: &Arc<Inbox>, next: i64) -> bool {
        self.modify(|state| {
            let gapless = state.complete_from.is_some_and(|from| from <= next);
            if gapless {
                state.subscribers.insert(id, Arc::clone(inbox));
            }
            gapless
        })
    }

    pub fn unsubscribe(&self, id: SubscriberId) {
        self.modify(|state| {
            state.subscribers.remove(&id);
            state.progress_queued.remove(&id);
            state.progress_sent.remove(&id);
        });
    }

    /// Requests an [`Update::Progress`] for one subscriber.
    pub fn request_progress(&self, id: SubscriberId) {
        self.state.lock().progress_queued.insert(id);
        self.progress_wanted.notify_one();
    }

    /// Creates the feed's watcher. Feeds often start right after a failover, so this waits for an election to end.
    async fn create(&self, stream: &mut MemberStream) -> Result<pb::WatchResponse, Status> {
        let create = request(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            progress_notify: true,
            ..self.topic.create_request()
        }));
        loop {
            stream.send(&create);
            match stream.next_decoded().await {
                Err(status)
                    if status.code() == Code::Unavailable || stream.is_retryable(&status) => {}
                result => return result,
            }
            sleep(CREATE_RETRY_DELAY).await;
            stream.restart();
        }
    }

    async fn run(&self, hub: &WatchService, headers: &HeaderMap) -> Result<Infallible, Status> {
        let mut stream = MemberStream::new(&hub.upstream, Method::Watch, headers)?;
        let created = self.create(&mut stream).await?;
        self.publish(hub, created)?;
        let mut next_request = Instant::now() + REFRESH_INTERVAL;
        loop {
            tokio::select! {
                response = stream.next_decoded() => self.publish(hub, response?)?,
                () = self.progress_wanted.notified() => {}
                () = sleep_until(next_request) => {
                    stream.send(&progress_request());
                    next_request = Instant::now() + REFRESH_INTERVAL;
                    // Subscribers that are still waiting ask again.
                    self.state.lock().progress_sent.clear();
                }
            }
            let mut state = self.state.lock();
            if state.progress_sent.is_empty() && !state.progress_queued.is_empty() {
                state.progress_sent = std::mem::take(&mut state.progress_queued);
                stream.send(&progress_request());
                next_request = Instant::now() + PROGRESS_TIMEOUT;
            }
        }
    }

    fn publish(&self, hub: &WatchService, response: pb::WatchResponse) -> Result<(), Status> {
        let header = response.header.unwrap_or_default();
        if response.canceled {
            return Err(Status::aborted("the member canceled the watcher"));
        }
        if response.created {
            let mut state = self.state.lock();
            state.complete_from = Some(header.revision + 1);
            state.revision = header.revision;
        } else if !response.events.is_empty() {
            let batch = hub.batch(header, response.events);
            let revision = batch.last_revision;
            let subscribers = self.modify(|state| {
                state.broadcast(&Update::Events(batch));
                state.complete_from = Some(revision + 1);
                state.revision = revision;
                state.subscribers.len() as u64
            });
            let coalesced = &self.metrics.proxy.events_coalescing;
            coalesced.inc_by(subscribers.saturating_sub(1));
        } else if response.watch_id == NO_WATCHER {
            let mut state = self.state.lock();
            state.revision = state.revision.max(header.revision);
            for id in std::mem::take(&mut state.progress_sent) {
                if let Some(inbox) = state.subscribers.get(&id) {
                    inbox.push(id.1, Update::Progress(header));
                }
            }
        } else {
            self.modify(|state| state.broadcast(&Update::Notification(header)));
        }
        Ok(())
    }
}

impl State {
    /// Sends an update to all subscribers, and drops those whose inbox is full.
    fn broadcast(&mut self, update: &Update) {
        self.subscribers.retain(|&(_, route), inbox| {
            let accepted = inbox.push(route, update.clone());
            if !accepted {
                inbox.push(route, Update::Unsubscribed(self.revision));
            }
            accepted
        });
    }
}
