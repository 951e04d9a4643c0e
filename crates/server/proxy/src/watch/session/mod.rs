//! One client's watch stream: its event loop and its requests.

mod progress;
mod sources;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use frontend::grpc::relay::{Requests, Responses};
use http::HeaderMap;
use member_api::method::Method;
use pb::watch_request::RequestUnion;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::{Code, Status};

use super::batch::Output;
use super::empty_response;
use super::feed::REFRESH_INTERVAL;
use super::hub::WatchService;
use super::inbox::Inbox;
use super::progress::Round;
use super::watcher::Watcher;
use crate::grpc::decode;
use crate::upstream::MemberStream;

/// Bytes of create requests in flight at which the session stops reading requests.
const MAX_CREATING_BYTES: usize = 1 << 20;
/// The accounted size of a create request, excluding its keys. It limits small requests to 64 in
/// flight.
const CREATE_OVERHEAD_BYTES: usize = 16 << 10;
/// Interval at which private watchers try to join a feed when no event prompts them to.
const SHARE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Session {
    hub: Arc<WatchService>,
    number: u64,
    headers: HeaderMap,
    /// Closed while all watchers are on feeds.
    private: Option<MemberStream>,
    inbox: Arc<Inbox>,
    /// Watchers by route. A route is a watcher's ID at its source. It changes with the source and is never reused, so late
    /// responses from a former source match nothing.
    watchers: BTreeMap<i64, Watcher>,
    last_route: i64,
    /// Routes by the client's watch ID.
    routes: HashMap<i64, i64>,
    next_auto_id: i64,
    /// Routes of the create requests in flight. The member responds in this order.
    creating: VecDeque<i64>,
    /// The total size of the create requests in flight that the client is waiting for.
    creating_bytes: usize,
    /// A request that must wait until the earlier create requests have their responses.
    deferred: Option<RequestUnion>,
    round: Option<Round>,
    /// Progress requests that arrived after the current round began.
    queued_progress: usize,
    /// The newest header from any source.
    header: pb::ResponseHeader,
    /// Encoded responses that are sent before the session takes its next input.
    output: Vec<Output>,
}

impl Session {
    pub fn new(hub: Arc<WatchService>, number: u64, headers: HeaderMap) -> Result<Self, Status> {
        Ok(Self {
            private: Some(MemberStream::new(&hub.upstream, Method::Watch, &headers)?),
            hub,
            number,
            headers,
            inbox: Arc::default(),
            watchers: BTreeMap::new(),
            last_route: 0,
            routes: HashMap::new(),
            next_auto_id: 0,
            creating: VecDeque::new(),
            creating_bytes: 0,
            deferred: None,
            round: None,
            queued_progress: 0,
            header: pb::ResponseHeader::default(),
            output: Vec::new(),
        })
    }

    /// While the client does not read, the session does not either: the member then applies backpressure to the private
    /// stream, and feeds drop the session's watchers.
    pub async fn run(mut self, mut requests: Requests, responses: Responses) -> Result<(), Status> {
        let mut ticks = tokio::time::interval(SHARE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut refreshed_at = Instant::now();
        let mut half_closed = false;
        loop {
            let is_busy = self.deferred.is_some() || self.creating_bytes >= MAX_CREATING_BYTES;
            let retry_at = self.round.as_ref().map(|round| round.retry_at);
            let result = tokio::select! {
                response = next_response(self.private.as_mut()) => self.on_private(response),
                (route, update) = self.inbox.next() => self.on_feed(route, update),
                request = requests.next(), if !half_closed && !is_busy => match request {
                    Ok(Some(request)) => decode(&request).and_then(|request| self.on_request(request)),
                    Ok(None) => {
                        half_closed = true;
                        Ok(())
                    }
                    Err(status) if status.code() == Code::Cancelled => Err(api::Error::WatchCanceled.into()),
                    Err(status) => Err(status),
                },
                () = sleep_until(retry_at) => {
                    self.retry_progress();
                    Ok(())
                }
                _ = ticks.tick() => {
                    self.share_watchers();
                    if refreshed_at.elapsed() >= REFRESH_INTERVAL {
                        refreshed_at = Instant::now();
                        self.refresh_private();
                    }
                    Ok(())
                }
            };
            result?;
            if self.creating_bytes == 0
                && let Some(request) = self.deferred.take()
            {
                self.execute(request)?;
            }
            for response in std::mem::take(&mut self.output) {
                responses.send_parts(&response.head, &response.events).await;
            }
        }
    }

    fn on_request(&mut self, request: pb::WatchRequest) -> Result<(), Status> {
        match request.request_union {
            Some(create @ RequestUnion::CreateRequest(_)) => return self.execute(create),
            Some(request) => self.deferred = Some(request),
            None => tracing::info!("not supported request type on a watch stream"),
        }
        Ok(())
    }

    fn execute(&mut self, request: RequestUnion) -> Result<(), Status> {
        match request {
            RequestUnion::CreateRequest(create) => {
                let watcher = Watcher::new(self.hub.topic(&create), &create);
                self.creating_bytes += create_size(&watcher);
                self.create_private(watcher, 0)?;
            }
            RequestUnion::CancelRequest(cancel) => self.cancel(cancel.watch_id),
            RequestUnion::ProgressRequest(_) => self.request_progress(),
        }
        Ok(())
    }

    fn cancel(&mut self, id: i64) {
        let Some(route) = self.routes.remove(&id) else {
            return;
        };
        self.detach(route);
        self.respond(&pb::WatchResponse {
            canceled: true,
            ..empty_response(self.header, id)
        });
    }

    /// Returns the ID for a new watcher, chosen as a member does, or `None` if the requested one is
    /// taken.
    fn assign_id(&mut self, requested: i64) -> Option<i64> {
        if requested != 0 {
            return (!self.routes.contains_key(&requested)).then_some(requested);
        }
        while self.routes.contains_key(&self.next_auto_id) {
            self.next_auto_id += 1;
        }
        self.next_auto_id += 1;
        Some(self.next_auto_id - 1)
    }

    /// Queues a response without events. It must not overtake events that are held back.
    fn respond(&mut self, response: &pb::WatchResponse) {
        self.release_barrier();
        self.output.push(Output::new(response));
    }
}

fn create_size(watcher: &Watcher) -> usize {
    let topic = &watcher.topic;
    topic.key.len()
        + topic.range_end.len()
        + size_of_val(&topic.filters[..])
        + CREATE_OVERHEAD_BYTES
}

async fn next_response(stream: Option<&mut MemberStream>) -> Result<pb::WatchResponse, Status> {
    match stream {
        Some(stream) => stream.next_decoded().await,
        None => std::future::pending().await,
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
