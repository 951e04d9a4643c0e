//! State that all watch sessions share: the feeds by topic.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::etcdserverpb as pb;
use api::mvccpb::Event;
use api::namespace::Namespace;
use bytes::Bytes;
use frontend::grpc::relay::{Requests, Responses};
use http::HeaderMap;
use metrics::Metrics;
use primitives::Mutex;
use tokio::runtime::Handle;
use tonic::Status;

use super::batch::Batch;
use super::feed::Feed;
use super::session::Session;
use crate::grpc::{Cache, Span};
use crate::upstream::Upstream;

/// What determines a watcher's events. Watchers with equal topics can share a feed. Keys are as members see them.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Topic {
    pub key: Bytes,
    pub range_end: Bytes,
    pub filters: Vec<i32>,
    pub prev_kv: bool,
}

impl Topic {
    pub fn create_request(&self) -> pb::WatchCreateRequest {
        pb::WatchCreateRequest {
            key: self.key.clone(),
            range_end: self.range_end.clone(),
            filters: self.filters.clone(),
            prev_kv: self.prev_kv,
            ..Default::default()
        }
    }
}

/// The proxy's Watch service.
pub(crate) struct WatchService {
    pub(super) upstream: Arc<Upstream>,
    pub(super) metrics: Arc<Metrics>,
    /// Runs the feeds.
    pub(super) runtime: Handle,
    namespace: Namespace,
    cache: Arc<Cache>,
    sessions: AtomicU64,
    /// The feed of each topic and the number of watchers with that topic, subscribed or not.
    feeds: Mutex<HashMap<Topic, (Arc<Feed>, usize)>>,
}

/// A watcher's reference to the feed of its topic. The feed stops with the last one.
pub(super) struct Interest {
    hub: Arc<WatchService>,
    pub feed: Arc<Feed>,
}

impl WatchService {
    pub fn new(
        upstream: Arc<Upstream>,
        namespace: Namespace,
        cache: Arc<Cache>,
        metrics: Arc<Metrics>,
        runtime: Handle,
    ) -> Arc<Self> {
        Arc::new(Self {
            upstream,
            metrics,
            runtime,
            namespace,
            cache,
            sessions: AtomicU64::new(0),
            feeds: Mutex::default(),
        })
    }

    /// Serves a client's stream until the client cancels it. A client that half-closes keeps receiving events.
    pub async fn serve(
        self: &Arc<Self>,
        headers: HeaderMap,
        requests: Requests,
        responses: Responses,
    ) -> Result<(), Status> {
        let number = self.sessions.fetch_add(1, Ordering::Relaxed);
        let session = Session::new(Arc::clone(self), number, headers)?;
        session.run(requests, responses).await
    }

    pub(super) fn topic(&self, create: &pb::WatchCreateRequest) -> Topic {
        let smallest_key = Bytes::from_static(b"\0");
        let key = Some(&create.key).filter(|key| !key.is_empty());
        // A slice would keep the whole receive buffer alive for as long as the watcher exists.
        let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
        let mut filters = create.filters.clone();
        filters.sort_unstable();
        filters.dedup();
        Topic {
            key: copy(self.namespace.key(key.unwrap_or(&smallest_key))),
            range_end: copy(self.namespace.range_end(&create.range_end)),
            filters,
            prev_kv: create.prev_kv,
        }
    }

    /// Registers a watcher that a member has just accepted with `headers`. If the topic has other watchers and no running
    /// feed, starts one with those credentials.
    pub(super) fn register(self: &Arc<Self>, topic: &Topic, headers: &HeaderMap) -> Interest {
        let mut feeds = self.feeds.lock();
        let new = || (Feed::new(topic.clone(), Arc::clone(&self.metrics)), 0);
        let (feed, watchers) = feeds.entry(topic.clone()).or_insert_with(new);
        *watchers += 1;
        if *watchers > 1 {
            feed.start(self, headers);
        }
        Interest {
            hub: Arc::clone(self),
            feed: Arc::clone(feed),
        }
    }

    /// Prepares a member's events for clients, and evicts the cached reads that they make stale.
    pub(super) fn batch(&self, header: pb::ResponseHeader, mut events: Vec<Event>) -> Arc<Batch> {
        for event in &mut events {
            for kv in event.kv.iter_mut().chain(&mut event.prev_kv) {
                self.namespace.strip_kv(kv);
            }
        }
        let kvs = events.iter().filter_map(|event| event.kv.as_ref());
        let span = |kv: &api::RawKv| Span {
            key: kv.key(),
            end: Bytes::new(),
        };
        let spans: Vec<Span> = kvs.map(span).collect();
        let batch = Batch::new(header, events);
        self.cache.invalidate(&spans, batch.last_revision);
        Arc::new(batch)
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        let mut feeds = self.hub.feeds.lock();
        if let Some((_, watchers)) = feeds.get_mut(&self.feed.topic) {
            *watchers -= 1;
            if *watchers == 0 {
                feeds.remove(&self.feed.topic);
                self.feed.stop();
            }
        }
    }
}
